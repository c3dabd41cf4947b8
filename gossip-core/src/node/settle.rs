//! The end of an input: recomputes stale state and applies the recorded effects.

use core::mem::take;

use super::machine::Node;
use crate::base::identity::{Generation, NodeId};
use crate::base::logging::log_limited;
use crate::context::{Stale, Timer};
use crate::model::member_log::log::Log;
#[cfg(feature = "map")]
use crate::protocol::flow::Flows;
use crate::protocol::local::{Standing, raise_generation};
use crate::protocol::member_events::ReportKind;
use crate::protocol::member_events::emit_attributes;

/// The maximum number of recomputation passes per input.
///
/// One pass can make other state stale: marking members down or up changes the neighbours, which
/// change the deadlines and this node's votes. One recovery can also lead to others, but the next
/// evaluation of the votes is rate-limited, so the chain ends well before this bound.
const MAX_SETTLE_PASSES: usize = 8;

impl Node {
    /// Recomputes the state that an input has made stale.
    pub(super) fn settle(&mut self) {
        #[cfg(feature = "queries")]
        if !self.local.accepts_commands() {
            self.queries.requester.end(&mut self.effects);
        }
        #[cfg(feature = "messages")]
        if self.local.has_left() || self.hand_over().is_some() {
            self.direct.sender.end(&mut self.effects);
        }
        if self.local.has_left() {
            // Work that was due together with the last step of leaving would set timers again.
            self.effects.stale = Stale::default();
            debug_assert_eq!(self.effects.timers.next(), None);
            return;
        }
        let now = self.env.now;
        // An input may arrive after a vote takes effect but before its timer is handled.
        self.effects.stale.verdicts |= self.effects.timers.take_due(Timer::Verdicts, now);
        if take(&mut self.effects.stale.generation) {
            self.raise_generation();
        }
        let mut deferred = None;
        let mut is_settled = false;
        for _ in 0..MAX_SETTLE_PASSES {
            let Stale {
                generation,
                neighbours,
                deadlines,
                verdicts,
                own_votes,
            } = take(&mut self.effects.stale);
            debug_assert!(!generation, "no derivation raises the generation");
            let neighbours = neighbours | self.members.table.take_regrouped();
            if neighbours {
                self.failure
                    .refresh_neighbours(&self.env, &self.members, &mut self.effects);
                let votes = self.failure.votes();
                self.push
                    .on_members_changed(&self.env, &self.members, &mut self.effects, votes);
                #[cfg(feature = "queries")]
                self.queries
                    .requester
                    .review(&self.env, &self.members, &mut self.effects, None);
                #[cfg(feature = "messages")]
                self.direct.sender.review(&self.members, &mut self.effects);
            }
            if verdicts {
                deferred = self
                    .failure
                    .evaluate_verdicts(&self.env, &mut self.members, &mut self.effects)
                    .or(deferred);
            }
            if own_votes {
                self.failure
                    .publish_votes(&self.env, &mut self.members, &mut self.effects);
            }
            if deadlines {
                self.failure
                    .schedule_observations(&self.env, &mut self.effects);
            }
            is_settled = !(neighbours || deadlines || verdicts || own_votes);
            if is_settled {
                break;
            }
        }
        debug_assert!(is_settled, "derivations never end");
        // Deferred verdicts stay stale, so that every later input retries them.
        self.effects.stale.verdicts |= deferred.is_some();
        if deferred.is_none() {
            self.report_up(None);
        }
        let reports_at = self.failure.next_up_reports();
        let is_reported = deferred.is_none() && reports_at.is_none();
        if is_reported && self.local.emit_joined(&self.members, &mut self.effects) {
            #[cfg(feature = "map")]
            self.shared_map.on_joined();
        }
        self.review_join();
        self.review_readiness();
        #[cfg(feature = "map")]
        (self.shared_map).review_steps(&self.env, &self.members, &mut self.effects);
        #[cfg(feature = "map")]
        if self.local.standing() != Standing::Leaving {
            self.shared_map
                .keep_state_published(&self.env, &mut self.effects);
        }
        #[cfg(feature = "map")]
        self.hide_expired();
        let vote_counts_at = self.failure.next_effective_vote(now);
        let next = deferred.into_iter().chain(vote_counts_at);
        let reports_at = reports_at.filter(|at| *at > now);
        let next = next.chain(reports_at).min();
        self.effects.timers.set(Timer::Verdicts, next);
        self.local
            .review_agreements(&self.env, &mut self.members, &mut self.effects);
    }

    /// Hides the values of the map whose TTL has passed.
    #[cfg(feature = "map")]
    pub(super) fn hide_expired(&mut self) {
        let (env, members, effects) = (&self.env, &self.members, &mut self.effects);
        self.shared_map
            .hide_expired(env, members, &self.clocks, effects);
    }

    /// Reports members to the application as up, with their attributes: all that are ready, or only
    /// `one`. A joining node defers this (rule N4).
    pub(super) fn report_up(&mut self, one: Option<NodeId>) {
        if self.local.standing() == Standing::Joining {
            return;
        }
        let (env, members, clocks, effects) = (
            &self.env,
            &mut self.members,
            &self.clocks,
            &mut self.effects,
        );
        for id in self
            .failure
            .ready_to_report(env, members, clocks, effects, one)
        {
            if self.failure.report_up(env, members, effects, id) == ReportKind::New {
                emit_attributes(members, effects, id, &Log::new(Generation::ZERO));
            }
        }
    }

    /// Raises this node's generation and resets the components that depend on it.
    pub(super) fn raise_generation(&mut self) {
        raise_generation(&mut self.env, &mut self.members, &mut self.effects);
        #[cfg(feature = "encryption")]
        self.keys.add_generation(self.env.sender());
        self.push.reset();
        #[cfg(feature = "map")]
        {
            self.shared_map.reopen(self.env.generation);
            // Their retained datagrams name the earlier generation.
            self.flows = Flows::default();
        }
    }

    /// Moves the recorded messages and events to their queues, in order.
    pub(super) fn apply_effects(&mut self) {
        #[cfg(feature = "tracing")]
        self.effects.log_events(&self.env);
        let dropped = self.outbox.dropped();
        for message in self.effects.drain_messages() {
            self.outbox.push(message);
        }
        if self.outbox.dropped() > dropped {
            log_limited!(
                warn,
                self.effects.logger,
                self.env.now,
                "datagram",
                "dropped outgoing messages because the outbox is full",
                messages = self.outbox.dropped().saturating_sub(dropped)
            );
        }
        for event in self.effects.drain_events() {
            #[cfg(feature = "unstable-hosting")]
            if let Some(diverted) = &mut self.diverted {
                diverted.push(event);
                continue;
            }
            self.events.push(event);
        }
        self.effects.release_lists();
        #[cfg(feature = "map")]
        self.shared_map.schedule_work(self.env.now);
    }
}

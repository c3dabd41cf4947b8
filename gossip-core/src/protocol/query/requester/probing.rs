//! Finds out whether the target of a slow request is still working on it (rule Q13).

use core::time::Duration;

use super::{Form, Requester, TargetState};
use crate::base::identity::NodeId;
use crate::base::query_id::QueryId;
use crate::base::time::Instant;
use crate::context::{Effects, Env, Members, Outgoing, QueryOutgoing};

/// No request lasts longer, so an older response says nothing about one.
const MAX_RESPONSE_AGE: Duration = Duration::from_secs(66);

impl Requester {
    pub(in super::super) fn on_any_response(&mut self, now: Instant, from: NodeId) {
        if let Some(last) = self.open.last_responses.get_mut(&from) {
            *last = Some(now);
        }
    }

    pub(in super::super) fn forget_old_responses(&mut self, now: Instant) {
        let members = &mut self.open.last_responses;
        members.retain(|_, last| last.is_some_and(|at| now - at < MAX_RESPONSE_AGE));
    }

    /// Makes a request that has just begun ask for a receipt, so that no probe need repeat its
    /// payload for one.
    pub(crate) fn prepare_probes(&mut self, id: QueryId) {
        if let Some(first) = self.open.numbers.get(&id)
            && let Some(query) = self.open.queries.get_mut(first)
            && let Some(target) = query.targets.first()
        {
            self.open.last_responses.entry(target.id).or_default();
            query.is_probed = true;
        }
    }

    /// When the target last responded, if it has taken the request or is receiving it. If neither
    /// that nor a transmission was within `quiet`, the request is sent again, which draws a receipt.
    pub(crate) fn probe(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        id: QueryId,
        quiet: Duration,
    ) -> Option<Instant> {
        let query = self.open.queries.get(self.open.numbers.get(&id)?)?;
        let target = query.targets.first()?;
        let is_uploading = query.form == Form::Large && !query.is_sent;
        let is_served = query.slots.is_none() || query.answer.is_some() || is_uploading;
        if target.id == env.own_id {
            return is_served.then_some(env.now);
        }
        let last = self.open.last_responses.entry(target.id).or_default();
        let last = last.filter(|_| is_served);
        if let TargetState::Awaited(attempt) = target.state
            && env.now - last.map_or(attempt.sent, |at| at.max(attempt.sent)) >= quiet
        {
            if attempt.times > 1 {
                // Counting it would lengthen the wait for a lost answer.
                effects.send(Outgoing::Query(QueryOutgoing::Ask {
                    to: target.id,
                    ticket: self.tickets.ticket(query.time, attempt.number),
                    attempt: attempt.times,
                }));
            } else {
                self.schedule.remove(&attempt);
                self.send(env, members, effects, attempt);
                self.on_due(env, members, effects);
            }
        }
        last
    }
}

//! The short leave of a node whose process is about to end (rule N5d).
//!
//! It takes the steps of a graceful leave without the pauses between them. It waits neither for
//! the application, nor for members that are not live.

use super::machine::Node;
use crate::api::hand_over::{HandOver, Unconfirmed};
use crate::base::time::Instant;
use crate::model::membership::Record;
use crate::protocol::local::Standing;
use crate::protocol::local::departure::{Departure, Holding, LeaveStage};

/// How long a short leave waits for the hand-over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Patience {
    /// As long as a graceful leave, which the application has begun.
    Graceful,
    /// Until this time, and only while a staying member lacks data.
    Until(Instant),
}

impl Node {
    /// Sends the pending writes and declares `Leaving`, without draining.
    pub(crate) fn leave_at_once(&mut self, now: Instant) {
        self.advance(now);
        let standing = self.local.standing();
        if matches!(standing, Standing::Joining | Standing::Up) {
            self.leave();
        }
        if self.local.is_draining() {
            self.end_draining();
        }
        // A peer applies the status only after the entries before it, and cannot request them from
        // a node that has gone.
        let has_pushed_log = standing == Standing::Up && self.env.is_eager();
        if !has_pushed_log && !self.local.has_left() {
            (self.push).push_whole_log(&self.env, &self.members, &mut self.effects);
            self.flush();
        }
        self.settle();
        self.apply_effects();
    }

    /// Takes the next step of a leave now, if the hand-over allows it. Returns whether it did. The
    /// caller sends the node's datagrams before it calls this again.
    pub(crate) fn hurry_leave(&mut self, now: Instant, patience: Patience) -> bool {
        let Some(departure) = self.local.departure().filter(|_| !self.local.has_left()) else {
            return false;
        };
        self.advance(now);
        match (departure.stage, patience) {
            (LeaveStage::Draining, _) => {}
            (LeaveStage::HandingOver, Patience::Until(deadline)) => {
                if let Some(outcome) = self.short_hand_over(deadline, &departure) {
                    self.shared_map.end_hand_over();
                    self.local.end_hand_over(&mut self.effects, outcome);
                    self.on_leave_due();
                }
            }
            (LeaveStage::HandingOver | LeaveStage::Ended(_), _) => self.on_leave_due(),
        }
        self.settle();
        self.apply_effects();
        self.hand_over().is_some()
    }

    /// The outcome of the hand-over, or `None` if it has to go on.
    fn short_hand_over(&self, deadline: Instant, departure: &Departure) -> Option<HandOver> {
        if self.outdated_cluster().is_some() {
            return Some(HandOver::NoPeer);
        }
        if !self.has_staying_peer() {
            return self.lone_hand_over(deadline, departure);
        }
        let responder = &self.queries.responder;
        let unconfirmed = Unconfirmed {
            map: self.is_owed(self.shared_map.unconfirmed(&self.env, &self.members)),
            broadcasts: self.is_owed(self.local.broadcasts.unconfirmed())
                || self.is_owed(self.channel.unconfirmed(&self.env)),
            answers: departure.has_unsent_answers
                || responder.is_sending_answers()
                || responder.owes_answers(&self.env, &self.members),
        };
        let is_sending = self.channel.is_pushing()
            || self.direct.sender.has_pending()
            || responder.is_sending_answers();
        let is_refusing = responder.expects_requests(&self.env, departure.began);
        let is_pending = unconfirmed.map || unconfirmed.broadcasts || is_sending || is_refusing;
        if is_pending && self.env.now < deadline {
            None
        } else if unconfirmed == Unconfirmed::default() {
            Some(HandOver::Complete)
        } else {
            Some(HandOver::Incomplete(unconfirmed))
        }
    }

    /// Whether a staying member can take the data, and none was last seen with all of it.
    fn is_owed(&self, holding: Option<Holding<'_>>) -> bool {
        holding.is_some_and(|holding| {
            let has_copy = (self.staying_peers()).any(|it| holding.copies.contains(&it.id()));
            !has_copy && self.staying_peers().any(holding.accepts)
        })
    }

    /// As [`short_hand_over`](Self::short_hand_over), without a staying peer. Data that the node has
    /// written or broadcast waits until its seeds have had time to answer.
    fn lone_hand_over(&self, deadline: Instant, departure: &Departure) -> Option<HandOver> {
        let (env, members) = (&self.env, &self.members);
        // Nothing shows that a cluster exists which could call.
        let mut without_callers = *departure;
        without_callers.expects_call_until = None;
        let is_at_risk = |holding: Option<Holding<'_>>| {
            holding.is_some_and(|it| {
                it.is_new
                    && it.copies.is_empty()
                    && (without_callers.progress(env, members, &self.local.arrivals, it)).is_owed()
            })
        };
        let unconfirmed = Unconfirmed {
            map: is_at_risk(self.shared_map.unconfirmed(env, members)),
            broadcasts: is_at_risk(self.local.broadcasts.unconfirmed())
                || is_at_risk(self.channel.unconfirmed(env)),
            answers: false,
        };
        if env.now < deadline && self.has_new_data() && departure.awaits_seeds(env) {
            None
        } else if unconfirmed == Unconfirmed::default() {
            Some(HandOver::NoPeer)
        } else {
            Some(HandOver::Incomplete(unconfirmed))
        }
    }

    /// Whether the node has written or broadcast.
    fn has_new_data(&self) -> bool {
        let holdings = [
            self.shared_map.unconfirmed(&self.env, &self.members),
            self.local.broadcasts.unconfirmed(),
            self.channel.unconfirmed(&self.env),
        ];
        holdings.iter().flatten().any(|it| it.is_new)
    }

    pub(crate) fn has_staying_peer(&self) -> bool {
        self.staying_peers().next().is_some()
    }

    fn staying_peers(&self) -> impl Iterator<Item = &Record> {
        let members = self.members.table.iter();
        members.filter(|it| it.id() != self.env.own_id && it.is_staying())
    }
}

//! Drives a graceful leave: collects from each component what it has yet to hand over.

use super::machine::Node;
use crate::api::hand_over::HandOver;
use crate::protocol::local::LeaveStep;
use crate::protocol::local::Standing;
use crate::protocol::local::departure::{Departure, Holding, LeaveStage, Progress};
use crate::protocol::local::lifecycle::schedule_leave_step;

impl Node {
    /// What became of this node's data after [`Command::Leave`](crate::Command::Leave). `None`
    /// until the hand-over has ended, which is before [`Event::LeaveCompleted`].
    ///
    /// [`Event::LeaveCompleted`]: crate::Event::LeaveCompleted
    #[must_use]
    pub fn hand_over(&self) -> Option<HandOver> {
        match self.local.departure()?.stage {
            LeaveStage::Ended(outcome) => Some(outcome),
            LeaveStage::Draining | LeaveStage::HandingOver => None,
        }
    }

    pub(super) fn leave(&mut self) {
        // From now on only the status is pushed, which a peer applies after the entries before it.
        if matches!(self.local.standing(), Standing::Joining | Standing::Up) {
            self.flush();
        }
        self.local.leave(&self.env, &mut self.effects);
        #[cfg(feature = "map")]
        self.shared_map.begin_hand_over();
        #[cfg(any(feature = "map", feature = "broadcast-channel"))]
        self.begin_confirming();
        self.drain();
        if self.local.is_draining() {
            self.flush();
            (self.local).declare(&self.env, &mut self.members, &mut self.effects);
            self.push_status();
        }
    }

    /// Whether the application has queries to answer, answers to await or messages to take.
    fn has_open_work(&self) -> bool {
        let kinds = [
            #[cfg(feature = "queries")]
            self.queries.responder.is_answering(&self.env),
            #[cfg(feature = "queries")]
            self.queries.requester.is_waiting(),
            #[cfg(feature = "unstable-hosting")]
            self.direct.inbox.has_claimed_message(),
        ];
        kinds.contains(&true)
    }

    /// Declares `Leaving`, unless the application has work to finish first (rule N5c).
    fn drain(&mut self) {
        let has_work = self.has_open_work();
        if let Some(departure) = self.local.departure_mut()
            && departure.keeps_draining(&self.env, has_work)
        {
            return;
        }
        self.end_draining();
    }

    /// Declares `Leaving`.
    pub(super) fn end_draining(&mut self) {
        // Their callers can still turn to another member.
        #[cfg(feature = "queries")]
        self.refuse_unread_requests(crate::base::time::Instant::from_nanos(u64::MAX));
        #[cfg(feature = "queries")]
        if let Some(departure) = self.local.departure_mut() {
            departure.has_unsent_answers = self.queries.responder.has_unsent_answers(self.env.now);
        }
        // The last marker must be pushed before the status, after which only that is pushed.
        #[cfg(feature = "broadcast-channel")]
        if (self.channel).update_marker(&self.env, &mut self.members, &mut self.effects) {
            self.flush();
        }
        // Writes during the drain need a hand-over too.
        #[cfg(feature = "map")]
        self.shared_map.begin_hand_over();
        self.local
            .declare_leaving(&self.env, &mut self.members, &mut self.effects);
        self.push_status();
    }

    /// The next step of leaving is due.
    pub(super) fn on_leave_due(&mut self) {
        let Some(departure) = self.local.departure() else {
            return debug_assert!(false, "only a leave sets the timer");
        };
        schedule_leave_step(&self.env, &mut self.effects);
        match departure.stage {
            LeaveStage::Draining => return self.drain(),
            LeaveStage::HandingOver => {
                let Some(outcome) = self.hand_over_outcome(&departure) else {
                    return;
                };
                #[cfg(feature = "map")]
                self.shared_map.end_hand_over();
                self.local.end_hand_over(&mut self.effects, outcome);
            }
            LeaveStage::Ended(_) => {}
        }
        let (env, members, effects) = (&self.env, &mut self.members, &mut self.effects);
        if self.local.on_leave_due(env, members, effects) == LeaveStep::Push {
            self.push_status();
            self.on_round();
        }
    }

    fn push_status(&mut self) {
        let votes = self.failure.votes();
        self.push
            .push_latest(&self.env, &self.members, &mut self.effects, votes);
    }

    /// The outcome of the hand-over, or `None` if it has to go on.
    fn hand_over_outcome(&self, departure: &Departure) -> Option<HandOver> {
        // The confirmations of outdated members would be dropped.
        if self.outdated_cluster().is_some() {
            return Some(HandOver::NoPeer);
        }
        // A burst of broadcasts is paced, and may take longer than all steps together.
        #[cfg(feature = "broadcast-channel")]
        if self.channel.is_pushing() {
            return None;
        }
        #[cfg(feature = "messages")]
        if self.direct.sender.has_pending() && departure.waits_for_applications(&self.env) {
            return None;
        }
        // `Left` would overtake the refusals.
        #[cfg(feature = "unstable-hosting")]
        if self
            .queries
            .responder
            .expects_requests(&self.env, departure.began)
            && departure.waits_for_applications(&self.env)
        {
            return None;
        }
        let progress = |holding: Option<Holding<'_>>| {
            holding.map_or(Progress::Confirmed, |holding| {
                departure.progress(&self.env, &self.members, &self.local.arrivals, holding)
            })
        };
        #[cfg(feature = "map")]
        let map = self.shared_map.unconfirmed(&self.env, &self.members);
        #[cfg(not(feature = "map"))]
        let map = None;
        let broadcasts = self.local.broadcasts.unconfirmed();
        #[cfg(feature = "broadcast-channel")]
        let broadcasts = broadcasts.or_else(|| self.channel.unconfirmed(&self.env));
        #[cfg(feature = "queries")]
        let departure = &{
            let mut current = *departure;
            current.has_unsent_answers |= self.queries.responder.is_sending_answers();
            #[cfg(feature = "unstable-hosting")]
            if (self.queries.responder).owes_answers(&self.env, &self.members) {
                current.has_unsent_answers = true;
            }
            current
        };
        departure.outcome(&self.env, progress(map), progress(broadcasts))
    }
}

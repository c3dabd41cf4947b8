//! Refused traffic, which shows that a silence is neither a pause nor a stall (rule F13).
//!
//! A refusal is not authenticated, and firewalls send it too. It therefore only shortens this
//! node's deadline for one silence. The member can still answer the pings, and a majority decides.

use core::net::SocketAddr;

use super::machine::Failure;
use crate::base::identity::NodeId;
use crate::context::{Effects, Env};

impl Failure {
    /// Shortens the deadlines of the observed members at an address.
    pub(crate) fn on_refusal(&mut self, env: &Env, effects: &mut Effects, address: SocketAddr) {
        let overdue = self.detector.nominal_overdue();
        for observation in &mut self.observations {
            // Until a generation is heard, the refusal may stem from the time before it started.
            if observation.is_at(address)
                && observation.heard().is_some()
                && !observation.is_refused()
            {
                observation.record_refusal(env.now, overdue);
                effects.stale.deadlines = true;
                // Its vote and its verdict may have been withheld.
                effects.stale.own_votes |= observation.is_silent();
                effects.stale.verdicts |= observation.is_silent();
            }
        }
    }

    /// Restores a member's usual deadline after any sign of life, even one that is no evidence.
    pub(crate) fn cancel_refusal(&mut self, env: &Env, id: NodeId) {
        if env.config.trust_refusals
            && let Some(observation) = self.observation_mut(id)
        {
            observation.cancel_refusal(env.now);
        }
    }
}

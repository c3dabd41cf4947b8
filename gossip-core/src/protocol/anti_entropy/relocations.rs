//! Address changes on restart: a later generation of a live member has a different address (rule
//! N20).
//!
//! A process that starts under a live member's name must not take over that member. The node
//! therefore rejects such a log at first and pings the old address. If the member responds, it
//! keeps its name and address, and the new process is sent its log. Otherwise the member has moved,
//! and the node requests the log from the new address.
//!
//! A down member moves immediately. A restart at the same address needs no check.
//!
//! Invariants: the list is bounded and holds each member at most once. While it is full, further
//! such logs are rejected without a ping.

use alloc::vec::Vec;
use core::net::SocketAddr;
use core::time::Duration;

use crate::base::identity::{NodeId, is_reachable};
use crate::base::origin::Origin;
use crate::base::time::Instant;
use crate::context::{Effects, Env, Members, Timer};
use crate::model::member_log::attribute::last_address;
use crate::model::membership::{MemberState, Record};
use crate::wire::message::Delta;

/// The maximum number of address changes that are checked at once. More members move only if a
/// network is renumbered.
const MAX_RELOCATIONS: usize = 8;

/// The number of pings to a member's old address before its new one is accepted. At 50 % loss, a
/// response arrives in two cases out of three.
const RELOCATION_PINGS: u8 = 4;

/// The time between two pings to a member's old address.
const RELOCATION_PING_SPACING: Duration = Duration::from_millis(100);

/// The number of gossip intervals for which the result of pinging a member's old address is reused
/// without pinging again.
const RELOCATION_RESULT_INTERVALS: u32 = 3;

/// A live member for which a later generation has appeared at a different address.
#[derive(Clone, Copy, Debug)]
struct Relocation {
    id: NodeId,
    /// The new address, from the log of the member's later generation.
    to: SocketAddr,
    state: RelocationState,
    /// When the next ping is due, or when the result of the check expires.
    until: Instant,
}

/// The state of the check whether a member still responds at its old address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RelocationState {
    /// The number of unanswered pings to the old address so far.
    Pinging(u8),
    /// The member responded at its old address, so the new one is rejected.
    Stays,
    /// The member did not respond at its old address, so the new one is accepted.
    Moves,
}

/// The live members for which a later generation has appeared at a different address. See the
/// [module](self).
#[derive(Debug, Default)]
pub(crate) struct Relocations(Vec<Relocation>);

impl Relocations {
    /// Whether to reject a delta for now because it would change a live member's address. Starts
    /// pinging the old address if needed.
    pub(super) fn should_defer(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        delta: &Delta<'_>,
    ) -> bool {
        let Some(to) = moves_to(members, delta) else {
            return false;
        };
        let (id, now) = (delta.origin, env.now);
        self.0.retain(|known| {
            known.until > now || matches!(known.state, RelocationState::Pinging(_))
        });
        if let Some(known) = self.0.iter().find(|known| known.id == id) {
            return known.state != RelocationState::Moves || known.to != to;
        }
        let requested = Relocation {
            id,
            to,
            state: RelocationState::Pinging(1),
            until: now + RELOCATION_PING_SPACING,
        };
        if self.0.len() < MAX_RELOCATIONS {
            self.0.push(requested);
            effects.ping(id);
            effects.timers.advance(Timer::Relocation, requested.until);
        }
        true
    }

    /// Handles a message from a member: if its known generation is alive, it keeps its address.
    pub(crate) fn on_liveness(&mut self, env: &Env, members: &Members, sender: Origin) {
        let Some(known) = self.0.iter_mut().find(|known| known.id == sender.id) else {
            return;
        };
        // The messages of a member that has moved must not keep its entry, or the list stays full.
        let has_moved = members.table.get(sender.id).and_then(Record::address) == Some(known.to);
        if !has_moved && members.known(sender.id).0 == sender.generation {
            known.state = RelocationState::Stays;
            known.until = env.in_intervals(RELOCATION_RESULT_INTERVALS);
        }
    }

    /// Handles the timer: pings old addresses again, or concludes that the members have moved.
    pub(crate) fn on_due(&mut self, env: &Env, effects: &mut Effects) {
        let now = env.now;
        let next = now + RELOCATION_PING_SPACING;
        let mut is_open = false;
        for known in &mut self.0 {
            let RelocationState::Pinging(pings) = known.state else {
                continue;
            };
            if known.until > now {
                is_open = true;
            } else if pings < RELOCATION_PINGS {
                known.state = RelocationState::Pinging(pings.saturating_add(1));
                known.until = next;
                effects.ping(known.id);
                is_open = true;
            } else {
                known.state = RelocationState::Moves;
                known.until = env.in_intervals(RELOCATION_RESULT_INTERVALS);
                effects.begin_exchange(env, known.to);
            }
        }
        if is_open {
            effects.timers.advance(Timer::Relocation, next);
        }
    }
}

/// Returns the new address if the delta is of a later generation and would move a live member.
fn moves_to(members: &Members, delta: &Delta<'_>) -> Option<SocketAddr> {
    let record = members.table.get(delta.origin)?;
    let is_later = delta.generation > record.log().generation();
    let old_address = Some(record)
        .filter(|record| is_later && record.state() == MemberState::Live)
        .and_then(Record::address)?;
    let to = last_address(delta.entries).filter(is_reachable)?;
    (to != old_address).then_some(to)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::testing::{context, generation};

    #[test]
    fn messages_from_the_new_address_do_not_prolong_the_check_of_a_move() {
        let mut context = context(|_| ());
        let id = context.learn(2);
        let (env, members) = (&context.env, &context.members);
        let mut relocations = Relocations(Vec::from([Relocation {
            id,
            to: members.table.get(id).unwrap().address().unwrap(),
            state: RelocationState::Moves,
            until: env.now,
        }]));
        let generation = generation();
        relocations.on_liveness(env, members, Origin { id, generation });
        assert_eq!(relocations.0[0].until, env.now);
    }
}

//! Sends and routes the checks by which a node learns that it was reverted to a snapshot (rule M28).

use smallvec::SmallVec;

use super::machine::Node;
use crate::base::fingerprint::{CHECKS_LOGS, Fingerprint};
use crate::base::origin::Origin;
use crate::context::{MapOutgoing, Outgoing, Receiver};
use crate::model::member_log::attribute::{STATUS, VOTES, user_key};
use crate::model::member_log::log::Log;
use crate::protocol::shared_map::answers_checks;
use crate::protocol::trust::{Action, Source};
use crate::wire::check::{Check, MemberCheck};
use crate::wire::datagram::Datagram;
use crate::wire::message::Message;

/// SYNs carry all checks in one interval of this many. A prime does not keep meeting the same turn
/// of a rotation among neighbours.
const CHECK_INTERVALS: u64 = 13;

/// The checksum of a member's status, votes and attributes.
fn checksum(log: &Log) -> u32 {
    let is_covered = |key| key == STATUS || key == VOTES || user_key(key).is_some();
    let mut state = Fingerprint::default();
    for entry in log.entries() {
        if let Some(value) = entry.value.filter(|_| is_covered(entry.key)) {
            state = state.number(entry.version).bytes(entry.key).bytes(value);
        }
    }
    state.finish()
}

impl Node {
    /// The checks for a SYN.
    pub(super) fn checks_for(&mut self, to: Receiver) -> SmallVec<Check, 3> {
        let mut checks = SmallVec::new();
        let peer = self.members.locate(to).and_then(|(_, peer)| peer);
        let Some(peer) = peer.filter(|peer| answers_checks(&self.members, peer.id)) else {
            return checks;
        };
        let beats = self.failure.beats().saturating_add(1);
        let is_due = beats.is_multiple_of(CHECK_INTERVALS)
            || !self.members.table.is_live_under(peer.id, peer.generation);
        let map = self.shared_map.map();
        if is_due || self.shared_map.has_updates() {
            let logs = || map.logs_of(peer.id);
            // A hash, because a rotation could keep pairing this peer with the same log.
            let turn = usize::try_from(Fingerprint(beats).finish() >> 1).unwrap_or(0);
            let turn = is_due.then(|| turn.checked_rem(logs().skip(1).count()));
            let earlier = turn.flatten().and_then(|turn| logs().nth(turn));
            let chosen = logs().last().into_iter().chain(earlier);
            checks.extend(chosen.map(|log| Check::Map(map.check_of(log))));
        }
        if is_due && let Some(record) = self.members.table.get(peer.id) {
            let ((generation, frontier), checksum) = (record.log().known(), checksum(record.log()));
            checks.push(Check::Member(MemberCheck {
                generation,
                frontier,
                checksum,
                #[cfg(feature = "encryption")]
                sequence: self.latest_sequence_of(peer),
                #[cfg(not(feature = "encryption"))]
                sequence: 0,
            }));
        }
        checks
    }

    #[cfg(feature = "encryption")]
    fn latest_sequence_of(&mut self, peer: Origin) -> u64 {
        if self.framing.keyring.is_empty() {
            return 0;
        }
        let window = self.members.table.replay_window(peer.id, peer.generation);
        window.map_or(0, |window| window.latest())
    }

    /// Handles the checks in a SYN or a push. They need the trust of a delta, which can contest a
    /// log too.
    pub(super) fn on_checks(&mut self, source: Source, datagram: &Datagram<'_>) {
        let Source { address, sender } = source;
        if !CHECKS_LOGS || !datagram.found.check {
            return;
        }
        if !self.allows(address, sender, Action::Respond) {
            // A NAT may use a port for nothing but a requested check, for which a transfer waits.
            if matches!(datagram.message, Message::Push(_)) {
                self.challenge_if_unproven(source);
            }
            return;
        }
        for check in Check::all_in(datagram) {
            match check {
                _ if self.effects.stale.generation => return,
                Check::Map(check) => {
                    (self.shared_map).on_check(&self.env, &mut self.effects, datagram, check);
                }
                Check::Member(check) => self.effects.stale.generation = self.is_contradicted(check),
                Check::Request(generation) => {
                    if let Some(flow) = self.flows.get_mut(sender) {
                        flow.on_dropped(self.env.now);
                    }
                    let to = Receiver::Peer(address, sender);
                    let log = Origin {
                        generation,
                        ..sender
                    };
                    return self
                        .effects
                        .send(Outgoing::Map(MapOutgoing::Check { to, log }));
                }
            }
        }
    }

    /// Whether a peer has entries or datagrams of this generation that this process does not know.
    fn is_contradicted(&self, check: MemberCheck) -> bool {
        if check.generation != self.env.generation {
            return false;
        }
        #[cfg(feature = "encryption")]
        if check.sequence > self.framing.keyring.sequence() {
            return true;
        }
        let own = self.members.own_log(&self.env);
        own.is_some_and(|log| log.frontier() == check.frontier && checksum(log) != check.checksum)
    }
}

//! Cluster-wide agreement on a ring.

use alloc::vec::Vec;
use core::mem;

use super::Ring;
use crate::api::command::Command;
use crate::base::key_value::{Key, Value};
use crate::node::{Node, Standing, Status};

/// The last ring that all participants advertised. Acting on it makes them place keys identically
/// and move data only once.
///
/// All live members are participants, so it never settles if one of them runs no such code. If the
/// cluster has other members, such as agents, use [`AgreedRing::among_sites`].
///
/// Each member advertises the digest of its current ring as an attribute. See the [module
/// documentation](super#act-on-agreement-not-on-events) for usage.
#[derive(Clone, Debug)]
pub struct AgreedRing {
    attribute: Key,
    /// The ring whose digest this node advertises.
    proposed: Option<Ring>,
    agreed: Ring,
    /// Whether `proposed` differs from `agreed`, in its sites or by a restart.
    is_pending: bool,
    ignores_bystanders: bool,
}

impl AgreedRing {
    /// Starts with an empty ring, until the members agree on one. All members must use the same
    /// `attribute` for their digests.
    #[must_use]
    pub fn new(attribute: Key) -> Self {
        Self {
            attribute,
            proposed: None,
            agreed: Ring::new([]),
            is_pending: false,
            ignores_bystanders: false,
        }
    }

    /// Like [`AgreedRing::new`], but the participants are only the live members that are in the
    /// proposed ring or advertise one. Call [`show`](Self::show) before [`settle`](Self::settle), so
    /// that a new site counts at once.
    #[must_use]
    pub fn among_sites(attribute: Key) -> Self {
        Self {
            ignores_bystanders: true,
            ..Self::new(attribute)
        }
    }

    /// The ring to act on.
    #[must_use]
    pub const fn ring(&self) -> &Ring {
        &self.agreed
    }

    /// Proposes this node's current ring. Returns the commands that advertise it, or none if it is
    /// already advertised.
    ///
    /// Call this after [`Joined`](crate::Event::Joined), after [`Lagged`](crate::Event::Lagged),
    /// and whenever the set of sites changes or one of them restarts.
    #[must_use]
    pub fn show(&mut self, ring: Ring) -> Vec<Command> {
        self.is_pending = ring.digest() != self.agreed.digest()
            || ring
                .members()
                .any(|id| self.agreed.has_restarted(&ring, id));
        let proposed = self.proposed.as_ref().map(Ring::digest);
        if proposed == Some(ring.digest()) {
            self.proposed = Some(ring);
            return Vec::new();
        }
        let key = self.attribute.clone();
        let watch = Command::Watch { key: key.clone() };
        let set = Value::new(ring.digest().to_le_bytes()).map(|value| Command::Set { key, value });
        debug_assert!(set.is_ok(), "eight bytes are a value");
        self.proposed = Some(ring);
        [watch].into_iter().chain(set).collect()
    }

    /// Adopts the proposed ring if all participants advertise it. Returns the previous ring, for
    /// use with [`Ring::moved`], or `None` if nothing changed. A site's restart is a change,
    /// although both rings then have the same digest.
    ///
    /// Call this after each event, and after applying the commands of [`AgreedRing::show`]. It is
    /// O(1) unless a proposal is pending, and then at most linear in the members' state.
    #[must_use]
    pub fn settle(&mut self, node: &Node) -> Option<Ring> {
        let proposed = self.proposed.as_ref().filter(|_| self.is_pending)?;
        let digest = proposed.digest();
        // The command that advertises this ring may not have been applied yet.
        let own = node.member(node.id())?;
        let is_advertised = own.attribute(&self.attribute) == Some(&digest.to_le_bytes()[..]);
        let is_agreed = is_advertised
            && (node.has_agreement(&self.attribute)
                || self.ignores_bystanders && self.only_bystanders_differ(node, proposed));
        if !is_agreed {
            return None;
        }
        self.is_pending = false;
        Some(mem::replace(&mut self.agreed, proposed.clone()))
    }

    /// Whether every live member advertises `ring`, or is outside it and advertises none.
    fn only_bystanders_differ(&self, node: &Node, ring: &Ring) -> bool {
        let digest = ring.digest().to_le_bytes();
        let is_gone = |status| matches!(status, Status::Leaving | Status::Left | Status::Down);
        let mut live = node.members().filter(|member| !is_gone(member.status()));
        node.standing() == Standing::Up
            && live.all(|member| match member.attribute(&self.attribute) {
                Some(advertised) => advertised == digest,
                None => !ring.contains(member.id()),
            })
    }
}

#[cfg(test)]
mod tests {
    use std::vec;

    use super::*;
    use crate::api::config::Config;
    use crate::base::identity::{Identity, NodeId};
    use crate::base::time::{Instant, UnixTime};
    use crate::placement::Site;

    fn ring(ids: &[u64]) -> Ring {
        Ring::new(ids.iter().map(|id| Site::new(NodeId::from_u64(*id))))
    }

    #[test]
    fn a_ring_is_adopted_once_all_advertise_it() {
        let identity = Identity::new("a", "10.0.0.1:7946".parse().unwrap()).unwrap();
        let wall = UnixTime::from_millis(1);
        let now = Instant::ORIGIN;
        // It is the only member, so it agrees with itself.
        let mut node = Node::new(Config::lan(), identity, [1; 32], now, wall).unwrap();
        node.start_alone();
        node.handle_timeout(now);
        let mut agreed = AgreedRing::new(Key::new("ring").unwrap());
        assert!(agreed.settle(&node).is_none(), "it shows nothing yet");

        let commands = agreed.show(ring(&[1, 2]));
        assert!(agreed.settle(&node).is_none(), "the others do not know yet");
        for command in commands {
            node.handle_command(now, command).unwrap();
        }
        assert!(agreed.ring().is_empty());
        assert!(agreed.settle(&node).unwrap().is_empty());
        assert_eq!(agreed.ring().digest(), ring(&[2, 1]).digest());
        assert!(agreed.settle(&node).is_none(), "it is reported once");
        assert_eq!(agreed.show(ring(&[1, 2])), vec![]);

        assert_eq!(agreed.show(ring(&[1])).len(), 2);
        assert_eq!(agreed.ring().len(), 2, "the others still show two");
    }
}

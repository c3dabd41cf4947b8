//! The member table, together with the list of recently changed logs.

use alloc::vec::Vec;
use core::net::SocketAddr;

use super::env::Env;
use super::outgoing::Receiver;
use super::recent_changes::{self, RecentChanges};
use crate::base::identity::{Generation, Name, NodeId};
use crate::base::origin::Origin;
use crate::model::member_log::attribute::Declared;
use crate::model::member_log::log::Log;
use crate::model::membership::{Record, Table};

/// What this node knows about members.
///
/// Invariant: this node is in the table, with a log of its current generation.
#[derive(Debug)]
pub(crate) struct Members {
    /// All members, this node included, and their logs.
    pub(crate) table: Table,
    /// The members whose logs changed recently.
    pub(crate) recent_changes: RecentChanges,
    /// Whether this node has learned which members its cluster has (rule U1a). Never reset.
    pub(crate) is_learned: bool,
    oversized: Vec<NodeId>,
}

impl Members {
    pub(crate) fn new(table: Table) -> Self {
        Self {
            table,
            recent_changes: RecentChanges::default(),
            is_learned: false,
            oversized: Vec::new(),
        }
    }

    /// The members whose logs have outgrown this node's `max_state`, in id order (rule E12a).
    pub(crate) fn oversized(&self) -> &[NodeId] {
        &self.oversized
    }

    /// Records that an update of a member's log was refused for its size.
    pub(crate) fn on_oversized(&mut self, id: NodeId) {
        if let Err(at) = self.oversized.binary_search(&id) {
            self.oversized.insert(at, id);
        }
        self.retain_oversized(|_| true);
    }

    /// Keeps the oversized members that match, and have neither left nor been removed.
    pub(crate) fn retain_oversized(&mut self, keep: impl Fn(NodeId) -> bool) {
        self.oversized
            .retain(|id| keep(*id) && self.table.is_living(*id));
    }

    /// Resolves a receiver to its address and, if known, its id and generation.
    pub(crate) fn locate(&self, receiver: Receiver) -> Option<(SocketAddr, Option<Origin>)> {
        match receiver {
            Receiver::Address(address) => Some((address, None)),
            Receiver::Peer(address, sender) => Some((address, Some(sender))),
            #[cfg(feature = "encryption")]
            Receiver::Replayable(address, sender) => Some((address, Some(sender))),
            Receiver::Member(id) => {
                let record = self.table.get(id)?;
                let generation = record.log().generation();
                Some((record.address()?, Some(Origin { id, generation })))
            }
        }
    }

    /// A member's name as reported to the application.
    pub(crate) fn name_of(&self, id: NodeId) -> Name {
        let record = self.table.get(id);
        record.map_or_else(Name::placeholder, Record::display_name)
    }

    /// The generation and latest known version of a member's log. Both are zero for an unknown
    /// member.
    pub(crate) fn known(&self, id: NodeId) -> (Generation, u64) {
        let record = self.table.get(id);
        record.map_or((Generation::ZERO, 0), |record| record.log().known())
    }

    /// The log of this node.
    pub(crate) fn own_log(&self, env: &Env) -> Option<&Log> {
        let own = self.table.get(env.own_id);
        debug_assert!(own.is_some(), "a node is in its own table");
        own.map(|own| own.log())
    }

    /// Appends an entry to this node's log. The caller schedules the push.
    pub(super) fn append_to_own_log(&mut self, env: &Env, key: &[u8], value: Option<&[u8]>) {
        let (generation, frontier) = self.known(env.own_id);
        debug_assert_eq!(generation, env.generation);
        let age = env.age();
        self.table
            .change_log(env.own_id, |log| log.write(age, key, value));
        debug_assert!(self.known(env.own_id) > (generation, frontier));
        self.recent_changes.record(env.own_id, env.now);
    }

    /// Whether a large cluster is changing rapidly (rule P8g), as when many nodes join at once or a
    /// partition heals. Every datagram per change then matters.
    pub(crate) fn is_churning(&self, env: &Env) -> bool {
        self.table.is_large() && self.has_many_changes(env)
    }

    /// Whether at least `MAX_RECENT_CHANGES` member logs changed in the last gossip interval.
    pub(crate) fn has_many_changes(&self, env: &Env) -> bool {
        let changes = self.recent_changes.since(env.now, env.config.interval);
        changes.count() >= recent_changes::MAX_RECENT_CHANGES
    }

    /// The members whose logs changed within `intervals`, most recent first.
    pub(crate) fn changed_within(
        &self,
        env: &Env,
        intervals: u32,
    ) -> impl Iterator<Item = NodeId> + use<'_> {
        self.recent_changes.since(env.now, env.intervals(intervals))
    }

    /// Whether this node is still joining.
    pub(crate) fn is_joining(&self, env: &Env) -> bool {
        let own = self.table.get(env.own_id);
        own.is_some_and(|own| own.declared() == Declared::Joining)
    }
}

//! Witnesses: proof that a member held shared keys (rule M12f).
//!
//! A digest does not distinguish shared keys from member state, and a member that is gone sends
//! none. Members therefore name one write of a shared key in their logs, which outlive them.

use alloc::vec::Vec;

use super::evidence::Dot;
use super::peers::is_live;
use crate::base::codec;
use crate::base::identity::NodeId;
use crate::base::origin::Origin;
use crate::context::{Effects, Env, Members};
use crate::model::member_log::attribute::{Declared, MAP_WITNESS};
use crate::model::membership::{Audience, Record, Table};
use crate::model::replica::Map;

/// The maximum number of witnesses that a node tracks. It also limits how many live members of a
/// datacenter begin to publish one, so that the first write does not change every log.
const MAX_WITNESSES: usize = 16;

/// A write of a shared key, and a process that held it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Witness {
    pub(crate) holder: Origin,
    pub(crate) dot: Dot,
}

impl Witness {
    /// The witness in a member's log. Without an explicit holder, that is the member itself.
    fn published_by(record: &Record) -> Option<Self> {
        let (dot, rest) = codec::take::<Dot>(record.log().get(MAP_WITNESS)?)?;
        let (id, generation) = (record.id(), record.log().generation());
        let holder = codec::take(rest).map_or(Origin { id, generation }, |(holder, _)| holder);
        Some(Self { holder, dot })
    }
}

/// The members of this datacenter that hold shared keys which this node lacks.
pub(super) fn local_holders<'a>(
    env: &Env,
    table: &'a Table,
    map: &'a Map,
) -> impl Iterator<Item = NodeId> + use<'a> {
    let publishers = table.overlay(Audience::Map).local(env.own_id).iter();
    publishers.take(MAX_WITNESSES).copied().filter(|id| {
        let witness = table.get(*id).and_then(Witness::published_by);
        witness.is_some_and(|it| it.holder.id == *id && map.lacks(it.dot))
    })
}

/// The witnesses of writes that this node lacks, and the one that it publishes.
#[derive(Debug, Default)]
pub(crate) struct Witnesses {
    /// At most one per holder. They are copied here because a restart replaces a member's log.
    lacked: Vec<Witness>,
    /// The write in this node's log, and its holder unless that is this node.
    published: Option<(Dot, Option<Origin>)>,
}

impl Witnesses {
    /// The witnesses whose writes the map still lacks.
    pub(crate) fn lacked(&self, map: &Map) -> impl Iterator<Item = &Witness> {
        self.lacked.iter().filter(|it| map.lacks(it.dot))
    }

    /// Records a witness in place of the holder's earlier one.
    pub(crate) fn record(&mut self, table: &Table, map: &Map, witness: Witness) {
        (self.lacked).retain(|it| it.holder != witness.holder && map.lacks(it.dot));
        self.lacked.push(witness);
        // Live holders can deliver, and recent ones are the most likely to return.
        (self.lacked).sort_unstable_by_key(|it| (is_live(table, it.holder), it.holder.generation));
        if self.lacked.len() > MAX_WITNESSES {
            self.lacked.remove(0);
        }
    }

    /// Records the witness in a member's log.
    pub(crate) fn read(&mut self, table: &Table, map: &Map, record: &Record) {
        if let Some(witness) = Witness::published_by(record).filter(|it| map.lacks(it.dot))
            && !self.lacked(map).any(|it| it.holder == witness.holder)
        {
            self.record(table, map, witness);
        }
    }

    /// Drops the witness of a peer whose whole map has arrived. The peer may have discarded that
    /// write's log since.
    pub(crate) fn on_delta(&mut self, peer: Origin) {
        self.lacked.retain(|it| it.holder != peer);
    }

    pub(crate) fn clear(&mut self) {
        self.lacked = Vec::new();
    }

    /// Updates this node's log entry. `awaited` is the witness of an absent holder that stalls its
    /// sync. Publishing it makes every node wait and name the cause, also after this one has died.
    pub(crate) fn publish(
        &mut self,
        env: &Env,
        members: &mut Members,
        effects: &mut Effects,
        map: &Map,
        awaited: Option<Witness>,
    ) {
        let has_keys = map.bytes() > map.state_bytes();
        let is_publisher = || {
            let ring = members.table.overlay(Audience::Map).local(env.own_id);
            ring.get(MAX_WITNESSES).is_none_or(|id| env.own_id < *id)
        };
        let entry = match (self.published, awaited) {
            _ if map.is_busy() => return,
            (Some((dot, Some(_))), _) if !map.has_basis() && map.lacks(dot) => return,
            (_, Some(Witness { holder, dot })) => Some((dot, Some(holder))),
            (Some(((log, version), None)), _) if has_keys && map.frontier(log) >= version => return,
            (None, _) if !has_keys || !is_publisher() => return,
            _ => map.first_shared_write().map(|dot| (dot, None)),
        };
        // A leaving node pushes only its latest entry, which must remain its status.
        let is_leaving = (members.table.get(env.own_id))
            .is_some_and(|own| matches!(own.declared(), Declared::Leaving | Declared::Left));
        if is_leaving || core::mem::replace(&mut self.published, entry) == entry {
            return;
        }
        let value = entry.map(|(dot, holder)| {
            let mut value = Vec::new();
            codec::append(&mut value, &dot);
            if let Some(holder) = holder {
                codec::append(&mut value, &holder);
            }
            value
        });
        effects.publish(env, members, MAP_WITNESS, value.as_deref());
    }
}

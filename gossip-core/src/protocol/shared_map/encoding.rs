//! Encoding of map messages, from the state of the map at the time of sending.

use alloc::sync::Arc;
use alloc::vec::Vec;

use super::confirm::routing::leaving_mark;
use super::machine::SharedMap;
use super::push::batches::PRIMARY_TREE;
use super::transfer::sending::Postponed;
use crate::base::codec;
use crate::context::{Env, MapOutgoing, Members, Receiver, SharedBatch};
use crate::model::membership::segment::Segment;
use crate::model::replica::{
    AbridgedMark, ChunkEnd, Pull, VectorItem, VectorScope, write_pull, write_wanted,
};
use crate::wire::datagram::{Encoder, Space};
use crate::wire::flow::FLOW_HEADER_BYTES;
use crate::wire::message::{Item, Message, OFFER_TREE, PushHead};

/// Writes the batches that fit. Returns how many it has skipped, and how many written after those.
fn write_uncompressed(
    batches: &[SharedBatch],
    encoder: &mut Encoder<'_>,
) -> Option<(usize, usize)> {
    let mut fits = |batch: &SharedBatch| encoder.item(&Item::MapRun(batch.batch()));
    let mut batches = batches.iter();
    // A batch that exceeds the path MTU is left to repair. Later ones are still sent.
    let too_long = batches.position(&mut fits)?;
    let more = batches.take_while(|batch| fits(batch)).count();
    Some((too_long, more.saturating_add(1)))
}

#[cfg(feature = "compression")]
impl SharedMap {
    /// Sends all further batches uncompressed.
    #[cfg(feature = "encryption")]
    pub(crate) const fn stop_compressing(&mut self) {
        self.pushing.compressor.is_stopped = true;
    }

    pub(crate) const fn compression_saved_bytes(&self) -> u64 {
        self.pushing.compressor.saved_bytes
    }
}

impl SharedMap {
    /// Encodes a request with `write`, which returns its length. A leaving node appends its mark.
    fn write_request<T>(
        &self,
        buffer: &mut [u8],
        write: impl FnOnce(&mut [u8]) -> Option<(usize, T)>,
    ) -> Option<(usize, T)> {
        let mut mark = Vec::new();
        if self.hand_over.has_begun() {
            codec::append(&mut mark, &leaving_mark(self.map.own().id));
        }
        let available = buffer.len().checked_sub(mark.len())?;
        let (len, rest) = write(buffer.get_mut(..available)?)?;
        let end = len.saturating_add(mark.len());
        buffer.get_mut(len..end)?.copy_from_slice(&mark);
        Some((end, rest))
    }

    /// Encodes one datagram of a message. Returns its length and the remainder of the message.
    #[cfg_attr(
        not(feature = "compression"),
        expect(unused_variables, reason = "only compression depends on the members")
    )]
    pub(crate) fn write_message(
        &mut self,
        env: &Env,
        members: &Members,
        message: MapOutgoing,
        space: Space<'_>,
    ) -> Option<(usize, Option<MapOutgoing>)> {
        let sender = env.sender();
        match message {
            MapOutgoing::Chunks { to, session, left } => {
                let (head, buffer) = Encoder::split(space, sender, Message::MapChunk)?;
                // A flow that repeats these chunks then ends its own at the same positions.
                let len = buffer.len().saturating_sub(FLOW_HEADER_BYTES);
                let buffer = buffer.get_mut(..len)?;
                let last = left <= 1;
                let sessions = &mut self.sending.sessions;
                let written = sessions.write_chunk(&self.map, session, last, buffer);
                if written.is_none() && sessions.must_wait(&self.map, session) {
                    self.sending.postpone(Postponed { to, session, left });
                }
                let (len, end) = written?;
                self.on_chunk_sent(env, session, end);
                self.uplink.on_other_traffic(len);
                let left = left.saturating_sub(1);
                let rest = MapOutgoing::Chunks { to, session, left };
                let rest = (end == ChunkEnd::More).then_some(rest);
                Some((head.saturating_add(len), rest))
            }
            MapOutgoing::Pull {
                to,
                peer,
                advertised,
            } => {
                let pull = self.receiving.pull(&self.map, peer);
                let (head, buffer) = Encoder::split(space, sender, Message::MapPull)?;
                let (len, written) =
                    self.write_request(buffer, |it| write_pull(&pull, &advertised, it))?;
                // A partial list cannot account for the hash, so follow it with the full vector,
                // which may take several datagrams.
                let whole = MapOutgoing::Vector {
                    to,
                    scope: VectorScope::Whole,
                    after: None,
                    ask: true,
                };
                let rest = (written < advertised.len()).then_some(whole);
                Some((head.saturating_add(len), rest))
            }
            MapOutgoing::Resume { peer, .. } => {
                let fetch = self.receiving.sources.get(peer)?;
                let pull = fetch.receiver.pull(&self.map, peer);
                let (head, buffer) = Encoder::split(space, sender, Message::MapPull)?;
                let (len, _) = self.write_request(buffer, |it| write_pull(&pull, &[], it))?;
                Some((head.saturating_add(len), None))
            }
            MapOutgoing::Vector {
                to,
                scope,
                after,
                ask,
            } => {
                let pull = match to {
                    Receiver::Peer(_, peer)
                        if ask && self.receiving.is_fetching_large_from(peer) =>
                    {
                        self.receiving.pull(&self.map, peer)
                    }
                    _ => self.map.pull(ask),
                };
                let (head, buffer) = Encoder::split(space, sender, Message::MapPull)?;
                let (len, next) = self.write_request(buffer, |it| {
                    self.map.write_scoped_vector(&pull, scope, after, it)
                })?;
                let rest = next.map(|next| MapOutgoing::Vector {
                    to,
                    scope,
                    after: Some(next),
                    ask,
                });
                Some((head.saturating_add(len), rest))
            }
            MapOutgoing::Cancel { session, .. } => {
                let pull = Pull {
                    session,
                    ..self.map.pull(false)
                };
                let (head, buffer) = Encoder::split(space, sender, Message::MapPull)?;
                let (len, _) = write_pull(&pull, &[], buffer)?;
                Some((head.saturating_add(len), None))
            }
            MapOutgoing::VectorRequest { .. } => {
                let (head, buffer) = Encoder::split(space, sender, Message::MapPull)?;
                let mark = self.map.abridged_len().map(|_| AbridgedMark::REQUEST);
                let (len, _) = write_pull(&self.vector_request(), mark.as_slice(), buffer)?;
                Some((head.saturating_add(len), None))
            }
            MapOutgoing::Push {
                tree,
                delegation,
                batches,
                sent,
                waits_since,
            } => {
                let segment = delegation.segment;
                let push = PushHead { tree, segment };
                let mut encoder = Encoder::new(space, sender, Message::Push(push))?;
                let left = batches.get(sent..)?;
                #[cfg(feature = "compression")]
                let compressed = {
                    let (to, left) = (
                        Receiver::Member(delegation.to),
                        left.iter().map(SharedBatch::batch),
                    );
                    self.pushing
                        .compressor
                        .write(env, members, to, left, &mut encoder)
                };
                #[cfg(not(feature = "compression"))]
                let compressed = None;
                let (too_long, written) = match compressed {
                    Some(written) => (0, written),
                    None => write_uncompressed(left, &mut encoder)?,
                };
                let (_, left) = left.split_at(too_long);
                let (now, _) = left.split_at(written);
                let is_omitted = |origin| {
                    now.iter().any(|it| it.batch().origin == origin) || self.pushing.delays(origin)
                };
                for advertised in self.repair.advertise(env.now, is_omitted) {
                    encoder.item(&Item::MapTold(advertised));
                }
                let rest = MapOutgoing::Push {
                    tree,
                    delegation,
                    sent: sent.saturating_add(too_long).saturating_add(written),
                    batches: Arc::clone(&batches),
                    waits_since,
                };
                let rest = (written < left.len()).then_some(rest);
                Some((encoder.len(), rest))
            }
            MapOutgoing::Advertise {
                tree,
                delegation,
                advertised,
            } => {
                let segment = delegation.segment;
                let push = PushHead { tree, segment };
                let mut encoder = Encoder::new(space, sender, Message::Push(push))?;
                for advertised in advertised {
                    encoder.item(&Item::MapTold(advertised));
                }
                Some((encoder.len(), None))
            }
            MapOutgoing::Importing { delegation, notice } => {
                let push = PushHead {
                    tree: OFFER_TREE,
                    segment: delegation.segment,
                };
                let mut encoder = Encoder::new(space, sender, Message::Push(push))?;
                let mut payload = Vec::new();
                codec::append(&mut payload, &notice);
                encoder.item(&Item::MapBusy(&payload));
                Some((encoder.len(), None))
            }
            MapOutgoing::Turn { to, turn } => {
                let push = PushHead {
                    tree: OFFER_TREE,
                    segment: Segment::only(to),
                };
                let mut encoder = Encoder::new(space, sender, Message::Push(push))?;
                encoder.item(&Item::MapBusy(&turn.payload()));
                Some((encoder.len(), None))
            }
            MapOutgoing::PausePushes {
                to,
                writer,
                upto,
                intervals,
            } => {
                let push = PushHead {
                    tree: PRIMARY_TREE,
                    segment: Segment::only(to),
                };
                let mut encoder = Encoder::new(space, sender, Message::Push(push))?;
                encoder.item(&Item::MapBusy(&[intervals]));
                encoder.item(&Item::MapTold(VectorItem::Frontier(writer, upto)));
                Some((encoder.len(), None))
            }
            MapOutgoing::Check { to, log } => Some((self.write_check(env, to, log, space)?, None)),
            MapOutgoing::Want { wanted, .. } => {
                let (head, buffer) = Encoder::split(space, sender, Message::MapWant)?;
                Some((head.saturating_add(write_wanted(&wanted, buffer)), None))
            }
            MapOutgoing::Batches { to, mut batches } => {
                let mut encoder = Encoder::new(space, sender, Message::MapRuns)?;
                #[cfg(feature = "compression")]
                {
                    let kept = batches
                        .iter()
                        .rev()
                        .map_while(|(origin, upto)| self.repair.batches.get(*origin, *upto));
                    let compressor = &mut self.pushing.compressor;
                    if let Some(written) = compressor.write(env, members, to, kept, &mut encoder) {
                        batches.truncate(batches.len().saturating_sub(written));
                        let rest =
                            (!batches.is_empty()).then_some(MapOutgoing::Batches { to, batches });
                        return Some((encoder.len(), rest));
                    }
                }
                while let Some((origin, upto)) = batches.pop() {
                    let batch = self.repair.batches.get(origin, upto);
                    if batch.is_some_and(|batch| !encoder.item(&Item::MapRun(batch)))
                        && !encoder.is_empty()
                    {
                        batches.push((origin, upto));
                        break;
                    }
                }
                let rest = (!batches.is_empty()).then_some(MapOutgoing::Batches { to, batches });
                (!encoder.is_empty()).then(|| (encoder.len(), rest))
            }
        }
    }
}

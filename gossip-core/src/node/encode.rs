//! Encodes queued messages into datagrams when they are polled.
//!
//! A message that does not fit in one datagram is encoded in parts, and its remainder returns to
//! the outbox.

use core::net::SocketAddr;

use super::machine::Node;
use crate::api::config::Mode;
use crate::base::identity::{Generation, NodeId};
use crate::base::time::Instant;
use crate::context::{Answer, News, Outgoing, PathProbe, Planned, Receiver, add, count};
use crate::model::member_log::log::Log;
use crate::model::member_log::table_hash::{DIGEST, Salt};
use crate::model::membership::Region;
use crate::model::membership::region::PARTS;
use crate::protocol::anti_entropy::filter;
use crate::protocol::anti_entropy::news::{GIVEN, lowest_equivalent_start};
use crate::protocol::anti_entropy::step::{FIRST_EXCHANGE_STEP, SUMMARY};
use crate::protocol::local::Standing;
use crate::protocol::path_mtu::Lengths;
use crate::protocol::trust::Source;
use crate::wire::datagram::{Encoder, Space, write_heartbeat};
use crate::wire::message::{
    Delta, ExchangeHead, Extent, Item, MAX_DELTA_HEADER_BYTES, Message, ModeTag, PushHead, Resume,
    Split, Summary, write_beat,
};

/// The maximum number of recent changes in a SYN. This keeps it short; the response covers the
/// rest.
const MAX_CHANGES_IN_SYN: usize = 16;

/// A datagram to send.
#[derive(Debug, PartialEq, Eq)]
pub struct Transmit<'b> {
    /// The destination address.
    pub to: SocketAddr,
    /// The UDP payload, a prefix of the buffer passed to [`Node::poll_transmit`].
    pub payload: &'b [u8],
}

/// The length of an encoded body, and the remainder of its message.
type Written = (usize, Option<Outgoing>);

/// Whether a delta that exceeds the remaining space may be split.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Cut {
    /// The datagram is empty, so the delta would not fit in the next one either.
    Allowed,
    /// The delta waits for a datagram of its own.
    Refused,
}

impl Cut {
    /// Deltas are split only at the start of a datagram.
    fn of(encoder: &Encoder<'_>) -> Self {
        if encoder.is_empty() {
            Self::Allowed
        } else {
            Self::Refused
        }
    }
}

/// How much of a planned item was encoded.
enum EncodeProgress {
    /// All of it, or there is nothing to write.
    All,
    /// Nothing: it does not fit.
    Nothing,
    /// A part. Holds the remainder.
    UpTo(Planned),
}

impl Node {
    /// Encodes the next datagram into `buffer`. Returns `None` if there is none until the next
    /// input.
    ///
    /// The buffer should hold [`Node::max_datagram`] bytes. A message that does not fit is dropped.
    pub fn poll_transmit<'b>(
        &mut self,
        now: Instant,
        buffer: &'b mut [u8],
    ) -> Option<Transmit<'b>> {
        let now = now.max(self.env.now);
        // A message produces no datagram if its receiver is gone or it has become obsolete.
        loop {
            let message = self.outbox.pop()?;
            let Some((to, life)) = self.members.locate(message.receiver()) else {
                continue;
            };
            if matches!(message, Outgoing::Syn { .. }) {
                self.trust.on_syn_sent(to);
            }
            let Lengths { fill, most } = self.lengths(to, &message);
            let most = most.min(buffer.len());
            let is_liveness_proof = message.receiver().proves_liveness();
            let is_liveness = message.is_liveness();
            let is_repeated = message.is_repeated();
            let body = self.framing.body(buffer.get_mut(..most)?);
            let frame = most.saturating_sub(body.len());
            let fill = fill.saturating_sub(frame);
            let space = Space { buffer: body, fill };
            let Some((len, rest)) = self.write_message(now, message, space) else {
                continue;
            };
            if let Some(message) = rest {
                self.outbox.push(message);
            }
            #[cfg(feature = "encryption")]
            let life = life.or_else(|| self.keys.seed_at(to));
            let buffer = buffer.get_mut(..most)?;
            let payload = self.framing.seal(buffer, len, life, is_liveness_proof)?;
            if is_repeated {
                let (now, interval) = (self.env.now, self.env.config.interval);
                self.path_mtu.note_sent(now, interval, to, payload.len());
            }
            let metrics = &mut self.effects.metrics;
            count(&mut metrics.datagrams_out);
            add(&mut metrics.bytes_out, payload.len());
            if is_liveness {
                add(&mut metrics.liveness_bytes_out, payload.len());
            }
            return Some(Transmit { to, payload });
        }
    }

    /// The largest datagram that this node sends or accepts, in bytes.
    #[must_use]
    pub fn max_datagram(&self) -> usize {
        self.env.max_datagram()
    }

    /// The size limits for a message to this address.
    fn lengths(&self, to: SocketAddr, message: &Outgoing) -> Lengths {
        match message {
            Outgoing::PathProbe(PathProbe { len, .. }) => Lengths {
                fill: *len,
                most: self.max_datagram(),
            },
            _ => self.path_mtu.limits(&self.env, to),
        }
    }

    /// Writes as much of a message as one datagram holds.
    fn write_message(
        &mut self,
        now: Instant,
        message: Outgoing,
        space: Space<'_>,
    ) -> Option<Written> {
        let sender = self.env.sender();
        let counter = self.failure.beats();
        let since = self.env.incarnation_start;
        let bare = |message, space| Some(Encoder::new(space, sender, message)?.len());
        let len = match message {
            Outgoing::Heartbeat { .. } => write_heartbeat(space.buffer, sender, counter)?,
            Outgoing::Ping { token, .. } | Outgoing::Challenge { token, .. } => {
                bare(Message::Ping { token }, space)?
            }
            Outgoing::PathProbe(PathProbe { token, .. }) => {
                let mut encoder = Encoder::new(space, sender, Message::PathProbe { token })?;
                encoder.pad();
                encoder.len()
            }
            Outgoing::Pong { token, .. } => bare(Message::Pong { token }, space)?,
            Outgoing::NameClaim { .. } => bare(Message::NameClaim { since }, space)?,
            Outgoing::Syn { to } => self.write_syn(now, to, None, space)?,
            Outgoing::SynWithEcho { to, token } => {
                self.write_syn(now, to, Some(Item::Echo(token)), space)?
            }
            Outgoing::SynWithBeat { to } => {
                let counter = counter.to_le_bytes();
                let beat = Item::Beat(write_beat(&counter));
                self.write_syn(now, to, Some(beat), space)?
            }
            Outgoing::Answer(answer) => return self.write_answer(answer, space),
            #[cfg(feature = "map")]
            Outgoing::Map(message) => {
                let written = self.shared_map.write_message(&self.env, message, space);
                return written.map(|(len, rest)| (len, rest.map(Outgoing::Map)));
            }
            #[cfg(feature = "queries")]
            Outgoing::Query(message) => {
                (self.queries).write_message(&self.env, now, &message, space)?
            }
            Outgoing::Push {
                tree,
                delegation,
                mut news,
            } => {
                let segment = delegation.segment;
                let told = match self.uses_single_tree() {
                    true => smallvec::SmallVec::new(),
                    false => self.push.repair.tell(&self.env, &self.members),
                };
                let head = PushHead { tree, segment };
                let len = self.write_push(head, &mut news, &told, space)?;
                let is_left = !news.is_empty();
                let rest = Outgoing::Push {
                    tree,
                    delegation,
                    news,
                };
                return Some((len, is_left.then_some(rest)));
            }
        };
        Some((len, None))
    }

    /// The header of an exchange step.
    fn head(&self, leg: u8, mode: ModeTag, extent: Extent) -> Message {
        let hash = self.members.table.hash().to_le_bytes();
        Message::Exchange(ExchangeHead {
            leg,
            mode,
            extent,
            hash,
            prune_time: self.removal.prune_time(),
        })
    }

    /// Encodes a SYN: the table hash, the optional item `first`, and the recent changes.
    ///
    /// A joining node that knows few members lists them all, so that its seed sees what it lacks. A
    /// node that echoes a token is probably unknown to the receiver, so it includes its own log
    /// (V4). If the exchange may continue beyond the response, the SYN carries a token that
    /// validates the receiver early (V1a).
    fn write_syn(
        &self,
        now: Instant,
        to: Receiver,
        first: Option<Item<'_>>,
        space: Space<'_>,
    ) -> Option<usize> {
        let (address, life) = self.members.locate(to)?;
        let head = self.head(
            FIRST_EXCHANGE_STEP,
            self.env.config.mode.into(),
            Extent::Whole,
        );
        let mut encoder = Encoder::new(space, self.env.sender(), head)?;
        if let Some(first) = &first {
            encoder.item(first);
        }
        if matches!(first, Some(Item::Echo(_))) {
            self.write_delta(&mut encoder, self.env.own_id, 0, Cut::Refused);
        }
        let learns = self.local.standing() == Standing::Joining || self.members.table.len() <= 1;
        let loss = self.failure.measured_loss_share();
        let news = self
            .anti_entropy
            .advertising_period(&self.env, &self.members, now, loss);
        let recents = || self.members.recent_changes.since(now, news);
        let has_news = learns || self.anti_entropy.is_behind() || recents().next().is_some();
        let (table, issued) = (&self.members.table, self.env.now);
        if has_news && let Some(token) = self.trust.token_for_syn(issued, table, address, life) {
            encoder.item(&Item::Prove(&token.to_le_bytes()));
        }
        #[cfg(feature = "map")]
        self.shared_map.write_summary(&mut encoder);
        if learns || self.anti_entropy.tells_clock() {
            self.write_clock(&mut encoder);
        }
        let source = life.map(|sender| Source { address, sender });
        let contacted = source.map_or(address, |source| self.catch_up_address(source));
        if let Some(region) = self.anti_entropy.asked_of(contacted) {
            // Recent changes cannot explain what a node that is far behind lacks.
            self.write_planned(&mut encoder, Planned::Filter(region), Cut::Refused);
        } else if learns && self.list_fits(Region::ALL, &encoder) {
            self.write_list(&mut encoder, Region::ALL);
        } else if self.is_mass_startup() {
            self.write_planned(&mut encoder, Planned::Filter(Region::ALL), Cut::Refused);
        } else {
            let pushes = self.env.config.mode == Mode::Push;
            for (n, id) in recents().take(MAX_CHANGES_IN_SYN).enumerate() {
                // In push mode the peer would not request it.
                if pushes && n < GIVEN {
                    let after = self.members.known(id).1.saturating_sub(1);
                    let after = lowest_equivalent_start(&self.members, id, after);
                    self.write_delta(&mut encoder, id, after, Cut::Refused);
                } else {
                    encoder.item(&Item::Summary(self.summary(self.salt(), id)));
                }
            }
        }
        Some(encoder.len())
    }

    /// Encodes the local wall clock.
    fn write_clock(&self, encoder: &mut Encoder<'_>) -> bool {
        let wall = self.env.clock.wall(self.env.now);
        encoder.item(&Item::Clock(&wall.to_bytes()))
    }

    /// Encodes as much of a response as fits in one datagram.
    fn write_answer(&self, mut answer: Answer, space: Space<'_>) -> Option<Written> {
        answer.sent = answer.sent.saturating_add(1);
        let mut encoder = Encoder::new(
            space,
            self.env.sender(),
            self.head(answer.leg, answer.mode, Extent::Whole),
        )?;
        // Every datagram carries the token, since they may be reordered.
        if let Some(token) = answer.echo {
            encoder.extend_head(&Item::Echo(token));
        }
        while let Some(planned) = answer.plan.pop() {
            let cut = Cut::of(&encoder);
            match self.write_planned(&mut encoder, planned, cut) {
                EncodeProgress::All => {}
                // It will never fit.
                EncodeProgress::Nothing if cut == Cut::Allowed => {}
                EncodeProgress::Nothing => {
                    answer.plan.push(planned);
                    break;
                }
                EncodeProgress::UpTo(rest) => {
                    answer.plan.push(rest);
                    break;
                }
            }
        }
        let (leg, mode) = (answer.leg, answer.mode);
        let (extent, rest) = match (answer.plan.is_empty(), answer.sent) {
            (true, _) if answer.truncated => (Extent::Truncated, None),
            (true, 1) => (Extent::Whole, None),
            (true, _) => (Extent::Last, None),
            (false, sent) if sent >= answer.most => (Extent::Truncated, None),
            (false, _) => (Extent::Part, Some(Outgoing::Answer(answer))),
        };
        encoder.rewrite_head(self.env.sender(), self.head(leg, mode, extent));
        Some((encoder.len(), rest))
    }

    /// Encodes one item of a response.
    fn write_planned(
        &self,
        encoder: &mut Encoder<'_>,
        planned: Planned,
        cut: Cut,
    ) -> EncodeProgress {
        let written = |fits| {
            if fits {
                EncodeProgress::All
            } else {
                EncodeProgress::Nothing
            }
        };
        match planned {
            Planned::Summary(id) => {
                written(encoder.item(&Item::Summary(self.summary(self.salt(), id))))
            }
            Planned::Burial(id) => {
                let held = self.members.table.get(id);
                held.map_or(EncodeProgress::All, |record| {
                    let mut log = record.log().clone();
                    log.bury(self.env.age_of(log.generation()));
                    write_log(encoder, id, &log, 0, cut)
                })
            }
            Planned::Clock => written(self.write_clock(encoder)),
            Planned::Full => written(encoder.item(&Item::Full(&[]))),
            Planned::Want(id) => written(encoder.item(&self.wanted(id))),
            Planned::WantUnknown(prefix) => written(encoder.item(&Item::Want(Summary {
                prefix,
                check: 0,
                frontier: 0,
            }))),
            Planned::Delta { origin, after } => {
                let after = lowest_equivalent_start(&self.members, origin, after);
                self.write_delta(encoder, origin, after, cut)
            }
            Planned::Rest { origin, after } => self.write_delta(encoder, origin, after, cut),
            Planned::Split(region) => {
                let mut digests = [0; DIGEST * PARTS];
                let salt = self.salt();
                for (part, digest) in region.parts().zip(digests.as_chunks_mut::<DIGEST>().0) {
                    *digest = salt.digest(self.members.table.region_hash(part));
                }
                written(encoder.item(&Item::Split(Split {
                    region,
                    digests: &digests,
                })))
            }
            Planned::Filter(region) => {
                let room = encoder.room();
                let bytes = filter::write(&self.members.table, region, self.salt(), room);
                written(encoder.item(&Item::Filter(&bytes)))
            }
            Planned::List(region) => {
                let fits = self.list_fits(region, encoder);
                if fits {
                    self.write_list(encoder, region);
                }
                written(fits)
            }
        }
    }

    /// Whether the list of all origins of a region fits.
    fn list_fits(&self, region: Region, encoder: &Encoder<'_>) -> bool {
        let in_region = self.members.table.region(region).len();
        in_region.saturating_add(1).saturating_mul(SUMMARY) <= encoder.room()
    }

    /// Encodes a summary of every origin in a region. The caller has checked that the list fits.
    fn write_list(&self, encoder: &mut Encoder<'_>, region: Region) {
        let salt = self.salt();
        for record in self.members.table.region(region) {
            let (generation, frontier) = record.log().known();
            let summary = summary(salt, record.id(), generation, frontier);
            let fits = encoder.item(&Item::Summary(summary));
            debug_assert!(fits, "the caller has checked that");
        }
        let fits = encoder.item(&Item::Complete(region));
        debug_assert!(fits, "the caller has checked that");
    }

    /// Encodes an origin's live entries above `after`, or as many as fit if `cut` allows.
    fn write_delta(
        &self,
        encoder: &mut Encoder<'_>,
        origin: NodeId,
        after: u64,
        cut: Cut,
    ) -> EncodeProgress {
        let held = self.members.table.get(origin);
        held.map_or(EncodeProgress::All, |record| {
            write_log(encoder, origin, record.log(), after, cut)
        })
    }

    /// Encodes as many updates as fit in one datagram and removes them from `news`. Then appends
    /// summaries of the logs in `told`.
    fn write_push(
        &self,
        head: PushHead,
        news: &mut News,
        told: &[NodeId],
        space: Space<'_>,
    ) -> Option<usize> {
        let mut encoder = Encoder::new(space, self.env.sender(), Message::Push(head))?;
        while let Some((origin, after)) = news.last() {
            // A log larger than a datagram is pushed only in part. The receiver requests the rest.
            let cut = Cut::of(&encoder);
            let after = lowest_equivalent_start(&self.members, *origin, *after);
            let written = self.write_delta(&mut encoder, *origin, after, cut);
            if matches!(written, EncodeProgress::Nothing) && cut == Cut::Refused {
                break;
            }
            news.pop();
        }
        if encoder.is_empty() {
            return None;
        }
        let salt = Salt::of_sender(self.env.own_id, self.env.generation);
        for origin in told {
            encoder.item(&Item::Summary(self.summary(salt, *origin)));
        }
        Some(encoder.len())
    }

    /// The salt for this datagram's truncated hashes.
    fn salt(&self) -> Salt {
        Salt::of(&self.members.table.hash().to_le_bytes())
    }

    /// The summary of an origin's log.
    fn summary(&self, salt: Salt, origin: NodeId) -> Summary {
        let (generation, frontier) = self.members.known(origin);
        summary(salt, origin, generation, frontier)
    }

    /// The request for an origin: the rest of its partial delta if there is one, otherwise the
    /// entries above its frontier.
    fn wanted(&self, origin: NodeId) -> Item<'static> {
        match self.anti_entropy.resume(&self.members, origin) {
            Some(begun) => Item::Resume(Resume {
                told: summary(self.salt(), origin, begun.generation, begun.upto),
                least_frontier: begun.least_frontier,
            }),
            None => Item::Want(self.summary(self.salt(), origin)),
        }
    }
}

/// The summary of a log, typically eight bytes.
fn summary(salt: Salt, origin: NodeId, generation: Generation, frontier: u64) -> Summary {
    Summary {
        prefix: origin.prefix(),
        check: salt.check(origin, generation),
        frontier,
    }
}

/// Encodes a log's live entries above `after`, or as many as fit if `cut` allows.
fn write_log(
    encoder: &mut Encoder<'_>,
    origin: NodeId,
    log: &Log,
    after: u64,
    cut: Cut,
) -> EncodeProgress {
    if after >= log.frontier() {
        return EncodeProgress::All;
    }
    let entries = log.after(after);
    let room = encoder.room().saturating_sub(MAX_DELTA_HEADER_BYTES);
    let most = encoder
        .room_for_one()
        .saturating_sub(MAX_DELTA_HEADER_BYTES);
    let (part, upto) = if entries.rest().len() <= room {
        (entries.rest(), log.frontier())
    } else if cut == Cut::Refused {
        return EncodeProgress::Nothing;
    } else if let (part, Some(upto)) = entries.fitting(room) {
        (part, upto)
    } else if let Some((entry, part)) = entries.with_bytes().next()
        && part.len() <= most
    {
        // A single entry may exceed the regular fill size.
        (part, entry.version)
    } else {
        return EncodeProgress::Nothing;
    };
    let whole = part.len() == entries.rest().len();
    let upto = if whole { log.frontier() } else { upto };
    debug_assert!(after < upto && upto <= log.frontier());
    let delta = Delta {
        origin,
        generation: log.generation(),
        after,
        upto,
        frontier: log.frontier(),
        floor: log.floor(),
        entries: part,
    };
    if !encoder.item(&Item::Delta(delta)) {
        debug_assert!(part.is_empty(), "there is room for the entries");
        return EncodeProgress::Nothing;
    }
    if whole {
        EncodeProgress::All
    } else {
        EncodeProgress::UpTo(Planned::Rest {
            origin,
            after: upto,
        })
    }
}

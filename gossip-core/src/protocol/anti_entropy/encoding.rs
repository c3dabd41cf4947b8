//! Decides what a SYN contains, and encodes SYNs and responses.
//!
//! Both are encoded when they are polled, so they carry the latest state.

use super::filter;
use super::items::{
    Cut, EncodeProgress, list_fits, salt, summary, summary_of, write_clock, write_delta,
    write_list, write_log,
};
use super::machine::AntiEntropy;
use super::round::{NodeFacts, is_mass_startup};
use super::step::FIRST_EXCHANGE_STEP;
use super::updates::{MAX_UNREQUESTED_DELTAS, lowest_equivalent_start};
use crate::api::config::Mode;
use crate::base::identity::NodeId;
use crate::base::time::Instant;
use crate::context::{Answer, Env, Members, Planned, Receiver};
use crate::model::member_log::log::Log;
use crate::model::member_log::table_hash::REGION_DIGEST_BYTES;
use crate::model::membership::Region;
use crate::model::membership::region::REGION_PARTS;
use crate::protocol::trust::{Source, Trust};
use crate::wire::datagram::{Encoder, Space};
use crate::wire::message::{ExchangeHead, Extent, Item, Message, ModeTag, Resume, Split, Summary};

/// The maximum number of recently changed logs that a SYN advertises. This keeps it short; the
/// response covers the rest.
const MAX_CHANGES_IN_SYN: usize = 16;

/// The inputs for encoding a SYN, the message that opens an anti-entropy exchange.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Syn<'a> {
    /// The time at which the datagram is encoded.
    pub(crate) now: Instant,
    pub(crate) to: Receiver,
    /// The item to put first, if any: the echo of an address validation token, or a heartbeat.
    pub(crate) first: Option<Item<'a>>,
    pub(crate) prune_time: u64,
    pub(crate) node: NodeFacts,
}

impl AntiEntropy {
    /// Encodes a SYN: the table hash, its optional first item, and the recent changes.
    ///
    /// A joining node that knows few members lists them all, so that its seed sees what it lacks. A
    /// node that echoes a token is probably unknown to the receiver, so it includes its own log
    /// (rule V4). If the exchange may continue beyond the response, the SYN carries a token that
    /// validates the receiver early (rule V1a).
    ///
    /// `write_map_digest` adds the items of the shared map.
    pub(crate) fn write_syn(
        &self,
        env: &Env,
        members: &Members,
        trust: &Trust,
        syn: Syn<'_>,
        space: Space<'_>,
        write_map_digest: impl FnOnce(&mut Encoder<'_>),
    ) -> Option<usize> {
        let Syn {
            now,
            to,
            first,
            prune_time,
            node,
        } = syn;
        let (address, receiver) = members.locate(to)?;
        let mode = env.config.mode.into();
        let head = head(
            members,
            prune_time,
            FIRST_EXCHANGE_STEP,
            mode,
            Extent::Whole,
        );
        let mut encoder = Encoder::new(space, env.sender(), head)?;
        if let Some(first) = &first {
            encoder.item(first);
        }
        if matches!(first, Some(Item::Echo(_))) {
            write_delta(members, &mut encoder, env.own_id, 0, Cut::Refused);
        }
        let is_learning = node.is_joining() || members.table.len() <= 1;
        let period = self.advertising_period(env, members, now, node.loss);
        let recents = || members.recent_changes.since(now, period);
        let may_continue = is_learning || self.is_behind() || recents().next().is_some();
        if may_continue
            && let Some(token) = trust.token_for_syn(env.now, &members.table, address, receiver)
        {
            encoder.item(&Item::Prove(&token.to_le_bytes()));
        }
        write_map_digest(&mut encoder);
        if is_learning || self.sends_clock() {
            write_clock(env, &mut encoder);
        }
        let source = receiver.map(|sender| Source { address, sender });
        let contacted = source.map_or(address, |source| {
            self.contacted_address(members, trust, source)
        });
        if let Some(region) = self.requested_region(contacted) {
            // Recent changes cannot explain what a node that is far behind lacks.
            let filter = Planned::Filter(region);
            self.write_planned(env, members, &mut encoder, filter, Cut::Refused);
        } else if is_learning && list_fits(members, Region::ALL, &encoder) {
            write_list(members, &mut encoder, Region::ALL);
        } else if is_mass_startup(env, members, node) {
            let filter = Planned::Filter(Region::ALL);
            self.write_planned(env, members, &mut encoder, filter, Cut::Refused);
        } else {
            write_changes(env, members, &mut encoder, recents());
        }
        Some(encoder.len())
    }

    /// Encodes as much of a response as fits in one datagram. Returns its length and the remainder.
    pub(crate) fn write_answer(
        &self,
        env: &Env,
        members: &Members,
        prune_time: u64,
        mut answer: Answer,
        space: Space<'_>,
    ) -> Option<(usize, Option<Answer>)> {
        answer.sent = answer.sent.saturating_add(1);
        let mut encoder = Encoder::new(
            space,
            env.sender(),
            head(members, prune_time, answer.leg, answer.mode, Extent::Whole),
        )?;
        // Every datagram carries the token, since they may be reordered.
        if let Some(token) = answer.echo {
            encoder.extend_head(&Item::Echo(token));
        }
        while let Some(planned) = answer.plan.pop() {
            let cut = Cut::of(&encoder);
            match self.write_planned(env, members, &mut encoder, planned, cut) {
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
            (false, sent) if sent >= answer.max => (Extent::Truncated, None),
            (false, _) => (Extent::Part, Some(answer)),
        };
        encoder.rewrite_head(env.sender(), head(members, prune_time, leg, mode, extent));
        Some((encoder.len(), rest))
    }

    /// Encodes one item of a response, and returns how much of it fit.
    fn write_planned(
        &self,
        env: &Env,
        members: &Members,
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
                written(encoder.item(&Item::Summary(summary_of(members, salt(members), id))))
            }
            Planned::Tombstone(id, generation) => {
                let held = members.table.get(id);
                held.map_or(EncodeProgress::All, |record| {
                    // The member has to outlive a later generation. A refutation would not do.
                    let mut log = match generation > record.log().generation() {
                        true => Log::new(generation),
                        false => record.log().clone(),
                    };
                    log.make_tombstone(env.age_of(log.generation()));
                    write_log(encoder, id, &log, 0, cut)
                })
            }
            Planned::Clock => written(write_clock(env, encoder)),
            Planned::Full => written(encoder.item(&Item::Full(&[]))),
            Planned::Want(id) => written(encoder.item(&self.wanted(members, id))),
            Planned::WantUnknown(prefix) => written(encoder.item(&Item::Want(Summary {
                prefix,
                check: 0,
                frontier: 0,
            }))),
            Planned::Delta { origin, after } => {
                let after = lowest_equivalent_start(members, origin, after);
                write_delta(members, encoder, origin, after, cut)
            }
            Planned::Rest { origin, after } => write_delta(members, encoder, origin, after, cut),
            Planned::Split(region) => {
                let mut digests = [0; REGION_DIGEST_BYTES * REGION_PARTS];
                let salt = salt(members);
                for (part, digest) in region
                    .parts()
                    .zip(digests.as_chunks_mut::<REGION_DIGEST_BYTES>().0)
                {
                    *digest = salt.digest(members.table.region_hash(part));
                }
                written(encoder.item(&Item::Split(Split {
                    region,
                    digests: &digests,
                })))
            }
            Planned::Filter(region) => {
                let remaining = encoder.remaining();
                let bytes = filter::write(&members.table, region, salt(members), remaining);
                written(encoder.item(&Item::Filter(&bytes)))
            }
            Planned::List(region) => {
                let fits = list_fits(members, region, encoder);
                if fits {
                    write_list(members, encoder, region);
                }
                written(fits)
            }
        }
    }

    /// Builds the request for a member's log: for the rest of a partly received delta if there is
    /// one, otherwise for the entries above the latest local version.
    fn wanted(&self, members: &Members, origin: NodeId) -> Item<'static> {
        match self.resume(members, origin) {
            Some(prefix) => Item::Resume(Resume {
                told: summary(salt(members), origin, prefix.generation, prefix.upto),
                least_frontier: prefix.least_frontier,
            }),
            None => Item::Want(summary_of(members, salt(members), origin)),
        }
    }
}

/// Builds the header of a message of an anti-entropy exchange. `leg` is the message's number in the
/// exchange.
fn head(members: &Members, prune_time: u64, leg: u8, mode: ModeTag, extent: Extent) -> Message {
    let hash = members.table.hash().to_le_bytes();
    Message::Exchange(ExchangeHead {
        leg,
        mode,
        extent,
        hash,
        prune_time,
    })
}

/// Adds the recently changed logs to a SYN, as summaries or, in push mode, the first few as deltas.
fn write_changes(
    env: &Env,
    members: &Members,
    encoder: &mut Encoder<'_>,
    changed: impl Iterator<Item = NodeId>,
) {
    let pushes = env.config.mode == Mode::Push;
    for (n, id) in changed.take(MAX_CHANGES_IN_SYN).enumerate() {
        // In push mode the peer would not request it.
        if pushes && n < MAX_UNREQUESTED_DELTAS {
            let after = members.known(id).1.saturating_sub(1);
            let after = lowest_equivalent_start(members, id, after);
            write_delta(members, encoder, id, after, Cut::Refused);
        } else {
            encoder.item(&Item::Summary(summary_of(members, salt(members), id)));
        }
    }
}

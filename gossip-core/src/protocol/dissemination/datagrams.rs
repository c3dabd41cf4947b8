//! Push datagrams: encodes outgoing ones, and handles the items of incoming ones.

use smallvec::SmallVec;

use super::{Arrived, Push, mark_forwarded};
use crate::base::identity::{Generation, NodeId};
use crate::base::origin::Origin;
use crate::context::{Effects, Env, Members, Updates};
use crate::model::member_log::table_hash::Salt;
use crate::protocol::anti_entropy::DeltaOutcome;
use crate::protocol::anti_entropy::items::{Cut, EncodeProgress, summary_of, write_delta};
use crate::protocol::anti_entropy::step::recognise;
use crate::protocol::anti_entropy::updates::lowest_equivalent_start;
use crate::wire::datagram::{Encoder, Items, Space};
use crate::wire::message::{Delta, Item, Message, PushHead};

/// Whether a push advertises other recent changes, so that its receiver can detect misses (rule
/// P8b).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Summaries {
    Attached,
    /// It does not, and leaves missed pushes to anti-entropy (rule P8g).
    Omitted,
}

/// A delta from a push, after anti-entropy has processed it.
#[derive(Debug)]
pub(crate) struct PushedDelta<'a> {
    pub(crate) sender: NodeId,
    pub(crate) head: PushHead,
    pub(crate) delta: &'a Delta<'a>,
    /// The generation and latest version of the local copy of the log before the delta.
    pub(crate) before: (Generation, u64),
    pub(crate) outcome: DeltaOutcome,
}

impl Push {
    /// Encodes as many updates as fit in one datagram and removes them from `updates`.
    pub(crate) fn write_push(
        &mut self,
        env: &Env,
        members: &Members,
        head: PushHead,
        updates: &mut Updates,
        summaries: Summaries,
        space: Space<'_>,
    ) -> Option<usize> {
        let advertised = match summaries {
            Summaries::Attached => self.repair.select_summaries(env, members),
            Summaries::Omitted => SmallVec::new(),
        };
        let mut encoder = Encoder::new(space, env.sender(), Message::Push(head))?;
        while let Some((origin, after)) = updates.last() {
            // A log larger than a datagram is pushed only in part. The receiver requests the rest.
            let cut = Cut::of(&encoder);
            let after = lowest_equivalent_start(members, *origin, *after);
            let written = write_delta(members, &mut encoder, *origin, after, cut);
            if matches!(written, EncodeProgress::Nothing) && cut == Cut::Refused {
                break;
            }
            updates.pop();
        }
        if encoder.is_empty() {
            return None;
        }
        let salt = Salt::of_sender(env.own_id, env.generation);
        for origin in &advertised {
            encoder.item(&Item::Summary(summary_of(members, salt, *origin)));
        }
        Some(encoder.len())
    }

    /// Requests any versions that are missing before a pushed delta, and adds the delta to
    /// `arrived` if it is to be forwarded.
    pub(crate) fn on_delta(
        &mut self,
        env: &Env,
        members: &mut Members,
        effects: &mut Effects,
        pushed: &PushedDelta<'_>,
        arrived: &mut Arrived,
    ) {
        let PushedDelta {
            sender,
            head,
            delta,
            before,
            outcome,
        } = *pushed;
        if outcome == DeltaOutcome::Lacks {
            let known = (delta.generation, delta.frontier);
            self.repair
                .record(env, members, effects, delta.origin, known, sender);
            arrived.forward_later(head, delta);
        }
        let is_new = members.known(delta.origin) > before;
        if mark_forwarded(env, members, head.tree, delta, is_new) {
            arrived.forward(delta);
        }
    }

    /// Schedules requests for the logs of which a push advertises later versions than this node
    /// has.
    pub(crate) fn on_summaries(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        sender: Origin,
        items: Items<'_>,
    ) {
        let salt = Salt::of_sender(sender.id, sender.generation);
        for item in items {
            if let Item::Summary(summary) = item
                && let Some((origin, generation)) = recognise(members, salt, summary)
            {
                let known = (generation, summary.frontier);
                self.repair
                    .record(env, members, effects, origin, known, sender.id);
            }
        }
    }
}

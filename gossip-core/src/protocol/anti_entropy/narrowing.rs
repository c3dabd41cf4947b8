//! Narrowing: locates a difference that recent changes do not explain (rule E6).
//!
//! A region is compared by the hashes of its parts, recursively, until a differing region is small
//! enough to list. A peer that lists a region lacks everything that it omits. If most of a large
//! region differs, a [filter](super::filter) replaces the lists.

use super::filter::{self, Filter};
use super::step::{ExchangeStep, MAX_SUMMARY_BYTES, capacity};
use crate::base::compact;
use crate::base::rng::below;
use crate::context::{Effects, Env, MAX_MESSAGE_HEADER_BYTES, Members, Planned, count};
use crate::model::member_log::table_hash::REGION_DIGEST_BYTES;
use crate::model::membership::Region;
use crate::model::membership::region::REGION_PARTS;
use crate::protocol::path_mtu::PathMtu;
use crate::wire::frame::MAX_FRAME_OVERHEAD_BYTES;

/// The maximum number of members in an id range for which their logs are listed, instead of the
/// hashes of its parts, when few ranges differ. Such a list takes about twice the bytes and saves a
/// step.
const MAX_LISTED_MEMBERS: usize = 32;

/// The typical encoded size, in bytes, of a log summary: an abbreviated member id and a version.
const TYPICAL_SUMMARY_BYTES: usize = 8;

/// The minimum encoded size of a delta in bytes: item kind, member id, generation and five numbers.
const MIN_DELTA_BYTES: usize = 1 + 8 + 8 + 5;

/// Plans to send the logs that are missing from the peer's complete list of an id range (rule E9).
/// Starts at a random one, so that a new node that asks several peers gets different logs from
/// each.
pub(super) fn send_unlisted_logs(
    env: &Env,
    members: &Members,
    effects: &mut Effects,
    step: &mut ExchangeStep,
    region: Region,
) {
    // If the plan cannot grow, nothing would bound the loop below.
    if !step.may_send {
        return;
    }
    compact::sort(&mut step.mentioned);
    let records = members.table.region(region);
    let start = below(&mut effects.rng, records.len());
    for record in records.clone().skip(start).chain(records.take(start)) {
        // A step cannot carry more. Without this limit, each empty list from a peer would make this
        // node queue its whole table.
        if step.plan.len() >= max_planned(env) {
            break;
        }
        if step.mentioned.binary_search(&record.id()).is_err() {
            step.send_delta(record.id(), 0);
        }
    }
}

/// Plans to send the logs that the peer's Bloom filter does not contain. Starts at a random one,
/// like [`send_unlisted_logs`]. Only one filter per step is read, since each scans a whole id
/// range.
pub(super) fn send_logs_not_in_filter(
    env: &Env,
    members: &Members,
    effects: &mut Effects,
    step: &mut ExchangeStep,
    bytes: &[u8],
) {
    let is_first = !core::mem::replace(&mut step.is_filtered, true);
    step.narrows = true;
    let Some(filter) = Filter::read(bytes, step.salt).filter(|_| is_first && step.may_send) else {
        return;
    };
    let records = members.table.region(filter.region);
    let start = below(&mut effects.rng, records.len());
    for record in records.clone().skip(start).chain(records.take(start)) {
        if step.plan.len() >= max_planned(env) {
            break;
        }
        let (generation, frontier) = record.log().known();
        let known = filter.known(record.id(), generation, frontier);
        if known < frontier {
            step.send_delta(record.id(), record.log().serve_from(generation, known));
        }
    }
}

/// Plans the response for each id range that differs: a list of its logs if it is small, otherwise
/// the hashes of its parts.
///
/// Takes as many as fit in one datagram, from a random start, so that exchanges with several peers
/// deliver different data (rule E8). Each datagram gets a full step in response, so sending more
/// would let a new node fetch everything from one peer.
pub(super) fn narrow_down(
    env: &Env,
    members: &Members,
    path_mtu: &PathMtu,
    effects: &mut Effects,
    step: &mut ExchangeStep,
) {
    // Where most regions differ, most of their parts would differ as well.
    let dense = step.differing.len().saturating_mul(2) > step.compared;
    let fill = path_mtu.fill_to(env, step.from);
    let start = below(&mut effects.rng, step.differing.len());
    step.differing.rotate_left(start);
    if dense && step.compared > 0 && step.may_request && !lists_fit(members, step, fill) {
        return request_by_filter(members, step, fill);
    }
    let limit = list_limit(fill);
    let listed = if dense {
        limit
    } else {
        MAX_LISTED_MEMBERS.min(limit)
    };
    let mut remaining = fill;
    for region in &step.differing {
        let in_region = members.table.region(*region).len();
        let (planned, size) = if in_region <= listed {
            (
                Planned::List(*region),
                in_region.saturating_mul(TYPICAL_SUMMARY_BYTES),
            )
        } else {
            let around = members.table.crowded(*region);
            if around != *region {
                count(&mut effects.metrics.regions_crowded);
            }
            (
                Planned::Split(around),
                REGION_DIGEST_BYTES.saturating_mul(REGION_PARTS),
            )
        };
        let Some(rest) = remaining.checked_sub(size) else {
            step.truncated = true;
            break;
        };
        remaining = rest;
        step.plan.push(planned);
    }
}

/// Whether the summaries of all logs in the differing id ranges fit in a datagram of `fill` bytes.
fn lists_fit(members: &Members, step: &ExchangeStep, fill: usize) -> bool {
    let in_region = |region: &Region| members.table.region(*region).len();
    let in_region: usize = step.differing.iter().map(in_region).sum();
    in_region.saturating_mul(TYPICAL_SUMMARY_BYTES) <= fill
}

/// Plans to send a Bloom filter of the local logs, for the largest id range around a difference
/// whose filter fits in one datagram. The peer requests what it lacks in its own exchanges, so
/// little is transferred twice when many nodes are behind.
fn request_by_filter(members: &Members, step: &mut ExchangeStep, fill: usize) {
    let remaining = fill.saturating_sub(MAX_FRAME_OVERHEAD_BYTES + MAX_MESSAGE_HEADER_BYTES);
    let fits = |region: &Region| filter::fits(&members.table, *region, remaining);
    let region = step.differing.first();
    let region = region.and_then(|region| region.enclosing().find(fits));
    step.plan.extend(region.map(Planned::Filter));
}

/// An upper bound on the number of deltas that fit in one response.
pub(super) fn max_planned(env: &Env) -> usize {
    capacity(env).div_euclid(MIN_DELTA_BYTES)
}

/// The maximum number of log summaries that fit in a datagram of `fill` bytes.
fn list_limit(fill: usize) -> usize {
    let remaining = fill.saturating_sub(MAX_FRAME_OVERHEAD_BYTES + MAX_MESSAGE_HEADER_BYTES);
    remaining.div_euclid(MAX_SUMMARY_BYTES).saturating_sub(1)
}

#[cfg(test)]
mod tests {
    use core::assert_matches;

    use super::*;
    use crate::base::identity::NodeId;
    use crate::model::member_log::attribute::Declared;
    use crate::model::member_log::table_hash::Salt;
    use crate::protocol::anti_entropy::step::testing::step;
    use crate::protocol::testing::{context, generation, log_of};
    use crate::wire::message::ModeTag;
    use std::collections::BTreeSet;

    const MODE: ModeTag = ModeTag::PushPull;

    #[test]
    fn unlisted_logs_are_sent() {
        let mut context = context(|_| ());
        for member in 1..=5 {
            context.learn(member);
        }
        let mut step = step(&context, 2, MODE, 5);
        step.mentioned.extend([5, 2].map(NodeId::from_u64));
        send_unlisted_logs(
            &context.env,
            &context.members,
            &mut context.effects,
            &mut step,
            Region::ALL,
        );
        let deltas: BTreeSet<NodeId> = step
            .plan
            .iter()
            .map(|planned| match planned {
                Planned::Delta { origin, after: 0 } => *origin,
                other => panic!("{other:?}"),
            })
            .collect();
        let expected = [1, 3, 4].map(NodeId::from_u64).into_iter();
        assert_eq!(deltas, expected.chain([context.env.own_id]).collect());
        assert_eq!(step.plan.len(), 4, "each once");
    }

    #[test]
    fn logs_missing_from_a_filter_are_sent() {
        let mut context = context(|_| ());
        let [known, behind] = [1, 2].map(|member| context.learn(member));
        let theirs = filter::write(
            &context.members.table,
            Region::ALL,
            Salt::of(&5_u128.to_le_bytes()),
            99,
        );
        let (_, after) = context.members.known(behind);
        context
            .members
            .table
            .change_log(behind, |log| log.write(0, b"k", None));
        let lacking = context.learn(3);
        let mut step = step(&context, 1, MODE, 5);
        send_logs_not_in_filter(
            &context.env,
            &context.members,
            &mut context.effects,
            &mut step,
            &theirs,
        );
        let origin = behind;
        let deltas = [Planned::Delta { origin, after }, whole(lacking)];
        assert_eq!(step.plan.len(), 2);
        assert!(deltas.iter().all(|planned| step.plan.contains(planned)));
        assert!(!step.plan.contains(&whole(known)));
        // A second filter is ignored, since each scans the whole table.
        send_logs_not_in_filter(
            &context.env,
            &context.members,
            &mut context.effects,
            &mut step,
            &theirs,
        );
        assert_eq!(step.plan.len(), 2);
    }

    const fn whole(origin: NodeId) -> Planned {
        Planned::Delta { origin, after: 0 }
    }

    #[test]
    fn dense_differences_use_a_filter_instead_of_lists() {
        let mut context = context(|_| ());
        for member in 1..=400_u64 {
            let log = log_of(generation(), 1, Declared::Up);
            let id = NodeId::from_u64(member << 55 | 1);
            context
                .members
                .table
                .apply(id, context.env.now, &log.delta_after(0));
        }
        let planned = |differing: usize, mode| {
            let mut step = step(&context, 3, mode, 5);
            step.differing.extend(Region::ALL.parts().take(differing));
            step.compared = REGION_PARTS;
            step
        };
        let mut max = planned(20, MODE);
        let mut few = planned(4, MODE);
        let mut sends = planned(20, ModeTag::Push);
        sends.may_request = false;
        for step in [&mut max, &mut few, &mut sends] {
            narrow_down(
                &context.env,
                &context.members,
                &context.path_mtu,
                &mut context.effects,
                step,
            );
        }
        assert_eq!(max.plan, [Planned::Filter(Region::ALL)]);
        let lists = |step: &ExchangeStep| step.plan.iter().all(|p| matches!(p, Planned::List(_)));
        assert!(lists(&few) && lists(&sends));
    }

    #[test]
    fn plan_is_bounded_by_step_capacity() {
        let mut context = context(|config| config.max_datagram = 512);
        let max = max_planned(&context.env);
        for member in 1..=u16::try_from(max).unwrap() + 50 {
            context.learn(member);
        }
        let mut step = step(&context, 2, MODE, 5);
        send_unlisted_logs(
            &context.env,
            &context.members,
            &mut context.effects,
            &mut step,
            Region::ALL,
        );
        assert_eq!(step.plan.len(), max);
    }

    #[test]
    fn a_small_region_is_listed_and_a_large_one_is_split() {
        let mut context = context(|_| ());
        context.learn(1);
        let mut small = step(&context, 3, MODE, 5);
        small.differing.push(Region::ALL);
        small.compared = REGION_PARTS;
        narrow_down(
            &context.env,
            &context.members,
            &context.path_mtu,
            &mut context.effects,
            &mut small,
        );
        assert_eq!(small.plan, [Planned::List(Region::ALL)]);
        for member in 2..=40 {
            context.learn(member);
        }
        let mut large = step(&context, 3, MODE, 5);
        large.differing.push(Region::ALL);
        large.compared = REGION_PARTS;
        narrow_down(
            &context.env,
            &context.members,
            &context.path_mtu,
            &mut context.effects,
            &mut large,
        );
        assert_matches!(large.plan[..], [Planned::Split(_)]);
        // All ids in this test share a prefix, so a smaller region around them is split.
        assert_eq!(context.effects.metrics.regions_crowded, 1);
        let mut dense = step(&context, 3, MODE, 5);
        dense.differing.push(Region::ALL);
        dense.compared = 1;
        narrow_down(
            &context.env,
            &context.members,
            &context.path_mtu,
            &mut context.effects,
            &mut dense,
        );
        assert_eq!(dense.plan, [Planned::List(Region::ALL)]);
    }

    #[test]
    fn oversized_narrowing_is_marked_truncated() {
        let mut context = context(|config| config.max_datagram = 512);
        for member in 1..=40 {
            context.learn(member);
        }
        let mut step = step(&context, 3, MODE, 5);
        step.differing.extend([Region::ALL; 10]);
        step.compared = REGION_PARTS;
        narrow_down(
            &context.env,
            &context.members,
            &context.path_mtu,
            &mut context.effects,
            &mut step,
        );
        assert_eq!(step.plan.len(), 512 / (REGION_DIGEST_BYTES * REGION_PARTS));
        assert!(step.truncated);
    }
}

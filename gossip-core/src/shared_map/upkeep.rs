//! Periodic maintenance: closes logs that have lost their writer, and prunes old empty logs.

use smallvec::SmallVec;

use super::replica::{Map, Origin, OwnLog, PruneLimits};
use crate::context::{Context, add, count};
use crate::identity::Generation;
use crate::membership::MemberState;
use crate::rng;

/// The minimum number of logs examined per round.
const MIN_LOGS_PER_ROUND: usize = 4;

/// The maximum number of rounds for a pass over all logs.
const MAX_LOG_PASS_ROUNDS: usize = 16;

/// The average number of rounds between two prunes in the whole cluster, while the empty logs are
/// within their limit.
const PRUNE_ROUNDS: usize = 16;

/// Examines the map's logs, a few per round.
#[derive(Debug, Default)]
pub(super) struct Upkeep {
    /// The last log examined, or `None` at the start of a pass.
    last: Option<Origin>,
}

impl Upkeep {
    /// Closes those of the next few logs whose nodes are gone or have a later generation. Then
    /// prunes empty logs, if this node is drawn.
    pub(super) fn tend_logs(&mut self, context: &mut Context, map: &mut Map) {
        let turn = map
            .logs()
            .div_ceil(MAX_LOG_PASS_ROUNDS)
            .max(MIN_LOGS_PER_ROUND);
        let (mut met, mut last) = (0_usize, None);
        let closed: SmallVec<[Origin; MIN_LOGS_PER_ROUND]> = map
            .origins_after(self.last)
            .take(turn)
            .inspect(|origin| (met, last) = (met.saturating_add(1), Some(*origin)))
            .filter(|origin| is_closed(context, *origin))
            .collect();
        self.last = last.filter(|_| met == turn);
        for origin in closed {
            map.close(origin);
        }
        prune(context, map);
    }
}

/// A random draw that, on average, one node of the cluster wins every `rounds` rounds.
fn is_drawn(context: &mut Context, rounds: usize) -> bool {
    let nodes = context.table.live_len().saturating_add(1);
    rng::chance(&mut context.rng, 1, nodes.saturating_mul(rounds))
}

/// Prunes empty logs if this node is drawn. It then writes a prune marker, and the other nodes
/// adopt the change with its live set.
fn prune(context: &mut Context, map: &mut Map) {
    let max = usize::try_from(context.config.max_tombstones).unwrap_or(usize::MAX);
    let is_crowded = map.has_more_empty_logs_than(max);
    let rounds = if is_crowded { 1 } else { PRUNE_ROUNDS };
    let is_drawn = map.empty_logs() > 0 && is_drawn(context, rounds);
    if is_drawn || map.has_more_pruned_origins_than(max) {
        keep_own_log_open(context, map, OwnLog::Sound);
        let pruned = map.prune(PruneLimits {
            after: context.config.forget_after,
            empty_logs: max,
            pruned_origins: max,
            now: context.clock.next(context.now),
        });
        add(&mut context.metrics.map_logs_forgotten, pruned);
    }
}

/// Opens a new own log if peers would reject the current one, or if another process writes it too.
pub(super) fn keep_own_log_open(context: &mut Context, map: &mut Map, standing: OwnLog) {
    if standing != OwnLog::Sound || map.is_outdated() {
        // A contested log leaves the version vector, so deltas built for this generation would
        // leave a gap in it (M23). A log that this node has itself forgotten only seems contested,
        // and is rejected from now on.
        if standing == OwnLog::Contested && !map.is_outdated() {
            context.stale.generation = true;
        } else {
            count(&mut context.metrics.outlived);
        }
        let generation = Generation::new(context.clock.tick(context.now));
        map.reopen(generation, standing);
        context.flush_soon();
    }
}

/// Whether a log has lost its writer: its generation is in the future, or its node is gone or has a
/// later generation.
fn is_closed(context: &Context, origin: Origin) -> bool {
    let is_future = origin.generation.stamp() > context.clock.limit(context.now);
    is_future
        || context.table.get(origin.id).is_none_or(|record| {
            record.condition == MemberState::Removed || record.log.generation() > origin.generation
        })
}

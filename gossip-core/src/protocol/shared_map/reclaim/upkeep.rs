//! Periodic maintenance: closes logs that have lost their writer, and prunes old empty logs.

use smallvec::SmallVec;

use crate::base::identity::Generation;
use crate::base::origin::Origin;
use crate::base::rng;
use crate::context::{Effects, Env, Members, add, count};
use crate::model::membership::{Audience, MemberState};
use crate::model::replica::{Map, OwnLog, PruneLimits};

/// The minimum number of logs examined per round.
const MIN_LOGS_PER_ROUND: usize = 4;

/// The maximum number of rounds for a pass over all logs.
const MAX_LOG_PASS_ROUNDS: usize = 16;

/// The average number of rounds between two prunes in the whole cluster, while the empty logs are
/// within their limit.
const PRUNE_ROUNDS: usize = 16;

/// Examines the map's logs, a few per round.
#[derive(Debug, Default)]
pub(crate) struct Upkeep {
    /// The last log examined, or `None` at the start of a pass.
    last: Option<Origin>,
}

impl Upkeep {
    /// Closes those of the next few logs whose nodes are gone or have a later generation. Then
    /// prunes empty logs, if this node wins a random draw.
    pub(crate) fn maintain_logs(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        map: &mut Map,
    ) {
        let turn = map
            .logs()
            .div_ceil(MAX_LOG_PASS_ROUNDS)
            .max(MIN_LOGS_PER_ROUND);
        let (mut visited, mut last) = (0_usize, None);
        let closed: SmallVec<Origin, MIN_LOGS_PER_ROUND> = map
            .closable_after(self.last)
            .take(turn)
            .inspect(|(origin, _)| (visited, last) = (visited.saturating_add(1), Some(*origin)))
            .filter_map(|(origin, is_closable)| is_closable.then_some(origin))
            .filter(|origin| is_closed(env, members, *origin))
            .collect();
        self.last = last.filter(|_| visited == turn);
        for origin in closed {
            map.close(origin);
        }
        prune(env, members, effects, map);
    }
}

/// A random draw that, on average, one node of the cluster wins every `rounds` rounds.
fn is_drawn(members: &Members, effects: &mut Effects, rounds: usize) -> bool {
    let nodes = members
        .table
        .overlay(Audience::Map)
        .datacenters()
        .live_len()
        .saturating_add(1);
    rng::chance(&mut effects.rng, 1, nodes.saturating_mul(rounds))
}

/// Prunes empty logs if this node wins a random draw. It then writes an empty version to its own
/// log (a prune marker), which makes the other nodes fetch its list of live versions and adopt the
/// change.
fn prune(env: &Env, members: &Members, effects: &mut Effects, map: &mut Map) {
    let max = usize::try_from(env.config.max_tombstones).unwrap_or(usize::MAX);
    let is_crowded = map.has_more_empty_logs_than(max);
    let rounds = if is_crowded { 1 } else { PRUNE_ROUNDS };
    let is_drawn = map.empty_logs() > 0 && is_drawn(members, effects, rounds);
    if is_drawn || map.has_more_pruned_origins_than(max) {
        keep_own_log_open(env, effects, map, OwnLog::Sound);
        let pruned = map.prune(PruneLimits {
            after: env.config.forget_after,
            empty_logs: max,
            pruned_origins: max,
            now: effects.hlc.next(&env.clock, env.now),
        });
        add(&mut effects.metrics.map_logs_forgotten, pruned);
    }
}

/// Starts a new log for local writes, under a later generation, if peers would reject the current
/// one or another process writes it too.
pub(crate) fn keep_own_log_open(
    env: &Env,
    effects: &mut Effects,
    map: &mut Map,
    log_state: OwnLog,
) {
    if log_state != OwnLog::Sound || map.is_outdated() {
        // A contested log leaves the version vector, so deltas built for this generation would
        // leave a gap in it (rule M23). A log that this node has itself forgotten only seems
        // contested, and is rejected from now on.
        if log_state == OwnLog::Contested && !map.is_outdated() {
            effects.stale.generation = true;
        } else {
            count(&mut effects.metrics.outlived);
        }
        let generation = Generation::new(effects.hlc.tick(&env.clock, env.now));
        map.reopen(generation, log_state);
        effects.flush_soon(env);
    }
}

/// Whether a log has lost its writer: its generation is in the future, or its node is gone or has a
/// later generation.
fn is_closed(env: &Env, members: &Members, origin: Origin) -> bool {
    let is_future = origin.generation.stamp() > env.clock.limit(env.now);
    is_future
        || members.table.get(origin.id).is_none_or(|record| {
            record.state() == MemberState::Removed || record.log().generation() > origin.generation
        })
}

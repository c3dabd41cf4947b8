//! Decides when this node folds counters, and what the member table says about their writers (rules
//! M26d and M26e).

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::time::Duration;

use crate::base::capability::{Capability, has_expiring_folds};
use crate::base::origin::Origin;
use crate::base::time::{Instant, UnixTime, millis};
use crate::context::{Effects, Env, Members};
use crate::model::member_log::attribute::Fate;
use crate::model::membership::loss::Census;
use crate::model::membership::{MemberState, Record};
use crate::model::replica::{FoldPass, FoldPermit, FoldRules, Map, Writer, is_large_group};

/// The length of a member's slot, in which it makes one pass.
const FOLD_SLOT_INTERVALS: u32 = 16;

/// Slots get longer in proportion to a map that has more writes than this.
const WRITES_PER_SLOT: usize = 1 << 15;

/// The time in which a subtotal reaches every member, or a member that it misses is marked down.
const SETTLE_INTERVALS: u32 = 30;

/// The time in which all members behind a partition are removed: twice a pass of rule N9.
const REMOVAL_SPREAD_INTERVALS: u32 = 128;

/// The time that the map of a member that has returned may take to begin arriving. In another
/// datacenter, a bridge has to receive it first.
const REUNION_INTERVALS: u32 = 300;

/// See [`FoldRules::min_subtotals`].
const MIN_SUBTOTALS: usize = 8;

/// An epoch lasts at least `gc_grace` divided by this.
const EPOCHS_PER_GRACE: u32 = 8;

/// [`FoldRules::overdue_subtotals`] is `max_tombstones` divided by this.
const OVERDUE_DIVISOR: usize = 8;

/// [`FoldRules::kept_summands`] is `max_tombstones` divided by this.
const KEPT_SUMMANDS_DIVISOR: usize = 16;

/// Schedules the passes of this node.
#[derive(Debug, Default)]
pub(crate) struct Folding {
    /// The number of the latest slot that this node has seen begin.
    slot: u64,
    pass: Option<Box<FoldPass>>,
    /// The first and the last round since the initial sync in which no delta was pending.
    caught_up: Option<(Instant, Instant)>,
}

impl Folding {
    /// Records a round of the initial sync.
    pub(crate) const fn on_syncing(&mut self) {
        self.caught_up = None;
    }

    /// Records a round in which no delta is in transit, being merged or refused.
    pub(crate) fn on_caught_up(&mut self, now: Instant) {
        self.caught_up.get_or_insert((now, now)).1 = now;
    }

    /// The number of live members that were out of reach, and whose maps may not be merged yet.
    /// `None` until this node has caught up with its cluster.
    fn returning(&self, now: UnixTime, env: &Env, members: &Members) -> Option<usize> {
        let (first, last) = self.caught_up?;
        let is_returning = |record: &&Record| {
            let started = record.log().generation().stamp().time().as_millis();
            let running = Duration::from_millis(now.as_millis().saturating_sub(started));
            let unseen = running.saturating_sub(env.now - record.since());
            record.state() == MemberState::Live
                && record.since() > first
                && unseen > env.intervals(SETTLE_INTERVALS)
                && last - record.since() < env.intervals(REUNION_INTERVALS)
        };
        Some(members.table.iter().filter(is_returning).count())
    }

    /// Starts a pass if this node's slot has begun. Slots only save work: concurrent passes
    /// are safe. `now` is the cluster's time.
    pub(crate) fn on_round(
        &mut self,
        now: UnixTime,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        map: &Map,
    ) {
        // Rounding makes members agree although their maps differ a little.
        let scale = map.writes().div_ceil(WRITES_PER_SLOT).next_power_of_two();
        let length = millis(env.intervals(FOLD_SLOT_INTERVALS)).saturating_mul(number(scale));
        let slot = now.as_millis().checked_div(length).unwrap_or(0);
        if core::mem::replace(&mut self.slot, slot) == slot || self.pass.is_some() {
            return;
        }
        let active = || {
            (members.table.iter())
                .filter(|it| it.is_staying() && it.has_capability(Capability::Map))
        };
        let rank = active().filter(|it| it.id() < env.own_id).count();
        if slot.checked_rem(number(active().count())) == Some(number(rank))
            && active().any(|it| it.id() == env.own_id)
            && let Some(returning) = self.returning(now, env, members)
        {
            let stamp = effects.hlc.tick(&env.clock, env.now);
            let rules = rules(now, env, members, returning);
            let pass = map.begin_folding(stamp, rules, |it| writer(members, it));
            self.pass = Some(Box::new(pass));
        }
    }

    pub(crate) const fn has_work(&self) -> bool {
        self.pass.is_some()
    }

    pub(crate) fn work(&mut self, map: &mut Map) {
        self.pass.take_if(|pass| !map.fold_counters(pass));
    }
}

fn number(count: usize) -> u64 {
    u64::try_from(count).unwrap_or(u64::MAX)
}

fn rules(now: UnixTime, env: &Env, members: &Members, returning: usize) -> FoldRules {
    let (config, table) = (&env.config, &members.table);
    let max_tombstones = usize::try_from(config.max_tombstones).unwrap_or(usize::MAX);
    let live = table.live_len().saturating_sub(returning);
    let permit = if is_large_group(returning, live) {
        FoldPermit::Repair
    } else {
        FoldPermit::All
    };
    // A member that is down may be deleting the counter, which must spare what it has not seen.
    let absence = match table.down_len().max(returning) {
        0 => Duration::ZERO,
        _ => config.remove_after,
    };
    // The deployments of a minority must not make up for the members that it cannot reach.
    let may_be_cut_off = Census::new(live, table.down_len()).may_be_cut_off();
    let left = (table.iter()).filter(|it| !may_be_cut_off && has_left(it));
    let epoch = config.gc_grace.checked_div(EPOCHS_PER_GRACE);
    FoldRules {
        now,
        permit,
        expiring_permit: if is_upgraded(members) {
            permit
        } else {
            FoldPermit::Repair
        },
        members: live,
        left_members: left.count(),
        lost_members: lost_together(env, members).saturating_add(returning),
        settled_after: absence.max(env.intervals(SETTLE_INTERVALS)),
        min_subtotals: MIN_SUBTOTALS,
        overdue_after: config.gc_grace,
        overdue_subtotals: max_tombstones.div_euclid(OVERDUE_DIVISOR),
        minority_subtotals: max_tombstones,
        epoch: epoch.unwrap_or_default(),
        kept_summands: max_tombstones.div_euclid(KEPT_SUMMANDS_DIVISOR),
        max_epoch_summands: max_tombstones,
    }
}

/// Whether no live member reads a fold with a TTL as a plain value (rule M26f).
fn is_upgraded(members: &Members) -> bool {
    let mut live = (members.table.iter()).filter(|it| it.state() == MemberState::Live);
    live.all(|it| !it.has_map() || it.advertised().is_some_and(has_expiring_folds))
}

/// The largest number of members that were removed at about the same time without having left.
/// Unlike the memory of a process, their tombstones outlast a deployment.
fn lost_together(env: &Env, members: &Members) -> usize {
    let lost = (members.table.iter()).filter(|it| it.log().fate() == Some(Fate::Lost));
    let mut times: Vec<u64> = lost.filter_map(Record::removed_at).collect();
    times.sort_unstable();
    let spread = env.intervals(REMOVAL_SPREAD_INTERVALS).as_secs().max(1);
    let groups = times.iter().enumerate().map(|(first, time)| {
        let end = times.partition_point(|other| *other <= time.saturating_add(spread));
        end.saturating_sub(first)
    });
    groups.max().unwrap_or(0)
}

fn has_left(record: &Record) -> bool {
    record.state() == MemberState::Left || record.log().fate() == Some(Fate::Left)
}

fn writer(members: &Members, origin: Origin) -> Writer {
    let Some(record) = members.table.get(origin.id) else {
        return Writer::Unknown;
    };
    let generation = record.log().generation();
    let has_left = has_left(record);
    if origin.generation < generation || (origin.generation == generation && has_left) {
        Writer::Ended
    } else if has_left || record.log().fate() == Some(Fate::Lost) {
        // A log that is later than a member that left may belong to its successor.
        Writer::Lost
    } else {
        // This includes a removed member whose fate is unknown.
        Writer::Present
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::member_log::attribute::CAPABILITIES;
    use crate::protocol::testing::context;

    #[test]
    fn subtotals_that_expire_are_not_folded_beside_a_member_of_level_1() {
        let mut context = context(|_| ());
        let ids = [context.env.own_id, context.learn(2), context.learn(3)];
        let mut permit_with = |sets: [[u8; 3]; 3]| {
            for (id, set) in ids.into_iter().zip(sets) {
                let table = &mut context.members.table;
                table.change_log(id, |log| log.write(0, CAPABILITIES, Some(&set)));
            }
            rules(UnixTime::default(), &context.env, &context.members, 0).expiring_permit
        };
        let (new, old, device) = (Capability::own_set(), [0xff, 0x1f, 1], [0x20, 0, 1]);
        assert_eq!(permit_with([new, old, device]), FoldPermit::Repair);
        assert_eq!(permit_with([new, new, device]), FoldPermit::All);
    }
}

//! Tests the adapter suite itself. A correct blocking adapter passes every case, and each injected
//! defect fails the listed case with the listed message.
#![expect(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "a test may panic"
)]

mod adapter;
mod defect;
mod turns;

use std::time::Duration;

use adapter::Blocking;
use conformance::suite::{self, Outcome};
use defect::Defect;
use libtest_mimic::{Arguments, Failed, Trial};

/// Each defect, the case that must catch it, and a substring of the failure message.
const CAUGHT: &[(Defect, &str, &str)] = &[
    (
        Defect::DropsTimeouts,
        "a_crash_is_reported_as_down",
        "timed out waiting",
    ),
    (
        Defect::StarvesTimers,
        "a_flood_of_garbage_changes_nothing",
        "heartbeats",
    ),
    (
        Defect::TicksOnceASecond,
        "an_idle_node_sleeps_between_heartbeats",
        "heartbeats",
    ),
    (
        Defect::TicksEveryMillisecond,
        "an_idle_node_sleeps_between_heartbeats",
        "wake-ups",
    ),
    (
        Defect::SendsOneAtATime,
        "a_command_is_sent_at_once",
        "is up",
    ),
    (
        Defect::SleepsThroughCommands,
        "a_command_is_sent_at_once",
        "that round of",
    ),
    (
        Defect::LosesCommands,
        "commands_come_from_many_threads",
        "a read does not return it",
    ),
    (
        Defect::LosesDeletes,
        "a_delete_stays_when_a_node_returns",
        "to read [] under",
    ),
    (
        Defect::LosesDeletes,
        "a_delete_wins_only_over_earlier_writes",
        "to read [] under",
    ),
    (
        Defect::StartsItsClockLate,
        "a_write_is_stamped_with_the_wall_clock",
        "was written at",
    ),
    (
        Defect::NeverSetsTheWallClock,
        "a_wrong_wall_clock_is_corrected",
        "SetWallClock",
    ),
    (
        Defect::HasFixedRandomBytes,
        "every_start_has_fresh_random_bytes",
        "the same random bytes",
    ),
    (
        Defect::DecidesConflicts,
        "siblings_are_kept_until_they_are_resolved",
        r#"to read ["20", "10"]"#,
    ),
    (
        Defect::RepeatsCommands,
        "a_counter_is_the_sum_of_what_all_have_added",
        "to count -18889 under",
    ),
    (
        Defect::DecidesConflicts,
        "a_set_add_wins_over_a_concurrent_remove",
        r#"to read ["in"] under"#,
    ),
    (
        Defect::RepeatsEvents,
        "unwatched_keys_emit_no_events",
        "b reported",
    ),
    (
        Defect::HidesConflicts,
        "the_last_write_wins_after_a_partition",
        "that 10 has lost to 20",
    ),
    (
        Defect::SwallowsRefusals,
        "a_rejected_command_returns_its_error",
        "beyond max_state returned Ok",
    ),
    (
        Defect::LocksWhileItWaits,
        "a_command_is_sent_at_once",
        "never returned",
    ),
    (Defect::ReordersEvents, "events_come_in_order", "order"),
    (
        Defect::RepeatsEvents,
        "nodes_find_each_other",
        "wrong MemberUp events",
    ),
    (
        Defect::ForgetsLagged,
        "a_stalled_consumer_receives_lagged",
        "that it has lagged",
    ),
    (
        Defect::BlocksOnItsConsumer,
        "a_stalled_consumer_does_not_block_the_node",
        "a to apply change",
    ),
    (
        Defect::HoardsEvents,
        "a_stalled_consumer_receives_lagged",
        "the adapter buffers events",
    ),
    (
        Defect::LeavesItsConsumerWaiting,
        "an_event_wakes_a_consumer_that_waits",
        "late",
    ),
    (
        Defect::NeverEndsItsEvents,
        "a_leave_is_reported_as_left_and_not_as_down",
        "c's events to end",
    ),
    (
        Defect::DropsWhatWouldBlock,
        "a_full_socket_loses_nothing",
        "that said of",
    ),
    (
        Defect::StallsWhileItsSocketIsFull,
        "a_full_socket_loses_nothing",
        "never returned",
    ),
    (
        Defect::CutsOversize,
        "every_useless_datagram_is_counted_by_reason",
        "oversize datagrams to be counted",
    ),
    (
        Defect::EndsAtAnEmptyDatagram,
        "every_useless_datagram_is_counted_by_reason",
        "empty datagrams to be counted",
    ),
    (
        Defect::DiesOfAFailedSend,
        "unreachable_seeds_change_nothing",
        "its events ended",
    ),
    (
        Defect::KeepsDatagrams,
        "a_flood_of_garbage_changes_nothing",
        "bytes larger",
    ),
    (
        Defect::PollsBusily,
        "an_idle_node_sleeps_between_heartbeats",
        "does not sleep",
    ),
    (
        Defect::SwallowsTheBindError,
        "an_address_in_use_is_refused",
        "its address was in use",
    ),
    (
        Defect::HidesItsPauses,
        "a_paused_node_marks_no_peer_down",
        "marked others down",
    ),
    (
        Defect::SaysGoodbyeInACrash,
        "a_crash_is_reported_as_down",
        "that c is down",
    ),
    (
        Defect::IgnoresShutdown,
        "a_node_that_is_shut_down_while_busy_stops",
        "never returned",
    ),
    (
        Defect::StaysAfterLeaving,
        "a_leave_is_reported_as_left_and_not_as_down",
        "c's events to end",
    ),
    (
        Defect::ClearsSeedsWhileResolving,
        "seeds_stay_until_names_are_resolved",
        "had no seeds",
    ),
    (
        Defect::AppliesSomeSeeds,
        "an_invalid_seed_changes_nothing",
        "changed the seeds",
    ),
    (
        Defect::WakesUnderItsLock,
        "wakers_may_use_the_node",
        "woken while",
    ),
    (
        Defect::DropsWakersUnderItsLock,
        "wakers_may_use_the_node",
        "dropped while",
    ),
    (
        Defect::RunsForEver,
        "a_node_runs_until_its_last_owner_is_dropped",
        "an unreferenced node to stop",
    ),
];

/// Shorter than the default, because most of these cases fail by timing out.
const TIMEOUT: Duration = Duration::from_secs(3);

fn main() {
    let sound = suite::cases().into_iter().map(|case| {
        let name = format!("the blocking adapter: {}", case.test_name);
        Trial::test(name, move || {
            match case.run(Blocking::default(), suite::DEFAULT_TIMEOUT) {
                Outcome::Passed => Ok(()),
                // This adapter drives the core directly, so it has none of the handles' calls.
                Outcome::Skipped(suite::NO_CALLS) => Ok(()),
                other => Err(format!("{other:?}").into()),
            }
        })
    });
    let broken = CAUGHT.iter().map(|&(defect, case, reason)| {
        let name = format!("{defect:?} is caught by {case}");
        Trial::test(name, move || is_caught(defect, case, reason))
    });
    let mut arguments = Arguments::from_args();
    // The cases mostly wait, so run more of them than there are cores.
    arguments.test_threads.get_or_insert(8);
    libtest_mimic::run(&arguments, sound.chain(broken).collect()).exit()
}

fn is_caught(defect: Defect, case: &str, reason: &str) -> Result<(), Failed> {
    let broken = Blocking {
        defect: Some(defect),
    };
    match suite::run_case(case, broken, TIMEOUT) {
        None => Err(format!("there is no case {case}").into()),
        Some(Outcome::Failed(failure)) if failure.to_string().contains(reason) => Ok(()),
        Some(other) => Err(format!("unexpected outcome of {case}: {other:?}").into()),
    }
}

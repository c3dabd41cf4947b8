//! The deprecated names of renamed cases, which still select them.

use libtest_mimic::Arguments;

/// The current and the former name of each renamed case.
const RENAMED: [(&str, &str); 18] = [
    (
        "invalid_settings_are_refused",
        "what_cannot_work_is_refused",
    ),
    (
        "attributes_set_together_are_seen_together",
        "attributes_changed_at_once_are_seen_at_once",
    ),
    (
        "agreement_is_reported_when_all_members_match",
        "agreement_is_told_when_all_have_followed",
    ),
    (
        "broadcasts_are_delivered_once_and_in_order",
        "broadcasts_are_told_once_and_in_order",
    ),
    (
        "a_query_completes_when_all_have_answered",
        "a_query_is_over_when_all_have_answered",
    ),
    (
        "the_last_write_wins_after_a_partition",
        "the_last_write_wins_on_both_sides_of_a_split",
    ),
    (
        "a_set_add_wins_over_a_concurrent_remove",
        "who_adds_to_a_set_wins_over_who_removes",
    ),
    (
        "a_write_is_stamped_with_the_wall_clock",
        "a_write_bears_the_time_of_day",
    ),
    (
        "a_delete_wins_only_over_earlier_writes",
        "a_delete_beats_what_is_earlier_and_no_more",
    ),
    (
        "unwatched_keys_emit_no_events",
        "of_keys_that_are_not_watched_nothing_is_told",
    ),
    (
        "a_rejected_command_returns_its_error",
        "a_refused_command_is_told",
    ),
    (
        "a_stalled_consumer_does_not_block_the_node",
        "a_stalled_consumer_holds_up_nobody",
    ),
    (
        "a_stalled_consumer_receives_lagged",
        "a_stalled_consumer_is_told_that_it_lagged",
    ),
    ("a_crash_is_reported_as_down", "a_crash_is_told_as_down"),
    (
        "a_leave_is_reported_as_left_and_not_as_down",
        "a_leave_is_told_as_left_and_not_as_down",
    ),
    (
        "a_node_runs_until_its_last_owner_is_dropped",
        "a_node_runs_as_long_as_it_is_held",
    ),
    (
        "a_wall_clock_step_changes_nothing",
        "a_wall_clock_that_is_set_changes_nothing",
    ),
    (
        "a_paused_node_marks_no_peer_down",
        "a_node_that_was_held_up_blames_nobody",
    ),
];

/// The name under which a case was first released.
pub(super) fn first_name(current: &'static str) -> &'static str {
    let renamed = RENAMED.iter().find(|(new, _)| *new == current);
    renamed.map_or(current, |(_, former)| former)
}

/// The name to list a test under: its former name if the filter or a `--skip` matches only that.
pub(super) fn listed_name(arguments: &Arguments, prefix: &str, current: &'static str) -> String {
    let [current, former] = [current, first_name(current)].map(|name| format!("{prefix}{name}"));
    let matches = |name: &str, pattern: &str| match arguments.exact {
        true => name == pattern,
        false => name.contains(pattern),
    };
    let mut patterns = arguments.filter.iter().chain(&arguments.skip);
    if patterns.any(|pattern| matches(&former, pattern) && !matches(&current, pattern)) {
        former
    } else {
        current
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_case_is_listed_under_its_former_name_only_if_an_argument_needs_that() {
        let (current, former) = ("a_crash_is_reported_as_down", "a_crash_is_told_as_down");
        let exact = format!("--exact tcp::{former}");
        for (line, expected) in [
            ("", current),
            ("a_crash", current),
            ("is_told", former),
            ("a_crash --skip is_told", former),
            ("--exact is_told", current),
            (exact.as_str(), former),
        ] {
            let arguments =
                Arguments::from_iter(["test"].into_iter().chain(line.split_whitespace()));
            let listed = listed_name(&arguments, "tcp::", current);
            assert_eq!(listed, format!("tcp::{expected}"), "{line}");
        }
    }
}

//! The list of cases.

mod basics;
mod batches;
mod broadcasts;
mod cost;
mod data;
mod ends;
mod events;
mod inputs;
mod map;
mod meeting;
mod messages;
mod refusals;
mod requests;
mod seeds;
mod streams;
mod trouble;
mod wakers;
mod watches;

use super::stage::{Check, Stage};
use super::{Ability, Adapter, Case, Concurrency};

/// All cases, with the most basic first.
#[must_use]
pub fn cases<A: Adapter>() -> Vec<Case<A>> {
    use Ability::{Backlog, FullSocket, Ownership, RealTime, Sockets};
    vec![
        case("nodes_find_each_other", meeting::find_each_other),
        case("seeds_may_be_replaced", meeting::replace_seeds),
        case("seeds_stay_until_names_are_resolved", seeds::names_only).unless(seeds::unsupported),
        case("an_invalid_seed_changes_nothing", seeds::invalid).unless(seeds::unsupported),
        case(
            "invalid_settings_are_refused",
            meeting::refuse_what_cannot_work,
        ),
        case(
            "an_address_in_use_is_refused",
            meeting::refuse_an_address_in_use,
        )
        .needs(&[Sockets]),
        case("fifty_nodes_find_each_other", meeting::fifty).alone(),
        case(
            "a_member_is_never_seen_without_its_first_attributes",
            data::first_attributes,
        ),
        case("attributes_spread", data::spread),
        case(
            "attributes_set_together_are_seen_together",
            data::atomic_attributes,
        ),
        case(
            "agreement_is_reported_when_all_members_match",
            data::agreement,
        ),
        case(
            "broadcasts_are_delivered_once_and_in_order",
            data::broadcasts,
        ),
        call(
            "a_burst_of_broadcasts_reaches_a_topic_in_order",
            broadcasts::burst,
        ),
        case("a_query_completes_when_all_have_answered", data::query),
        case(
            "the_last_write_wins_after_a_partition",
            map::last_write_wins,
        ),
        case("siblings_are_kept_until_they_are_resolved", map::siblings),
        case("a_counter_is_the_sum_of_what_all_have_added", map::counter),
        case("a_set_add_wins_over_a_concurrent_remove", map::set),
        case("a_write_is_stamped_with_the_wall_clock", map::time_of_day).needs(&[RealTime]),
        case("a_delete_wins_only_over_earlier_writes", map::delete_order),
        case("a_delete_stays_when_a_node_returns", map::delete_stays),
        case("unwatched_keys_emit_no_events", map::watched),
        case("a_command_is_sent_at_once", data::sent_immediately),
        case("a_rejected_command_returns_its_error", data::refused),
        case("commands_come_from_many_threads", data::many_threads),
        case("events_come_in_order", events::in_order),
        case("an_event_wakes_a_consumer_that_waits", events::wakes).needs(&[RealTime]),
        case("wakers_may_use_the_node", wakers::reentrant).unless(wakers::unsupported),
        case(
            "a_stalled_consumer_does_not_block_the_node",
            events::stalled,
        )
        .needs(&[Backlog]),
        case("a_stalled_consumer_receives_lagged", events::lagged).needs(&[Backlog]),
        call("a_slow_subscriber_lags_alone", watches::slow_subscriber),
        call(
            "a_member_watch_yields_every_kind_of_change",
            watches::members,
        ),
        call(
            "a_filtered_member_watch_ignores_other_members",
            watches::filtered_members,
        ),
        call(
            "a_prefix_watch_yields_a_snapshot_and_then_changes",
            watches::prefix,
        ),
        call(
            "a_prefix_watch_overflows_alone_and_resynchronises",
            watches::prefix_overflow,
        ),
        call("no_reader_sees_part_of_a_batch", batches::never_partial),
        call("a_rejected_batch_writes_nothing", batches::rejected),
        call(
            "a_large_value_arrives_whole_with_its_manifest",
            batches::document,
        ),
        call(
            "delete_prefix_removes_exactly_its_keys",
            batches::delete_prefix,
        ),
        call("the_remaining_ttl_can_be_read", batches::ttl),
        call("watches_end_when_the_node_is_dropped", watches::shutdown),
        call(
            "wait_ready_times_out_succeeds_and_fails_after_leaving",
            requests::ready,
        ),
        call("wait_ready_ends_at_shutdown", requests::ready_at_shutdown),
        call(
            "a_query_yields_answers_and_then_the_missing_members",
            requests::query,
        ),
        call("a_dropped_query_frees_its_slot", requests::query_cancelled),
        call("an_expired_query_is_skipped", requests::query_expired),
        call("a_leave_waits_for_its_own_queries", requests::query_drained),
        call(
            "a_query_names_an_overloaded_member",
            requests::query_overload,
        ),
        call(
            "a_query_ends_at_its_timeout_or_at_shutdown",
            requests::query_ends,
        ),
        call(
            "messages_reach_the_receiver_of_their_topic",
            messages::by_topic,
        ),
        call(
            "a_full_topic_confirms_nothing_and_blocks_no_other",
            messages::overflow,
        ),
        call("simple_writes_reach_other_members", basics::writes),
        call("members_have_estimated_distances", basics::distances),
        case("a_crash_is_reported_as_down", ends::crash),
        case(
            "a_closed_port_ends_the_pause_tolerance",
            refusals::closed_port,
        )
        .unless(refusals::unsupported),
        case("a_restart_has_a_newer_generation", ends::restart),
        case("a_leave_is_reported_as_left_and_not_as_down", ends::leave),
        case("a_node_that_has_left_joins_again", ends::join_again),
        case("a_node_that_is_shut_down_while_busy_stops", ends::busy).needs(&[RealTime]),
        case("a_node_runs_until_its_last_owner_is_dropped", ends::held)
            .needs(&[Sockets, Ownership]),
        call("a_dropped_node_is_reported_as_left", ends::dropped).needs(&[Ownership]),
        call(
            "a_dropped_node_hands_over_its_data",
            ends::dropped_with_data,
        )
        .needs(&[Ownership]),
        case(
            "unreachable_seeds_change_nothing",
            trouble::unreachable_seeds,
        ),
        // Runs alone. Otherwise this node could reuse the port of another case's stopped node, and
        // count the datagrams that its peers still send there.
        case(
            "every_useless_datagram_is_counted_by_reason",
            trouble::useless,
        )
        .alone(),
        case("a_flood_of_garbage_changes_nothing", trouble::flood).alone(),
        case("a_full_socket_loses_nothing", trouble::full_socket).needs(&[FullSocket]),
        case("a_blocked_write_is_resumed", trouble::blocked_write).unless(trouble::no_reactor),
        case("a_wall_clock_step_changes_nothing", trouble::wall_clock),
        case("a_wrong_wall_clock_is_corrected", inputs::wall_clock),
        case("every_start_has_fresh_random_bytes", inputs::random),
        case("a_paused_node_marks_no_peer_down", trouble::held_up),
        case("an_idle_node_sleeps_between_heartbeats", cost::idle)
            .needs(&[RealTime])
            .alone(),
    ]
}

fn case<A>(name: &'static str, run: fn(&Stage<A>) -> Check) -> Case<A> {
    Case {
        test_name: name,
        needs: &[],
        unsupported: |_| None,
        concurrency: Concurrency::Shared,
        run,
    }
}

/// A case that needs a [`gossip_net::Handle`].
fn call<A: Adapter>(name: &'static str, run: fn(&Stage<A>) -> Check) -> Case<A> {
    case(name, run).unless(streams::unsupported)
}

impl<A> Case<A> {
    const fn needs(mut self, needs: &'static [Ability]) -> Self {
        self.needs = needs;
        self
    }

    const fn unless(mut self, unsupported: fn(&A) -> Option<&'static str>) -> Self {
        self.unsupported = unsupported;
        self
    }

    const fn alone(mut self) -> Self {
        self.concurrency = Concurrency::Alone;
        self
    }
}

//! Real agents in Linux network namespaces: NAT, several interfaces, IPv6, firewalls that drop UDP,
//! the Kubernetes manifest, and the manual's procedures and a fleet of pods on slow links.
//!
//! `cargo test -p gossip-agent --test namespaces`
//!
//! Each test runs this executable again as the first process of new user, mount, network and PID
//! namespaces. When it exits, the kernel removes every agent, link and mount that it created. A
//! test is reported as ignored, with the reason, if the system cannot create its network.
#![expect(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "a test may panic"
)]

mod addresses;
mod agent;
#[cfg(target_os = "linux")]
mod board;
mod containers;
mod datacenters;
mod fleet;
#[path = "../harness/mod.rs"]
mod harness;
mod network;
mod procedures;
mod refusals;
mod topologies;
mod transports;
mod uplinks;

use std::collections::BTreeMap;
use std::num::NonZero;
use std::process::{Command, ExitCode};
use std::{env, thread};

use libtest_mimic::{Arguments, Completion, Failed, Trial};

use addresses::{V4, V6};
use procedures::Storage::{Disk, Memory};
use topologies::Mode::{Auto, AutoWithoutUdp, Tcp, Udp};

/// Names the test that a sandboxed process runs.
const SELECTED: &str = "NAMESPACE_TEST";

/// The tests spend most of their time waiting for gossip rounds.
const TESTS_PER_CORE: usize = 3;

/// Shell commands that succeed in a sandbox if the system has a feature.
const ROUTING: &str = "mount -t tmpfs tmpfs /run && ip netns add probe \
    && ip link add eth0 type veth peer name eth0 netns probe \
    && nsenter --net=/run/netns/probe sh -c 'echo 1 > /proc/sys/net/ipv4/ip_forward'";
const NAT: &str = "nft 'add table ip nat; \
    add chain ip nat out { type nat hook postrouting priority 100; }; add rule ip nat out masquerade'";
const FILTER: &str = "nft 'add table inet firewall; \
    add chain inet firewall inbound { type filter hook input priority 0; }'";
const REJECT: &str = "nft 'add rule inet firewall inbound numgen inc mod 3 0 reject'";
const CONNTRACK: &str = "nft 'add rule inet firewall inbound ct state related accept'";
const CHILDREN: &str = "test -e /proc/thread-self/children";
const SHAPING: &str = "tc qdisc add dev eth0 root tbf rate 1mbit burst 32kb latency 50ms";
const IPV6: &str = "ip address add fd00::1/64 dev lo";
const HOSTS: &str = "mount --bind /dev/null /etc/hosts";

/// The name of a test, the features that it needs besides `ROUTING`, and its body.
type Test = (&'static str, &'static [&'static str], fn());

/// The slowest tests come first, so that the others run beside them.
#[rustfmt::skip]
const TESTS: &[Test] = &[
    ("rolling_restart_without_stores", &[SHAPING], || procedures::restart(Memory)),
    ("rolling_restart_with_stores", &[SHAPING], || procedures::restart(Disk)),
    ("fleet_survives_kills", &[SHAPING], fleet::kills),
    ("outage_behind_gateways", &[SHAPING, FILTER], datacenters::outage),
    ("key_rotation_behind_bridges", &[SHAPING, FILTER], datacenters::key_rotation),
    ("forty_agents_over_tcp", &[FILTER], transports::forty_agents),
    ("address_survives_a_vpn_restart", &[FILTER], || addresses::vpn_restart(V4, "")),
    ("address_survives_a_vpn_restart_over_tcp", &[FILTER], || addresses::vpn_restart(V4, "--transport tcp")),
    ("address_survives_a_vpn_restart_with_auto_on_ipv6", &[FILTER, IPV6], || addresses::vpn_restart(V6, "--transport auto")),
    ("udp_outage_of_one_node_in_ten", &[FILTER], transports::udp_outage),
    #[cfg(target_os = "linux")]
    ("smoltcp_board_beside_dead_hosts", &["ip tuntap add tap0 mode tap"], board::dead_hosts),
    ("refusals_of_tcp_spare_a_udp_member", &[], || refusals::one_protocol("udp")),
    ("refusals_of_udp_spare_a_tcp_member", &[], || refusals::one_protocol("tcp")),
    ("refusals_of_udp_spare_an_auto_member", &[FILTER, REJECT], refusals::rejected_udp),
    ("refusals_spare_a_member_that_only_dials", &[FILTER, REJECT], refusals::undialable_member),
    ("refusals_spare_a_restarted_member", &[], refusals::restarts),
    ("refusals_spare_a_member_that_answers", &[FILTER, REJECT], refusals::member_that_answers),
    ("refusals_exclude_reset_connections", &[FILTER, REJECT], refusals::reset_connections),
    ("refusals_by_one_firewall_spare_the_others", &[FILTER, REJECT], || refusals::rejecting_firewall("udp")),
    ("refusals_by_one_firewall_spare_the_others_over_tcp", &[FILTER, REJECT], || refusals::rejecting_firewall("tcp")),
    ("refusals_pass_the_documented_firewall", &[FILTER, CONNTRACK], refusals::documented_firewall),
    ("refusals_cause_no_fault_or_busy_loop", &[CHILDREN], refusals::dead_peer),
    ("low_path_mtu_over_tcp", &[FILTER], transports::low_path_mtu),
    ("large_datagrams_are_never_fragmented", &[IPV6], transports::large_datagrams),
    ("lag_behind_a_slow_link", &[SHAPING], transports::lag),
    ("newcomers_wait_at_a_full_uplink", &[SHAPING], uplinks::waiting_newcomers),
    ("import_through_a_blocking_socket", &[SHAPING], uplinks::blocking_socket),
    ("rolling_change_of_transport", &[], transports::rolling_change),
    ("flat_network_over_tcp", &[FILTER], || transports::flat_network(Tcp)),
    ("flat_network_with_auto_without_udp", &[FILTER], || transports::flat_network(AutoWithoutUdp)),
    ("nat_with_another_published_port", &[NAT], || topologies::nat(Udp)),
    ("nat_with_another_published_port_over_tcp", &[NAT, FILTER], || topologies::nat(Tcp)),
    ("nat_with_another_published_port_with_auto", &[NAT], || topologies::nat(Auto)),
    ("nat_with_another_published_port_with_auto_without_udp", &[NAT, FILTER], || topologies::nat(AutoWithoutUdp)),
    ("nat_with_keys", &[NAT], || topologies::nat_with_keys(Udp)),
    ("nat_with_keys_over_tcp", &[NAT, FILTER], || topologies::nat_with_keys(Tcp)),
    ("two_interfaces", &[], || topologies::two_interfaces(Udp)),
    ("two_interfaces_over_tcp", &[FILTER], || topologies::two_interfaces(Tcp)),
    ("two_interfaces_with_auto", &[], || topologies::two_interfaces(Auto)),
    ("two_interfaces_with_auto_without_udp", &[FILTER], || topologies::two_interfaces(AutoWithoutUdp)),
    ("first_seed_under_another_address", &[], || topologies::first_seed_alias(Udp)),
    ("first_seed_under_another_address_over_tcp", &[FILTER], || topologies::first_seed_alias(Tcp)),
    ("first_seed_under_another_address_with_auto", &[], || topologies::first_seed_alias(Auto)),
    ("address_follows_a_specific_route", &[], || addresses::lasting_change(false)),
    ("address_follows_the_default_route_with_keys", &[], || addresses::lasting_change(true)),
    ("address_behind_nat_is_down", &[NAT], || addresses::fallback_behind_nat("")),
    ("address_behind_nat_is_down_over_tcp", &[NAT], || addresses::fallback_behind_nat("--transport tcp")),
    ("address_behind_nat_is_down_beside_another", &[NAT], addresses::shared_nat),
    ("address_behind_nat_from_the_start_may_move", &[NAT], addresses::follower_behind_nat),
    ("address_behind_nat_yields_to_the_first", &[NAT], addresses::lost_route_beside_nat),
    ("address_stays_where_members_arrive", &[], || addresses::first_member_through_a_tunnel(V4, "")),
    ("address_stays_where_members_arrive_on_ipv6", &[IPV6], || addresses::first_member_through_a_tunnel(V6, "")),
    ("address_stays_where_members_arrive_over_tcp", &[], || addresses::first_member_through_a_tunnel(V4, "--transport tcp")),
    ("address_follows_the_first_peer", &[], || addresses::seedless_node(V4, "")),
    ("address_follows_the_first_peer_over_tcp_on_ipv6", &[IPV6], || addresses::seedless_node(V6, "--transport tcp")),
    ("address_follows_the_first_peer_after_a_restart", &[], addresses::seedless_restart),
    ("address_ignores_local_peers_and_strangers", &[], addresses::local_peers_and_strangers),
    ("address_follows_a_vpn_that_starts_late", &[], addresses::start_before_the_vpn),
    ("address_follows_a_seed_that_resolves_late", &[HOSTS], addresses::seed_resolves_late),
    ("dual_stack", &[IPV6], || topologies::dual_stack(Udp)),
    ("dual_stack_over_tcp", &[IPV6, FILTER], || topologies::dual_stack(Tcp)),
    ("dual_stack_with_auto_without_udp", &[IPV6, FILTER], || topologies::dual_stack(AutoWithoutUdp)),
    ("ipv6_only", &[IPV6], || topologies::ipv6_only(Udp)),
    ("ipv6_only_over_tcp", &[IPV6, FILTER], || topologies::ipv6_only(Tcp)),
    ("compose_network", &[HOSTS], containers::compose),
    ("kubernetes_cold_start", &[HOSTS], containers::cold_start),
    ("kubernetes_first_pod_restart", &[HOSTS], containers::restart),
    ("kubernetes_single_replica", &[HOSTS], containers::single_replica),
];

/// These run instead of `TESTS` if `.ci/compat` supplies the agent of a release.
#[rustfmt::skip]
const RELEASE_TESTS: &[Test] = &[
    ("upgrade_and_rollback_without_stores", &[SHAPING], || procedures::upgrade_and_rollback(Memory)),
    ("upgrade_and_rollback_with_stores", &[SHAPING], || procedures::upgrade_and_rollback(Disk)),
];

fn main() -> ExitCode {
    let tests = match procedures::released_agent() {
        None => TESTS.to_vec(),
        Some(_) => RELEASE_TESTS.to_vec(),
    };
    if let Ok(selected) = env::var(SELECTED) {
        let (_, _, body) = tests.iter().find(|(name, ..)| *name == selected).unwrap();
        network::prepare_sandbox();
        body();
        return ExitCode::SUCCESS;
    }
    let mut arguments = Arguments::from_args();
    let is_listing = arguments.list;
    // Most tests have the same needs, and each probe creates a network.
    let mut probes = BTreeMap::new();
    for &(_, needs, _) in &tests {
        probes.entry(needs).or_insert_with(|| probe(needs));
    }
    let trials = tests
        .iter()
        .map(|&(name, needs, _)| match probes[needs].clone() {
            Ok(()) => Trial::test(name, move || run(name)),
            // Only a result can carry a reason, and a listing shows only the flag.
            Err(reason) => {
                Trial::ignorable_test(name, move || Ok(Completion::ignored_with(reason)))
                    .with_ignored_flag(is_listing)
            }
        });
    let cores = thread::available_parallelism().map_or(1, NonZero::get);
    arguments.test_threads.get_or_insert(cores * TESTS_PER_CORE);
    libtest_mimic::run(&arguments, trials.collect()).exit_code()
}

fn sandbox() -> Command {
    let mut command = Command::new("unshare");
    command.args(["--map-root-user", "--mount", "--net"]);
    command.args(["--pid", "--fork", "--kill-child"]);
    // `ip` and `nft` are often outside an ordinary user's path.
    let path = env::var("PATH").unwrap_or_default();
    command.env("PATH", format!("{path}:/usr/sbin:/sbin"));
    command
}

/// Fails with the reason if the system lacks a feature.
fn probe(needs: &[&str]) -> Result<(), String> {
    let script = [&[ROUTING], needs].concat().join(" && ");
    let error = match sandbox().args(["sh", "-c", &script]).output() {
        Ok(output) if output.status.success() => return Ok(()),
        Ok(output) => String::from_utf8_lossy(&output.stderr).into_owned(),
        Err(error) => format!("unshare: {error}"),
    };
    let cause = error.lines().next().unwrap_or_default();
    Err(format!("its network cannot be created: {cause}"))
}

fn run(name: &str) -> Result<(), Failed> {
    let mut command = sandbox();
    let output = command
        .arg(env::current_exe()?)
        .env(SELECTED, name)
        .output()?;
    if output.status.success() {
        return Ok(());
    }
    let [logs, errors] = [&output.stdout, &output.stderr].map(|text| String::from_utf8_lossy(text));
    Err(format!("{logs}{errors}").into())
}

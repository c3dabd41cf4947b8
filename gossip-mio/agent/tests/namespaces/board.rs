//! The smoltcp driver on a TAP device, beside agents with the manual's settings for devices.

use std::process::Command as Process;
use std::time::{Duration, Instant};

use gossip_core::{Command, Event, Key, Node, Value};
use gossip_smoltcp_example::small_config;
use gossip_smoltcp_example::tap::Board;

use crate::agent::{Agent, LIMIT};
use crate::network::{Host, shell};

#[track_caller]
fn run_until(board: &mut Board, what: &str, holds: impl Fn(&Node) -> bool) {
    let deadline = Instant::now() + LIMIT;
    while !holds(&board.driver.node) {
        assert!(Instant::now() < deadline, "timed out: {what}");
        let check = |event| assert!(!matches!(event, Event::SettingsDiffer { .. }), "{event}");
        assert!(board.turn(check).unwrap());
    }
}

pub(crate) fn dead_hosts() {
    let mut config = small_config();
    config.interval = Duration::from_millis(200);
    // No host has the first two addresses.
    config.seeds = [8, 9, 1].map(|n| ([10, 9, 0, n], 7946).into()).to_vec();
    let mut board = Board::new("board", "10.9.0.200:7946".parse().unwrap(), config).unwrap();

    let host = Host::new("lan");
    shell(Process::new("sh"), "ip link set tap0 netns lan");
    host.run("ip link set tap0 up");
    let mut agents = Vec::from([1, 2, 3].map(|n| {
        host.run(&format!("ip address add 10.9.0.{n}/24 dev tap0"));
        let file = "../../conformance/smoltcp/agents.toml";
        let flags = format!("--config {file} --bind 10.9.0.{n}:7946 --seed 10.9.0.1:7946");
        Agent::start(&host, &format!("n{n}"), &flags)
    }));
    // The host's own ARP requests would fill the board's cache.
    host.run("ip neighbour replace 10.9.0.200 lladdr 02:00:0a:09:00:c8 dev tap0");
    run_until(&mut board, "the board joins", |node| {
        node.metrics().live == 4
    });

    agents.pop();
    host.run("ip address delete 10.9.0.3/24 dev tap0");
    // This empties the neighbour cache, in which the dead host would stay for a minute.
    board.stack.interface.update_ip_addrs(|_| ());
    run_until(&mut board, "the board detects the crash", |node| {
        node.metrics().down == 1
    });

    for step in 0..5 {
        let text = format!("step-{step}");
        let (key, value) = (Key::new("k").unwrap(), Value::new(text.as_str()).unwrap());
        let (now, set) = (board.now(), Command::Set { key, value });
        board.driver.node.handle_command(now, set).unwrap();
        run_until(&mut board, "the agents hear the board", |node| {
            let mut views = agents.iter().map(|agent| agent.control.member("board"));
            node.metrics().live == 3
                && views.all(|view| view["status"] == "up" && view["attributes"]["k"] == *text)
        });
    }
}

//! A normal end of the process is a leave, whoever holds a handle.
//!
//! Each test runs itself again as the program, beside a member that stays.

use std::net::UdpSocket;
use std::process::{self, Command};
use std::sync::mpsc;
use std::time::Duration;
use std::{env, mem, thread};

use futures_lite::StreamExt;
use futures_lite::future::block_on;
use gossip_net::tokio::{TokioClock, spawn_with};
use gossip_net::transport::MemoryNetwork;
use gossip_net::{Builder, Config, Event, HandOver, Handle, Node};
use tokio::runtime::{self, Runtime};

const TIMEOUT: Duration = Duration::from_secs(30);
const KEYS: usize = 100;
const EXIT_CODE: i32 = 7;

/// Holds the adapter, the cluster's name and the seed in the process that is the program.
const PROGRAM: &str = "GOSSIP_TEST_PROGRAM";

fn config(name: &str, cluster: &str) -> Config {
    let mut config = Config::new(name, "127.0.0.1:0".parse().unwrap());
    config.node.cluster = cluster.to_owned();
    config
}

/// Starts a node, and writes. The runtime is that of the tokio adapter.
fn job(arguments: &str) -> (Handle, Runtime) {
    let [adapter, cluster, seed] = arguments.split(' ').collect::<Vec<_>>()[..] else {
        panic!("{arguments}");
    };
    let mut config = config("job", cluster);
    config.seeds = vec![seed.to_owned()];
    let runtime = Runtime::new().unwrap();
    let started = match adapter {
        "mio" => block_on(gossip_mio::nonblocking::spawn(config)),
        "tokio" => runtime.block_on(gossip_net::tokio::spawn(config)),
        _ => block_on(gossip_async_std::spawn(config)),
    };
    let (node, _) = started.unwrap();
    block_on(node.wait_ready(TIMEOUT)).unwrap();
    for number in 0..KEYS {
        node.map().put(format!("job/{number}"), [7; 1000]).unwrap();
    }
    (node, runtime)
}

/// Lets a program on each adapter write and then `end`. Afterwards, `check` gets the member and the
/// program's exit code.
fn run(end: fn(Handle, Runtime), check: fn(&gossip_mio::Handle, i32)) {
    if let Ok(arguments) = env::var(PROGRAM) {
        let (node, runtime) = job(&arguments);
        return end(node, runtime);
    }
    let test = thread::current();
    for adapter in ["mio", "tokio", "async-std"] {
        let cluster = format!("{adapter}-{:?}-{}", test.id(), process::id());
        let (member, _) = gossip_mio::spawn(config("member", &cluster)).unwrap();
        let arguments = format!("{adapter} {cluster} {}", member.local_addr());
        let mut program = Command::new(env::current_exe().unwrap());
        program.args(["--exact", test.name().unwrap()]);
        let output = program.env(PROGRAM, arguments).output().unwrap();
        assert_eq!(String::from_utf8_lossy(&output.stderr), "", "{adapter}");
        println!("{adapter}");
        check(&member, output.status.code().unwrap());
    }
}

fn job_status(member: &gossip_mio::Handle) -> gossip_net::Status {
    let members = member.members();
    members.iter().find(|it| it.name == "job").unwrap().status
}

fn assert_has_left(member: &gossip_mio::Handle) {
    assert_eq!(member.map().entries("job/").len(), KEYS);
    let mut changes = member.watch_members();
    while job_status(member) != gossip_net::Status::Left {
        changes.next_timeout(TIMEOUT).unwrap();
    }
}

#[test]
fn a_program_that_returns_while_a_handle_is_held_loses_no_write() {
    run(
        |node, runtime| mem::forget((node, runtime)),
        |member, code| {
            assert_eq!(code, 0);
            assert_has_left(member);
        },
    );
}

#[test]
fn a_program_that_calls_exit_on_any_thread_loses_no_write() {
    run(
        |_node, _runtime| process::exit(EXIT_CODE),
        |member, code| {
            assert_eq!(code, EXIT_CODE);
            assert_has_left(member);
        },
    );
}

#[test]
fn a_runtime_that_ends_in_the_background_loses_no_write() {
    run(
        |node, runtime| {
            mem::forget(node);
            runtime.shutdown_background();
        },
        |member, code| {
            assert_eq!(code, 0);
            assert_has_left(member);
        },
    );
}

#[test]
fn the_other_threads_of_a_program_do_not_see_its_exit() {
    run(
        |node, runtime| {
            let writer = node.clone();
            thread::spawn(move || {
                while writer.map().put("progress", "busy").is_ok() {
                    thread::yield_now();
                }
                process::abort()
            });
            thread::spawn(move || {
                let _ = block_on(node.join());
                process::abort()
            });
            mem::forget(runtime);
        },
        |member, code| {
            assert_eq!(code, 0);
            assert_has_left(member);
        },
    );
}

#[test]
fn a_node_that_is_stuck_does_not_keep_another_from_leaving() {
    if env::var(PROGRAM).is_ok() {
        let stuck = gossip_mio::spawn(config("stuck", "other")).unwrap().0;
        let (sender, is_locked) = mpsc::channel();
        thread::spawn(move || {
            stuck.read(|_| {
                while sender.send(()).is_ok() {
                    thread::park();
                }
            });
        });
        is_locked.recv().unwrap();
        mem::forget(is_locked);
    }
    run(
        |node, runtime| mem::forget((node, runtime)),
        |member, _| assert_has_left(member),
    );
}

#[test]
fn a_view_that_uses_another_node_does_not_keep_its_own_from_leaving() {
    run(
        |node, runtime| {
            let (other, _) = gossip_mio::spawn(config("other", "other")).unwrap();
            let (sender, is_in_view) = mpsc::channel();
            thread::spawn(move || {
                node.read(|_| {
                    sender.send(()).unwrap();
                    while other.is_running() {
                        thread::yield_now();
                    }
                });
            });
            is_in_view.recv().unwrap();
            mem::forget(runtime);
        },
        |member, _| assert_has_left(member),
    );
}

#[test]
fn an_exit_under_the_lock_ends_the_process() {
    run(
        |node, _runtime| node.read(|_| process::exit(EXIT_CODE)),
        |_, code| assert_eq!(code, EXIT_CODE),
    );
}

#[test]
fn an_exit_after_a_shutdown_is_a_crash() {
    run(
        |node, _runtime| {
            node.shutdown();
            process::exit(EXIT_CODE)
        },
        |member, code| {
            assert_eq!(code, EXIT_CODE);
            let members = member.members();
            let has_left = |it: &gossip_net::MemberSnapshot| it.status == gossip_net::Status::Left;
            assert!(!members.iter().any(has_left));
        },
    );
}

/// A node that left alone would wait in vain for the others, which the runtime has stopped.
#[test]
fn the_nodes_of_a_runtime_leave_together() {
    let runtime = runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.unwrap();
    let cluster = format!("one runtime of {}", process::id());
    let mut nodes: Vec<Handle> = Vec::new();
    for number in 0..8 {
        let mut config = config(&format!("node-{number}"), &cluster);
        config.node.seeds = nodes.iter().take(1).map(Handle::local_addr).collect();
        let (node, _) = runtime.block_on(gossip_net::tokio::spawn(config)).unwrap();
        runtime.block_on(node.wait_ready(TIMEOUT)).unwrap();
        nodes.push(node);
    }
    for node in &nodes {
        node.map().put(node.name().as_str(), "done").unwrap();
    }
    drop(runtime);
    for node in &nodes {
        let outcome = node.read(Node::hand_over).unwrap();
        assert!(!matches!(outcome, HandOver::Incomplete(_)), "{outcome:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_that_is_dropped_before_it_has_joined_waits_for_a_slow_seed() {
    // A node with `bootstrap` or with late seeds is ready before it has found its cluster.
    let cases = [
        (true, "seeds"),
        (false, "seeds"),
        (false, "bootstrap"),
        (false, "late seeds"),
    ];
    for (is_broadcast, how) in cases {
        let network = MemoryNetwork::new();
        let (seed, own) = ("10.0.0.1:1".parse().unwrap(), "10.0.0.2:1".parse().unwrap());
        let start = |name, address| {
            let mut config = Config::new(name, address);
            config.node.seeds = Vec::from_iter((how != "late seeds").then_some(seed));
            config.node.bootstrap = address == seed || how != "seeds";
            let builder = Builder::new(config).clock(TokioClock::current());
            spawn_with(builder.transport(network.bind(address).unwrap()))
        };
        let (member, _) = start("member", seed).await.unwrap();
        member.wait_ready(TIMEOUT).await.unwrap();
        let mut broadcasts = member.broadcasts("purge").unwrap();
        network.block(own, seed);
        let (node, _) = start("job", own).await.unwrap();
        if how == "late seeds" {
            node.set_seeds(&[seed.to_string()]).unwrap();
        }
        if is_broadcast {
            node.broadcast("purge", "all").unwrap();
        } else {
            node.map().put("job", "done").unwrap();
        }
        drop(node);
        tokio::time::sleep(Duration::from_millis(600)).await;
        network.heal();
        let heard = member.timeout(TIMEOUT, broadcasts.next()).await.flatten();
        assert_eq!(matches!(heard, Some(Event::Broadcast { .. })), is_broadcast);
        assert_eq!(member.map().get("job").is_some(), !is_broadcast, "{how}");
    }
}

#[test]
fn a_node_that_is_dropped_waits_for_the_lookup_of_a_late_seed() {
    let cluster = format!("lookup-{}", process::id());
    let (member, _) = gossip_mio::spawn(config("member", &cluster)).unwrap();
    let seed = format!("localhost:{}", member.local_addr().port());
    for number in 0..8 {
        let name = format!("job-{number}");
        let (node, _) = gossip_mio::spawn(config(&name, &cluster)).unwrap();
        node.set_seeds(std::slice::from_ref(&seed)).unwrap();
        node.map().put(&name, "done").unwrap();
        drop(node);
        assert!(member.map().get(&name).is_some(), "{name}");
    }
}

#[test]
fn a_leave_fails_for_a_silent_late_seed_but_not_for_the_own_name() {
    let silent = UdpSocket::bind("127.0.0.1:0").unwrap();
    for is_own in [false, true] {
        let mut config = config("job", &format!("late-{}", process::id()));
        config.node.leave_timeout = Duration::from_secs(if is_own { 30 } else { 1 });
        let (node, _) = gossip_mio::spawn(config).unwrap();
        node.wait_ready(TIMEOUT).unwrap();
        let port = [silent.local_addr().unwrap(), node.local_addr()][usize::from(is_own)].port();
        node.set_seeds(&[format!("localhost:{port}")]).unwrap();
        node.map().put("job", "done").unwrap();
        assert_eq!(node.leave_and_wait().is_ok(), is_own);
    }
}

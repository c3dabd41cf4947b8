//! Target `script`: commands and faults for a small cluster, decoded from bytes.
//!
//! The bytes become a swarm trial, so all swarm checks apply: no view regresses or contains
//! invented data, and after the faults end the cluster converges to the ground truth. Some scripts
//! also forge shared map messages, which must not affect these properties.

use core::mem::discriminant;
use core::ops::RangeInclusive;
use core::time::Duration;

use gossip_core::{
    Command, Config, Dissemination, Key, MAX_MAP_VALUE, Mode, Policy, QueryId, Targets, Value,
};

use super::FEW_SAMPLES;
use crate::bytes::Bytes;
use crate::num::{count, narrow};
use crate::report::{self, Kind};
use crate::sim::network::{Bursts, Delay, Effect, Fault, Scope};
use crate::sim::{
    Claimed, Durability, ForgedMessage, HostId, HostSet, MessageKind, Number, Time, WallClock,
};
use crate::swarm::documents::revision;
use crate::swarm::{Episode, Failure, Line, Recording, StateUpdate, Trial, What};

/// The maximum number of episodes per input.
const MAX_EPISODES: usize = 24;
/// The possible gaps between episodes and durations of episodes, in intervals.
const SPANS: [u32; 8] = [0, 1, 2, 3, 5, 8, 20, 60];

/// The kinds of episode that an input's [`Extra`] redefines.
const EXTRA_KINDS: RangeInclusive<u8> = 208..=255;

/// The sizes of requests and answers, from one datagram to the limit.
const CALL_SIZES: [usize; 8] = [0, 500, 1024, 1025, 3000, 20_000, 100_000, MAX_MAP_VALUE];

/// The additional kind of episode that an input has.
#[derive(Clone, Copy)]
enum Extra {
    None,
    /// Forged map messages.
    Forgeries,
    Queries,
    /// Large values, long keys, batches and bursts of broadcasts.
    Documents,
    MemberState,
    /// Queries to one member, with requests and answers of any size.
    Calls,
}

/// Target `script`: runs a small cluster through the commands and faults that the bytes encode.
///
/// # Panics
/// If a node panics or an invariant is violated.
pub fn script(bytes: &[u8]) {
    report::check(bytes, &play);
}

fn play(bytes: &[u8]) {
    let trial = read(&mut Bytes(bytes));
    let outcome = trial.run(match report::is_recording() {
        true => Recording::On,
        false => Recording::Off,
    });
    outcome.lines.iter().for_each(record);
    if let Some(failure) = outcome.failure {
        match &failure {
            Failure::Panic(message) => report::classify(message),
            Failure::Violations(findings) => {
                report::classify(findings.first().map(|it| discriminant(&it.violation)));
            }
        }
        panic!("{}\n{trial}", failure.describe(&trial));
    }
}

/// Adds a line to the lane of the host that it starts with. Events are indented, actions are not.
fn record(line: &Line) {
    let kind = match line.text.starts_with(' ') {
        true => Kind::Membership,
        false => Kind::Fault,
    };
    let text = line.text.trim_start();
    let parts = text.split_once(' ').and_then(|(host, rest)| {
        let number = host
            .strip_prefix('n')?
            .trim_end_matches("'s")
            .parse()
            .ok()?;
        Some((Some(number), rest))
    });
    let (node, text) = parts.unwrap_or((None, text));
    report::record(line.at, node, kind, text);
}

fn read(bytes: &mut Bytes<'_>) -> Trial {
    let seed = u64::from(bytes.byte());
    let hosts = *bytes.pick(&[2, 3, 4]);
    let disks = *bytes.pick(&[None, Some(Durability::Synced), Some(Durability::Unsynced)]);
    let extra = *bytes.pick(&[
        Extra::None,
        Extra::Forgeries,
        Extra::Queries,
        Extra::Documents,
        Extra::MemberState,
        Extra::Calls,
    ]);
    let answer_len = match extra {
        Extra::Calls => *bytes.pick(&CALL_SIZES),
        _ => *bytes.pick(&[0, 500]),
    };
    let config = read_config(bytes, hosts);
    let interval = config.interval;
    let mut now = Time::START;
    let mut starts = vec![now];
    starts.resize_with(hosts, || Time::START + interval * *bytes.pick(&SPANS));
    let mut episodes = Vec::new();
    while !bytes.is_empty() && episodes.len() < MAX_EPISODES {
        report::begin_step(bytes.0);
        now = now + interval * *bytes.pick(&SPANS);
        let is_extra = bytes.0.first().is_some_and(|it| EXTRA_KINDS.contains(it));
        let what = match extra {
            Extra::Forgeries if is_extra => read_forgery(bytes, hosts),
            Extra::Queries if is_extra => read_query(bytes, hosts, episodes.len()),
            Extra::Calls if is_extra => read_call(bytes, hosts, episodes.len()),
            Extra::Documents if is_extra => read_document(bytes, hosts, episodes.len()),
            Extra::MemberState if is_extra => {
                let host = HostId::at(bytes.below(hosts));
                let (size, ttl) = (*bytes.pick(&[0, 300, 3000]), interval * *bytes.pick(&SPANS));
                What::State(
                    host,
                    StateUpdate {
                        kinds: bytes.byte(),
                        number: episodes.len(),
                        size,
                        ttl,
                    },
                )
            }
            _ => read_what(bytes, hosts, interval, episodes.len()),
        };
        let number = episodes.len();
        // Two incarnations of a node must not start in the same millisecond, or they would have the
        // same generation.
        let apart = Duration::from_millis(10 + u64::from(narrow(number)));
        let ends = now + interval * *bytes.pick(&SPANS) + apart;
        episodes.push(Episode {
            number,
            begins: now,
            ends,
            what,
        });
    }
    let latest = episodes.iter().map(|episode| episode.ends);
    let ends = latest.chain(starts.iter().copied()).max();
    let delay = Delay::uniform(interval / 1000, interval / 20);
    let mut trial = Trial::new(seed, hosts, config, delay);
    trial.starts = starts;
    trial.disks = disks;
    trial.episodes = episodes;
    trial.answers.payload = Value::new(vec![b'a'; answer_len]).expect("a valid value");
    trial.ends = ends.unwrap_or(now);
    trial
}

fn read_config(bytes: &mut Bytes<'_>, hosts: usize) -> Config {
    let mut config = Config::lan();
    config.cluster = "script".to_owned();
    // A small window fills within a few intervals, and makes each start cheaper.
    config.window = FEW_SAMPLES * 2;
    config.seeds = (0..hosts).map(|host| HostId::at(host).address(0)).collect();
    // With this setting, hosts send true and false refusals.
    config.trust_refusals = *bytes.pick(&[false, true]);
    config.mode = *bytes.pick(&[Mode::PushPull, Mode::Push, Mode::Pull]);
    config.dissemination = *bytes.pick(&[Dissemination::Eager, Dissemination::Periodic]);
    config.max_datagram = *bytes.pick(&[1400, 512]);
    config.remove_after = *bytes.pick(&[config.remove_after, config.interval * 30]);
    config.gc_grace = *bytes.pick(&[config.gc_grace, Duration::from_mins(1)]);
    config
}

fn read_what(bytes: &mut Bytes<'_>, hosts: usize, interval: Duration, number: usize) -> What {
    let kind = bytes.below(13);
    let host = HostId::at(bytes.below(hosts));
    // The first host never stops for good, because joining needs a seed that is running at the end.
    let not_first = HostId::at(host.position().max(1));
    let of = bytes.byte();
    match kind {
        0..=2 => What::Fault(read_fault(bytes, hosts, interval, of)),
        3 => What::Restart(host),
        4 => What::Crash(not_first),
        5 => What::LeaveAndReturn(not_first),
        6 => What::Leave(not_first),
        7 => What::Pause(host),
        8 => What::Slow(host, interval * u32::from(of % 7) / 2),
        // Within what the default `max_clock_skew` allows between any two nodes.
        9 => What::Clock(
            host,
            WallClock {
                ahead_ms: (i64::from(of) - 128) * 200,
            },
        ),
        10 if of >= 128 => What::Map(host, Command::Delete { key: key(of) }),
        10 => What::Delete(host, key(of)),
        11 => {
            let garbage = vec![of; usize::from(bytes.byte())];
            What::Garbage(host, Value::new(garbage).expect("a valid value"))
        }
        _ if of >= 128 => What::Map(host, read_put(bytes, interval, of, number)),
        _ => What::Write(host, key(of), value(of, number)),
    }
}

/// Reads a shared map write, which may have a long value or a TTL.
fn read_put(bytes: &mut Bytes<'_>, interval: Duration, of: u8, number: usize) -> Command {
    let how = bytes.byte();
    let (key, value) = (key(of), value(how, number));
    if of & 2 == 2 {
        let value = Some(value);
        return Command::Resolve { key, value };
    }
    let policies = [Policy::LastWriteWins, Policy::KeepSiblings, Policy::Merge];
    Command::Put {
        key,
        value,
        policy: *bytes.pick(&policies),
        lifetime: (of & 12 == 12).then(|| interval * *bytes.pick(&[3, 20])),
    }
}

/// A revision of a document, or a burst of broadcasts.
fn read_document(bytes: &mut Bytes<'_>, hosts: usize, number: usize) -> What {
    let kind = usize::from(bytes.byte());
    let host = HostId::at(bytes.below(hosts));
    if kind % 8 == 7 {
        return What::Broadcast(host, *bytes.pick(&[1, 20, 400]));
    }
    let sizes = (0..=bytes.below(4)).map(|_| usize::from(bytes.byte()) * 24);
    What::Map(
        host,
        revision(kind, count(number), &sizes.collect::<Vec<_>>()),
    )
}

/// Reads a forged shared map message, and how many times it is sent.
fn read_forgery(bytes: &mut Bytes<'_>, hosts: usize) -> What {
    let kind = bytes.byte();
    let to = HostId::at(bytes.below(hosts));
    let said = *bytes.pick(&[
        MessageKind::Want,
        MessageKind::Runs,
        MessageKind::Push,
        MessageKind::Told,
        MessageKind::Syn,
    ]);
    let mut host = || {
        let number = bytes.below(hosts.saturating_add(1));
        (number < hosts).then(|| HostId::at(number))
    };
    let (sender, of) = (host(), host());
    let mut number = || match bytes.byte() {
        near @ 0..128 => Number::Ahead(near % 8),
        last @ 128..192 => Number::BeforeLast(last % 4),
        power => Number::Power(power % 64),
    };
    let claimed = Claimed {
        of,
        after: number(),
        upto: number(),
    };
    let forgery = ForgedMessage {
        said,
        sender,
        is_elsewhere: kind & 1 == 1,
        claimed,
    };
    What::Lie(to, forgery, *bytes.pick(&[1, 1, 4, 40]))
}

/// Reads a query to all members or to a subset.
fn read_query(bytes: &mut Bytes<'_>, hosts: usize, number: usize) -> What {
    let kind = bytes.byte();
    let asker = HostId::at(bytes.below(hosts));
    let all = (0..=hosts).map(|host| HostId::at(host).node_id());
    let targets = match kind % 3 {
        0 => Targets::All,
        1 => Targets::Members(all.collect()),
        _ => Targets::Showing {
            key: key(kind),
            value: Value::default(),
        },
    };
    let command = Command::Query {
        id: QueryId(count(number)),
        targets,
        name: key(kind),
        payload: value(bytes.byte(), number),
        timeout: Duration::from_millis(*bytes.pick(&[50, 2000, 10_000])),
    };
    What::Query(asker, command)
}

/// Reads a query to one member.
fn read_call(bytes: &mut Bytes<'_>, hosts: usize, number: usize) -> What {
    let kind = bytes.byte();
    let asker = HostId::at(bytes.below(hosts));
    let target = HostId::at(bytes.below(hosts));
    let payload = vec![b'q'; *bytes.pick(&CALL_SIZES)];
    let command = Command::Query {
        id: QueryId(count(number)),
        targets: Targets::Members(vec![target.node_id()]),
        name: key(kind),
        payload: Value::new(payload).expect("a valid value"),
        timeout: Duration::from_millis(*bytes.pick(&[50, 2000, 10_000, 60_000])),
    };
    What::Query(asker, command)
}

fn read_fault(bytes: &mut Bytes<'_>, hosts: usize, interval: Duration, of: u8) -> Fault {
    let mut set = || -> HostSet {
        let bits = bytes.byte();
        let chosen = (0..hosts).filter(|host| bits >> host & 1 == 1);
        chosen.map(HostId::at).collect()
    };
    let scope = match of & 7 {
        0 => Scope::From(set()),
        1 => Scope::To(set()),
        2 => Scope::Around(set()),
        3 => Scope::Between(set(), set()),
        4 | 5 => Scope::Across(set()),
        _ => Scope::Everywhere,
    };
    let share = [0.1, 0.3, 0.5, 0.9];
    let share = *share.get(usize::from(of >> 6)).unwrap_or(&0.5);
    let effect = match of >> 3 & 7 {
        0 | 1 => Effect::Cut,
        2 => Effect::Loss(share),
        3 => Effect::Bursts(Bursts {
            good: interval,
            bad: interval * 2,
            loss: share,
        }),
        4 => Effect::Reorder {
            share,
            by: Delay::uniform(interval / 10, interval),
        },
        5 => Effect::Duplicate(share),
        6 => Effect::Corrupt(share),
        _ => Effect::Delay(Delay::uniform(Duration::ZERO, interval * 2)),
    };
    Fault { scope, effect }
}

/// Picks one of only two keys, so that keys are overwritten.
fn key(of: u8) -> Key {
    let name = if of & 1 == 0 { "a" } else { "b" };
    Key::new(name).expect("a valid key")
}

fn value(of: u8, number: usize) -> Value {
    let mut value = format!("value {number} ").into_bytes();
    value.resize(value.len() + usize::from(of >> 1) * 8 % 900, b'.');
    Value::new(value).expect("a valid value")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::corpus;
    use std::collections::BTreeSet;
    use std::fs;

    #[test]
    fn a_script_records_its_faults_and_membership_changes() {
        let crash_n1 = [0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 4, 4, 1];
        let timeline = report::recorded(&crash_n1, &play).timeline.to_string();
        for part in ["! n1  crashes", "  n0  n1 is down"] {
            assert!(timeline.contains(part), "{timeline}");
        }
    }

    #[test]
    fn the_corpus_has_large_values_long_keys_batches_and_broadcasts() {
        let text = fs::read_to_string(corpus::file("script")).expect("the corpus file is readable");
        let inputs = corpus::parse(&text).expect("the corpus is well-formed");
        let trials = inputs.iter().map(|input| read(&mut Bytes(&input.bytes)));
        let kinds: BTreeSet<&str> = trials
            .flat_map(|trial| trial.episodes)
            .filter_map(|episode| match episode.what {
                What::Map(_, Command::Put { key, .. }) if key.as_str().len() > 64 => Some("key"),
                What::Map(_, Command::Put { value, .. }) if value.len() > 1024 => Some("value"),
                What::Map(_, Command::Batch { .. }) => Some("batch"),
                What::Broadcast(..) => Some("broadcast"),
                _ => None,
            })
            .collect();
        assert_eq!(kinds.len(), 4, "{kinds:?}");
    }

    #[test]
    fn the_corpus_has_requests_and_answers_of_every_size() {
        let text = fs::read_to_string(corpus::file("script")).expect("the corpus file is readable");
        let inputs = corpus::parse(&text).expect("the corpus is well-formed");
        let (mut requests, mut answers) = (BTreeSet::new(), BTreeSet::new());
        for trial in inputs.iter().map(|input| read(&mut Bytes(&input.bytes))) {
            for episode in &trial.episodes {
                if let What::Query(_, Command::Query { payload, .. }) = &episode.what {
                    requests.insert(payload.len());
                    answers.insert(trial.answers.payload.len());
                }
            }
        }
        for size in CALL_SIZES {
            assert!(
                requests.contains(&size) && answers.contains(&size),
                "{size}"
            );
        }
    }

    #[test]
    fn the_corpus_has_a_forged_message_of_each_kind() {
        let text = fs::read_to_string(corpus::file("script")).expect("the corpus file is readable");
        let inputs = corpus::parse(&text).expect("the corpus is well-formed");
        let trials = inputs.iter().map(|input| read(&mut Bytes(&input.bytes)));
        let lies: BTreeSet<String> = trials
            .flat_map(|trial| trial.episodes)
            .filter_map(|episode| match episode.what {
                What::Lie(_, forgery, _) => Some(forgery),
                _ => None,
            })
            .map(|forgery| {
                let who = match forgery.sender {
                    Some(_) if forgery.is_elsewhere => "a member from elsewhere",
                    Some(_) => "a member",
                    None => "a stranger",
                };
                let whose = forgery.claimed.of.map_or("a non-member", |_| "a member");
                format!("{:?} by {who} of {whose}", forgery.said)
            })
            .collect();
        assert_eq!(lies.len(), 5 * 3 * 2, "{lies:#?}");
    }
}

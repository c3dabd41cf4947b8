//! Episodes: the faults and commands of a trial, and the actions that they expand to.

use core::fmt;
use core::time::Duration;

use gossip_core::{Command, Key, Value};
use serde::{Deserialize, Serialize};

use super::documents::Revision;
use super::member_state::StateUpdate;
use super::writes::Writes;
use crate::num::narrow;
use crate::sim::network::{Effect, Fault, FaultId};
use crate::sim::{Action, ForgedMessage, HostId, Time, WallClock};

/// A fault or command, with its start and end.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Episode {
    /// Its index in the original trial, which still identifies it after other episodes have been
    /// removed to minimise a failure.
    pub number: usize,
    /// When it begins.
    pub begins: Time,
    /// When it ends. Equal to `begins` for instant or permanent episodes.
    pub ends: Time,
    /// What happens.
    pub what: What,
}

/// The kind of an episode.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum What {
    /// A network fault.
    Fault(Fault),
    /// A process crashes, and restarts at the end.
    Restart(HostId),
    /// All processes crash at once and restart one by one, except those that stop permanently.
    RestartAll(Vec<(Duration, HostId)>),
    /// A process crashes permanently.
    Crash(HostId),
    /// A node leaves, and its process restarts at the end.
    LeaveAndReturn(HostId),
    /// A node leaves permanently.
    Leave(HostId),
    /// A process pauses, and resumes at the end.
    Pause(HostId),
    /// A process handles every input with a delay.
    Slow(HostId, Duration),
    /// A wall clock is stepped, and corrected at the end.
    Clock(HostId, WallClock),
    /// Several wall clocks share an error, which is corrected at the end.
    Clocks(WrongClocks),
    /// A node sets an attribute.
    Write(HostId, Key, Value),
    /// A node deletes an attribute.
    Delete(HostId, Key),
    /// A node sends this many broadcasts in a row.
    Broadcast(HostId, u64),
    /// A forged datagram arrives.
    Garbage(HostId, Value),
    /// A node receives a forged map message this many times in a row.
    Lie(HostId, ForgedMessage, u64),
    /// A node is asked to forget another, which succeeds if that one is down or has left.
    Forget(HostId, HostId),
    /// A node writes to the shared map: a put, an increment, a delete or a resolution.
    Map(HostId, Command),
    /// A node writes a revision of a document.
    Revision(HostId, Revision),
    /// A node updates its member state.
    State(HostId, StateUpdate),
    /// A host sends a query or a direct message.
    Query(HostId, Command),
    /// A node makes many writes at once.
    Burst(HostId, Writes),
    /// Random nodes write until the end.
    Stream(Writes),
}

impl Episode {
    /// Whether long datagrams are dropped.
    pub(super) fn lowers_path_mtu(&self) -> bool {
        matches!(&self.what, What::Fault(fault) if matches!(fault.effect, Effect::Longer(_)))
    }

    pub(super) fn act(&self, hosts: usize, script: &mut Vec<(Time, Action)>) {
        let mut begin = |action| script.push((self.begins, action));
        let mut end = None;
        match self.what.clone() {
            What::Fault(fault) => {
                let id = FaultId::new(narrow(self.number));
                begin(Action::Set(id, fault));
                end = Some(Action::Mend(id));
            }
            What::Restart(host) => {
                begin(Action::Crash(host));
                end = Some(Action::Start(host));
            }
            What::RestartAll(hosts) => {
                script.extend(hosts.iter().flat_map(|(after, host)| {
                    let start = (self.begins + *after, Action::Start(*host));
                    [(self.begins, Action::Crash(*host)), start]
                }));
            }
            What::Crash(host) => begin(Action::Crash(host)),
            What::LeaveAndReturn(host) => {
                begin(Action::Command(host, Command::Leave));
                script.push((self.ends, Action::Crash(host)));
                end = Some(Action::Start(host));
            }
            What::Leave(host) => begin(Action::Command(host, Command::Leave)),
            What::Pause(host) => {
                begin(Action::Pause(host));
                end = Some(Action::Resume(host));
            }
            What::Slow(host, lag) => {
                begin(Action::Slow(host, lag));
                end = Some(Action::Slow(host, Duration::ZERO));
            }
            What::Clock(host, wall) => {
                begin(Action::SetClock(host, wall));
                end = Some(Action::SetClock(host, WallClock::default()));
            }
            What::Clocks(clocks) => {
                for (after, wall) in clocks.readings(self.ends.since(self.begins)) {
                    let set = |host: &HostId| (self.begins + after, Action::SetClock(*host, wall));
                    script.extend(clocks.hosts.iter().map(set));
                }
                let right =
                    |host: &HostId| (self.ends, Action::SetClock(*host, WallClock::default()));
                script.extend(clocks.hosts.iter().map(right));
            }
            What::Write(host, key, value) => {
                begin(Action::Command(host, Command::Set { key, value }));
            }
            What::Delete(host, key) => begin(Action::Command(host, Command::Unset { key })),
            What::Broadcast(host, times) => {
                for time in 0..times {
                    let payload = format!("{} {time}", self.number);
                    begin(Action::Command(
                        host,
                        Command::Broadcast {
                            name: Key::new("swarm").expect("a valid key"),
                            payload: Value::new(payload).expect("a valid value"),
                        },
                    ));
                }
            }
            What::Garbage(host, bytes) => begin(Action::Forge(host, bytes.as_bytes().to_vec())),
            What::Lie(host, forgery, times) => {
                for _ in 0..times {
                    begin(Action::Lie(host, forgery));
                }
            }
            What::Forget(host, other) => {
                let id = other.node_id();
                begin(Action::Command(host, Command::Forget { id }));
            }
            What::Map(host, command) | What::Query(host, command) => {
                begin(Action::Command(host, command))
            }
            What::Revision(host, revision) => begin(Action::Command(host, revision.command())),
            What::State(host, update) => begin(Action::Command(host, update.command())),
            What::Burst(host, writes) => self.write(&writes, &[host], script),
            What::Stream(writes) => {
                let hosts: Vec<HostId> = (0..hosts).map(HostId::at).collect();
                self.write(&writes, &hosts, script);
            }
        }
        script.extend(end.map(|action| (self.ends, action)));
    }

    fn write(&self, writes: &Writes, writers: &[HostId], script: &mut Vec<(Time, Action)>) {
        let writes = writes.within(self.ends.since(self.begins), writers);
        script.extend(writes.into_iter().map(|(after, writer, command)| {
            (self.begins + after, Action::Command(writer, command))
        }));
    }
}

/// A clock error that several hosts share.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WrongClocks {
    /// The affected hosts.
    pub hosts: Vec<HostId>,
    /// The initial offset from the true time, in milliseconds.
    pub ahead_ms: i64,
    /// The drift, in milliseconds per second.
    pub gain_ms: i64,
}

/// How often a drifting clock is updated.
const DRIFT_PERIOD: Duration = Duration::from_secs(1);

impl WrongClocks {
    /// The clocks' offsets during `lasts`, each with the time from which it applies.
    pub(super) fn readings(&self, lasts: Duration) -> impl Iterator<Item = (Duration, WallClock)> {
        let seconds = if self.gain_ms == 0 {
            0
        } else {
            lasts.as_secs()
        };
        let (ahead_ms, gain_ms) = (self.ahead_ms, self.gain_ms);
        (0..=seconds).map(move |second| {
            let gained = gain_ms.saturating_mul(i64::try_from(second).unwrap_or(i64::MAX));
            let ahead_ms = ahead_ms.saturating_add(gained);
            (
                DRIFT_PERIOD.saturating_mul(u32::try_from(second).unwrap_or(u32::MAX)),
                WallClock { ahead_ms },
            )
        })
    }
}

impl fmt::Display for WrongClocks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let hosts: Vec<String> = self.hosts.iter().map(ToString::to_string).collect();
        write!(
            f,
            "the clocks of {} are {} ms ahead and gain {} ms a second",
            hosts.join(", "),
            self.ahead_ms,
            self.gain_ms
        )
    }
}

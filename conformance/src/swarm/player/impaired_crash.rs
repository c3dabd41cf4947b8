//! Crashes a member among impaired nodes, and checks that all mark it down in time.

use gossip_core::{Command, Status};

use super::Player;
use crate::invariant::Violation;
use crate::sim::{Action, Finding, HostId};
use crate::swarm::impairments::{ImpairedCrash, Impairment, TICKS_PER_INTERVAL};
use crate::testkit::{key, value};

impl Player {
    pub(super) fn check_impaired_crash(&mut self, crash: &ImpairedCrash) {
        for &(host, impairment) in &crash.hosts {
            if impairment != Impairment::LowMaxState {
                self.grow_log(host);
            }
        }
        (0..crash.lead).for_each(|tick| self.run_tick(crash, tick));
        self.perform(Action::Crash(crash.victim));
        let (about, died) = (crash.victim.node_id(), self.world.now());
        let mut tick = crash.lead;
        while self.findings.is_empty() && self.detection_time.is_none() {
            self.run_tick(crash, tick);
            tick += 1;
            let at = self.world.now();
            let ago = at.since(died);
            let mut is_known = true;
            for &(host, impairment) in crash.hosts.iter().filter(|it| it.0 != crash.victim) {
                let member = self.world.host(host).node().and_then(|it| it.member(about));
                if member.is_some_and(|it| it.status() == Status::Down) {
                    continue;
                }
                is_known = false;
                if ago >= impairment.deadline(self.input_rate.interval) {
                    let violation = Violation::DeathUntold { about, ago };
                    self.findings.push(Finding {
                        at,
                        host,
                        violation,
                    });
                }
            }
            self.detection_time = is_known.then_some(ago);
        }
        self.findings.extend_from_slice(self.world.findings());
    }

    /// Writes more attributes than a node with a low `max_state` accepts.
    fn grow_log(&mut self, host: HostId) {
        for name in ["a", "b", "c", "d"] {
            let (key, value) = (key(name), value([b'.'; 900]));
            self.perform(Action::Command(host, Command::Set { key, value }));
        }
    }

    fn run_tick(&mut self, crash: &ImpairedCrash, tick: usize) {
        for &(host, impairment) in &crash.hosts {
            if let Some(action) = impairment.action(host, tick) {
                self.perform(action);
            }
        }
        self.run(self.world.now() + self.input_rate.interval / TICKS_PER_INTERVAL);
    }
}

//! Draws a fleet from a seed.
//!
//! A run has up to four operations. The next one often starts before all pods are ready.
//!
//! - **Kill.** One pod or all are killed, often with writes in transit and while replacements are
//!   joining.
//! - **Rollout.** Each pod is terminated once its replacement has started or is ready. Sometimes
//!   the pods of an unfinished rollout are terminated first.
//! - **Scale to one or to zero.** Pods are terminated together. New ones start during their leaves
//!   or afterwards.
//!
//! Some terminated pods are killed during their leave. Seeds behave like a headless Service: every
//! 1 to 8 intervals, each pod gets the addresses of all running pods. The lowest address is the
//! first seed, and may belong to a newcomer. In half of the fleets, stopped pods stay listed after
//! the first seed for 30 intervals.
//!
//! Every pod writes member state from its start. Ready pods also write small and large values,
//! batches and a counter, and confirm some writes with a replication wait. Three fleets in ten
//! never write a shared key.

use core::time::Duration;

use rand_chacha::ChaCha8Rng;

use super::{Fleet, Step};
use crate::sim::{HostId, Seeds, TrialStream, between, chance, nanos, pick};
use crate::swarm::procedure::draw::config;
use crate::swarm::procedure::links::{Demand, Links};
use crate::swarm::procedure::workload::Load;
use crate::swarm::procedure::{AMPLE_LEAVE_INTERVALS, Procedure, ProcedureKind};
use crate::swarm::random::choose;

/// The number of addresses. Each serves one pod.
const HOSTS: usize = 16;

const MAX_OPERATIONS: usize = 4;

pub(in crate::swarm::procedure) fn procedure(seed: u64) -> Procedure {
    let rng = &mut Seeds::new(seed).trial_rng(TrialStream::Fleet);
    let kind = match chance(rng, 0.3) {
        true => ProcedureKind::FleetWithoutMap,
        false => ProcedureKind::Fleet,
    };
    let mut config = config(rng);
    let interval = config.interval;
    config.leave_timeout = interval * *choose(rng, &[20, AMPLE_LEAVE_INTERVALS]);
    let (keys, value_size) = match kind {
        ProcedureKind::Fleet => *choose(rng, &[(10, 300), (20, 1000), (6, 5000), (2, 15_000)]),
        _ => (1, *choose(rng, &[100, 3000, 10_000])),
    };
    let load = Load {
        keys,
        value_size,
        period: choose(rng, &[None, Some(1), Some(1), Some(3)]).map(|writes| interval / writes),
    };
    let replicas = *choose(rng, &[2, 2, 3, 3, 4]);
    let script = Script {
        rng,
        interval,
        replicas,
        keys,
        unused: (0..HOSTS).map(HostId::at).collect(),
        pods: Vec::new(),
        steps: Vec::new(),
    };
    let steps = script.draw();
    let lookup_period = interval * *choose(rng, &[1, 2, 8]);
    let demand = Demand {
        hosts: HOSTS,
        interval,
        map_size: load.map_size(),
    };
    let links = match chance(rng, 0.5) {
        true => Links::varied(rng, demand),
        false => Links::short(rng, demand),
    };
    let links = links.with_loss(rng);
    let stale_time = interval * *choose(rng, &[0, 30]);
    config.sync_timeout =
        choose(rng, &[None, None, None, Some(0), Some(10)]).map(|it| interval * it);
    Procedure {
        seed,
        kind,
        config,
        seeds: vec![Vec::new(); HOSTS],
        founders: replicas,
        has_stores: false,
        links,
        load,
        steps: Vec::new(),
        steady_writes: None,
        fleet: Some(Fleet {
            lookup_period,
            stale_time,
            steps,
        }),
    }
}

/// The steps drawn so far, and the pods that they result in.
struct Script<'a> {
    rng: &'a mut ChaCha8Rng,
    interval: Duration,
    /// The number of pods between operations.
    replicas: usize,
    keys: u64,
    unused: Vec<HostId>,
    /// The pods that have been neither terminated nor killed, oldest first.
    pods: Vec<HostId>,
    steps: Vec<Step>,
}

impl Script<'_> {
    fn draw(mut self) -> Vec<Step> {
        self.scale_up();
        let writer = *choose(self.rng, &self.pods);
        (self.steps).extend([Step::AwaitReady, Step::Burst(writer, self.keys)]);
        for _ in 0..MAX_OPERATIONS {
            if self.unused.len() < 2 * self.replicas {
                break;
            }
            self.sleep(&[1, 5, 20]);
            match between(self.rng, 0, 7) {
                0 | 1 => self.kill_during_sync(1),
                2 => self.kill_during_sync(self.replicas),
                3 | 4 => self.roll_out(),
                5 => self.scale_down(1),
                _ => self.scale_down(0),
            }
            self.scale_up();
            if chance(self.rng, 0.7) {
                self.steps.push(Step::AwaitReady);
            }
        }
        self.steps.extend([Step::AwaitStopped, Step::AwaitReady]);
        self.steps
    }

    /// Kills pods, often while their replacements are joining.
    fn kill_during_sync(&mut self, victims: usize) {
        let mut old = self.pods.clone();
        for _ in 0..pick(self.rng, victims + 1) {
            self.start();
        }
        self.sleep(&[0, 1, 3]);
        for _ in 0..victims {
            let victim = old.swap_remove(pick(self.rng, old.len()));
            self.stop(victim, Step::Kill);
        }
        self.sleep(&[0, 1, 15]);
    }

    /// Replaces the pods, oldest first. A second rollout may take over before the first is done.
    fn roll_out(&mut self) {
        let is_patient = chance(self.rng, 0.6);
        let overtaken = pick(self.rng, self.replicas) * usize::from(chance(self.rng, 0.4));
        for _ in 0..overtaken {
            self.start();
            self.sleep(&[0, 2]);
        }
        let mut old = self.pods.clone();
        for host in old.split_off(self.replicas) {
            self.terminate(host);
        }
        for host in old {
            self.start();
            match is_patient {
                true => self.steps.push(Step::AwaitReady),
                false => self.sleep(&[0, 1, 4]),
            }
            self.terminate(host);
        }
    }

    fn scale_down(&mut self, remaining: usize) {
        while self.pods.len() > remaining {
            let host = *choose(self.rng, &self.pods);
            self.terminate(host);
        }
        if chance(self.rng, 0.5) {
            self.steps.extend([Step::AwaitStopped, Step::AwaitReady]);
        }
        self.sleep(&[1, 1, 10]);
    }

    fn scale_up(&mut self) {
        while self.pods.len() < self.replicas {
            self.start();
            self.sleep(&[0, 0, 1, 6]);
        }
    }

    /// Starts a pod at a random address, so that a newcomer may become the first seed.
    fn start(&mut self) {
        let host = self.unused.swap_remove(pick(self.rng, self.unused.len()));
        self.pods.push(host);
        self.steps.push(Step::Start(host));
    }

    /// Terminates a pod, and sometimes kills it during its leave.
    fn terminate(&mut self, host: HostId) {
        self.stop(host, Step::Terminate);
        if chance(self.rng, 0.15) {
            self.sleep(&[0, 1]);
            self.steps.push(Step::Kill(host));
        }
    }

    /// Stops a pod, often while its latest writes are in transit.
    fn stop(&mut self, host: HostId, how: fn(HostId) -> Step) {
        if chance(self.rng, 0.4) {
            self.steps.push(Step::Burst(host, self.keys.div_ceil(3)));
            self.sleep(&[0, 1, 2]);
        }
        self.pods.retain(|pod| *pod != host);
        self.steps.push(how(host));
    }

    /// Sleeps for up to one of these numbers of intervals.
    fn sleep(&mut self, intervals: &[u32]) {
        let limit = nanos(self.interval * *choose(self.rng, intervals));
        if limit > 0 {
            let time = Duration::from_nanos(between(self.rng, 0, limit));
            self.steps.push(Step::Sleep(time));
        }
    }
}

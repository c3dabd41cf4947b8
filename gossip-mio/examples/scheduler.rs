//! A job scheduler with one leader, backed by a lease in an external store.
//!
//! Gossip selects a candidate, the oldest member, but cannot make it unique: each side of a
//! partition has an oldest member. The candidate therefore takes a lease in a consistent store such
//! as etcd. The lease number accompanies each job as a fencing token, and results with an outdated
//! number are rejected. Jobs wait in the shared map. The leader asks a job's owner to run it, and
//! deletes it when it is done. A job may run twice if the leader crashes. A mutex stands in for the
//! external store, and the jobs do no work.
//!
//! `cargo run -p gossip-mio --example scheduler` starts three members on this machine and crashes
//! the leader.

use std::collections::{BTreeSet, HashMap};
use std::error::Error;
use std::sync::mpsc::{self, Receiver, Sender};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use gossip_mio::gossip_core::placement::Ring;
use gossip_mio::gossip_core::split::oldest;
use gossip_mio::gossip_core::{Command, CommandError, Event, Key, NodeId, QueryId, Targets, Value};
use gossip_mio::{Config, Events, Handle, NoEvent, spawn};

type Outcome<T> = Result<T, Box<dyn Error + Send + Sync>>;

/// How long a lease lasts unless it is renewed.
const LEASE: Duration = Duration::from_secs(2);

/// The external store, which grants the lease and accepts results.
struct Store {
    holder: Option<(NodeId, Instant)>,
    number: u64,
    /// The highest lease number seen with a result.
    seen: u64,
    results: Sender<String>,
}

impl Store {
    /// Grants or renews the lease. Its number increases with each new grant.
    fn lease(&mut self, member: NodeId) -> Option<u64> {
        let now = Instant::now();
        match self.holder.filter(|(_, until)| *until > now) {
            Some((holder, _)) if holder != member => return None,
            Some(_) => {}
            None => self.number += 1,
        }
        self.holder = Some((member, now + LEASE));
        Some(self.number)
    }

    /// Accepts a job's result, unless it comes from an earlier leader.
    fn finish(&mut self, number: u64, job: &str) -> bool {
        let is_valid = number >= self.seen;
        if is_valid {
            self.seen = number;
            // The receiver may be gone.
            let _ = self.results.send(job.into());
        }
        is_valid
    }
}

/// One member.
struct Scheduler {
    node: Handle,
    store: Arc<Mutex<Store>>,
    /// The jobs that others were asked to run.
    asked: HashMap<QueryId, Key>,
    queries: u64,
}

impl Scheduler {
    fn start(name: &str, seeds: &[String], store: &Arc<Mutex<Store>>) -> Outcome<Handle> {
        let mut config = Config::new(name, "127.0.0.1:0".parse()?);
        config.node.cluster = "scheduler".to_owned();
        config.seeds = seeds.to_vec();
        let (node, events) = spawn(config)?;
        let scheduler = Self {
            node: node.clone(),
            store: Arc::clone(store),
            asked: HashMap::new(),
            queries: 0,
        };
        thread::spawn(move || match scheduler.run(events) {
            Err(error) if !error.is::<CommandError>() => eprintln!("{error}"),
            // The node has stopped.
            _ => {}
        });
        Ok(node)
    }

    fn run(mut self, mut events: Events) -> Outcome<()> {
        let mut knows_jobs = false;
        loop {
            match events.next_timeout(LEASE / 10) {
                Ok(Event::MapSynced) => knows_jobs = true,
                Ok(Event::Query { token, payload, .. }) => {
                    let (number, job) = std::str::from_utf8(payload.as_bytes())?
                        .split_once(' ')
                        .ok_or("no job")?;
                    if lock(&self.store).finish(number.parse()?, job) {
                        // Fails if the query has timed out. The leader then retries the job.
                        let _ = self.node.answer(token, "");
                    }
                }
                Ok(Event::Answer { query, .. }) => {
                    if let Some(job) = self.asked.get(&query) {
                        self.node.delete(job.clone())?;
                    }
                }
                // An unanswered job stays in the map and is assigned again.
                Ok(Event::QueryDone { query, .. }) => drop(self.asked.remove(&query)),
                Ok(_) | Err(NoEvent::Yet) => {}
                Err(NoEvent::Ended) => return Ok(()),
            }
            if knows_jobs {
                self.lead()?;
            }
        }
    }

    /// Assigns the jobs, if this member is the candidate and holds the lease.
    fn lead(&mut self) -> Outcome<()> {
        let (own, candidate) = self
            .node
            .read(|node| (node.id(), oldest(node.members()).map(|member| member.id())));
        if candidate != Some(own) {
            return Ok(());
        }
        let Some(number) = lock(&self.store).lease(own) else {
            return Ok(());
        };
        let ring = self.node.read(Ring::of);
        for (job, _) in self.node.map().page("job/", "", 100) {
            if self.asked.values().any(|asked| *asked == job) {
                continue;
            }
            let owner = ring.owner(job.as_str().as_bytes()).unwrap_or(own);
            if owner == own {
                // A node cannot query itself.
                lock(&self.store).finish(number, job.as_str());
                self.node.delete(job)?;
                continue;
            }
            self.queries += 1;
            let id = QueryId(self.queries);
            let run = Command::Query {
                id,
                targets: Targets::Members(vec![owner]),
                name: Key::new("run")?,
                payload: Value::new(format!("{number} {job}"))?,
                timeout: Duration::from_secs(2),
            };
            match self.node.command(run) {
                // The rest are assigned when some of these finish.
                Err(CommandError::TooManyQueries) => break,
                outcome => outcome?,
            }
            self.asked.insert(id, job);
        }
        Ok(())
    }
}

fn lock(store: &Mutex<Store>) -> MutexGuard<'_, Store> {
    store.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Gives the cluster jobs, and waits until all of them have been run.
fn run_jobs(
    by: &Handle,
    jobs: impl Iterator<Item = u32>,
    results: &Receiver<String>,
) -> Outcome<()> {
    let mut open = BTreeSet::new();
    for job in jobs {
        let job = format!("job/{job}");
        by.map().put(&job, "")?;
        open.insert(job);
    }
    while !open.is_empty() {
        open.remove(&results.recv_timeout(Duration::from_secs(60))?);
    }
    Ok(())
}

/// Runs jobs before and after the leader has crashed. Returns the store.
fn play() -> Outcome<Arc<Mutex<Store>>> {
    let (send, results) = mpsc::channel();
    let store = Arc::new(Mutex::new(Store {
        holder: None,
        number: 0,
        seen: 0,
        results: send,
    }));
    let leader = Scheduler::start("a", &[], &store)?;
    let seeds = [leader.local_addr().to_string()];
    // The only seed is about to crash, so the others must first know each other and have the map.
    let second = Scheduler::start("b", &seeds, &store)?;
    second.wait_ready(Duration::from_secs(60))?;
    let third = Scheduler::start("c", &seeds, &store)?;
    third.wait_ready(Duration::from_secs(60))?;

    run_jobs(&third, 0..40, &results)?;
    println!("40 jobs are done, under lease {}", lock(&store).number);
    leader.shutdown();
    run_jobs(&third, 40..80, &results)?;
    println!(
        "the leader has crashed; 40 more are done, under lease {}",
        lock(&store).number
    );
    Ok(store)
}

fn main() -> Outcome<()> {
    let store = play()?;
    let is_taken = lock(&store).finish(1, "job/late");
    println!("late result from the first leader accepted: {is_taken}");
    Ok(())
}

#[test]
#[ignore = "long"]
fn a_new_leader_takes_over_and_the_old_lease_is_refused() {
    let store = play().unwrap();
    let mut store = lock(&store);
    assert!(store.number > 1, "a new leader must hold the lease");
    assert!(!store.finish(1, "job/late"));
}

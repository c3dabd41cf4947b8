//! Akka Cluster-style roles, a singleton on the oldest member, convergence and split-brain advice.
//!
//! A singleton runs on the oldest member of a role, and moves when that member leaves. Decisions
//! that all members must see first wait for convergence, and a split-brain resolver stops the
//! smaller side of a partition. Actors are omitted. A singleton based on gossip alone can run twice
//! during a partition: read `gossip_core::split` before you rely on one.
//!
//! `cargo run -p gossip-async-std --example akka_cluster` starts five members on this machine.

use std::error::Error;
use std::time::{Duration, Instant as Clock};

use async_std::task;
use futures_lite::StreamExt;
use gossip_async_std::gossip_core::split::{Advice, Split, Strategy, oldest};
use gossip_async_std::gossip_core::{Event, Instant, Key, Status, Value};
use gossip_async_std::gossip_net::Handle;
use gossip_async_std::{Config, Events, spawn};

type Outcome<T> = Result<T, Box<dyn Error>>;

/// The members in the order of their age, each with its role.
const MEMBERS: [(&str, &str); 5] = [
    ("a", "frontend"),
    ("b", "worker"),
    ("c", "worker"),
    ("d", "worker"),
    ("e", "frontend"),
];

const INTERVAL: Duration = Duration::from_millis(200);

struct Member {
    handle: Handle,
    events: Events,
}

impl Member {
    async fn start((name, role): (&str, &str), seeds: &[String]) -> Outcome<Self> {
        let mut config = Config::new(name, "127.0.0.1:0".parse()?);
        config.node.cluster = "akka".to_owned();
        config.seeds = seeds.to_vec();
        config.node.interval = INTERVAL;
        config.node.attributes = vec![(Key::new("role")?, Value::new(role)?)];
        let (handle, events) = spawn(config).await?;
        Ok(Self { handle, events })
    }

    /// Consumes events until the given number have matched.
    async fn see(&mut self, count: usize, is_awaited: impl Fn(&Event) -> bool) -> Outcome<()> {
        for _ in 0..count {
            let seen = self.events.find(|event| is_awaited(event)).await;
            seen.ok_or("the member has stopped")?;
        }
        Ok(())
    }

    /// Who runs the singleton of a role, in this member's view.
    fn singleton(&self, role: &str) -> Outcome<Option<String>> {
        let key = Key::new("role")?;
        let name = self.handle.read(|node| {
            let of_role = node
                .members()
                .filter(|member| member.attribute(&key) == Some(role.as_bytes()));
            oldest(of_role).map(|member| member.name().to_string())
        });
        Ok(name)
    }

    /// Advertises this member's choice of singleton. Members have converged when all agree.
    fn show_singleton(&self, role: &str) -> Outcome<()> {
        let name = self.singleton(role)?.unwrap_or_default();
        Ok(self.handle.set("singleton", name)?)
    }

    /// Asks once per interval whether this side of a partition continues, until that is decided.
    async fn resolve_split(&self, strategy: Strategy) -> Advice {
        let started = Clock::now();
        let mut split = Split::new(strategy, INTERVAL * 10);
        loop {
            let now = Instant::from_origin(started.elapsed());
            let is_split = |status| matches!(status, Status::Down);
            let (advice, is_split) = self.handle.read(|node| {
                let is_split = node.members().any(|member| is_split(member.status()));
                (split.review(now, node), is_split)
            });
            if is_split && advice != Advice::Wait {
                return advice;
            }
            task::sleep(INTERVAL).await;
        }
    }
}

/// Starts the members one after the other, so that each is younger than those before. All know each other when this
/// returns.
async fn start_all() -> Outcome<Vec<Member>> {
    let mut members: Vec<Member> = Vec::new();
    for member in MEMBERS {
        let seeds: Vec<String> = members
            .iter()
            .map(|member| member.handle.local_addr().to_string())
            .collect();
        let mut member = Member::start(member, &seeds).await?;
        let is_met = |event: &Event| matches!(event, Event::MemberUp { .. });
        member.see(members.len(), is_met).await?;
        for older in &mut members {
            older.see(1, is_met).await?;
        }
        members.push(member);
    }
    Ok(members)
}

fn main() -> Outcome<()> {
    task::block_on(async {
        let mut members = start_all().await?;
        let singletons = play(&mut members).await?;
        println!(
            "the workers' singleton ran on {}",
            singletons.join(", then on ")
        );
        println!(
            "advice for the two surviving members: {:?}",
            split(members).await?
        );
        Ok(())
    })
}

/// The oldest worker leaves. Returns who runs the singleton before and after that.
async fn play(members: &mut Vec<Member>) -> Outcome<Vec<String>> {
    let mut singletons = Vec::new();
    for _ in 0..2 {
        for member in &*members {
            member.show_singleton("worker")?;
        }
        let first = members.first().ok_or("no members")?;
        let agreed = first
            .handle
            .wait_agreement(&Key::new("singleton")?, INTERVAL * 100)
            .await?;
        let agreed = agreed.ok_or("no singleton")?.to_string();
        let place = MEMBERS
            .iter()
            .position(|(name, _)| *name == agreed)
            .ok_or("unknown member")?;
        singletons.push(agreed);
        if singletons.len() == 1 {
            let oldest = members.remove(place);
            oldest.handle.leave_and_wait().await?;
            for member in &mut *members {
                member
                    .see(1, |event| matches!(event, Event::MemberLeft { .. }))
                    .await?;
            }
        }
    }
    Ok(singletons)
}

/// Crashes most members at once. Returns the advice given to a survivor.
async fn split(mut members: Vec<Member>) -> Outcome<Advice> {
    let lost = members.split_off(1);
    for member in lost {
        member.handle.shutdown();
    }
    let left = members.first().ok_or("no members")?;
    Ok(left.resolve_split(Strategy::KeepMajority).await)
}

#[test]
#[ignore = "long"]
fn the_singleton_moves_and_the_smaller_side_of_a_partition_stops() {
    task::block_on(async {
        let mut members = start_all().await.unwrap();
        assert_eq!(play(&mut members).await.unwrap(), ["b", "c"]);
        assert_eq!(split(members).await.unwrap(), Advice::Stop);
    });
}

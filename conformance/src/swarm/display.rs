//! The text form of trials.

use core::fmt;

use super::episode::What;
use super::trial::Trial;
use super::{queries, shared_map};
use crate::num::count;

impl fmt::Display for Trial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let config = &self.config;
        writeln!(
            f,
            "seed {}: {} hosts, interval {:?}, fanout {}, {:?}, {:?}, push {} x {}, {} neighbours, \
             window {}, convict {}, datagram {}, outbox {}, events {}, remove {:?}, {} tombstones, grace {:?}, forget {:?}, delay {}, \
             datacenters {:?} with {} bridges",
            self.seed,
            self.hosts,
            config.interval,
            config.fanout,
            config.mode,
            config.dissemination,
            config.push_trees,
            config.push_fanout,
            config.neighbours,
            config.window,
            config.phi_convict,
            config.max_datagram,
            config.outbox,
            config.event_queue,
            config.remove_after,
            config.max_tombstones,
            config.gc_grace,
            config.forget_after,
            self.delay,
            self.places,
            config.bridges
        )?;
        for episode in &self.episodes {
            writeln!(
                f,
                "  {:>2}: {:>11} to {:>11}  {}",
                episode.number, episode.begins, episode.ends, episode.what
            )?;
        }
        write!(f, "      all faults end at {:>11}", self.ends)?;
        if let Some(sustained) = &self.sustained {
            write!(f, "\n      {sustained}")?;
        }
        if let Some(links) = self.links {
            write!(f, "\n      then {links}")?;
        }
        let (length, after) = (self.answers.payload.as_bytes().len(), self.answers.after);
        write!(
            f,
            "\n      queries are answered after {after:?} with {length} bytes"
        )?;
        if let Some(durability) = self.disks {
            write!(f, "\n      disks: {durability:?}")?;
        }
        if let Some(death) = &self.last_death {
            write!(f, "\n      {death}")?;
        }
        write!(f, "\n      {config:?}")?;
        if self.topology.has_firewall() {
            let gateways = self.topology.gateways();
            write!(f, "\n      only {gateways} reach each other across sites")?;
        }
        for (host, own) in self.host_settings.iter().enumerate() {
            if own.bridge {
                write!(f, "\n      n{host} is a bridge")?;
            }
            if own.sleeps {
                write!(f, "\n      n{host} sleeps while it is paused")?;
            }
            if !own.omitted.is_empty() {
                write!(f, "\n      n{host} is built without {:?}", own.omitted)?;
            }
            if let Some(units) = own.map_step {
                write!(f, "\n      n{host} works on its map in steps of {units}")?;
            }
            for (key, value) in &own.attributes {
                let len = value.as_bytes().len();
                write!(f, "\n      n{host} starts with {key} ({len} bytes)")?;
            }
        }
        if let Some(crash) = &self.impaired_crash {
            write!(f, "\n      {crash}")?;
        }
        for line in self.describe_network() {
            write!(f, "\n      {line}")?;
        }
        write!(f, "\n      liveness: {:?}", self.liveness)
    }
}

impl fmt::Display for What {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Fault(fault) => write!(f, "network: {fault}"),
            Self::Restart(host) => write!(f, "{host} crashes and starts again"),
            Self::RestartAll(hosts) => {
                write!(f, "{} hosts crash and start again", hosts.len())
            }
            Self::Crash(host) => write!(f, "{host} crashes permanently"),
            Self::LeaveAndReturn(host) => write!(f, "{host} leaves and starts again"),
            Self::Leave(host) => write!(f, "{host} leaves permanently"),
            Self::Pause(host) => write!(f, "{host} is paused"),
            Self::Slow(host, lag) => write!(f, "{host} handles everything {lag:?} late"),
            Self::Clock(host, wall) => write!(f, "{host}'s clock is {} ms ahead", wall.ahead_ms),
            Self::Clocks(clocks) => write!(f, "{clocks}"),
            Self::Write(host, key, value) => {
                let length = count(value.as_bytes().len());
                write!(f, "{host} writes {key} ({length} bytes)")
            }
            Self::Delete(host, key) => write!(f, "{host} deletes {key}"),
            Self::Broadcast(host, times) => write!(f, "{host} broadcasts {times} times"),
            Self::Forget(host, other) => write!(f, "{host} is asked to forget {other}"),
            Self::Garbage(host, bytes) => {
                write!(f, "{host} gets {} random bytes", bytes.as_bytes().len())
            }
            Self::Lie(host, forgery, times) => write!(f, "{host} gets {forgery}, {times} times"),
            Self::Query(host, command) => write!(f, "{host} {}", queries::describe(command)),
            Self::Map(host, command) => write!(f, "{host} {}", shared_map::describe(command)),
            Self::Revision(host, revision) => {
                write!(f, "{host} {}", shared_map::describe(&revision.command()))
            }
            Self::State(host, update) => {
                write!(f, "{host} {}", shared_map::describe(&update.command()))
            }
            Self::Burst(host, writes) => write!(f, "{host} makes {writes}"),
            Self::Stream(writes) => write!(f, "all make {writes}"),
        }
    }
}

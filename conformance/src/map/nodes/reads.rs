//! Compares what a node reads, lists and reports with the oracle.

use gossip_core::map::Reading;
use gossip_core::{Node, Policy};

use super::history::Expiry;
use super::oracle::{Content, Share, View, later};
use super::run::Run;
use super::{Checked, fail};
use crate::map::Flaw;
use crate::testkit::key;

/// How far ahead [`Run::await_expiry`] looks, in intervals.
const MAX_EXPIRY_WAIT: u64 = 60;

pub(super) fn expiry_of(reading: &Reading<'_>) -> Expiry {
    reading.expires_at.map(|it| it.as_millis())
}

/// What a node reads among the siblings of a key.
pub(super) fn content_of(node: &Node, name: &str) -> Content {
    let mut content = Content::default();
    for reading in node.siblings(&key(name)) {
        let text = String::from_utf8_lossy(reading.value);
        let expiry = expiry_of(&reading);
        match text.parse::<i64>() {
            Ok(number) if reading.policy == Policy::Merge => {
                let (sum, until) = content.count.unwrap_or((0, expiry));
                let part = reading.total.unwrap_or(number);
                content.count = Some((sum.saturating_add(part), later(until, expiry)));
            }
            _ => content.text = Some((text.into_owned(), expiry)),
        }
    }
    content
}

impl Run<'_> {
    pub(super) fn view(&self, at: usize, name: &str) -> View<'_> {
        let history = &self.keys[name];
        let known = history.known_to(self.cluster.node(at).map());
        let mut view = View::new(history, known, self.earliest_clock());
        view.drop_erased_shares(self.median_clock(), |share| self.is_erased(at, name, share));
        view
    }

    /// Whether a replica has the tombstone of a share instead of its value. A full map collects
    /// that tombstone early (rule M14a), and the replica then has neither.
    fn is_erased(&self, at: usize, name: &str, share: &Share) -> bool {
        let mut may_be_folded = false;
        for (origin, write) in self.cluster.node(at).map().held() {
            let stamp = write.stamp.time().as_millis();
            let expiry = write.lifetime.map(|ttl| stamp.saturating_add(ttl));
            if write.key != name.as_bytes() || expiry != share.expiry {
                continue;
            }
            if origin == share.process {
                return write.value.is_none();
            }
            let is_fold = self.cluster.world.host_of(origin.id).is_none();
            may_be_folded |= is_fold && write.value.is_some();
        }
        self.has_flooded && !may_be_folded
    }

    /// Checks the keys whose content does not depend on the exact read clock. It submits no
    /// command, so it can run between any two steps of the simulator.
    pub(super) fn check_passively(&self, at: usize) -> Checked {
        if self.cluster.node(at).map().is_busy() {
            return Ok(());
        }
        for name in self.keys.keys() {
            let view = self.view(at, name);
            self.check_reported_conflicts(at, name, &view)?;
            self.check_other_reads(at, name)?;
            if !self.needs_read_clock(&view) {
                let content = content_of(self.cluster.node(at), name);
                self.compare(at, name, &view, &content, self.wall(at))?;
            }
        }
        Ok(())
    }

    /// Checks every key on every running node.
    pub(super) fn check_all(&mut self) -> Checked {
        for at in self.running() {
            self.check_passively(at)?;
            let node = self.cluster.node(at);
            // The reads come first, because any command may hide expired values.
            let contents: Vec<_> = (self.keys.keys())
                .filter(|name| self.needs_read_clock(&self.view(at, name)))
                .map(|name| (name.clone(), content_of(node, name)))
                .collect();
            if contents.is_empty() || node.map().is_busy() {
                continue;
            }
            let clock = self.read_clock(at)?;
            for (name, content) in contents {
                self.compare(at, &name, &self.view(at, &name), &content, clock)?;
            }
        }
        Ok(())
    }

    fn compare(
        &self,
        at: usize,
        name: &str,
        view: &View<'_>,
        read: &Content,
        clock: u64,
    ) -> Checked {
        let expected = view.content(self.cluster.node(at).map(), clock);
        if *read == expected {
            return Ok(());
        }
        let [total, expected_total] = [read, &expected].map(|it| it.count.map(|(sum, _)| sum));
        let is_overdue = (read.count.and_then(|(_, expiry)| expiry).into_iter())
            .chain(read.text.as_ref().and_then(|(_, expiry)| *expiry))
            .any(|expiry| expiry <= clock);
        let flaw = if is_overdue {
            Flaw::Mistimed
        } else if total != expected_total {
            Flaw::Miscounted
        } else if read.text == expected.text {
            Flaw::Mistimed
        } else if read.text.is_some() {
            Flaw::Resurrected
        } else {
            Flaw::Lost
        };
        let increments = view.readable_increments(clock);
        let amounts: Vec<i64> = self.keys[name].amounts(increments).collect();
        let detail = format!(
            "at clock {clock}, n{at} reads {name} as\n  {read:?} instead of\n  {expected:?}, \
             with the increments {amounts:?}\n{}",
            self.describe_writes(at, name),
        );
        fail(flaw, detail)
    }

    /// Checks that `get`, `count`, a listing and the change events agree with the siblings.
    fn check_other_reads(&self, at: usize, name: &str) -> Checked {
        let node = self.cluster.node(at);
        let content = content_of(node, name);
        let reading = node.get(&key(name));
        let value = reading.map(|it| it.to_value());
        let listed = node.entries(name).find(|(listed, _)| *listed == name);
        let total = content.count.filter(|_| content.text.is_none());
        let total = total.map(|(sum, _)| sum);
        let is_consistent = listed.map(|(_, it)| it.to_value()) == value
            && node.count(&key(name)) == total.unwrap_or(0)
            && reading.is_some() == (content != Content::default())
            && reading.is_none_or(|it| it.total.is_none() || it.total == total);
        let watched = self.processes[at].watched.get(name);
        if is_consistent && watched == value.as_ref() {
            return Ok(());
        }
        let detail = format!(
            "n{at} has {content:?} among the siblings of {name}, but gets {value:?}, \
             and its last change event had {watched:?}\n{}",
            self.describe_writes(at, name),
        );
        fail(Flaw::Diverged, detail)
    }

    pub(super) fn await_expiry(&mut self, at: usize, name: &str) -> Checked {
        let clock = self.read_clock(at)?;
        let ahead = self
            .view(at, name)
            .expiries()
            .filter(|it| *it > clock)
            .min();
        let left = ahead.map(|expiry| expiry - clock);
        let Some(left) = left.filter(|it| *it <= MAX_EXPIRY_WAIT * self.script.interval) else {
            return Ok(());
        };
        // New samples may move the read clock meanwhile, so it is measured again near the end.
        self.pass(left.saturating_sub(50))?;
        let left = (clock + left).saturating_sub(self.read_clock(at)?);
        self.pass(left.saturating_sub(1))?;
        self.check_all()?;
        self.pass(1)
    }
}

//! The steps that partition the network: a split brain and a missed delete.

use std::collections::HashSet;
use std::time::{Duration, Instant};

use gossip_mio::gossip_core::{Command, Key, Node, NodeId, Policy};

use super::peer::Peer;
use super::step::{CONTESTED_KEY, EARLIER_VALUE, LATER_VALUE, SIBLING_KEY, STALE_NODE};
use super::{Demo, StepMonitor, key, value};
use crate::base::failure::Failure;
use crate::output::report::Tone;

/// The time that a step took, or `None` if it failed.
type StepResult = Result<Option<Duration>, Failure>;

/// The smaller side of the split brain.
const MINORITY: [&str; 2] = ["node-1", "node-2"];

impl Demo {
    /// Splits the cluster, and writes different values on each side.
    pub(super) fn split(&mut self, begun: Instant, limit: Duration) -> StepResult {
        let minority = self.cut_off(&MINORITY)?;
        // The wait between the sides' writes decides which of them is later.
        self.write("those two", EARLIER_VALUE, |id| minority.contains(id))?;
        if self.wait_for_verdicts(begun, limit, &minority)?.is_none() {
            return Ok(None);
        }
        self.write("the others", LATER_VALUE, |id| !minority.contains(id))?;
        let (contested, shared) = (key(CONTESTED_KEY)?, key(SIBLING_KEY)?);
        self.wait_and_show(begun, limit, |peer| {
            let expected = match minority.contains(&peer.id) {
                true => EARLIER_VALUE,
                false => LATER_VALUE,
            };
            peer.value(&contested).as_deref() == Some(expected)
                && peer.siblings(&shared) == [expected]
        })
    }

    /// Heals the split brain.
    pub(super) fn merge(&mut self, begun: Instant, limit: Duration) -> StepResult {
        self.heal()?;
        let (nodes, contested, shared) = (self.nodes, key(CONTESTED_KEY)?, key(SIBLING_KEY)?);
        self.wait_and_show(begun, limit, |peer| {
            peer.is_reunited(nodes)
                && peer.value(&contested).as_deref() == Some(LATER_VALUE)
                && peer.siblings(&shared) == [LATER_VALUE, EARLIER_VALUE]
        })
    }

    /// Deletes a key while one node is cut off.
    pub(super) fn miss_delete(&mut self, begun: Instant, limit: Duration) -> StepResult {
        let stale = self.cut_off(&[STALE_NODE])?;
        if self.wait_for_verdicts(begun, limit, &stale)?.is_none() {
            return Ok(None);
        }
        let deleted = key(CONTESTED_KEY)?;
        if let Some(first) = self.peers.first() {
            first.handle.delete(deleted.clone())?;
            let message = format!("{} deletes {CONTESTED_KEY}", first.name);
            self.story.print_message(Tone::Strong, message)?;
        }
        self.wait_and_show(begun, limit, |peer| {
            peer.value(&deleted).is_some() == stale.contains(&peer.id)
        })
    }

    /// Reconnects the node that has missed the delete.
    pub(super) fn return_with_old_value(&mut self, begun: Instant, limit: Duration) -> StepResult {
        self.heal()?;
        let (nodes, deleted) = (self.nodes, key(CONTESTED_KEY)?);
        self.wait_and_show(begun, limit, |peer| {
            peer.is_reunited(nodes) && peer.value(&deleted).is_none()
        })
    }

    /// Cuts these nodes off from the others, and returns their ids.
    fn cut_off(&mut self, names: &[&str]) -> Result<HashSet<NodeId>, Failure> {
        let side = (self.peers.iter()).filter(|peer| names.contains(&peer.name.as_str()));
        self.network.cut_off(side.clone().map(|peer| peer.address));
        let message = format!("the network cuts off {}", names.join(" and "));
        self.story.print_message(Tone::Bad, message)?;
        Ok(side.map(|peer| peer.id).collect())
    }

    fn heal(&mut self) -> Result<(), Failure> {
        self.network.heal();
        Ok(self.story.print_message(Tone::Good, "the network heals")?)
    }

    /// Every writer puts the contested key. Only the first puts the key with siblings, because
    /// simultaneous writes on one side would be siblings too.
    fn write(
        &mut self,
        writers: &str,
        text: &str,
        is_writer: impl Fn(&NodeId) -> bool,
    ) -> Result<(), Failure> {
        let mut side = self.peers.iter().filter(|peer| is_writer(&peer.id));
        for peer in side.clone() {
            peer.handle
                .command(Command::put(key(CONTESTED_KEY)?, value(text)?))?;
        }
        if let Some(first) = side.next() {
            first.handle.command(Command::Put {
                key: key(SIBLING_KEY)?,
                value: value(text)?,
                policy: Policy::KeepSiblings,
                lifetime: None,
            })?;
        }
        let message = format!(
            "{writers} write {CONTESTED_KEY}={text} (last write wins) and {SIBLING_KEY}={text} (keep siblings)"
        );
        Ok(self.story.print_message(Tone::Strong, message)?)
    }

    /// Waits until every node has marked exactly the other side down. A node that is alone
    /// withholds its verdicts for six more intervals, so it only has to know that it is isolated.
    fn wait_for_verdicts(
        &mut self,
        begun: Instant,
        limit: Duration,
        side: &HashSet<NodeId>,
    ) -> StepResult {
        let all = self.peers.iter().map(|peer| peer.id);
        let rest: HashSet<NodeId> = all.filter(|id| !side.contains(id)).collect();
        let is_alone = side.len() == 1;
        let took = self.wait(begun, limit, StepMonitor::Partition, |peer| {
            match side.contains(&peer.id) {
                true if is_alone => peer.handle.read(Node::is_isolated),
                true => peer.marked_down == rest,
                false => peer.marked_down == *side,
            }
        })?;
        if took.is_some() {
            let message = match is_alone {
                true => "the others have marked it DOWN",
                false => "each side has marked the other DOWN",
            };
            self.story.print_message(Tone::Bad, message)?;
        }
        Ok(took)
    }

    /// Waits until `wanted` holds for every node, and prints what each of them reads.
    fn wait_and_show(
        &mut self,
        begun: Instant,
        limit: Duration,
        wanted: impl Fn(&Peer) -> bool,
    ) -> StepResult {
        let took = self.wait(begun, limit, StepMonitor::Partition, wanted)?;
        let (contested, shared) = (key(CONTESTED_KEY)?, key(SIBLING_KEY)?);
        for peer in &self.peers {
            let view = view(peer, self.nodes, &contested, &shared);
            self.story.view(&peer.name, &view)?;
        }
        Ok(took)
    }
}

fn view(peer: &Peer, nodes: usize, contested: &Key, shared: &Key) -> String {
    let value = match peer.value(contested) {
        Some(value) => format!("{CONTESTED_KEY}={value}"),
        None => format!("no {CONTESTED_KEY}"),
    };
    let contact = match peer.handle.read(Node::is_isolated) {
        true => "is isolated".to_owned(),
        false => format!("sees {} of {nodes} members", peer.live_members()),
    };
    format!(
        "{contact}, and reads {value}, {SIBLING_KEY}=[{}]",
        peer.siblings(shared).join(", ")
    )
}

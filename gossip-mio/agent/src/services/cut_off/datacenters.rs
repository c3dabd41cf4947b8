//! Which datacenters the agent reaches. [`losses`](super::losses) decides what that means for lists.

use std::collections::BTreeMap;
use std::mem;
use std::time::Instant;

use gossip_mio::gossip_core::{Member, Node, Status};

/// The number of votes with which a datacenter confirms a death. One may come from a broken link.
const CONFIRMING_VOTES: usize = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reach {
    /// No member has been up in this run, and not all are down.
    Unknown {
        since: Instant,
    },
    /// This many members are up. The agent's own datacenter is always reachable.
    Reachable {
        since: Instant,
        up: usize,
    },
    Lost,
}

/// The members of one datacenter, counted by status.
#[derive(Default)]
struct Census {
    up: usize,
    joining: usize,
    failed: usize,
}

/// The datacenters in the member table.
#[derive(Debug, Default)]
pub(super) struct Datacenters(BTreeMap<String, Reach>);

pub(super) fn is_up(member: &Member<'_>) -> bool {
    matches!(member.status(), Status::Up | Status::Suspect)
}

/// Whether a member is down, and had not begun to leave.
pub(super) fn has_failed(member: &Member<'_>) -> bool {
    member.status() == Status::Down && member.up_since().is_some()
}

/// Members without a datacenter form one together.
pub(super) fn site_of<'a>(member: &Member<'a>) -> &'a str {
    member.datacenter().unwrap_or_default()
}

impl Datacenters {
    /// Samples the member table. Returns the datacenters that have just turned out to be lost,
    /// without the agent having seen any of their members up. O(members).
    pub(super) fn observe(&mut self, now: Instant, node: &Node) -> Vec<String> {
        let mut counts = BTreeMap::<&str, Census>::new();
        for member in node.members() {
            let census = counts.entry(site_of(&member)).or_default();
            census.up += usize::from(is_up(&member) || member.id() == node.id());
            census.joining += usize::from(member.status() == Status::Joining);
            census.failed += usize::from(has_failed(&member));
        }
        let mut known = mem::take(&mut self.0);
        let mut unseen = Vec::new();
        for (name, census) in counts {
            let unknown = Reach::Unknown { since: now };
            let entry = known.remove_entry(name);
            let (name, before) = entry.unwrap_or_else(|| (name.to_owned(), unknown));
            let up = census.up;
            let reach = match before {
                Reach::Reachable { since, .. } if up > 0 => Reach::Reachable { since, up },
                _ if up > 0 => Reach::Reachable { since: now, up },
                Reach::Unknown { .. } if census.joining > 0 || census.failed == 0 => before,
                Reach::Unknown { .. } => {
                    unseen.push(name.clone());
                    Reach::Lost
                }
                Reach::Reachable { .. } | Reach::Lost => Reach::Lost,
            };
            self.0.insert(name, reach);
        }
        unseen
    }

    pub(super) fn reach(&self, site: &str) -> Option<Reach> {
        self.0.get(site).copied()
    }

    /// Whether live members of a remote member's own datacenter vote against it. Their votes have
    /// arrived, so the link to that datacenter is not the reason that it is down.
    pub(super) fn confirms_death(&self, node: &Node, member: &Member<'_>) -> bool {
        let site = site_of(member);
        let Some(Reach::Reachable { up, .. }) = self.reach(site) else {
            return false;
        };
        if node
            .member(node.id())
            .is_some_and(|own| site_of(&own) == site)
        {
            return false;
        }
        let votes = node.votes(member.id());
        let voters = votes.filter_map(|vote| node.member(vote.observer));
        let witnesses = voters.filter(|it| is_up(it) && site_of(it) == site);
        witnesses.count() >= CONFIRMING_VOTES.min(up)
    }

    /// Stops waiting for the verdicts on datacenters that no member has been up in.
    pub(super) fn accept(&mut self) {
        for reach in self.0.values_mut() {
            if matches!(reach, Reach::Unknown { .. }) {
                *reach = Reach::Lost;
            }
        }
    }
}

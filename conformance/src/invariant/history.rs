//! Invariants that compare a view with past writes and earlier views.

use std::collections::BTreeMap;

use gossip_core::{Generation, NodeId};
use xxhash_rust::xxh3::xxh3_64;

use super::{Attribute, Mark, MemberView, View, Violation};

/// Tracks what every node wrote in each of its generations, and every node's latest view.
///
/// Pass it each node's view after each of that node's steps.
#[derive(Debug, Default)]
pub struct History {
    logs: BTreeMap<(NodeId, Generation), Log>,
    shown: BTreeMap<NodeId, BTreeMap<NodeId, Mark>>,
}

/// What one node wrote to its own log in one generation.
#[derive(Debug, Default)]
struct Log {
    frontier: u64,
    /// A hash of the node's attributes and broadcasts at each log version that was its latest at
    /// the end of a step.
    contents: BTreeMap<u64, u64>,
}

impl History {
    /// Records a node's view after a step, and returns its violations. `latest` is the highest
    /// generation that the node's wall clock lets it accept.
    pub(crate) fn observe(&mut self, view: &View, latest: Generation) -> Vec<Violation> {
        self.record_own(view);
        let mut found = self.check_claims(view);
        found.extend(self.check_progress(view, latest));
        found
    }

    /// Forgets a node's last view when its process ends, because its next process may know less.
    pub(crate) fn forget_shown(&mut self, viewer: NodeId) {
        self.shown.remove(&viewer);
    }

    /// Records the viewer's own entry in a view as the ground truth of what that node has written.
    fn record_own(&mut self, view: &View) {
        if let Some(own) = view.member(view.viewer) {
            let Mark {
                generation,
                frontier,
            } = own.mark;
            let log = self.logs.entry((own.id, generation)).or_default();
            log.frontier = log.frontier.max(frontier);
            log.contents.entry(frontier).or_insert_with(|| digest(own));
        }
    }

    /// Checks that each member's generation, version and contents in a view match what that member
    /// really wrote.
    fn check_claims(&self, view: &View) -> Vec<Violation> {
        let mut found = Vec::new();
        for member in &view.members {
            let claimed = member.mark;
            let Some(log) = self.logs.get(&(member.id, claimed.generation)) else {
                found.push(Violation::NeverLived {
                    member: member.id,
                    generation: claimed.generation,
                });
                continue;
            };
            if claimed.frontier > log.frontier {
                found.push(Violation::ClaimedTooMuch {
                    member: member.id,
                    claimed,
                    written: log.frontier,
                });
            }
            // Only the last version of each step has a digest. Earlier ones are covered when the
            // view reaches a later version.
            if let Some(&written) = log.contents.get(&claimed.frontier)
                && written != digest(member)
            {
                found.push(Violation::HoldsOtherThanWritten {
                    member: member.id,
                    claimed,
                });
            }
        }
        found
    }

    /// Checks that no member's generation or version has decreased since the same process's
    /// previous view. A generation later than `latest` is exempt: the viewer accepted it by a wrong
    /// clock, which has since been corrected.
    fn check_progress(&mut self, view: &View, latest: Generation) -> Vec<Violation> {
        let shown = self.shown.entry(view.viewer).or_default();
        let mut found = Vec::new();
        for member in &view.members {
            if let Some(&before) = shown.get(&member.id)
                && member.mark < before
                && before.generation <= latest
            {
                found.push(Violation::WentBack {
                    member: member.id,
                    before,
                    now: member.mark,
                });
            }
        }
        // A removed member may return with a lower version, because its log was removed too.
        *shown = view.members.iter().map(|m| (m.id, m.mark)).collect();
        found
    }
}

fn digest(member: &MemberView) -> u64 {
    let mut sorted: Vec<&Attribute> = member.attributes.iter().collect();
    sorted.sort();
    let mut bytes = Vec::new();
    let mut take = |part: &[u8]| {
        bytes.extend(part.len().to_le_bytes());
        bytes.extend(part);
    };
    for (key, value) in sorted {
        take(key.as_bytes());
        take(value);
    }
    for (number, payload) in &member.broadcasts {
        take(&number.to_le_bytes());
        take(payload);
    }
    xxh3_64(&bytes)
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use crate::invariant::forge::{attribute, member, view};
    use gossip_core::Stamp;

    const A: u64 = 1;
    const B: u64 = 2;
    const LATEST: Generation = Generation::new(Stamp::from_bits(1000));

    #[test]
    fn a_view_may_advance_up_to_the_last_written_version() {
        let mut history = History::default();
        let own = |frontier| view(A, [member(A, 10, frontier)]);
        assert_eq!(history.observe(&own(1), LATEST), []);
        assert_eq!(history.observe(&own(3), LATEST), []);
        for frontier in [1, 2, 3] {
            let mut seen = view(B, [member(A, 10, frontier), member(B, 11, 0)]);
            seen.members[1].mark.frontier = frontier;
            assert_eq!(history.observe(&seen, LATEST), []);
        }
    }

    #[test]
    fn a_frontier_that_goes_back_is_caught() {
        let mut history = History::default();
        history.observe(&view(A, [member(A, 10, 5)]), LATEST);
        history.observe(&view(B, [member(A, 10, 5)]), LATEST);
        let found = history.observe(&view(B, [member(A, 10, 4)]), LATEST);
        assert_matches!(found[..], [Violation::WentBack { .. }], "{found:?}");
    }

    #[test]
    fn a_generation_that_goes_back_is_caught() {
        let mut history = History::default();
        history.observe(&view(A, [member(A, 10, 9)]), LATEST);
        history.observe(&view(A, [member(A, 20, 1)]), LATEST);
        assert_eq!(history.observe(&view(B, [member(A, 10, 9)]), LATEST), []);
        assert_eq!(history.observe(&view(B, [member(A, 20, 1)]), LATEST), []);
        let found = history.observe(&view(B, [member(A, 10, 9)]), LATEST);
        assert_matches!(found[..], [Violation::WentBack { .. }], "{found:?}");
    }

    #[test]
    fn a_restarted_node_may_know_less_than_before() {
        let mut history = History::default();
        history.observe(&view(A, [member(A, 10, 5)]), LATEST);
        history.observe(&view(B, [member(A, 10, 5)]), LATEST);
        history.forget_shown(view(B, []).viewer);
        assert_eq!(history.observe(&view(B, [member(A, 10, 4)]), LATEST), []);
    }

    #[test]
    fn a_version_that_the_member_never_wrote_is_caught() {
        let mut history = History::default();
        history.observe(&view(A, [member(A, 10, 5)]), LATEST);
        let found = history.observe(&view(B, [member(A, 10, 6)]), LATEST);
        assert_matches!(
            found[..],
            [Violation::ClaimedTooMuch { written: 5, .. }],
            "{found:?}"
        );
    }

    #[test]
    fn a_generation_that_never_existed_is_caught() {
        let mut history = History::default();
        history.observe(&view(A, [member(A, 10, 5)]), LATEST);
        let found = history.observe(&view(B, [member(A, 11, 1)]), LATEST);
        assert_matches!(found[..], [Violation::NeverLived { .. }], "{found:?}");
    }

    #[test]
    fn a_version_with_the_wrong_contents_is_caught() {
        let mut history = History::default();
        let mut own = view(A, [member(A, 10, 5)]);
        own.members[0].attributes = vec![attribute("x", "1"), attribute("y", "2")];
        history.observe(&own, LATEST);
        let mut seen = view(B, [member(A, 10, 5)]);
        seen.members[0].attributes = vec![attribute("y", "2"), attribute("x", "1")];
        assert_eq!(
            history.observe(&seen, LATEST),
            [],
            "the order of attributes does not matter"
        );
        let whole = seen.clone();
        seen.members[0].attributes = vec![attribute("y", "2")];
        let found = history.observe(&seen, LATEST);
        assert_matches!(
            found[..],
            [Violation::HoldsOtherThanWritten { .. }],
            "{found:?}"
        );
        let mut seen = whole;
        seen.members[0].broadcasts.push((1, b"never sent".to_vec()));
        let found = history.observe(&seen, LATEST);
        assert_matches!(
            found[..],
            [Violation::HoldsOtherThanWritten { .. }],
            "{found:?}"
        );
    }

    #[test]
    fn a_generation_from_the_future_may_be_withdrawn() {
        let mut history = History::default();
        let own = |generation| view(A, [member(A, generation, 1)]);
        history.observe(&own(1001), LATEST);
        assert_eq!(history.observe(&own(900), LATEST), []);
        let found = history.observe(&own(800), LATEST);
        assert_matches!(found[..], [Violation::WentBack { .. }], "{found:?}");
    }
}

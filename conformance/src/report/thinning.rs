//! Chooses the entries that a full timeline keeps.
//!
//! Entries form a tree by their kind and their words, and sibling branches share the capacity
//! equally. A frequent key, value or fault therefore displaces only entries that resemble it.

use core::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::timeline::{Entry, Kind};

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Branch<'a> {
    Kind(Kind),
    Word(&'a str),
    /// Any word with a digit, so that `order/1` and `order/2` count as repetitions.
    Number,
    Exact(&'a str),
    Node(Option<usize>),
}

/// The position of an entry, and the rest of its path.
type Candidate<'a> = (usize, &'a [Branch<'a>]);

/// Returns the positions of at most `capacity` entries.
pub(super) fn select<'a>(
    entries: impl Iterator<Item = &'a Entry>,
    capacity: usize,
) -> BTreeSet<usize> {
    let paths: Vec<_> = entries.map(path).collect();
    let candidates: Vec<_> = paths.iter().map(Vec::as_slice).enumerate().collect();
    let mut kept = BTreeSet::new();
    share(&candidates, capacity, &mut kept);
    kept
}

fn path(entry: &Entry) -> Vec<Branch<'_>> {
    let (mut path, mut numbers) = (vec![Branch::Kind(entry.kind)], Vec::new());
    for word in entry.text.split(|it: char| !it.is_alphanumeric()) {
        if word.bytes().any(|it| it.is_ascii_digit()) {
            path.push(Branch::Number);
            numbers.push(Branch::Exact(word));
        } else if !word.is_empty() {
            path.push(Branch::Word(word));
        }
    }
    path.extend(numbers);
    path.push(Branch::Node(entry.node));
    path
}

fn share(candidates: &[Candidate<'_>], mut capacity: usize, kept: &mut BTreeSet<usize>) {
    if capacity == 0 || candidates.len() <= capacity || candidates.iter().all(|it| it.1.is_empty())
    {
        kept.extend(candidates.iter().rev().take(capacity).map(|it| it.0));
        return;
    }
    let mut branches = BTreeMap::<_, Vec<_>>::new();
    for (position, path) in candidates {
        if let Some((branch, rest)) = path.split_first() {
            branches.entry(*branch).or_default().push((*position, rest));
        }
    }
    // Rare branches go first, and leave what they do not need to the others.
    let mut branches = Vec::from_iter(branches.into_values());
    branches.sort_by_key(|it| (it.len(), Reverse(it.last().map(|last| last.0))));
    for (served, branch) in branches.iter().enumerate() {
        let quota = capacity.div_ceil(branches.len() - served).min(branch.len());
        share(branch, quota, kept);
        capacity -= quota;
    }
}

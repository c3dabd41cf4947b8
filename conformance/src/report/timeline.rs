//! What happened in a run, in order.

use core::fmt;
use std::collections::VecDeque;

use super::thinning;
use crate::sim::Time;

/// The entries that a timeline keeps.
const MAX_ENTRIES: usize = 1000;
/// The latest entries, which an eviction leaves complete.
const KEPT_LATEST: usize = 250;
/// The older entries that an eviction leaves.
const KEPT_OLDER: usize = 400;
/// The characters that an entry keeps.
const MAX_TEXT: usize = 200;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[cfg_attr(
    not(feature = "service"),
    allow(dead_code, reason = "only services have clients and data")
)]
pub(crate) enum Kind {
    Fault,
    Client,
    Membership,
    Data,
    Failure,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    pub(crate) at: Time,
    /// `None` for the network or the whole cluster.
    pub(super) node: Option<usize>,
    pub(super) kind: Kind,
    pub(super) text: String,
}

#[derive(Debug, Default)]
pub(crate) struct Timeline {
    pub(crate) entries: VecDeque<Entry>,
    pub(super) omitted: usize,
}

impl Timeline {
    pub(super) fn push(&mut self, at: Time, node: Option<usize>, kind: Kind, raw: &str) {
        if self.entries.len() >= MAX_ENTRIES {
            self.evict();
        }
        let mut text = String::new();
        for (index, letter) in raw.chars().enumerate().take(MAX_TEXT + 1) {
            match letter {
                _ if index == MAX_TEXT => text.push('…'),
                // Neither a terminal nor XML accepts these.
                '\u{fffe}' | '\u{ffff}' => text.extend(letter.escape_default()),
                _ if letter.is_control() => text.extend(letter.escape_default()),
                _ => text.push(letter),
            }
        }
        self.entries.push_back(Entry {
            at,
            node,
            kind,
            text,
        });
    }

    pub(super) fn push_failure(&mut self, message: &str) {
        let at = self.entries.back().map_or(Time::START, |last| last.at);
        let first_line = message.lines().next().unwrap_or_default();
        self.push(
            at,
            None,
            Kind::Failure,
            &format!("then fails: {first_line}"),
        );
    }

    /// Drops older repetitions, so that a busy service displaces no rare write or fault.
    fn evict(&mut self) {
        let older = self.entries.len() - KEPT_LATEST;
        let kept = thinning::select(self.entries.iter().take(older), KEPT_OLDER);
        self.omitted += older - kept.len();
        let mut position = 0;
        self.entries.retain(|_| {
            let is_kept = position >= older || kept.contains(&position);
            position += 1;
            is_kept
        });
    }
}

impl fmt::Display for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let node = self.node.map(|node| format!("n{node}")).unwrap_or_default();
        let mark = match self.kind {
            Kind::Fault | Kind::Failure => '!',
            Kind::Client => '>',
            Kind::Membership | Kind::Data => ' ',
        };
        write!(
            f,
            "{:8.3}s {mark} {node:3} {}",
            self.at.as_secs_f64(),
            self.text
        )
    }
}

impl fmt::Display for Timeline {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.omitted > 0 {
            writeln!(
                f,
                "({} older entries are omitted, the most repetitive first)",
                self.omitted
            )?;
        }
        (self.entries.iter()).try_for_each(|entry| writeln!(f, "{entry}"))
    }
}

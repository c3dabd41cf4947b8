//! Writes that were refused because a member lacks a capability.
//!
//! An outdated member alone is no fault, because every rolling upgrade has some.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use gossip_mio::gossip_core::{Capability, CommandError, Key, MAX_KEY, Node, Value};

/// How long a refusal is reported. The application may never repeat the write.
const REFUSAL_TTL: Duration = Duration::from_secs(10 * 60);

/// The time of the last refusal for each capability.
#[derive(Debug, Default)]
pub(super) struct RefusedWrites(BTreeMap<Capability, Instant>);

impl RefusedWrites {
    pub(super) fn record(&mut self, now: Instant, capability: Capability) {
        self.0.insert(capability, now);
    }

    /// Whether a recent write would still be refused. Forgets the others.
    pub(super) fn is_current(
        &mut self,
        now: Instant,
        is_missing: impl Fn(Capability) -> bool,
    ) -> bool {
        self.0
            .retain(|capability, at| now - *at < REFUSAL_TTL && is_missing(*capability));
        !self.0.is_empty()
    }
}

/// Whether a member keeps the cluster from using a capability.
pub(super) fn is_missing(node: &Node, capability: Capability) -> bool {
    // An old member that only a store remembers is not listed, but it blocks long keys too.
    let try_long_key = || {
        let key = Key::new(&"k".repeat(MAX_KEY + 1)).ok()?;
        node.check_map_write(&key, &Value::new("").ok()?).err()
    };
    node.members_without(capability).next().is_some()
        || matches!(try_long_key(), Some(CommandError::MissingCapability { .. }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_ends_with_its_cause_or_expires() {
        let (start, mut refused) = (Instant::now(), RefusedWrites::default());
        refused.record(start, Capability::Batches);
        assert!(refused.is_current(start + REFUSAL_TTL / 2, |_| true));
        assert!(!refused.is_current(start + REFUSAL_TTL, |_| true));

        refused.record(start, Capability::Batches);
        assert!(!refused.is_current(start, |it| it != Capability::Batches));
        assert!(!refused.is_current(start, |_| true));
    }
}

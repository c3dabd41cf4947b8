//! Reads of a node that return owned data, for use outside its lock.

use gossip_core::{Agreement, CommandError, Key, Node, Readiness, Standing, Value};

use super::items::not_ready;

/// The reason why a wait for agreement ended without agreement.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum NoAgreement {
    /// The timeout elapsed. Holds each live member's value.
    #[error("no agreement yet: {} live members have a different value than this node", .0.differing().count())]
    Yet(Agreement),
    /// The timeout elapsed before the node had found its cluster. Holds what it is waiting for.
    #[error("no agreement yet, because {}", not_ready(*.0))]
    NotReady(Readiness),
    /// The node cannot watch the attribute, or has stopped.
    #[error(transparent)]
    Refused(#[from] CommandError),
}

/// The result of a wait for agreement on an attribute: the value that all live members have, or an
/// error if the node is leaving. `None` while they differ. `begin_wait` makes this O(1).
#[must_use]
pub(crate) fn agreed(node: &Node, key: &Key) -> Option<Result<Option<Value>, CommandError>> {
    if matches!(node.standing(), Standing::Leaving | Standing::Left) {
        return Some(Err(CommandError::Left));
    }
    node.has_agreement(key).then(|| {
        let own = node.member(node.id());
        let value = own.and_then(|own| own.attribute(key));
        Ok(value.and_then(|value| Value::new(value).ok()))
    })
}

/// An owned copy of [`Node::entries`]: the map entries whose keys start with `prefix`, in order.
#[must_use]
pub(crate) fn entries(node: &Node, prefix: &str) -> Vec<(Key, Value)> {
    page(node, prefix, "", usize::MAX)
}

/// An owned copy of the first `limit` entries of [`Node::entries_after`].
#[must_use]
fn page(node: &Node, prefix: &str, after: &str, limit: usize) -> Vec<(Key, Value)> {
    node.entries_after(prefix, after)
        .filter_map(|(key, reading)| Some((Key::new(key).ok()?, reading.to_value())))
        .take(limit)
        .collect()
}

#[cfg(test)]
mod tests {

    use gossip_core::{Instant, UnixTime};

    use super::*;
    use crate::config::settings::Config;

    #[test]
    fn a_map_is_read_a_page_at_a_time() {
        let config = Config::new("a", "127.0.0.1:4000".parse().unwrap());
        let node = config.node(config.bind, [1; 32], UnixTime::from_millis(1));
        let mut node = node.unwrap();
        for name in ["a", "b", "b/1", "b/2", "b/3", "b/4", "b/5", "c"] {
            let key = Key::new(name).unwrap();
            let put = gossip_core::Command::put(key, Value::default());
            node.handle_command(Instant::ORIGIN, put).unwrap();
        }
        let (mut after, mut pages) = (String::new(), Vec::new());
        loop {
            let page = page(&node, "b/", &after, 2);
            let Some((last, _)) = page.last() else { break };
            after = last.to_string();
            pages.push(page.len());
        }
        assert_eq!((pages, after.as_str()), (vec![2, 2, 1], "b/5"));
        assert_eq!(entries(&node, "b/").len(), 5);
        assert_eq!(
            page(&node, "b/", "a", 9).len(),
            5,
            "cursor before the prefix"
        );
        assert_eq!(page(&node, "b/", "c", 9), [], "cursor past the prefix");
    }
}

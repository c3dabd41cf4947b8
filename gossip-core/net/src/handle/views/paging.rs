//! Reading a page of the shared map without holding the node's lock for long.

use gossip_core::Node;
use gossip_core::hosting::HostedMap;
use gossip_core::map::Reading;

/// The maximum number of keys without a value that are skipped per lock acquisition.
const MAX_SKIPPED: usize = 4096;

/// How often reading a page may start over because a delta or an atomic batch was applied
/// meanwhile. After that, the page is read without releasing the lock.
const MAX_RESTARTS: u32 = 4;

/// [`read_bounded_page`] without a limit in bytes.
pub(crate) fn read_page<T>(
    read: impl FnMut(&mut dyn FnMut(&Node)),
    range: (&str, &str),
    limit: usize,
    convert: impl Fn(&Node, &str, &Reading<'_>) -> Option<T>,
) -> Vec<T> {
    read_bounded_page(read, range, (limit, usize::MAX), convert, |_| 0)
}

/// Reads the first `limit` entries of [`Node::entries_after`], each converted by `convert`. The
/// page also ends with the entry that takes its total `size` to `max_bytes`.
///
/// `read` calls its argument with the node locked. One call is enough unless the page spans
/// thousands of keys that are deleted, expired or part of a delta that is being merged. A page
/// never mixes the states before and after a delta or an atomic batch.
pub fn read_bounded_page<T>(
    mut read: impl FnMut(&mut dyn FnMut(&Node)),
    (prefix, after): (&str, &str),
    (limit, max_bytes): (usize, usize),
    convert: impl Fn(&Node, &str, &Reading<'_>) -> Option<T>,
    size: impl Fn(&T) -> usize,
) -> Vec<T> {
    let mut bytes = 0_usize;
    let mut page = Vec::new();
    let mut cursor = Some(String::from(after));
    let (mut seen, mut restarts) = (None, 0_u32);
    while let Some(mut from) = cursor.take() {
        read(&mut |node| {
            let applied = node.bulk_revision();
            if seen
                .replace(applied)
                .is_some_and(|before| before != applied)
            {
                restarts = restarts.saturating_add(1);
                page.clear();
                bytes = 0;
                from = after.into();
            }
            let mut skipped = 0_usize;
            for (key, reading) in node.scan_after(prefix, &from) {
                if page.len() >= limit || bytes >= max_bytes {
                    return;
                }
                match reading {
                    Some(reading) => {
                        let entry = convert(node, key, &reading);
                        bytes = bytes.saturating_add(entry.as_ref().map_or(0, &size));
                        page.extend(entry);
                    }
                    None => skipped = skipped.saturating_add(1),
                }
                if skipped >= MAX_SKIPPED && restarts < MAX_RESTARTS {
                    cursor = Some(key.into());
                    return;
                }
            }
        });
    }
    page
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use gossip_core::{Command, Config, Identity, Instant, Key, UnixTime, Value};

    use super::*;

    #[test]
    #[ignore = "long"]
    fn a_page_behind_many_expired_values_releases_the_lock_in_between() {
        let identity = Identity::new("a", "127.0.0.1:1".parse().unwrap()).unwrap();
        let (now, wall) = (Instant::ORIGIN, UnixTime::from_millis(1 << 40));
        let mut node = Node::new(Config::lan(), identity, [1; 32], now, wall).unwrap();
        for n in 0..10_000 {
            let key = Key::new(&format!("k{n:04}")).unwrap();
            let mut put = Command::put(key, Value::new("v").unwrap());
            if let Command::Put { lifetime, .. } = &mut put {
                *lifetime = (n % 4500 != 0).then_some(Duration::from_secs(1));
            }
            node.handle_command(now, put).unwrap();
        }
        let now = now + Duration::from_secs(2);
        node.handle_timeout(now);
        let page = |after, limit| {
            let mut locks = 0;
            let read = |view: &mut dyn FnMut(&Node)| {
                locks += 1;
                view(&node);
            };
            let keys = read_page(read, ("k", after), limit, |_, key, _| Some(key.to_string()));
            (keys.join(" "), locks)
        };
        assert_eq!(page("", 10), ("k0000 k4500 k9000".into(), 3));
        assert_eq!(page("k0000", 1), ("k4500".into(), 2));
        assert_eq!(page("", 1), ("k0000".into(), 1));

        // A batch that is applied between two locks appears on the whole page.
        let new = |name| (Key::new(name).unwrap(), Value::new("new").unwrap());
        let put = |batch: gossip_core::AtomicBatch, (key, value)| batch.put(key, value);
        let puts = ["k0000", "k4500", "k9000"].map(new).into_iter();
        let mut batch = Some(puts.fold(gossip_core::AtomicBatch::new(), put));
        let read = |view: &mut dyn FnMut(&Node)| {
            view(&node);
            if let Some(batch) = batch.take() {
                node.handle_command(now, batch.into()).unwrap();
            }
        };
        let values = read_page(read, ("k", ""), 10, |_, _, read| Some(read.value.to_vec()));
        assert_eq!(values, [b"new"; 3]);
    }
}

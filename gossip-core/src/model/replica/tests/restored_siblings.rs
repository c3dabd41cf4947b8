//! Siblings that one replica writes.

use super::*;

fn restore(map: &mut Map, time: u64, text: &str, value: &str, policy: Policy) {
    map.open_log_for_sibling(&key(text), Generation::new(at(time)));
    map.put_sibling(at(time), &key(text), Put::value(value.as_bytes(), policy));
}

fn values<'a>(map: &'a Map, text: &str) -> Vec<&'a [u8]> {
    let siblings = map.siblings(text.as_bytes());
    siblings.iter().map(|reading| reading.value).collect()
}

#[test]
fn restored_siblings_replicate_and_take_one_log_per_rank() {
    for policy in [Policy::KeepSiblings, Policy::Merge] {
        let (mut a, mut b) = (map(1), map(2));
        let mut times = 10..;
        for value in ["1", "2", "3"] {
            for (name, time) in ["x", "y"].into_iter().zip(&mut times) {
                restore(&mut a, time, name, value, policy);
            }
        }
        a.check();
        assert_eq!(a.logs.iter().count(), 3);
        sync_both(&mut a, &mut b);
        for name in ["x", "y"] {
            assert_eq!(values(&b, name), [b"3", b"2", b"1"]);
            assert_eq!(b.get(name.as_bytes()).unwrap().total, None);
        }
        b.put(at(100), &key("x"), Put::value(b"all", policy));
        sync_both(&mut a, &mut b);
        assert_eq!(values(&a, "x"), [b"all"]);
    }
}

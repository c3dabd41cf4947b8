//! How soon the tombstones of expired values are collected.

use conformance::testkit::{Cluster, MINUTE, SECOND, key, value};
use gossip_core::{Command, Policy};

fn put_lease(cluster: &mut Cluster, name: &str) {
    let put = Command::Put {
        key: key(name),
        value: value("lease"),
        policy: Policy::LastWriteWins,
        lifetime: Some(2 * SECOND),
    };
    cluster.command(0, put);
}

fn held(cluster: &Cluster, number: usize) -> usize {
    cluster.node(number).map().held().count()
}

#[test]
fn expired_values_are_collected_within_two_minutes_but_deletes_stay() {
    let mut cluster = Cluster::of(3).form();
    (0..100).for_each(|n| put_lease(&mut cluster, &format!("lease/{n}")));
    cluster.put(0, "deleted", "value");
    cluster.delete(0, "deleted");
    cluster.pass(50 * SECOND);
    assert_eq!(held(&cluster, 1), 101);
    cluster.pass(MINUTE);
    assert_eq!([0, 1, 2].map(|number| held(&cluster, number)), [1; 3]);
}

#[test]
#[ignore = "long"]
fn a_member_that_is_away_delays_the_collection_by_an_hour_at_most() {
    for (minutes_away, is_concurrent_kept) in [(10, false), (70, true)] {
        let mut cluster = Cluster::of(3).form();
        cluster.put(0, "replaced", "old");
        cluster.pass(SECOND);
        cluster.isolate([2]);
        cluster.put(2, "concurrent", "older");
        cluster.pass(SECOND);
        put_lease(&mut cluster, "replaced");
        put_lease(&mut cluster, "concurrent");
        cluster.pass(minutes_away * MINUTE);
        assert_eq!(held(&cluster, 1) == 0, is_concurrent_kept);
        if is_concurrent_kept {
            put_lease(&mut cluster, "later");
            cluster.pass(2 * MINUTE);
            assert_eq!(held(&cluster, 1), 0, "beside a member that is long dead");
        }
        cluster.heal();
        cluster.pass(10 * MINUTE);
        for number in cluster.numbers() {
            assert!(cluster.read(number, "replaced").is_empty());
            assert_eq!(held(&cluster, number), usize::from(is_concurrent_kept));
        }
    }
}

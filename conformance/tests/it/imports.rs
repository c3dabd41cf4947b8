//! A write crosses between datacenters about once, whatever happens to the importer (rule D4a).
//!
//! The writer is alone in its datacenter, so all that it sends crosses the link.

use std::time::Duration;

use conformance::sim::network::{Bandwidth, Delay};
use conformance::testkit::{Cluster, MILLI, SECOND, host};

use super::draws::{check, usually};

/// The bytes per second of the link, and of the writes.
const LINK: u64 = 125_000;
const LOAD: u32 = 36_000;

struct Sites {
    cluster: Cluster,
    /// The members of the far site in id order, so the importer comes first.
    readers: Vec<usize>,
    size: u32,
    writes: u32,
}

impl Sites {
    /// One cluster whose values are pushed, and one whose values are offered.
    fn both() -> [Self; 2] {
        [900, 8000].map(|size| {
            let options = Cluster::of(6).datacenters(&[1, 5]).warm_up(20 * SECOND);
            let options = options.bandwidth([0], Bandwidth::symmetric(LINK));
            let cluster = options.delay(Delay::constant(5 * MILLI)).form();
            let readers = cluster.ring().into_iter().filter(|it| *it != 0).collect();
            Self {
                cluster,
                readers,
                size,
                writes: 0,
            }
        })
    }

    fn write(&mut self, seconds: u32) {
        for _ in 0..seconds * LOAD / self.size {
            let value = vec![0; self.size.try_into().unwrap()];
            self.cluster.put(0, &format!("k{}", self.writes), value);
            self.cluster.pass(self.size * SECOND / LOAD);
            self.writes += 1;
        }
    }

    fn build_backlog(&mut self) {
        self.cluster.cut_off([0]);
        self.write(20);
        self.cluster.heal();
    }

    /// Writes until all readers are at most a second behind.
    #[track_caller]
    fn write_until_fresh(&mut self) {
        for _ in 0..180 {
            self.write(1);
            if self.check_fresh(SECOND).is_ok() {
                return;
            }
        }
        self.assert_fresh(SECOND);
    }

    fn sent(&self) -> u64 {
        self.cluster.world.host(host(0)).traffic().bytes_out
    }

    #[track_caller]
    fn assert_fresh(&self, max_age: Duration) {
        self.check_fresh(max_age).unwrap();
    }

    fn check_fresh(&self, max_age: Duration) -> Result<(), String> {
        self.readers.iter().try_for_each(|reader| {
            let held = u32::try_from(self.cluster.node(*reader).metrics().map_keys).unwrap();
            let age = (self.writes - held) * self.size * SECOND / LOAD;
            let case = format!("values of {} bytes: {age:?} at {reader}", self.size);
            check(age <= max_age, case)
        })
    }
}

#[test]
#[ignore = "long"]
fn writes_and_backlogs_cross_between_datacenters_about_once() {
    for has_backlog in [false, true] {
        usually(|| {
            Sites::both().into_iter().try_for_each(|mut sites| {
                if has_backlog {
                    sites.build_backlog();
                }
                let before = sites.sent();
                sites.write(30);
                sites.check_fresh(SECOND)?;
                let percent = 100 * (sites.sent() - before) / u64::from(sites.writes * sites.size);
                let case = format!("{percent} % of {} bytes, {has_backlog}", sites.size);
                check(percent < 170, case)
            })
        });
    }
}

#[test]
#[ignore = "long"]
fn an_importer_that_fails_during_a_backlog_loses_nothing() {
    let lose_route = |it: &mut Cluster, importer| it.break_link(0, importer);
    for fail in [Cluster::crash, Cluster::pause, lose_route] {
        for mut sites in Sites::both() {
            sites.build_backlog();
            sites.write(4);
            fail(&mut sites.cluster, sites.readers.remove(0));
            sites.write_until_fresh();
        }
    }
}

#[test]
#[ignore = "long"]
fn an_importer_with_a_slow_link_does_not_hold_up_its_datacenter() {
    for (uplink, downlink) in [(12_000, 12_000), (100 * LINK, 12_000), (24_000, 100 * LINK)] {
        usually(|| {
            Sites::both().into_iter().try_for_each(|mut sites| {
                let importer = sites.readers.remove(0);
                sites
                    .cluster
                    .set_bandwidth(importer, Bandwidth::asymmetric(uplink, downlink));
                // With only a slow uplink it stays current, so a member may try it as the source of a
                // large value, until a trial finds a faster one (rule M6i).
                let is_source = downlink > LINK && sites.size > 1000;
                sites.write(50);
                (0..60).try_for_each(|_| {
                    sites.write(1);
                    sites.check_fresh(if is_source { 15 } else { 5 } * SECOND)
                })
            })
        });
    }
}

#[test]
#[ignore = "long"]
fn a_backlog_crosses_once_after_a_brief_outage_of_two_members() {
    usually(|| {
        let [mut sites, _] = Sites::both();
        sites.write(2);
        sites.cluster.cut_off([sites.readers[3], sites.readers[4]]);
        sites.write(3);
        sites.cluster.heal();
        sites.write(8);
        let written = sites.writes;
        sites.build_backlog();
        let before = sites.sent();
        sites.write(60);
        sites.write_until_fresh();
        let percent =
            100 * (sites.sent() - before) / u64::from((sites.writes - written) * sites.size);
        check(percent < 170, format_args!("{percent} %"))
    });
}

#[test]
#[ignore = "long"]
fn a_returning_member_does_not_reinstate_a_slow_importer() {
    usually(|| {
        let [mut sites, _] = Sites::both();
        let (importer, absent) = (sites.readers.remove(0), sites.readers.remove(3));
        let link = Bandwidth::asymmetric(24_000, 100 * LINK);
        sites.cluster.set_bandwidth(importer, link);
        sites.write(40);
        sites.cluster.pause(absent);
        sites.cluster.pass(10 * SECOND);
        sites.cluster.resume(absent);
        (0..40).try_for_each(|_| {
            sites.write(1);
            sites.check_fresh(SECOND)
        })
    });
}

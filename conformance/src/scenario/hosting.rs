//! Late loops and a changed admission list, which no other scenario puts into a trace.

use gossip_core::{Admission, Command};

use super::Outcome;
use super::cluster::{Clock, Setup, Unplayable};
use super::report::Report;
use crate::sim::{Action, HostId};
use crate::testkit::{MILLI, key, value};

/// Nodes with late loops write while one is excluded and readmitted, and another crashes.
///
/// # Errors
/// [`Unplayable`] if the setup is invalid or the cluster does not form.
pub fn play_hosting(setup: &Setup, clock: &Clock) -> Result<Outcome, Unplayable> {
    let (mut cluster, phase) = (setup.cluster(clock)?, setup.interval * 20);
    let hosts = || (0..setup.nodes).map(HostId::new);
    for host in hosts() {
        let (world, number) = (&mut cluster.world, host.number());
        world.set_turn_period(host, MILLI * 50 * (number % 3));
        world.set_irregular_turns(host, number % 2 == 0);
    }
    cluster.form(setup, phase)?;
    let mut narrow = Admission::everybody();
    hosts().skip(1).for_each(|it| narrow.allow_name(&it.name()));
    for admit in [narrow, Admission::everybody()] {
        for host in hosts().skip(1) {
            let put = Command::put(key(host.name().as_str()), value([7; 20_000]));
            cluster.perform(Action::Command(host, put));
            cluster.perform(Action::Command(host, Command::set_admission(admit.clone())));
            cluster.run(setup.interval);
        }
        cluster.run(phase);
    }
    cluster.perform(Action::Crash(HostId::new(setup.nodes / 2)));
    cluster.run(phase);
    let report = Report::default().with("down", cluster.tally.downs().count());
    Ok(Outcome::new(cluster, report, Vec::new()))
}

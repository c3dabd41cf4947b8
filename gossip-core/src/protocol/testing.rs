//! A context for testing a component in isolation.

use core::net::SocketAddr;

use rand_chacha::ChaCha8Rng;
use rand_core::SeedableRng;
use siphasher::sip::SipHasher13;

use crate::api::config::Config;
use crate::base::hlc::{HybridClock, Stamp, WallClock};
use crate::base::identity::{Generation, NodeId};
use crate::base::time::{Instant, UnixTime};
use crate::context::{Effects, Env, Members};
use crate::model::member_log::attribute::{ADDRESS, Declared, STATUS, encode_address};
use crate::model::member_log::log::Log;
use crate::model::member_log::table_hash::HashKey;
use crate::model::membership::{Report, Table};
use crate::protocol::clock_skew::ClockSkew;
use crate::protocol::path_mtu::PathMtu;

/// The wall clock at the beginning of a test.
pub(crate) const WALL: UnixTime = UnixTime::from_millis(1_800_000_000_000);

/// This node's id in tests.
pub(crate) const OWN: NodeId = NodeId::from_u64(60_000);

/// The time `millis` milliseconds after the start of the test.
pub(crate) const fn at(millis: u64) -> Instant {
    Instant::from_nanos(millis * 1_000_000)
}

/// The address of the member of this number.
pub(crate) fn address(number: u16) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], number))
}

/// Everything that a node passes to its components.
pub(crate) struct Context {
    pub(crate) env: Env,
    pub(crate) members: Members,
    pub(crate) clocks: ClockSkew,
    pub(crate) path_mtu: PathMtu,
    pub(crate) effects: Effects,
}

/// The context of a node that is up and knows no other member.
pub(crate) fn context(change: impl FnOnce(&mut Config)) -> Context {
    let mut config = Config::lan();
    change(&mut config);
    let clock = WallClock::new(Instant::ORIGIN, WALL, config.max_clock_skew);
    let mut hlc = HybridClock::default();
    let generation = Generation::new(hlc.tick(&clock, Instant::ORIGIN));
    let index = SipHasher13::new_with_keys(1, 2);
    let mut table = Table::new(HashKey::of("test"), index, usize::from(config.bridges));
    table.ensure(OWN, Instant::ORIGIN);
    table.change_log(OWN, |log| *log = log_of(generation, 1, Declared::Up));
    Context {
        env: Env {
            config,
            own_id: OWN,
            generation,
            incarnation_start: generation,
            address: address(1),
            started: Instant::ORIGIN,
            now: Instant::ORIGIN,
            #[cfg(any(
                feature = "map",
                feature = "queries",
                feature = "messages",
                feature = "broadcast-channel"
            ))]
            lateness: Default::default(),
            clock,
        },
        members: Members::new(table),
        clocks: ClockSkew::default(),
        path_mtu: PathMtu::default(),
        effects: Effects::new(ChaCha8Rng::seed_from_u64(1), hlc),
    }
}

/// The log of a member with the address of this number.
pub(crate) fn log_of(generation: Generation, number: u16, status: Declared) -> Log {
    let mut log = Log::new(generation);
    log.write(0, ADDRESS, Some(&encode_address(address(number))));
    log.write(0, STATUS, Some(status.encode()));
    log
}

/// The generation of all members that [`Context::learn`] makes.
pub(crate) fn generation() -> Generation {
    Generation::new(Stamp::at(WALL))
}

impl Context {
    /// Adds a member that is up and reported. `number` is its id and its port.
    pub(crate) fn learn(&mut self, number: u16) -> NodeId {
        let id = NodeId::from_u64(u64::from(number));
        let log = log_of(generation(), number, Declared::Up);
        self.members
            .table
            .apply(id, self.env.now, &log.delta_after(0));
        super::member_events::assume(&mut self.members, id, Report::Up);
        id
    }
}

//! Cases for the random bytes and the wall clock that a driver must supply.

use core::time::Duration;

use gossip_core::{Command, Policy, UnixTime};

use crate::suite::adapter::{Adapter, Handle};
use crate::suite::stage::{Check, Peer, Stage, ensure, fail, key, value};

/// Every start has fresh random bytes, even under the same name.
///
/// The 16-bit counter of a node's first generation is drawn from them. Four correct starts have
/// the same counter with a probability of 2^-48.
pub(super) fn random<A: Adapter>(stage: &Stage<A>) -> Check {
    let counter = || Ok(stage.start("a", &[])?.generation().stamp().counter());
    let counters = (0..4).map(|_| counter()).collect::<Check<Vec<u16>>>()?;
    ensure(counters.iter().min() != counters.iter().max(), || {
        "four starts had the same random bytes: pass fresh ones to every Node::new".to_owned()
    })
}

/// The driver keeps passing the wall clock to the node, which corrects a wrong one.
pub(super) fn wall_clock<A: Adapter>(stage: &Stage<A>) -> Check {
    let a = stage.start("a", &[])?;
    // Stamps never go backwards, so they stand still while the clock is behind.
    let before = write(&a)?;
    let wall = UnixTime::from_millis(before.as_millis().saturating_sub(3_600_000));
    a.commands(Command::SetWallClock { wall })?;
    let later = before.saturating_add(Duration::from_millis(500));
    let mut written = Ok(before);
    stage.until("the driver to correct the clock with SetWallClock", || {
        written = write(&a);
        !matches!(written, Ok(at) if at < later)
    })?;
    written.map(drop)
}

/// Writes to the map, and returns the time of the write's stamp.
fn write<A: Adapter>(peer: &Peer<A>) -> Check<UnixTime> {
    let key = key("clock")?;
    peer.commands(Command::Put {
        key: key.clone(),
        value: value("")?,
        policy: Policy::LastWriteWins,
        lifetime: None,
    })?;
    let read = move |node: &gossip_core::Node| Some(node.get(&key)?.stamp.time());
    let time = peer.handle.read(read);
    time.map_or_else(|| fail("a write cannot be read back"), Ok)
}

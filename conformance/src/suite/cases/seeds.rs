//! Seeds that are replaced at run time, given as text.

use core::net::SocketAddr;

use crate::suite::adapter::{Adapter, Handle, StartError};
use crate::suite::stage::{Check, Failure, Peer, Stage, ensure};

const UNSUPPORTED: &str = "it does not resolve seed names";

/// `localhost` resolves quickly, so a single round could miss the time during the lookup.
const ROUNDS: usize = 20;

pub(super) fn unsupported<A: Adapter>(adapter: &A) -> Option<&'static str> {
    adapter.seed_setter().is_none().then_some(UNSUPPORTED)
}

/// When only names replace the seeds, the previous seeds stay in use during the lookup.
pub(super) fn names_only<A: Adapter>(stage: &Stage<A>) -> Check {
    let (a, b) = (stage.start("a", &[])?, stage.start("b", &[])?);
    let mut c = stage.start("c", &[])?;
    for _ in 0..ROUNDS {
        replace(stage, &c, a.address().to_string())?;
        ensure(seeds(&c) == [a.address()], || {
            "a seed address did not apply immediately".to_owned()
        })?;
        replace(stage, &c, format!("localhost:{}", b.address().port()))?;
        let mut current = Vec::new();
        stage.until("the seed name to be resolved", || {
            current = seeds(&c);
            current.is_empty() || current.contains(&b.address())
        })?;
        ensure(!current.is_empty(), || {
            "the node had no seeds while their names were being resolved".to_owned()
        })?;
        ensure(!current.contains(&a.address()), || {
            format!("a replaced seed is still in use: {current:?}")
        })?;
    }
    c.expect_up(&[a.id])
}

/// A list with an invalid seed is rejected as a whole.
pub(super) fn invalid<A: Adapter>(stage: &Stage<A>) -> Check {
    let (a, b) = (stage.start("a", &[])?, stage.start("b", &[])?);
    let c = stage.start("c", &[&a])?;
    let result = set(stage, &c, &[b.address().to_string(), "not a seed".into()]);
    let error = result.err().map(|error| error.to_string());
    ensure(
        error.as_ref().is_some_and(|e| e.contains("not a seed")),
        || format!("the error does not name the invalid seed: {error:?}"),
    )?;
    ensure(seeds(&c) == [a.address()], || {
        format!("a rejected list changed the seeds to {:?}", seeds(&c))
    })
}

fn set<A: Adapter>(stage: &Stage<A>, peer: &Peer<A>, seeds: &[String]) -> Result<(), StartError> {
    stage.adapter.seed_setter().ok_or(UNSUPPORTED)?(&peer.handle, seeds)
}

fn replace<A: Adapter>(stage: &Stage<A>, peer: &Peer<A>, seed: String) -> Check {
    set(stage, peer, &[seed])
        .map_err(|error| Failure(format!("a valid seed was rejected: {error}")))
}

fn seeds<A: Adapter>(peer: &Peer<A>) -> Vec<SocketAddr> {
    peer.handle.read(|node| node.seeds().to_vec())
}

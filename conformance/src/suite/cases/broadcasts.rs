//! Cases for the broadcast channel.

use gossip_core::{Capability, Event};

use super::streams::{calls, equal, next, ok};
use crate::suite::adapter::{Adapter, Handle};
use crate::suite::stage::{Check, Stage, fail};

/// Twenty times what a member log holds, and less than an event queue.
const BURST: u64 = 2000;

/// A burst of broadcasts reaches a topic's subscriber in order, and leaves room for attributes.
pub(super) fn burst<A: Adapter>(stage: &Stage<A>) -> Check {
    let [a, b] = stage.cluster()?;
    stage.until("the sender to know its cluster", || {
        a.handle.read(|node| {
            let lacking = node.members_without(Capability::BroadcastChannel).count();
            lacking == 0 && node.metrics().live == 2
        })
    })?;
    let (sender, receiver) = (calls(stage, &a)?, calls(stage, &b)?);
    let mut news = ok(receiver.broadcasts("news"))?;
    ok(sender.broadcast("other", ""))?;
    let text = |number: u64| format!("{number:0100}");
    for number in 2..=BURST {
        ok(sender.broadcast("news", text(number)))?;
    }
    ok(sender.set("role", "x".repeat(1000)))?;
    for expected in 2..=BURST {
        match next(stage, &mut news)? {
            Event::Broadcast {
                number, payload, ..
            } => equal(
                (number, payload.as_bytes()),
                (expected, text(expected).as_bytes()),
            )?,
            other => return fail(format!("expected broadcast {expected}, but got {other}")),
        }
    }
    Ok(())
}

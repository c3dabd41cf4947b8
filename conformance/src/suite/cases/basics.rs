//! The handle methods that wrap one command or one view.

use core::time::Duration;

use gossip_core::Event;
use gossip_net::WriteError;

use super::streams::{calls, equal, ok};
use crate::suite::stage::{Check, Stage, ensure, key};
use crate::suite::{Adapter, Handle};

pub(super) fn writes<A: Adapter>(stage: &Stage<A>) -> Check {
    let [a, mut b] = stage.cluster()?;
    let (writer, reader) = (calls(stage, &a)?, calls(stage, &b)?);
    equal((writer.id(), writer.metrics().live), (a.id, 2))?;
    let role = || {
        let member = reader.members().into_iter().find(|it| it.id == a.id)?;
        member.attribute_str("role").map(String::from)
    };
    ok(writer.set("role", "db"))?;
    stage.until("the attribute", || role().as_deref() == Some("db"))?;
    ok(writer.unset("role"))?;
    stage.until("the attribute to be deleted", || role().is_none())?;
    let refused = writer.set("", "db");
    ensure(matches!(refused, Err(WriteError::Key(_))), || {
        format!("an empty key returned {refused:?}")
    })?;
    let (written, read) = (writer.shared_set("s"), reader.shared_set("s"));
    ok(written.insert("x"))?;
    stage.until("the element", || read.list() == ["x"])?;
    ok(writer.put_with_ttl("lease", "a", Duration::from_millis(50)))?;
    let lease = key("lease")?;
    stage.until("the value to expire", || {
        let lease = lease.clone();
        b.handle.read(move |node| node.is_deleted(&lease))
    })?;
    ok(writer.broadcast("news", "1"))?;
    b.expect_event("the broadcast", |event| {
        matches!(event, Event::Broadcast { from, .. } if *from == a.id).then_some(())
    })
}

pub(super) fn distances<A: Adapter>(stage: &Stage<A>) -> Check {
    let start = |name, seeds: &[_]| {
        let mut spec = stage.spec(name, seeds);
        spec.config.coordinates = true;
        stage.start_as(spec)
    };
    let a = start("a", &[])?;
    let b = start("b", &[&a])?;
    let handle = calls(stage, &a)?;
    stage.until("an RTT estimate", || {
        handle.estimate_rtt(a.id, b.id).is_some()
    })?;
    let members = handle.members_by_distance(a.id);
    let found = members.iter().find(|(member, _)| member.id == b.id);
    ensure(matches!(found, Some((_, Some(_)))), || {
        format!("b has no distance in {members:?}")
    })
}

//! The case for refused traffic.

use gossip_core::{Event, SuspicionReason};
use gossip_net::TransportKind;

use super::streams;
use crate::suite::adapter::{Adapter, Handle, transport_kind};
use crate::suite::stage::{Check, Stage, ensure};

pub(super) fn unsupported<A: Adapter>(adapter: &A) -> Option<&'static str> {
    if !adapter.reports_refusals() {
        return streams::unsupported(adapter).or(Some("the adapter reports no refusals"));
    }
    let is_supported = cfg!(target_os = "linux") || transport_kind(adapter) == TransportKind::Tcp;
    (!is_supported).then_some("only Linux reports refused datagrams")
}

/// A stopped node is suspected because its traffic is refused. The last survivor receives nothing
/// that would wake it.
pub(super) fn closed_port<A: Adapter>(stage: &Stage<A>) -> Check {
    let start = |name, seeds: &[&_]| {
        let mut spec = stage.spec(name, seeds);
        spec.config.acceptable_pause = 60.0;
        stage.start_as(spec)
    };
    let mut a = start("a", &[])?;
    let mut b = start("b", &[&a])?;
    a.expect_up(&[b.id])?;
    b.expect_up(&[a.id])?;
    // A refusal counts only against a neighbour that has been heard.
    let enough = b.heartbeats() + 5;
    stage.until("b to send heartbeats", || b.heartbeats() >= enough)?;
    b.handle.shutdown();
    let reason = a.expect_event("that b is suspected", |event| match event {
        Event::MemberSuspected { reason, .. } => Some(*reason),
        _ => None,
    })?;
    ensure(reason == SuspicionReason::Refused, || {
        format!("no refusal was reported, and b was suspected for: {reason}")
    })?;
    a.expect_event("that b is down", |event| {
        matches!(event, Event::MemberDown { .. }).then_some(())
    })
}

//! Records how a node's members, map and own member state change.
//!
//! It uses watches, because a subscription would make the node accept queries that nothing serves.

use core::task::{Context, Poll, Waker};
use std::collections::BTreeMap;
use std::sync::Arc;

use futures_lite::StreamExt;
use gossip_core::Generation;
use gossip_net::{
    Handle, Key, MapUpdate, MapWatch, MemberFilter, MemberSnapshot, MemberWatch, NodeId,
    StateChange, StateWatch, Status, Value,
};

use super::executor::Flag;
use crate::report::Kind;

/// The longest value that is shown.
const MAX_VALUE_BYTES: usize = 24;

pub(super) struct Observer {
    id: NodeId,
    members: MemberWatch,
    map: MapWatch,
    state: StateWatch,
    known: BTreeMap<String, (Generation, Status)>,
    woken: Arc<Flag>,
}

impl Observer {
    pub(super) fn new(handle: &Handle) -> Self {
        Self {
            id: handle.id(),
            members: handle.watch_members_where(MemberFilter::all()),
            map: handle.map().watch_prefix(""),
            state: handle.member_state().watch_prefix(""),
            known: BTreeMap::new(),
            woken: Flag::raised(),
        }
    }

    /// Reports the changes since the last call.
    pub(super) fn poll(&mut self, report: impl Fn(Kind, String)) {
        if !self.woken.take() {
            return;
        }
        let waker = Waker::from(Arc::clone(&self.woken));
        let cx = &mut Context::from_waker(&waker);
        // Each key has its own entry, so that a full timeline can keep the rare ones.
        let list = |label, items: Vec<String>| {
            for item in items {
                report(Kind::Data, format!("{label} {item}"));
            }
        };
        while let Poll::Ready(Some(members)) = self.members.poll_next(cx) {
            let changes = self.on_members(&members);
            if !changes.is_empty() {
                report(Kind::Membership, format!("sees {}", changes.join(", ")));
            }
        }
        while let Poll::Ready(Some(update)) = self.map.poll_next(cx) {
            match update {
                MapUpdate::Snapshot(entries) => list("map:", describe(entries)),
                MapUpdate::Changes(entries) => list("map:", describe(entries)),
                _ => {}
            }
        }
        while let Poll::Ready(Some(update)) = self.state.poll_next(cx) {
            match update.change {
                _ if update.owner.id != self.id => {}
                StateChange::Snapshot(entries) => list("state:", describe(entries)),
                StateChange::Changes(entries) => list("state:", describe(entries)),
                _ => report(Kind::Data, "state: empty".to_owned()),
            }
        }
    }

    fn on_members(&mut self, members: &[Arc<MemberSnapshot>]) -> Vec<String> {
        let peers = members.iter().filter(|it| it.id != self.id);
        let peers = peers.map(|it| (it.name.to_string(), (it.generation, it.status)));
        let mut before = core::mem::replace(&mut self.known, peers.collect());
        let mut changes = Vec::new();
        for (name, &(generation, status)) in &self.known {
            match before.remove(name) {
                Some(old) if old == (generation, status) => {}
                Some((old, _)) if old != generation => {
                    changes.push(format!("{name} {status} (new generation)"));
                }
                _ => changes.push(format!("{name} {status}")),
            }
        }
        changes.extend(before.keys().map(|name| format!("{name} removed")));
        changes
    }
}

fn describe(entries: BTreeMap<Key, impl Into<Option<Value>>>) -> Vec<String> {
    entries
        .into_iter()
        .map(|(key, value)| match value.into() {
            Some(value) if value.len() > MAX_VALUE_BYTES => {
                format!("{key} = {} bytes", value.len())
            }
            Some(value) => format!("{key} = \"{}\"", value.as_bytes().escape_ascii()),
            None => format!("{key} deleted"),
        })
        .collect()
}

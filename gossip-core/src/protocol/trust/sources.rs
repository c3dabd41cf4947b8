//! The sources of datagrams.

use alloc::vec::Vec;
use core::net::SocketAddr;

use crate::base::origin::Origin;
use crate::model::membership::{Record, Table};

/// The source address of a datagram, and the sender that it claims to come from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Source {
    pub(crate) address: SocketAddr,
    pub(crate) sender: Origin,
}

/// Whether `record` has the generation of `sender`.
pub(super) fn is_current(record: &Record, sender: Origin) -> bool {
    record.log().generation() == sender.generation
}

/// The source addresses of members that do not send from their advertised address: at most one per
/// member, sorted by id.
///
/// These are observations for diagnostics. They are not validated, and grant nothing.
#[derive(Debug, Default)]
pub(super) struct ObservedSources(Vec<Source>);

impl ObservedSources {
    /// Records the source of a member that advertises `advertised`.
    pub(super) fn observe(&mut self, table: &Table, source: Source, advertised: SocketAddr) {
        if self.0.len() > table.len() {
            self.trim(table);
        }
        let index = (self.0).binary_search_by_key(&source.sender.id, |known| known.sender.id);
        if let Ok(index) = index {
            self.0.remove(index);
        }
        if source.address != advertised {
            self.0.insert(index.unwrap_or_else(|index| index), source);
        }
    }

    pub(super) fn get(&self, record: &Record) -> Option<SocketAddr> {
        let index = (self.0).binary_search_by_key(&record.id(), |known| known.sender.id);
        let source = self.0.get(index.ok()?)?;
        let differs = record.address().is_some_and(|it| it != source.address);
        (differs && is_current(record, source.sender)).then_some(source.address)
    }

    /// Forgets members that have restarted or are gone.
    pub(super) fn trim(&mut self, table: &Table) {
        self.0.retain(|source| {
            let record = table.get(source.sender.id);
            record.is_some_and(|record| is_current(record, source.sender))
        });
        self.0.shrink_to_fit();
    }
}

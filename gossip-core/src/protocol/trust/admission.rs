//! Checks of the members and addresses that a delta introduces.

use core::net::SocketAddr;

use crate::context::{Env, Members};
use crate::model::member_log::attribute::{ADDRESS, decode_address};
use crate::model::member_log::entry::Entries;
use crate::model::membership::Record;
use crate::wire::message::Delta;

/// All addresses in a delta.
pub(crate) fn addresses_in(delta: &Delta<'_>) -> impl Iterator<Item = SocketAddr> {
    let address_entries = Entries::new(delta.entries).filter(|entry| entry.key == ADDRESS);
    address_entries.filter_map(|entry| decode_address(entry.value?))
}

/// Whether a delta contains an address other than the member's known one.
pub(crate) fn has_new_address(members: &Members, delta: &Delta<'_>) -> bool {
    let known = members.table.get(delta.origin).and_then(Record::address);
    addresses_in(delta).any(|address| known != Some(address))
}

/// Whether the admission list allows a delta's member and its addresses.
pub(crate) fn is_admitted(env: &Env, delta: &Delta<'_>) -> bool {
    let admit = &env.config.admit;
    env.admits(delta.origin)
        && (admit.admits_all_addresses()
            || addresses_in(delta).all(|at| at == env.address || admit.admits_address(at)))
}

//! The subcommands that call a running agent.
//!
//! [`link`] sends the requests and [`mod@print`] formats the responses. Every other module
//! implements one subcommand or a related group.

mod agree;
mod change;
mod debug;
mod doctor;
mod events;
mod hold;
mod input;
mod join;
mod keys;
mod link;
mod listing;
mod map;
mod member_state;
mod members;
mod metrics;
mod mirror;
mod options;
mod print;
mod progress;
mod query;
mod reach;
mod rotation;
mod rtt;
mod spool;
pub(crate) mod status;
mod summary;
mod top;
mod transfer;
mod values;
mod write;

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::Duration;

use clap::Subcommand;
use gossip_mio::gossip_core::Policy;

use self::link::Link;
use crate::api::cluster::Named;
use crate::base::failure::Failure;
use crate::output::printable::plain;

/// The subcommands that contact an agent on this host.
#[derive(Debug, Subcommand)]
pub(crate) enum Ask {
    Status(status::Status),
    Top(top::Top),
    Members(members::Members),
    Member(members::Member),
    Neighbours(members::Neighbours),
    Rtt(rtt::Rtt),
    Metrics(metrics::Metrics),
    Events(events::Events),
    Set(change::Set),
    Unset(change::Unset),
    Get(map::Get),
    Ls(map::Ls),
    Watch(map::Watch),
    Mirror(mirror::Mirror),
    /// Write a map key; the last write wins
    ///
    /// Of two concurrent writes, the one with the later timestamp wins on every node. The map is
    /// eventually consistent, so there is no compare-and-set. To write several keys atomically, use
    /// gossip batch.
    Put(write::Write),
    /// Write a map key; concurrent writes are kept as siblings
    ///
    /// gossip get prints all siblings, and gossip resolve replaces them.
    Keep(write::Write),
    Add(write::Add),
    Batch(write::Batch),
    Delete(write::Delete),
    Resolve(write::Resolve),
    Export(transfer::Export),
    Import(transfer::Import),
    /// Read and write keys that belong to one member
    ///
    /// Only its owner writes member state. It stays readable while the owner is down, and ends when
    /// the owner leaves, restarts or is removed.
    #[command(subcommand)]
    State(member_state::State),
    Agree(agree::Agree),
    Reach(reach::Connections),
    Doctor(doctor::Doctor),
    Debug(debug::Debug),
    /// List and change encryption keys
    #[command(subcommand)]
    Keys(keys::Keys),
    Broadcast(change::Broadcast),
    Query(query::Query),
    Join(join::Join),
    Reload(change::Reload),
    Leave(change::Leave),
    Forget(change::Forget),
    MarkSynced(change::MarkSynced),
    Wait(hold::Wait),
    Check(hold::Check),
}

/// Fetches an agent's member names, keyed by id.
pub(crate) fn names(agent: Option<&str>) -> Result<BTreeMap<String, String>, Failure> {
    let link = Link::find(agent, None, Duration::from_secs(5))?;
    let members = link.get_as::<Vec<Named>>("/v1/members")?;
    let named = |one: &Named| Some((one.id.to_string(), plain(one.name.as_ref()?.as_str())));
    Ok(members.iter().filter_map(named).collect())
}

pub(crate) fn run(ask: Ask) -> Result<ExitCode, Failure> {
    match ask {
        Ask::Status(options) => options.run(),
        Ask::Top(options) => options.run(),
        Ask::Members(options) => options.run(),
        Ask::Member(options) => options.run(),
        Ask::Neighbours(options) => options.run(),
        Ask::Rtt(options) => options.run(),
        Ask::Metrics(options) => options.run(),
        Ask::Events(options) => options.run(),
        Ask::Set(options) => options.run(),
        Ask::Unset(options) => options.run(),
        Ask::Get(options) => options.run(),
        Ask::Ls(options) => options.run(),
        Ask::Watch(options) => options.run(),
        Ask::Mirror(options) => options.run(),
        Ask::Put(options) => options.run(Policy::LastWriteWins),
        Ask::Keep(options) => options.run(Policy::KeepSiblings),
        Ask::Add(options) => options.run(),
        Ask::Batch(options) => options.run(Into::into),
        Ask::State(options) => options.run(),
        Ask::Export(options) => options.run(),
        Ask::Import(options) => options.run(),
        Ask::Delete(options) => options.run(),
        Ask::Resolve(options) => options.run(),
        Ask::Agree(options) => options.run(),
        Ask::Reach(options) => options.run(),
        Ask::Doctor(options) => options.run(),
        Ask::Debug(options) => options.run(),
        Ask::Keys(options) => options.run(),
        Ask::Broadcast(options) => options.run(),
        Ask::Query(options) => options.run(),
        Ask::Join(options) => options.run(),
        Ask::Reload(options) => options.run(),
        Ask::Leave(options) => options.run(),
        Ask::Forget(options) => options.run(),
        Ask::MarkSynced(options) => options.run(),
        Ask::Wait(options) => options.run(),
        Ask::Check(options) => options.run(),
    }?;
    Ok(ExitCode::SUCCESS)
}

//! End-to-end tests of the `gossip` binary: its exit codes and its output.
#![expect(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "a test may panic"
)]

#[cfg(target_os = "linux")]
mod addresses;
mod agent;
#[cfg(unix)]
mod anonymous;
#[cfg(unix)]
mod backup;
#[cfg(unix)]
mod browser;
#[cfg(unix)]
mod bundle;
#[cfg(unix)]
mod cluster;
#[cfg(unix)]
mod commands;
#[cfg(unix)]
mod conditions;
mod config;
#[cfg(target_os = "linux")]
mod container;
#[cfg(unix)]
mod control;
#[cfg(unix)]
mod cut_off;
#[cfg(unix)]
mod diagnosis;
#[cfg(unix)]
mod discovery;
#[cfg(unix)]
mod event_stream;
#[cfg(unix)]
mod files;
#[cfg(unix)]
mod hand_over;
#[cfg(unix)]
mod handlers;
#[path = "../harness/mod.rs"]
mod harness;
#[cfg(unix)]
mod http;
#[cfg(target_os = "linux")]
mod import_memory;
#[cfg(unix)]
mod keep_alive;
#[cfg(unix)]
mod listing;
#[cfg(target_os = "linux")]
mod load;
#[cfg(unix)]
mod logs;
#[cfg(unix)]
mod map;
#[cfg(target_os = "linux")]
mod map_watch;
#[cfg(unix)]
mod member_state;
mod membership;
#[cfg(unix)]
mod mirror_file;
#[cfg(target_os = "linux")]
mod mirrors;
#[cfg(unix)]
mod mistakes;
#[cfg(target_os = "linux")]
mod network;
#[cfg(unix)]
mod outcomes;
#[cfg(unix)]
mod outdated;
#[cfg(unix)]
mod page;
#[cfg(unix)]
mod page_faults;
#[cfg(unix)]
mod pipes;
#[cfg(unix)]
mod playground;
mod portable;
#[cfg(unix)]
mod printed;
#[cfg(unix)]
mod process;
#[cfg(unix)]
mod query;
#[cfg(unix)]
mod readiness;
#[cfg(target_os = "linux")]
mod recipes;
#[cfg(target_os = "linux")]
mod recovery;
#[cfg(unix)]
mod redaction;
#[cfg(unix)]
mod rotation;
#[cfg(unix)]
mod rule_filters;
#[cfg(unix)]
mod schema;
#[cfg(unix)]
mod secrets;
#[cfg(unix)]
mod settings;
#[cfg(unix)]
mod siblings;
#[cfg(unix)]
mod sidecar;
#[cfg(target_os = "linux")]
mod slow_disk;
#[cfg(target_os = "linux")]
mod start;
#[cfg(unix)]
mod state_use;
mod stdio;
#[cfg(target_os = "linux")]
mod store;
#[cfg(target_os = "linux")]
mod store_memory;
#[cfg(target_os = "linux")]
mod systemd;
#[cfg(target_os = "linux")]
mod thread_limit;
#[cfg(unix)]
mod tls;
mod tools;
#[cfg(unix)]
mod top;
#[cfg(unix)]
mod transfer;
#[cfg(unix)]
mod transports;
#[cfg(target_os = "linux")]
mod unprivileged;
#[cfg(unix)]
mod unsynced;
mod usage;
#[cfg(unix)]
mod values;
mod workflows;

//! Randomised testing: a seed determines a cluster, its faults and its commands, and every
//! invariant is checked.
//!
//! A [`Trial`] is drawn and run until all its faults have ended. The cluster then gets time to
//! converge: views must agree with each other and with the ground truth, and stay that way. A
//! failing trial is shrunk to the episodes that are needed to reproduce the failure.
//!
//! Some trials also have streams and bursts of writes. After convergence, replication must then
//! keep up with a [sustained load](Sustained). In some trials, links then stay broken, and views
//! must stabilise.
//!
//! A seed also gives a [`Procedure`]: a rolling restart or a similar operation on slow links.
//! Both are saved as regression tests in the form of [`mod@file`].

mod builds;
mod capacity;
mod clocks;
mod counters;
mod disks;
mod display;
pub(crate) mod documents;
mod draw;
mod episode;
mod equal_reads;
mod faults;
mod features;
pub mod file;
mod final_crash;
mod hosts;
mod impairments;
mod links;
mod load;
mod member_state;
mod messages;
mod networks;
mod outcome;
mod player;
mod procedure;
mod queries;
mod random;
mod restarts;
mod settings;
mod shared_map;
mod shrink;
mod sustained;
mod timeline;
mod topologies;
mod trace_text;
mod trial;
mod writes;

pub use documents::Revision;
pub use episode::{Episode, What, WrongClocks};
pub use features::NetworkFeature;
pub use final_crash::FinalCrash;
pub use hosts::{HostSettings, Liveness};
pub use member_state::StateUpdate;
pub use outcome::{Exploration, Failure, Line, Recording};
pub use procedure::{
    Procedure, ProcedureFailure, ProcedureFinding, ProcedureKind, ProcedureOutcome,
};
pub use sustained::Sustained;
pub use trial::Trial;
pub use writes::{Target, Writes};

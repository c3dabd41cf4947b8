//! Randomised testing: a seed determines a cluster, its faults and its commands, and every
//! invariant is checked.
//!
//! A [`Trial`] is drawn and run until all its faults have ended. The cluster then gets time to
//! converge: views must agree with each other and with the ground truth, and stay that way. A
//! failing plan is shrunk to the episodes that are needed to reproduce the failure.
//!
//! Some plans also have streams and bursts of writes. After convergence, replication must then keep
//! up with a [sustained load](Sustained). In some plans, links then stay broken, and views must
//! stabilise.
//!
//! [`Trial::draw_with_topology`] draws the sites and firewalls of the manual, which never heal.
//!
//! A seed also gives a [`Procedure`]: a rolling restart or a similar operation on slow links.

mod builds;
mod capacity;
mod clocks;
mod disks;
mod display;
pub(crate) mod documents;
mod episode;
mod equal_reads;
mod faults;
mod features;
mod final_crash;
mod hosts;
mod impairments;
mod links;
mod load;
pub(crate) mod member_state;
mod messages;
mod networks;
mod outcome;
mod plan;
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

pub use episode::{Episode, What, WrongClocks};
pub use features::NetworkFeature;
pub use final_crash::FinalCrash;
pub use hosts::{HostSettings, Liveness};
pub use outcome::{Exploration, Failure, Line, Recording};
pub use plan::Plan;
pub use procedure::{
    Procedure, ProcedureFailure, ProcedureFinding, ProcedureKind, ProcedureOutcome,
};
pub use sustained::Sustained;
pub use trial::Trial;
pub use writes::{Target, Writes};

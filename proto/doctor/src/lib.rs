//! Finds the root causes of a cluster's problems in a [`Snapshot`] of the brokers' reports. The crate does no I/O: `cairn doctor`
//! and the console each collect their own snapshot.
//!
//! Brokers only report facts. Most causes show only in a comparison between them, and the controller is missing during the
//! worst faults. The command line also sees addresses as a client does, and brings newer rules to an older cluster.

#![forbid(unsafe_code)]

mod effect;
mod finding;
mod group_role;
mod link_reader;
mod links;
mod pool_reader;
mod pools;
mod probes;
mod remedy;
mod rules;
mod runbook;
mod series;
mod snapshot;
mod summary;

pub use effect::Effect;
pub use finding::{Affected, Finding, FindingId, Severity, broker_list, worst};
pub use group_role::GroupRole;
pub use link_reader::LinkReader;
pub use links::LinkReport;
pub use pool_reader::{PoolReader, decryption_request};
pub use pools::{FunctionReport, PoolReport, TableReport, excerpt};
pub use probes::{Coverage, ProbeCall, ProbePlan};
pub use remedy::{Fix, plan_fixes};
pub use rules::{diagnose, disrupts_replication};
pub use runbook::explain;
pub use snapshot::{
    AddressError, ClockOffset, CoordinatedTransaction, Observation, PartitionTransaction, Snapshot,
    UnmatchableAcl,
};
pub use summary::summarize;

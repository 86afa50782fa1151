//! Runs a store under a random workload and checks it against a simple model of its allowed states, including after
//! power loss. One seed determines the whole run.

mod batches;
mod check;
mod compaction;
mod crashes;
mod faults;
mod model;
pub mod planted;
mod repair;
mod run;
mod settings;
mod workload;

pub use crashes::{CrashReport, CrashTest, enumerate_crashes};
pub use faults::{FaultReport, enumerate_faults, run_on_full_disk};
pub use model::{LogModel, Model, ModelBatch, SharedModel};
pub use run::{Run, Tolerance};
pub use settings::{Settings, small_store_options};

//! Deploys functions and tables, and runs them exactly once.
//!
//! A [`Deployment`] stores a function in its pool's topics, whose records `cairn-pool` defines. Each [worker](run_worker) of the pool
//! follows those topics, and runs its share of every function's input partitions. A [`Redrive`] retries a function's dead letters.
//! A [`NewTable`] makes one of the workers append a topic's records to an Iceberg table.

mod deploy;
mod editor;
mod error;
mod keyed_outputs;
mod letter;
mod manage;
mod module;
mod output_schemas;
mod read;
mod records;
mod redrive;
mod start;
mod tables;
mod topics;
mod worker;
mod workload;

pub use cairn_pool::Effect;
pub use deploy::{Deployed, Deployment};
pub use error::PoolError;
pub use manage::{delete, delete_group, set_paused, wait_for_workers_to_leave};
pub use module::{load_module, module_of};
pub use read::{StatusReader, decrypt, read_definitions, read_pool};
pub use redrive::{Redrive, RedriveFailure, RedriveOptions, RedriveSummary, RedriveTrust, SupersededRecord};
pub use tables::{CreatedTable, NewTable, delete_table, pause_table, resume_table, wait_for_table_workers};
pub use worker::{
    Event, EventKind, Monitor, TableOptions, TableSettings, WorkerOptions, WrittenTable, parse_column,
    run_worker,
};
pub use workload::{Workload, WorkloadKind};

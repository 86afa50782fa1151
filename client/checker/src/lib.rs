//! Checks a cluster from the outside. The workloads record what clients send and receive, and the checkers search that
//! history for lost, repeated and reordered records. `cairn verify cluster`, `cairn chaos` and the system tests use them.

pub mod history;
pub mod object_server;
pub mod queue_workload;
pub mod relay;
pub mod stopwatch;
pub mod transaction_workload;
pub mod workload;

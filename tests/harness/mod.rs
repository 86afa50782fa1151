//! The integration test harness: broker processes, clusters, the CLI, and a simulated faulty disk. The client history
//! recorder and its checker belong to the CLI crate, because `cairn verify cluster` also uses them.

pub mod canary;
pub mod cluster;
pub mod command_line;
mod cpu_account;
pub mod doctor;
pub mod figures;
pub mod fixture;
pub mod http;
pub mod kafka;
pub mod kafka_load;
pub mod kafka_share;
pub mod ledger;
mod machine_load;
pub mod mirror;
pub mod nemesis;
pub mod ports;
pub mod process;
mod process_output;
pub mod process_status;
pub mod process_usage;
pub mod reading;
pub mod sandbox;
pub mod schedule;
pub mod sealer;
pub mod system_calls;
mod test_record;
pub mod tree;
pub mod waiting;
pub mod wire;

pub use cairn_cli::relay;

//! What the commands build on: options, connections, input, output and failures. No module here imports a command.

pub(crate) mod backups;
mod client_errors;
pub(crate) mod closed_pipe;
pub(crate) mod credentials;
pub(crate) mod encoding;
pub(crate) mod escape;
pub(crate) mod event;
pub(crate) mod exit;
pub(crate) mod failure;
pub(crate) mod format;
pub(crate) mod global_args;
pub(crate) mod in_flight;
pub(crate) mod interrupt;
pub(crate) mod kafka_port;
pub(crate) mod lines;
pub(crate) mod output;
pub(crate) mod position;
pub(crate) mod producer_args;
pub(crate) mod progress;
pub(crate) mod prompt;
pub(crate) mod reassignment;
pub(crate) mod schemas;
pub(crate) mod session;
pub(crate) mod table;
pub(crate) mod tls_port;
pub(crate) mod values;
pub(crate) mod warnings;

//! Starts a function worker, which is this program with the command `function worker`.

use super::{process::Process, secure::Secured};
use crate::support::failure::Failure;
use std::path::Path;
use tokio::process::Command;

/// Starts a worker of the default pool, with its log in `data`. On a secure cluster it logs in as the administrator.
pub(super) fn start(
    number: u16,
    addresses: &[String],
    data: &Path,
    secured: Option<&Secured>,
) -> Result<Process, Failure> {
    let program = std::env::current_exe()
        .map_err(|error| Failure::failed(format!("cannot find this program to start a worker: {error}")))?;
    let mut command = Command::new(program);
    // The user's variables and current profile may describe another cluster.
    for (name, _) in std::env::vars_os().filter(|(name, _)| name.as_encoded_bytes().starts_with(b"CAIRN_")) {
        command.env_remove(name);
    }
    command.env("CAIRN_PROFILE", "").env("CAIRN_BROKER", addresses.join(","));
    command.envs(secured.into_iter().flat_map(Secured::admin_variables));
    let name = format!("worker-{number}");
    command.args(["function", "worker", "--stop-with-stdin", "--name", &name]);
    Process::start(format!("function worker {number}"), command, data.join(format!("{name}.log")))
}

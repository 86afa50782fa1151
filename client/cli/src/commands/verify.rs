//! `cairn verify`: checks a stopped broker's data directory or, with `cluster`, tests a running cluster.

mod args;
pub(crate) mod cluster;
#[cfg(target_os = "linux")]
pub(crate) mod offline;

pub(crate) use args::{Running, VerifyArgs};
#[cfg(target_os = "linux")]
pub(crate) use offline::run;

#[cfg(not(target_os = "linux"))]
use crate::support::{failure::Failure, output::Output};

/// Fails, because the storage engine is not available on this operating system.
#[cfg(not(target_os = "linux"))]
pub(crate) fn run(_: &VerifyArgs, _: Output) -> Result<(), Failure> {
    Err(Failure::failed("`cairn verify --data-dir` runs only on Linux")
        .advise("run it on the broker's host, or test a running cluster with: cairn verify cluster"))
}

//! `cairn cluster recover`: rebuilds the metadata quorum from the data directory of one stopped voter. Contacts no broker.

mod args;
#[cfg(target_os = "linux")]
mod offline;

pub(crate) use args::RecoverArgs;
#[cfg(target_os = "linux")]
pub(crate) use offline::run;

#[cfg(not(target_os = "linux"))]
use crate::support::{failure::Failure, output::Output};

/// Fails, because the storage engine is not available on this operating system.
#[cfg(not(target_os = "linux"))]
pub(crate) fn run(_: &RecoverArgs, _: Output) -> Result<(), Failure> {
    Err(Failure::failed("`cairn cluster recover` runs only on Linux")
        .advise("run it on the surviving voter's host"))
}

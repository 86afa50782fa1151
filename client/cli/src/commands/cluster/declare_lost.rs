//! `cairn cluster declare-lost`: makes a stopped broker give up one of its data directories. Contacts no broker, and
//! deletes no log.

use crate::support::{failure::Failure, output::Output};
use clap::Args;
use std::path::PathBuf;

/// Arguments of `cluster declare-lost`.
#[derive(Debug, Args)]
pub(crate) struct DeclareLostArgs {
    /// The path at which the broker last used the lost directory
    #[arg(value_name = "LOST_DIR")]
    directory: PathBuf,
    /// The stopped broker's --data-dir
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
}

/// Removes the directory from the broker's record.
#[cfg(target_os = "linux")]
pub(crate) fn run(args: &DeclareLostArgs, output: Output) -> Result<(), Failure> {
    use cairn_disk::{
        DiskError, DiskErrorKind, OsDisk,
        dir::{DirectoryRecord, META_FILE, PARTITIONS_DIRECTORY},
    };
    let disk = OsDisk::shared();
    let first = &args.data_dir;
    let lost = args.directory.display();
    let failure = |error: DiskError| match error.kind {
        DiskErrorKind::Locked => Failure::failed(format!("a broker is using '{}'", first.display()))
            .advise("stop the broker first"),
        _ => Failure::failed(error.to_string()),
    };
    if args.directory == *first {
        if disk.exists(&first.join(META_FILE)).map_err(failure)? {
            return Err(Failure::failed(format!("'{lost}' still holds a data directory"))
                .advise("mount an empty disk there first"));
        }
        disk.create_dir(first)
            .and_then(|()| DirectoryRecord::empty().write(&*disk, first))
            .map_err(failure)?;
    } else {
        crate::commands::verify::offline::require_data_directory(&*disk, first)?;
        let _lock = disk.lock_dir(first).map_err(failure)?;
        let record =
            DirectoryRecord::read(&*disk, first).map_err(|error| Failure::failed(error.to_string()))?;
        let mut record = record.unwrap_or_else(DirectoryRecord::empty);
        if !record.forget(&args.directory) {
            let known: Vec<_> = record.paths().map(|path| path.display().to_string()).collect();
            let known = if known.is_empty() { "none".to_owned() } else { known.join(", ") };
            return Err(Failure::failed(format!("the broker remembers no data directory at '{lost}'"))
                .advise(format!("name one of its extra directories: {known}")));
        }
        let mut written = record.write(&*disk, first);
        // The broker allocates its reserve again at its next start.
        if written.as_ref().is_err_and(|error| error.kind == DiskErrorKind::NoSpace)
            && disk.remove_file(&first.join(PARTITIONS_DIRECTORY).join("reserve")).is_ok()
        {
            written = record.write(&*disk, first);
        }
        written.map_err(failure)?;
    }
    output.print(&serde_json::json!({ "lost": lost.to_string() }), || {
        format!(
            "Declared {lost} lost. Start the broker: it copies the missing replicas from other brokers.\n\
             For partitions without another replica, see \"Several disks\" in docs/operate/operations.md.\n"
        )
    })
}

/// Fails, because the storage engine is not available on this operating system.
#[cfg(not(target_os = "linux"))]
pub(crate) fn run(_: &DeclareLostArgs, _: Output) -> Result<(), Failure> {
    Err(Failure::failed("`cairn cluster declare-lost` runs only on Linux")
        .advise("run it on the broker's host"))
}

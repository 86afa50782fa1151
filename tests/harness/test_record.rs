//! Stores each admitted test's times and its brokers' logs, in one directory for each run of a test program.
//!
//! The harness cannot see whether a test returns an error. It therefore keeps the logs of all tests, and prints their
//! location to the captured output, which the test runner shows only after a failure.

use crate::cpu_account::{CpuAccount, Task};
use std::{
    fs,
    io::{self, Write as _},
    path::{Path, PathBuf},
    sync::{
        LazyLock,
        atomic::{AtomicU32, Ordering},
    },
    time::{Duration, Instant, UNIX_EPOCH},
};

/// A run deletes the directories of runs that are older than this.
const KEPT_FOR: Duration = Duration::from_secs(3 * 24 * 3600);

/// `TEST_RUN_DIR`, or a new directory in `target/test-runs`.
static RUN_DIRECTORY: LazyLock<PathBuf> = LazyLock::new(|| {
    if let Some(directory) = std::env::var_os("TEST_RUN_DIR") {
        return directory.into();
    }
    // The program is `target/PROFILE/build/PACKAGE/HASH/out/NAME-HASH`, unless it was copied.
    let program = std::env::current_exe().unwrap_or_default();
    let build = program.ancestors().nth(4).filter(|build| build.ends_with("build"));
    let target = build.and_then(|build| build.ancestors().nth(2));
    let runs = target.map_or_else(|| std::env::temp_dir().join("cairn-test-runs"), |at| at.join("test-runs"));
    delete_old_runs(&runs);
    let name = program.file_name().unwrap_or_default().to_string_lossy();
    let name = name.split('-').next().unwrap_or_default();
    runs.join(format!("{name}-{}", UNIX_EPOCH.elapsed().unwrap_or_default().as_micros()))
});

fn delete_old_runs(runs: &Path) {
    for run in fs::read_dir(runs).into_iter().flatten().flatten() {
        let modified = run.metadata().and_then(|metadata| metadata.modified());
        if modified.is_ok_and(|modified| modified.elapsed().is_ok_and(|age| age > KEPT_FOR)) {
            let _ = fs::remove_dir_all(run.path());
        }
    }
}

/// The record of one running test.
#[derive(Debug)]
pub(crate) struct TestRecord {
    pub(crate) test: String,
    pub(crate) admitted: Instant,
    pub(crate) cpu: CpuAccount,
    logs: PathBuf,
    brokers_started: AtomicU32,
}

impl TestRecord {
    /// Starts the record. Call it on the test's own thread.
    pub(crate) fn start(test: &str) -> Self {
        let logs = RUN_DIRECTORY.join(test.replace("::", "."));
        println!("the brokers' logs are in {}", logs.display());
        let cpu = CpuAccount::default();
        cpu.sample(Task::current_thread());
        Self { test: test.into(), admitted: Instant::now(), cpu, logs, brokers_started: AtomicU32::new(0) }
    }

    /// Returns the path for the log of a broker that starts now. The names sort by start.
    pub(crate) fn next_log(&self, grpc_address: &str) -> PathBuf {
        let number = self.brokers_started.fetch_add(1, Ordering::Relaxed) + 1;
        let host = grpc_address.rsplit_once(':').map_or(grpc_address, |(host, _)| host);
        self.logs.join(format!("{number:03}-{host}.log"))
    }

    /// Appends the test's seconds, CPU-seconds and name to the file that `tests/slowest` reads.
    pub(crate) fn finish(&self) {
        let seconds = self.admitted.elapsed().as_secs_f64();
        let cpu_seconds = self.cpu.sample_all().as_secs_f64();
        append(&RUN_DIRECTORY.join("times.tsv"), &format!("{seconds:.2}\t{cpu_seconds:.2}\t{}\n", self.test));
    }
}

/// Appends to a file, which it creates if necessary. Reports an error without failing the test.
pub(crate) fn append(path: &Path, text: &str) {
    let write = || {
        path.parent().map_or(Ok(()), fs::create_dir_all)?;
        fs::File::options().create(true).append(true).open(path)?.write_all(text.as_bytes())
    };
    if let Err(error) = write() {
        let _ = writeln!(io::stderr(), "cannot write {}: {error}", path.display());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{fixture::Fixture, schedule};
    use std::{thread, time::SystemTime};

    #[test]
    fn failed_test_leaves_its_logs_and_times() -> anyhow::Result<()> {
        let fail = || {
            let broker = Fixture::new("broker", "cairn")?.broker();
            let broker = broker.wrapped_in(["sh", "-c", "echo last words >&2"]);
            // A cluster starts its brokers on other threads.
            assert!(thread::spawn(move || broker.start()).join().unwrap().is_err());
            anyhow::Ok(schedule::current_record().unwrap().logs.clone())
        };
        let logs = thread::Builder::new().name("planted::failure".into()).spawn(fail)?.join().unwrap()?;
        assert!(fs::read_to_string(logs.join("001-127.0.0.1.log"))?.ends_with("\nlast words\n"));
        assert!(fs::read_to_string(RUN_DIRECTORY.join("times.tsv"))?.contains("\tplanted::failure\n"));
        Ok(())
    }

    #[test]
    fn only_old_runs_are_deleted() -> anyhow::Result<()> {
        let runs = tempfile::tempdir()?;
        for (name, age) in [("old", KEPT_FOR * 2), ("recent", KEPT_FOR / 2)] {
            fs::create_dir(runs.path().join(name))?;
            fs::File::open(runs.path().join(name))?.set_modified(SystemTime::now() - age)?;
        }
        delete_old_runs(runs.path());
        assert!(!runs.path().join("old").exists() && runs.path().join("recent").exists());
        Ok(())
    }
}

//! What a process prints: kept, because a warning that nobody expected fails a test.
//!
//! What always holds: a line that the process has written to standard error is in the log at once. So a test that has seen what a
//! broker did after it logged may look for the line without waiting. A pipe would not do: whoever empties it can be late.

use anyhow::Context as _;
use parking_lot::Mutex;
use rustix::fs::{MemfdFlags, OFlags};
use std::{
    fs::File,
    io::{self, BufRead as _, BufReader},
    os::unix::fs::FileExt as _,
    process::{Child, ChildStdout, Command, Stdio},
    sync::{Arc, mpsc},
    thread::JoinHandle,
};

/// In place of a log that cannot be read, which must not pass for one without complaints.
const UNREADABLE: &str = "standard error cannot be read";

/// Both outputs of a process.
#[derive(Debug)]
pub(crate) struct Log {
    output: Arc<Mutex<String>>,
    output_reader: Option<JoinHandle<()>>,
    /// In memory: a broker that logs never waits for the disk that a test keeps busy.
    errors: File,
}

impl Log {
    /// Starts a process. Lines of its standard output also go to `output_lines`, as long as somebody listens there.
    pub(crate) fn spawn(
        mut command: Command,
        output_lines: mpsc::Sender<String>,
    ) -> anyhow::Result<(Child, Self)> {
        let errors = File::from(rustix::fs::memfd_create("standard-error", MemfdFlags::CLOEXEC)?);
        rustix::fs::fcntl_setfl(&errors, OFlags::APPEND)?;
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(errors.try_clone()?);
        let mut child =
            command.spawn().with_context(|| format!("starting {}", command.get_program().display()))?;
        let output = Arc::default();
        let output_reader = child.stdout.take().map(|pipe| keep(pipe, Arc::clone(&output), output_lines));
        Ok((child, Self { output, output_reader, errors }))
    }

    /// Everything so far: standard output, then standard error.
    pub(crate) fn text(&self) -> String {
        let errors = self.errors().unwrap_or_else(|error| format!("{UNREADABLE}: {error}"));
        format!("{}{errors}", self.output.lock())
    }

    /// The lines that say that something is wrong.
    pub(crate) fn complaints(&self) -> Vec<String> {
        self.text()
            .lines()
            .filter(|line| is_complaint(line) || line.starts_with(UNREADABLE))
            .map(String::from)
            .collect()
    }

    /// Standard output is closed: the process has ended.
    pub(crate) fn wait_for_the_end(&mut self) {
        if let Some(reader) = self.output_reader.take() {
            let _ = reader.join();
        }
    }

    fn errors(&self) -> io::Result<String> {
        let mut bytes = vec![0; usize::try_from(self.errors.metadata()?.len()).map_err(io::Error::other)?];
        self.errors.read_exact_at(&mut bytes, 0)?;
        // A `kill -9` can end a write between two pages, and half a warning would not be known for an expected one.
        bytes.truncate(bytes.iter().rposition(|byte| *byte == b'\n').map_or(0, |last| last + 1));
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    }
}

/// Reads for ever, because a full pipe would stop the process.
fn keep(pipe: ChildStdout, kept: Arc<Mutex<String>>, also_to: mpsc::Sender<String>) -> JoinHandle<()> {
    std::thread::spawn(move || {
        for line in BufReader::new(pipe).split(b'\n').map_while(Result::ok) {
            let line = String::from_utf8_lossy(&line).into_owned();
            kept.lock().extend([line.as_str(), "\n"]);
            let _ = also_to.send(line);
        }
    })
}

/// A log line of level WARN or ERROR, or a panic.
fn is_complaint(line: &str) -> bool {
    line.contains(r#""level":"WARN""#) || line.contains(r#""level":"ERROR""#) || line.contains("panicked at")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whole_lines_that_were_written_are_there_without_waiting() -> anyhow::Result<()> {
        let mut command = Command::new("sh");
        command.args(["-c", r"seq 100000 >&2; printf 'panicked at last\npanicked at' >&2; echo written"]);
        let (to_lines, lines) = mpsc::channel();
        let (mut child, log) = Log::spawn(command, to_lines)?;
        assert_eq!(lines.recv()?, "written");
        assert_eq!(log.complaints(), ["panicked at last"]);
        assert!(log.text().starts_with("written\n1\n2\n"));
        assert!(child.wait()?.success());
        Ok(())
    }

    #[test]
    fn warnings_errors_and_panics_are_complaints() {
        assert!(is_complaint(r#"{"timestamp":"…","level":"WARN","fields":{"message":"x"}}"#));
        assert!(is_complaint(r#"{"timestamp":"…","level":"ERROR","fields":{"message":"x"}}"#));
        assert!(is_complaint("thread 'main' panicked at src/main.rs:1:1"));
        assert!(!is_complaint(r#"{"timestamp":"…","level":"INFO","fields":{"message":"WARN"}}"#));
    }
}

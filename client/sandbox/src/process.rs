//! One child process as its parent sees it: two pipes, and the way it ended.

use crate::{
    protocol::{self, CHUNK_BYTES, Malformed, TEXT_BYTES_MAX},
    spec::Error,
};
use bytes::{Bytes, BytesMut};
use rustix::process::Signal;
use std::{
    env, io,
    os::unix::process::ExitStatusExt,
    path::PathBuf,
    process::{ExitStatus, Stdio},
    time::Duration,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    process::{Child, ChildStdin, ChildStdout, Command},
    time::{Interval, MissedTickBehavior, interval},
};

/// The parent replaces a child that owes an outcome and sends nothing for this many seconds. A busy child sends
/// heartbeats. The parent counts timer ticks, so a pause of the whole machine counts as one second.
const SILENT_SECONDS_MAX: u32 = 10;
/// What the Rust runtime prints before it aborts the child. The signal is the same for both causes.
const ALLOCATION_FAILED: &str = "memory allocation of";
const STACK_OVERFLOWED: &str = "overflowed its stack";

/// Selects the program that runs as the child.
#[derive(Clone, Debug, Default)]
pub struct Launcher {
    program: Option<PathBuf>,
    /// Arguments before `function sandbox NAME`.
    pub(crate) arguments: Vec<String>,
}

impl Launcher {
    /// Runs the current program, which must call [`serve_if_child`](crate::serve_if_child). On Linux, this works even
    /// after its file was replaced or removed.
    #[must_use]
    pub fn current() -> Self {
        Self::default()
    }

    /// Runs the given `cairn` program.
    pub fn program(path: impl Into<PathBuf>) -> Self {
        Self { program: Some(path.into()), arguments: Vec::new() }
    }

    fn spawn(&self, name: &str) -> io::Result<Child> {
        let program = match &self.program {
            Some(program) => program.clone(),
            None if cfg!(target_os = "linux") => "/proc/self/exe".into(),
            None => env::current_exe()?,
        };
        Command::new(program)
            .arg0("cairn")
            .args(&self.arguments)
            .args(["function", "sandbox", name])
            .env_clear()
            .env(protocol::VARIABLE, protocol::VERSION)
            // The allocator's default reserves 1 GiB at once, which would defeat the memory limit.
            .env("MIMALLOC_ARENA_RESERVE", "32MiB")
            // Ctrl-C then reaches only the parent, which may still need the child to finish its work.
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
    }
}

/// Why a child can no longer be used.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Death {
    /// The current record exceeded its CPU time.
    TimedOut,
    /// An allocation failed.
    OutOfMemory,
    /// The function's code may have caused this.
    Crashed(String),
    /// The cause is outside the function, such as `kill`.
    Lost(String),
}

impl From<Malformed> for Death {
    fn from(Malformed: Malformed) -> Self {
        Self::Crashed("the sandbox sent a malformed frame".into())
    }
}

impl Death {
    fn from_exit(status: ExitStatus, stderr: &str) -> Self {
        let faults = [Signal::ABORT, Signal::SEGV, Signal::BUS, Signal::ILL, Signal::FPE, Signal::TRAP];
        let detail = match stderr.trim() {
            "" => status.to_string(),
            message => protocol::text(message.as_bytes()),
        };
        if !faults.iter().any(|fault| status.signal() == Some(fault.as_raw())) {
            Self::Lost(detail)
        } else if stderr.contains(ALLOCATION_FAILED) {
            Self::OutOfMemory
        } else if stderr.contains(STACK_OVERFLOWED) {
            Self::Crashed("the function overflowed its stack".into())
        } else {
            Self::Crashed(format!("the function crashed: {detail}"))
        }
    }
}

/// A running child. Dropping it kills the child.
#[derive(Debug)]
pub(crate) struct Process {
    child: Child,
    /// `None` after a failed write. The frames that the child sent before it died are still readable.
    stdin: Option<ChildStdin>,
    stdout: ChildStdout,
    /// Frames for the child, of which `written` bytes are in the pipe.
    pub(crate) outgoing: Vec<u8>,
    written: usize,
    /// The end of the last response in `outgoing`.
    response_end: usize,
    incoming: BytesMut,
    ticks: Interval,
    silent_ticks: u32,
}

impl Process {
    pub(crate) fn spawn(launcher: &Launcher, name: &str) -> Result<Self, Error> {
        let failed =
            |error: io::Error| Error::Unavailable(format!("cannot start a sandbox process: {error}"));
        let mut child = launcher.spawn(name).map_err(failed)?;
        let stdout = child.stdout.take().ok_or_else(|| failed(io::ErrorKind::BrokenPipe.into()))?;
        let mut ticks = interval(Duration::from_secs(1));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Ok(Self {
            stdin: child.stdin.take(),
            child,
            stdout,
            outgoing: Vec::new(),
            written: 0,
            response_end: 0,
            incoming: BytesMut::new(),
            ticks,
            silent_ticks: 0,
        })
    }

    #[cfg(test)]
    pub(crate) fn id(&self) -> Option<u32> {
        self.child.id()
    }

    /// Returns the next frame that has arrived completely.
    pub(crate) fn frame(&mut self, bytes_max: usize) -> Result<Option<(u8, Bytes)>, Malformed> {
        protocol::take_frame(&mut self.incoming, bytes_max)
    }

    /// Queues the response to a registry request.
    pub(crate) fn respond(&mut self, body: &[u8]) {
        protocol::put_frame(&mut self.outgoing, protocol::kind::RESPONSE, |out| out.extend_from_slice(body));
        self.response_end = self.outgoing.len();
    }

    /// Returns whether the last response is in the pipe. Only then may the child send another request.
    pub(crate) fn has_responded(&self) -> bool {
        self.written >= self.response_end
    }

    /// Writes or reads once, whichever is possible first, so full pipes cannot deadlock. Cancel-safe.
    pub(crate) async fn transfer(&mut self) -> Result<(), Death> {
        let unwritten = self.outgoing.get(self.written..).unwrap_or_default();
        let stdin = self.stdin.as_mut().filter(|_| !unwritten.is_empty());
        let write = async { Some(stdin?.write(unwritten).await) };
        if self.incoming.capacity() - self.incoming.len() < CHUNK_BYTES / 4 {
            self.incoming.reserve(CHUNK_BYTES);
        }
        tokio::select! {
            biased;
            Some(written) = write => match written {
                Ok(count) => self.advance(count),
                Err(_) => self.stdin = None,
            },
            read = self.stdout.read_buf(&mut self.incoming) => match read {
                Ok(1..) => self.silent_ticks = 0,
                _ => return Err(self.death().await),
            },
            _ = self.ticks.tick() => self.silent_ticks += 1,
        }
        if self.silent_ticks > SILENT_SECONDS_MAX {
            return Err(Death::Lost(format!("no response for {SILENT_SECONDS_MAX} s")));
        }
        Ok(())
    }

    fn advance(&mut self, count: usize) {
        self.written += count;
        if self.written == self.outgoing.len() {
            self.written = 0;
            self.response_end = 0;
            self.outgoing.clear();
            self.outgoing.shrink_to(CHUNK_BYTES * 2);
        }
    }

    /// Waits for a child that has closed its pipe. Cancel-safe.
    async fn death(&mut self) -> Death {
        // This fails if the child has exited, and does not change the status of one that is exiting.
        let _ = self.child.start_kill();
        let status = match self.child.wait().await {
            Ok(status) => status,
            Err(error) => return Death::Lost(error.to_string()),
        };
        let mut message = [0; 2 * TEXT_BYTES_MAX];
        let size = match &mut self.child.stderr {
            Some(stderr) => stderr.read(&mut message).await.unwrap_or(0),
            None => 0,
        };
        Death::from_exit(status, &String::from_utf8_lossy(message.get(..size).unwrap_or_default()))
    }
}

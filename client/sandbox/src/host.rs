//! What an engine calls in the child: it pulls records, and writes outputs and log lines.

use crate::{
    outbox::Outbox,
    protocol::{self, CHUNK_BYTES, HEADER_BYTES, OutputWriter, Start, kind},
    registry::{Found, Request},
    spec::Input,
};
use bytes::Bytes;
use std::{
    collections::VecDeque,
    fs::File,
    io::{self, BufReader, Read},
    process,
    sync::Arc,
    thread,
    time::Duration,
};

/// The number of registry requests that one record, or the start of the code, may make. Waiting uses no CPU time, so
/// the watchdog would be slow to end a loop of them.
const REQUESTS_MAX: u32 = 1000;

/// The pipe from the parent. Each read first sends the buffered outcomes, because the parent may be waiting for them.
struct Pipe {
    file: File,
    outbox: Arc<Outbox>,
}

impl Read for Pipe {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.outbox.wait(|| self.file.read(buffer))
    }
}

/// Reads the parent's frames.
pub(crate) struct Inbox(BufReader<Pipe>);

impl Inbox {
    pub(crate) fn new(file: File, outbox: Arc<Outbox>) -> Self {
        Self(BufReader::with_capacity(CHUNK_BYTES, Pipe { file, outbox }))
    }

    /// Returns the next frame. Exits the process when the parent has closed the pipe.
    pub(crate) fn frame(&mut self) -> (u8, Bytes) {
        let mut header = [0; HEADER_BYTES];
        self.fill(&mut header);
        let (kind, size) = protocol::parse_header(header);
        let mut body = vec![0; size];
        self.fill(&mut body);
        (kind, body.into())
    }

    fn fill(&mut self, buffer: &mut [u8]) {
        if self.0.read_exact(buffer).is_err() {
            process::exit(0);
        }
    }
}

/// An engine's connection to the parent.
pub(crate) struct Host {
    inbox: Inbox,
    outbox: Arc<Outbox>,
    /// Records that the engine has yet to receive, and that precede those in the pipe.
    queued: VecDeque<Bytes>,
    /// The frame of the record that the engine is processing.
    current: Option<Bytes>,
    outputs: OutputWriter,
    /// The number of records that the engine's current instance has requested.
    requested: u64,
    /// See [`Start::unbuffered`].
    unbuffered: usize,
    time_limit: Duration,
    /// How long the current record has slept, and how many registry requests it has made.
    slept: Duration,
    requests: u32,
}

impl Host {
    pub(crate) fn new(inbox: Inbox, outbox: Arc<Outbox>, start: &Start) -> Self {
        Self {
            inbox,
            outbox,
            queued: VecDeque::new(),
            current: None,
            outputs: OutputWriter::new(&start.spec),
            requested: 0,
            unbuffered: start.unbuffered,
            time_limit: start.spec.limits.time,
            slept: Duration::ZERO,
            requests: 0,
        }
    }

    /// Completes the current record with its outputs, and waits for the next one. The first call reports that the code
    /// has started.
    pub(crate) fn next(&mut self) -> Input {
        if self.requested == 0 {
            self.outbox.set_starting(false);
            self.outbox.finish_record(kind::READY, &[], true);
            self.reset();
        }
        self.requested += 1;
        self.finish(None);
        let frame = self.queued.pop_front().unwrap_or_else(|| self.inbox.frame().1);
        self.current = Some(frame.clone());
        protocol::parse_input(frame).unwrap_or_else(|_| self.exit_malformed())
    }

    /// Fails the current record, and discards its outputs.
    pub(crate) fn fail(&mut self, reason: &str) {
        self.finish(Some(&protocol::text(reason.as_bytes())));
    }

    fn finish(&mut self, failure: Option<&str>) {
        if self.current.take().is_none() {
            return;
        }
        let (kind, body) =
            failure.map_or((kind::OUTPUTS, self.outputs.body()), |reason| (kind::FAILED, reason.as_bytes()));
        self.outbox.finish_record(kind, body, self.unbuffered > 0);
        self.unbuffered = self.unbuffered.saturating_sub(1);
        self.reset();
    }

    fn reset(&mut self) {
        self.outputs.clear();
        self.slept = Duration::ZERO;
        self.requests = 0;
    }

    /// Prepares for a new instance after a module's instance has ended. Only an instance's first record fails. A later
    /// one is repeated, because an earlier record may have leaked memory or corrupted the module's state.
    pub(crate) fn instance_ended(&mut self, reason: &str) {
        match self.requested {
            0 => self.outbox.exit_invalid(reason),
            1 => self.fail(reason),
            _ => self.current.take().into_iter().for_each(|frame| self.queued.push_front(frame)),
        }
        self.reset();
        self.requested = 0;
        self.outbox.set_starting(true);
    }

    /// Adds an output to the current record.
    pub(crate) fn write<'a>(
        &mut self,
        topic: usize,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        headers: impl IntoIterator<Item = (&'a [u8], Option<&'a [u8]>)>,
    ) -> Result<(), String> {
        if self.current.is_none() {
            return Err("the function wrote a record before it read one".into());
        }
        self.outputs.write(topic, key, value, headers)
    }

    /// Adds a line to the function's log.
    pub(crate) fn log(&mut self, line: &[u8]) {
        self.outbox.log(line);
    }

    /// Sleeps, unless the record's sleeps would exceed its time limit.
    pub(crate) fn sleep(&mut self, time: Duration) -> Result<(), String> {
        self.slept = self.slept.saturating_add(time);
        if self.slept > self.time_limit {
            return Err(format!(
                "the function slept for longer than the time limit of {:?}",
                self.time_limit
            ));
        }
        thread::sleep(time);
        Ok(())
    }

    /// Sends a request to the schema registry through the parent. An error is the registry's rejection. The parent does
    /// not respond if the registry is unavailable.
    pub(crate) fn registry(&mut self, request: &Request) -> Result<Found, String> {
        self.requests = self.requests.saturating_add(1);
        if self.requests > REQUESTS_MAX {
            return Err(format!(
                "one record may make at most {REQUESTS_MAX} requests to the schema registry"
            ));
        }
        let request = protocol::json(request);
        if request.len() > crate::registry::REQUEST_BYTES_MAX {
            return Err("the request to the schema registry is too large".into());
        }
        self.outbox.send(kind::REQUEST, &request);
        loop {
            match self.inbox.frame() {
                (kind::RESPONSE, body) => {
                    return serde_json::from_slice(&body).unwrap_or_else(|_| self.exit_malformed());
                }
                (_, record) => self.queued.push_back(record),
            }
        }
    }

    fn exit_malformed(&self) -> ! {
        self.outbox.exit_invalid("the sandbox received a malformed frame")
    }
}

//! The event timeline of one broker: the most recent events, in memory and in two bounded files.
//!
//! [Tracing](super::tracing) submits events to a queue without waiting for the disk. The tracing subscriber belongs to
//! the process, and so does that queue. A broker's [`Writer`] moves the events to its [`Timeline`] and its files.
//! Storing is best effort: a full, failed or slow disk affects only the files.
//!
//! The files are local because operators need them most during a fault, when a topic or the metadata log may reject writes.
//! Clients merge the brokers' timelines. A program that embeds a broker gets events only if it calls
//! `telemetry::tracing::start`.

mod files;
#[cfg(test)]
mod tests;

use super::line::Line;
use cairn_disk::SharedDisk;
use files::Files;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::{
    collections::{BTreeMap, VecDeque},
    path::PathBuf,
    sync::Arc,
    time::Duration,
};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

/// The size limit of each of the two files.
const FILE_BYTES_MAX: usize = 1 << 20;
/// The size limit of the events in memory, as encoded.
const MEMORY_BYTES_MAX: usize = 2 * FILE_BYTES_MAX;
/// Longer messages and values are truncated.
const TEXT_BYTES_MAX: usize = 1024;
/// The most events that wait in the queue. The oldest are dropped.
const QUEUED_MAX: usize = 10_000;
/// The pause after a write, so that a burst of events shares one sync.
const WRITE_INTERVAL: Duration = Duration::from_millis(200);
/// The delay before retrying a failed write.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

static SUBMITTED: Queue = Queue::new();
static CURRENT: Mutex<Option<Timeline>> = Mutex::new(None);

/// The timeline of the broker in this process, once it has started.
pub fn current() -> Option<Timeline> {
    CURRENT.lock().clone()
}

/// Something that happened. Stored as one line of JSON.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// When it happened, in Unix milliseconds.
    pub time_ms: i64,
    /// The level of its log line.
    pub level: String,
    /// The name of the event.
    pub kind: String,
    /// The text of its log line.
    pub message: String,
    /// The other fields of that line.
    pub fields: BTreeMap<String, String>,
}

/// A position in the timeline of one broker process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Cursor {
    /// Identifies the process.
    pub incarnation: u64,
    /// The number of events before this position.
    pub position: u64,
}

/// An event as a line of JSON, with its newline.
type Encoded = Arc<[u8]>;

/// Events that no timeline has taken yet.
#[derive(Debug)]
struct Queue {
    events: Mutex<VecDeque<Event>>,
    waker: Notify,
}

impl Queue {
    const fn new() -> Self {
        Self { events: Mutex::new(VecDeque::new()), waker: Notify::const_new() }
    }

    fn push(&self, event: Event) {
        let mut events = self.events.lock();
        if events.len() == QUEUED_MAX {
            events.pop_front();
        }
        events.push_back(event);
        self.waker.notify_one();
    }
}

/// Adds a log line to the timeline, if it has an event kind.
pub(super) fn submit(line: Line, time_ms: i64) {
    let Some(kind) = line.kind().map(str::to_owned) else { return };
    let bounded = |mut text: String| {
        text.truncate(text.floor_char_boundary(TEXT_BYTES_MAX));
        text
    };
    let fields =
        line.fields.into_iter().filter(|(name, _)| *name != "event").map(|(name, value)| match value {
            Value::String(text) => (name.to_owned(), bounded(text)),
            other => (name.to_owned(), other.to_string()),
        });
    let level = line.level.to_string();
    let message = bounded(line.message);
    SUBMITTED.push(Event { time_ms, level, kind, message, fields: fields.collect() });
}

/// The most recent events, oldest first.
#[derive(Debug, Default)]
struct Recent {
    events: VecDeque<(i64, Encoded)>,
    bytes: usize,
    /// The position after the newest event.
    end: u64,
}

impl Recent {
    fn push(&mut self, event: &Event) {
        let Ok(mut line) = serde_json::to_vec(event) else { return };
        line.push(b'\n');
        self.bytes += line.len();
        self.end += 1;
        self.events.push_back((event.time_ms, line.into()));
        while self.bytes > MEMORY_BYTES_MAX
            && let Some((_, oldest)) = self.events.pop_front()
        {
            self.bytes -= oldest.len();
        }
    }
}

/// The events of this broker. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Timeline {
    queue: &'static Queue,
    incarnation: u64,
    recent: Arc<Mutex<Recent>>,
}

impl Timeline {
    /// Loads the stored events of a data directory, skipping what cannot be read, and makes the result the
    /// [`current`] timeline. Returns the task that stores new events. Blocking.
    pub fn open(disk: SharedDisk, directory: PathBuf) -> Writer {
        let (timeline, writer) = Self::open_with(&SUBMITTED, disk, directory);
        *CURRENT.lock() = Some(timeline);
        writer
    }

    fn open_with(queue: &'static Queue, disk: SharedDisk, directory: PathBuf) -> (Self, Writer) {
        let files = Files::new(disk, directory);
        let mut recent = Recent::default();
        files.load().iter().for_each(|event| recent.push(event));
        let stored = recent.end;
        let incarnation = Uuid::new_v4().as_u64_pair().0;
        let timeline = Self { queue, incarnation, recent: Arc::new(Mutex::new(recent)) };
        (timeline.clone(), Writer { timeline, files, stored, is_failing: false })
    }

    /// Returns the last `limit` events after `cursor` that are not older than `since_ms`, and the cursor for the next
    /// call. Ignores a cursor from another process.
    pub fn list(&self, since_ms: i64, cursor: Cursor, limit: usize) -> (Vec<Event>, Cursor) {
        let start = if cursor.incarnation == self.incarnation { cursor.position } else { 0 };
        let (lines, position) = self.lines_from(start, since_ms);
        let newest = lines.iter().skip(lines.len().saturating_sub(limit));
        let events = newest.filter_map(|line| serde_json::from_slice(line).ok()).collect();
        (events, Cursor { incarnation: self.incarnation, position })
    }

    /// Takes the queued events, then returns the lines from position `start` on, and the position after them.
    fn lines_from(&self, start: u64, since_ms: i64) -> (Vec<Encoded>, u64) {
        let mut recent = self.recent.lock();
        let queued = std::mem::take(&mut *self.queue.events.lock());
        queued.iter().for_each(|event| recent.push(event));
        let count = usize::try_from(recent.end.saturating_sub(start)).unwrap_or(usize::MAX);
        let selected = recent.events.iter().skip(recent.events.len().saturating_sub(count));
        let lines = selected.filter(|(time_ms, _)| *time_ms >= since_ms).map(|(_, line)| Arc::clone(line));
        (lines.collect(), recent.end)
    }
}

/// The task that stores a timeline's new events.
pub struct Writer {
    timeline: Timeline,
    files: Files,
    /// The position up to which the events are in the files.
    stored: u64,
    is_failing: bool,
}

impl Writer {
    /// Runs until `stop` is cancelled, and then stores the remaining events. Sleeps while there are no events.
    pub async fn run(mut self, stop: CancellationToken) {
        loop {
            let is_last = stop.is_cancelled();
            let stored = tokio::task::spawn_blocking(move || {
                self.store();
                self
            });
            // The blocking task is cancelled only when the process exits.
            let Ok(writer) = stored.await else { return };
            self = writer;
            if is_last {
                return;
            }
            stop.run_until_cancelled(async {
                tokio::time::sleep(if self.is_failing { RETRY_INTERVAL } else { WRITE_INTERVAL }).await;
                if !self.is_failing {
                    self.timeline.queue.waker.notified().await;
                }
            })
            .await;
        }
    }

    /// Appends the new events to the files. After a failure they stay in memory for the next attempt. Blocking.
    fn store(&mut self) {
        let (lines, end) = self.timeline.lines_from(self.stored, i64::MIN);
        let (written, result) = self.files.append(&lines);
        self.stored = end - (lines.len() - written) as u64;
        if let Err(error) = &result
            && !self.is_failing
        {
            tracing::warn!(%error, "cannot store the event timeline; keeping it in memory and retrying");
        }
        self.is_failing = result.is_err();
    }
}

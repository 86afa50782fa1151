//! The audit log: one JSON line for each login, denial and administrative change. Callers only queue a line, and one task
//! writes. Repeated logins, denials and advances of offsets are summed. A full queue drops lines and reports how many.
//!
//! A write that has a change is synced, and the change's call waits for that before it responds.

use super::Client;
use crate::Principal;
use cairn_telemetry::tracing::timestamp;
use cairn_values::text::printable_json;
use futures_util::FutureExt as _;
use parking_lot::Mutex;
use serde::Serialize;
use std::{
    cell::Cell,
    collections::{BTreeMap, HashMap},
    fs::File,
    io::{self, Write as _},
    net::IpAddr,
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tokio::{
    sync::{Notify, watch},
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;

/// The first of several equal entries is written at once, and the number of the others after this long.
const SUM_INTERVAL: Duration = Duration::from_secs(60);
/// The most different entries in one interval.
const SUMMED_MAX: usize = 10_000;
/// Twice as many, so that a flood of denials leaves room for administrative changes.
const QUEUED_MAX: usize = 2 * SUMMED_MAX;
/// How long a response waits for the sync. The change is already made, so a stalled file must not hide its result.
const SYNC_WAIT_MAX: Duration = Duration::from_secs(5);

tokio::task_local! {
    /// The number of the current call's last change, and the number of changes that the log has written.
    static LAST_CHANGE: Cell<Option<(u64, watch::Receiver<u64>)>>;
}

/// Who did what.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize)]
pub(crate) struct AuditEntry {
    pub(crate) principal: Option<String>,
    pub(crate) address: Option<IpAddr>,
    pub(crate) listener: Option<String>,
    pub(crate) action: &'static str,
    pub(crate) resource: String,
    pub(crate) outcome: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) detail: Option<String>,
    /// The new value of each changed setting, or `None` if it is reset.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) settings: BTreeMap<String, Option<String>>,
}

impl AuditEntry {
    pub(crate) fn of_principal(
        principal: &Principal,
        action: &'static str,
        resource: String,
        outcome: &'static str,
    ) -> Self {
        let origin = principal.session().and_then(|session| session.origin.as_ref());
        let address = origin.map(|(_, address)| address.ip().to_canonical());
        let listener = origin.map(|(listener, _)| listener.to_string());
        Self {
            principal: Some(principal.name().to_owned()),
            address,
            listener,
            action,
            resource,
            outcome,
            ..Self::default()
        }
    }

    /// The entry of a login.
    pub(super) fn of_client(
        client: &Client,
        principal: Option<&str>,
        method: &str,
        outcome: &'static str,
    ) -> Self {
        Self {
            principal: principal.map(str::to_owned),
            address: Some(client.address.ip().to_canonical()),
            listener: Some(client.listener.to_string()),
            action: "login",
            resource: format!("method:{method}"),
            outcome,
            ..Self::default()
        }
    }
}

#[derive(Serialize)]
struct Line {
    time: String,
    #[serde(flatten)]
    entry: AuditEntry,
    count: u64,
}

#[derive(Default)]
struct Queue {
    lines: Vec<Line>,
    /// The entries of this interval, each with the number of its repeats.
    repeats: HashMap<AuditEntry, u64>,
    dropped: u64,
    /// The number of administrative changes since startup.
    changes: u64,
}

impl Queue {
    fn push(&mut self, entry: AuditEntry, count: u64) {
        if self.lines.len() < QUEUED_MAX {
            self.lines.push(Line { time: timestamp(), entry, count });
        } else {
            self.dropped += count;
        }
    }

    /// Returns whether this is the entry's first occurrence in the interval.
    fn push_summed(&mut self, entry: AuditEntry) -> bool {
        if let Some(repeats) = self.repeats.get_mut(&entry) {
            *repeats += 1;
            return false;
        }
        if self.repeats.len() >= SUMMED_MAX {
            self.dropped += 1;
            return false;
        }
        self.repeats.insert(entry.clone(), 0);
        self.push(entry, 1);
        true
    }

    /// Returns the queued lines, and the number of changes up to the last of them.
    fn take_lines(&mut self) -> (Vec<Line>, u64) {
        (std::mem::take(&mut self.lines), self.changes)
    }

    fn end_interval(&mut self) {
        let repeated = std::mem::take(&mut self.repeats).into_iter().filter(|(_, count)| *count > 0);
        repeated.for_each(|(entry, count)| self.push(entry, count));
        if self.dropped > 0 {
            let entry = AuditEntry {
                action: "audit",
                resource: "audit-log".into(),
                outcome: "dropped",
                ..AuditEntry::default()
            };
            self.lines.push(Line { time: timestamp(), entry, count: std::mem::take(&mut self.dropped) });
        }
    }
}

/// A handle to the audit log. Without a file it still detects repeats, for the broker's own log. Cheap to clone.
#[derive(Clone, Default)]
pub struct AuditLog {
    path: Option<Arc<PathBuf>>,
    shared: Arc<(Mutex<Queue>, Notify)>,
    /// The number of changes whose lines were synced or dropped.
    written_changes: watch::Sender<u64>,
}

impl std::fmt::Debug for AuditLog {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("AuditLog").field("path", &self.path).finish_non_exhaustive()
    }
}

impl AuditLog {
    /// Creates the file if necessary, and checks that it is writable.
    pub fn open(path: PathBuf) -> io::Result<Self> {
        append(&path, &[], false)?;
        Ok(Self { path: Some(Arc::new(path)), ..Self::default() })
    }

    /// Returns the log if it has a file.
    pub(crate) fn if_enabled(&self) -> Option<&Self> {
        self.path.as_ref().map(|_| self)
    }

    /// Records an administrative change. These are never summed.
    pub(crate) fn record_change(&self, entry: AuditEntry) {
        if self.path.is_some() {
            let mut queue = self.shared.0.lock();
            queue.push(entry, 1);
            queue.changes += 1;
            // Outside a client's call, no response waits for the line.
            let _ = LAST_CHANGE
                .try_with(|last| last.set(Some((queue.changes, self.written_changes.subscribe()))));
            drop(queue);
            self.shared.1.notify_one();
        }
    }

    /// Runs `call`, and then waits until the lines of its changes are synced.
    pub(crate) fn with_synced_changes<F: Future>(call: F) -> impl Future<Output = F::Output> {
        // An `async` block around `call` would store that large future twice.
        let synced = call.then(|output| async move {
            if let Some((change, mut written)) = LAST_CHANGE.with(Cell::take) {
                let _ = timeout(SYNC_WAIT_MAX, written.wait_for(|written| *written >= change)).await;
            }
            output
        });
        LAST_CHANGE.scope(Cell::new(None), synced)
    }

    pub(super) fn record_login(&self, entry: AuditEntry) {
        if self.path.is_some() {
            self.record_summed(entry);
        }
    }

    /// Returns whether the entry is new in this interval.
    pub(crate) fn record_summed(&self, entry: AuditEntry) -> bool {
        let is_new = self.shared.0.lock().push_summed(entry);
        if is_new {
            self.shared.1.notify_one();
        }
        is_new
    }

    /// Writes queued lines until `stop` is cancelled, and then the rest. Has no timer while nothing is recorded.
    pub(super) async fn run(&self, stop: &CancellationToken) {
        let (queue, pushed) = &*self.shared;
        while !stop.is_cancelled() {
            stop.run_until_cancelled(pushed.notified()).await;
            let mut interval = std::pin::pin!(stop.run_until_cancelled(sleep(SUM_INTERVAL)));
            loop {
                self.write().await;
                tokio::select! {
                    biased;
                    _ = &mut interval => break,
                    () = pushed.notified() => {}
                }
            }
            queue.lock().end_interval();
            self.write().await;
        }
    }

    async fn write(&self) {
        let (lines, changes) = self.shared.0.lock().take_lines();
        let has_change = changes > *self.written_changes.borrow();
        let Some(path) = self.path.clone().filter(|_| !lines.is_empty()) else { return };
        let count: u64 = lines.iter().map(|line| line.count).sum();
        if let Ok(Err(error)) = tokio::task::spawn_blocking(move || append(&path, &lines, has_change)).await {
            tracing::warn!(dropped = count, "cannot write to audit-log: {error}");
            self.shared.0.lock().dropped += count;
        }
        self.written_changes.send_replace(changes);
    }
}

/// Opens the file for each write, so that it can be rotated by renaming it.
#[expect(clippy::disallowed_methods, reason = "the audit log is not broker data")]
fn append(path: &Path, lines: &[Line], must_sync: bool) -> io::Result<()> {
    let mut text = Vec::new();
    for line in lines {
        text.extend(printable_json(&serde_json::to_string(line)?).bytes());
        text.push(b'\n');
    }
    let mut file = File::options().create(true).append(true).mode(0o640).open(path)?;
    file.write_all(&text)?;
    // A pipe or a terminal cannot be synced.
    if must_sync && file.metadata()?.is_file() {
        file.sync_data()?;
        // The file may be new since a rotation. The broker need not be allowed to read its directory.
        if let Some(directory) = path.canonicalize().ok().and_then(|path| File::open(path.parent()?).ok()) {
            directory.sync_all()?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_entry_is_counted_in_a_line_or_as_dropped() {
        let entry = |number: usize| {
            AuditEntry::of_principal(&Principal::Anonymous, "read", number.to_string(), "denied")
        };
        let mut queue = Queue::default();
        assert_eq!([0; 5].map(|number| queue.push_summed(entry(number))), [true, false, false, false, false]);
        (1..SUMMED_MAX + 7).for_each(|number| _ = queue.push_summed(entry(number)));
        queue.push(AuditEntry { outcome: "succeeded", ..entry(0) }, 1);
        queue.end_interval();
        let last: Vec<_> =
            queue.lines[SUMMED_MAX..].iter().map(|line| (line.entry.outcome, line.count)).collect();
        assert_eq!(last, [("succeeded", 1), ("denied", 4), ("dropped", 7)]);
    }

    #[tokio::test]
    #[expect(clippy::disallowed_methods, reason = "the audit log is not broker data")]
    async fn call_that_makes_a_change_ends_only_after_its_line_is_written() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("audit.jsonl");
        let log = AuditLog::open(path.clone()).unwrap();
        let entry =
            |action| AuditEntry::of_principal(&Principal::Anonymous, action, "cluster".into(), "succeeded");

        let login = AuditLog::with_synced_changes(async { log.record_login(entry("login")) });
        assert!(login.now_or_never().is_some(), "a login does not wait");
        let mut change =
            Box::pin(AuditLog::with_synced_changes(async { log.record_change(entry("delete_topic")) }));
        assert!(change.as_mut().now_or_never().is_none(), "the line is only queued");
        log.write().await;
        assert!(change.now_or_never().is_some());
        assert!(std::fs::read_to_string(path).unwrap().contains("delete_topic"));
    }

    #[test]
    fn device_needs_no_sync() {
        append(Path::new("/dev/null"), &[], true).unwrap();
    }
}

//! The audit log: one JSON line for each login, denial and administrative change. Callers only queue a line, and one task
//! writes. Repeated logins, denials and advances of offsets are summed. A full queue drops lines and reports how many.

use super::Client;
use crate::Principal;
use cairn_telemetry::tracing::timestamp;
use cairn_values::text::printable_json;
use parking_lot::Mutex;
use serde::Serialize;
use std::{
    collections::{BTreeMap, HashMap},
    io::{self, Write as _},
    net::IpAddr,
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tokio::{sync::Notify, time::sleep};
use tokio_util::sync::CancellationToken;

/// The first of several equal entries is written at once, and the number of the others after this long.
const SUM_INTERVAL: Duration = Duration::from_secs(60);
/// The most different entries in one interval.
const SUMMED_MAX: usize = 10_000;
/// Twice as many, so that a flood of denials leaves room for administrative changes.
const QUEUED_MAX: usize = 2 * SUMMED_MAX;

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
}

impl std::fmt::Debug for AuditLog {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("AuditLog").field("path", &self.path).finish_non_exhaustive()
    }
}

impl AuditLog {
    /// Creates the file if necessary, and checks that it is writable.
    pub fn open(path: PathBuf) -> io::Result<Self> {
        append(&path, &[])?;
        Ok(Self { path: Some(Arc::new(path)), ..Self::default() })
    }

    /// Returns the log if it has a file.
    pub(crate) fn if_enabled(&self) -> Option<&Self> {
        self.path.as_ref().map(|_| self)
    }

    /// Records an administrative change. These are never summed.
    pub(crate) fn record_change(&self, entry: AuditEntry) {
        if self.path.is_some() {
            self.shared.0.lock().push(entry, 1);
            self.shared.1.notify_one();
        }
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
        let lines = std::mem::take(&mut self.shared.0.lock().lines);
        let Some(path) = self.path.clone().filter(|_| !lines.is_empty()) else { return };
        let count: u64 = lines.iter().map(|line| line.count).sum();
        if let Ok(Err(error)) = tokio::task::spawn_blocking(move || append(&path, &lines)).await {
            tracing::warn!(dropped = count, "cannot write to audit-log: {error}");
            self.shared.0.lock().dropped += count;
        }
    }
}

/// Opens the file for each write, so that it can be rotated by renaming it.
fn append(path: &Path, lines: &[Line]) -> io::Result<()> {
    let mut text = Vec::new();
    for line in lines {
        text.extend(printable_json(&serde_json::to_string(line)?).bytes());
        text.push(b'\n');
    }
    std::fs::File::options().create(true).append(true).mode(0o640).open(path)?.write_all(&text)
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
}

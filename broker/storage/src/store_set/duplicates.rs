//! Decides at startup which logs are suspect because their directory is outdated, and which copy is used if two
//! directories hold the same log. The other copy's files move to quarantine, so no record is deleted here.

use crate::{
    DeletionCause, OpenError, RecoveryReport, Store, options::StoreBug, recovery::quarantine,
    segment::layout::LOGS_DIRECTORY,
};
use cairn_base::ids::{BrokerEpoch, LogId, Offset};
use cairn_disk::{DiskError, DiskErrorKind};
use std::{cmp::Reverse, collections::BTreeMap};

/// How recent a directory's logs are. Greater is more recent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Recency {
    /// Whether the directory is as the broker left it.
    pub(super) is_current: bool,
    pub(super) last_epoch: Option<BrokerEpoch>,
}

/// Leaves each log in one store. All changes are durable on return, before the directories record a new epoch.
pub(super) fn resolve(
    mut stores: Vec<(Recency, &Store)>,
    report: &mut RecoveryReport,
) -> Result<(), OpenError> {
    stores.sort_by_key(|(recency, _)| Reverse(*recency));
    let mut used: BTreeMap<LogId, (Recency, &Store)> = BTreeMap::new();
    let mut unused = Vec::new();
    for &(recency, store) in &stores {
        let unused_before = unused.len();
        let mut suspects = Vec::new();
        for log in store.log_ids() {
            match used.get(&log).copied() {
                Some((known, other)) if known == recency => {
                    let other = other.engine().files.path.display();
                    let advice = "one directory is a copy of the other: remove it from the configuration";
                    return Err(error(store, format!("log {log} is also in {other}; {advice}")));
                }
                Some((_, newer)) if was_written(store, log) && !was_written(newer, log) => {
                    unused.push((newer, log));
                    suspects.push(log);
                }
                Some(_) => {
                    unused.push((store, log));
                    continue;
                }
                None if recency.is_current => {}
                None if store.engine().options.planted().is(StoreBug::OutdatedDirectoryTrusted) => {}
                None => suspects.push(log),
            }
            used.insert(log, (recency, store));
        }
        suspects.iter().for_each(|log| store.set_suspect(*log, true));
        if !suspects.is_empty() {
            let path = store.engine().files.path.display();
            report.problems.push(format!("{} logs in {path} may be outdated", suspects.len()));
        }
        // The checkpoint also completes the segments that are about to move to quarantine.
        if !suspects.is_empty() || unused.len() > unused_before {
            checkpoint(store)?;
        }
        report.suspect_logs.extend(suspects);
    }
    for (store, log) in &unused {
        report.problems.extend(set_aside(store, *log, "another data directory has a newer copy")?);
    }
    if !unused.is_empty() {
        stores.iter().try_for_each(|(_, store)| store.sync().map_err(|failure| (*failure.cause).clone()))?;
    }
    Ok(())
}

fn was_written(store: &Store, log: LogId) -> bool {
    store.log(log).is_some_and(|log| log.end() > Offset::ZERO)
}

/// Moves a log's files to quarantine and removes it from the store. The next startup repeats this after a crash.
pub(super) fn set_aside(store: &Store, log: LogId, reason: &str) -> Result<Option<String>, OpenError> {
    let files = &store.engine().files;
    let reserve = &store.engine().reserve;
    let directory = files.directory(log);
    let mut message = None;
    if let Some(name) = directory.file_name().filter(|_| was_written(store, log))
        && files.disk.exists(&directory)?
    {
        let logs = files.path.join(LOGS_DIRECTORY);
        message = Some(quarantine(files, reserve, &logs, &name.to_string_lossy(), reason)?);
    }
    // Only after the move, because the deletion removes whatever is still in the log's directory.
    store.delete_log(log, DeletionCause::Moved).map_err(|cause| error(store, cause.to_string()))?;
    Ok(message)
}

pub(super) fn checkpoint(store: &Store) -> Result<(), OpenError> {
    let written = store.engine().write_covering_checkpoint().map_err(|failure| (*failure.cause).clone())?;
    if written {
        return Ok(());
    }
    Err(error(store, "there is no space to mark its outdated logs: free some".into()))
}

fn error(store: &Store, detail: String) -> OpenError {
    let path = store.engine().files.path.clone();
    DiskError { kind: DiskErrorKind::Failed, operation: "use", path, detail }.into()
}

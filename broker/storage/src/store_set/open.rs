//! Recovers the stores of all data directories in parallel, and deals with directories that missed an earlier startup.

use super::StoreSet;
use crate::{DeletionCause, OpenError, RecoveryReport, Store, StoreSetup};
use cairn_base::ids::{BrokerEpoch, LogId};
use cairn_disk::{DiskError, DiskErrorKind};
use std::{cmp::Reverse, collections::BTreeMap, path::PathBuf, thread};

/// A store in a data directory other than the first.
#[derive(Clone, Debug)]
pub struct ExtraStore {
    /// The store's directory.
    pub path: PathBuf,
    /// The last broker epoch in which the directory was in use, or why the directory cannot be used now.
    pub last_epoch: Result<Option<BrokerEpoch>, String>,
}

type Opened = Result<(Store, RecoveryReport), OpenError>;

impl StoreSet {
    /// Opens all stores. `first_epoch` is the broker's last epoch, as its first directory records it. An extra store with
    /// an I/O error or corruption is left out. Blocks.
    ///
    /// # Errors
    /// The first store cannot be opened, a store has a newer format, or two current directories hold the same log.
    pub fn open(
        setup: &StoreSetup,
        first_epoch: Option<BrokerEpoch>,
        extra: &[ExtraStore],
    ) -> Result<(Self, RecoveryReport), OpenError> {
        let open = |path: &PathBuf| Store::open(StoreSetup { path: path.clone(), ..setup.clone() });
        let (first, opened): (Opened, Vec<Result<Opened, String>>) = thread::scope(|scope| {
            let start = |store| {
                let ExtraStore { path, last_epoch } = store;
                last_epoch.map(|_| scope.spawn(move || open(&path)))
            };
            let threads: Vec<_> = extra.iter().cloned().map(start).collect();
            let first = open(&setup.path);
            let join = |thread: thread::ScopedJoinHandle<'_, Opened>| {
                thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
            };
            (first, threads.into_iter().map(|thread| thread.map(join)).collect())
        });
        let (first, mut report) = first?;
        let (mut stores, mut by_epoch) = (Vec::new(), vec![(first_epoch, first.clone())]);
        for (opened, ExtraStore { path, last_epoch }) in opened.into_iter().zip(extra) {
            stores.push(match opened {
                Ok(Ok((store, found))) => {
                    report.add(found);
                    by_epoch.push((last_epoch.clone().unwrap_or_default(), store.clone()));
                    Ok(store)
                }
                Ok(Err(error @ OpenError::NewerFormat { .. })) => return Err(error),
                Ok(Err(error)) => Err(format!("cannot open {}: {error}", path.display())),
                Err(problem) => Err(problem),
            });
        }
        if !extra.is_empty() {
            distrust_outdated(by_epoch, first_epoch, &mut report)?;
        }
        Ok((Self { first, extra: stores.into() }, report))
    }
}

/// While a directory was absent, the broker may have replicated its logs again into other directories. Of two such logs,
/// this deletes the older. The directory's other logs become suspect, because their newer replicas may be absent now.
fn distrust_outdated(
    mut stores: Vec<(Option<BrokerEpoch>, Store)>,
    current: Option<BrokerEpoch>,
    report: &mut RecoveryReport,
) -> Result<(), OpenError> {
    stores.sort_by_key(|(epoch, _)| Reverse(*epoch));
    let mut newest: BTreeMap<LogId, (Option<BrokerEpoch>, &Store)> = BTreeMap::new();
    for (epoch, store) in &stores {
        let (path, mut outdated) = (&store.engine().files.path, 0);
        let error =
            |detail| DiskError { kind: DiskErrorKind::Failed, operation: "use", path: path.clone(), detail };
        for log in store.log_ids() {
            match newest.get(&log) {
                Some((known, other)) if known == epoch => {
                    let other = other.engine().files.path.display();
                    let advice = "one directory is a copy of the other: remove it from the configuration";
                    return Err(error(format!("log {log} is also in {other}; {advice}")).into());
                }
                Some(_) => {
                    store.delete_log(log, DeletionCause::Moved).map_err(|cause| error(cause.to_string()))?
                }
                None => {
                    newest.insert(log, (*epoch, store));
                    if *epoch >= current {
                        continue;
                    }
                    store.set_suspect(log, true);
                    report.suspect_logs.push(log);
                }
            }
            outdated += 1;
        }
        if outdated > 0 {
            // Both changes must be durable before the directory records the new epoch.
            store.sync().and_then(|()| store.checkpoint()).map_err(|failure| (*failure.cause).clone())?;
            report.problems.push(format!(
                "{} missed a startup of this broker, so its {outdated} logs may be outdated",
                path.display()
            ));
        }
    }
    Ok(())
}

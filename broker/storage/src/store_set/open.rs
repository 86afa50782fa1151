//! Recovers the stores of all data directories in parallel.

use super::{
    StoreSet,
    duplicates::{self, Recency},
};
use crate::{CommitDriver, OpenError, RecoveryReport, Store, StoreSetup, options::StoreBug};
use cairn_base::ids::BrokerEpoch;
use cairn_disk::dir::{ExtraDirectory, PARTITIONS_DIRECTORY};
use std::{
    path::{Path, PathBuf},
    thread,
};

/// A store in a data directory other than the first.
#[derive(Clone, Debug)]
pub struct ExtraStore {
    /// The store's directory.
    pub path: PathBuf,
    /// The last broker epoch in which the directory was in use, or why the directory cannot be used now.
    pub last_epoch: Result<Option<BrokerEpoch>, String>,
    /// See [`ExtraDirectory::is_remembered`].
    pub is_remembered: bool,
    /// See [`ExtraDirectory::is_outdated`].
    pub is_outdated: bool,
}

impl From<&ExtraDirectory> for ExtraStore {
    fn from(directory: &ExtraDirectory) -> Self {
        Self {
            path: directory.path.join(PARTITIONS_DIRECTORY),
            last_epoch: directory.opened.as_ref().map(|(_, epoch)| *epoch).map_err(Clone::clone),
            is_remembered: directory.is_remembered(),
            is_outdated: directory.is_outdated,
        }
    }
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
        let open = |path: &Path| Store::open(StoreSetup { path: path.to_owned(), ..setup.clone() });
        let (first, opened) = if setup.driver == CommitDriver::Stepped {
            // A simulation needs its disk calls in a fixed order.
            (
                open(&setup.path),
                extra.iter().map(|store| store.last_epoch.clone().map(|_| open(&store.path))).collect(),
            )
        } else {
            in_parallel(&setup.path, extra, &open)
        };
        let (first, mut report) = first?;
        let planted = setup.options.planted();
        let awaits_directory = !planted.is(StoreBug::MissingDirectoryForgotten)
            && opened
                .iter()
                .zip(extra)
                .any(|(opened, extra)| extra.is_remembered && !matches!(opened, Ok(Ok(_))));
        let mut stores = Vec::new();
        for (opened, ExtraStore { path, is_outdated, .. }) in opened.into_iter().zip(extra) {
            stores.push(match opened {
                Ok(Ok((store, found))) if awaits_directory && *is_outdated && found.logs > 0 => {
                    // The store stays offline whether or not it closes cleanly.
                    let _ = store.close();
                    Err(format!(
                        "{} is outdated, and stays offline while another data directory is missing",
                        path.display()
                    ))
                }
                Ok(Ok((store, found))) => {
                    report.add(found);
                    Ok(store)
                }
                Ok(Err(error @ OpenError::NewerFormat { .. })) => return Err(error),
                Ok(Err(error)) => Err(format!(
                    "cannot open {}: {error}. If the directory is lost, see `cairn cluster declare-lost`",
                    path.display()
                )),
                Err(problem) => Err(problem),
            });
        }
        let mut online = vec![(Recency { is_current: true, last_epoch: first_epoch }, &first)];
        for (store, extra) in stores.iter().zip(extra) {
            let (Ok(store), &Ok(last_epoch)) = (store, &extra.last_epoch) else { continue };
            let is_distrusted = planted.is(StoreBug::ReturnedDirectoryDistrusted) && last_epoch < first_epoch;
            online.push((Recency { is_current: !extra.is_outdated && !is_distrusted, last_epoch }, store));
        }
        if online.len() > 1 {
            duplicates::resolve(online, &mut report)?;
        }
        Ok((Self { first, extra: stores.into(), awaits_directory }, report))
    }
}

/// Opens the first store, and each usable extra store in a thread of its own.
fn in_parallel(
    first: &Path,
    extra: &[ExtraStore],
    open: &(impl Fn(&Path) -> Opened + Sync),
) -> (Opened, Vec<Result<Opened, String>>) {
    thread::scope(|scope| {
        let start =
            |ExtraStore { path, last_epoch, .. }| last_epoch.map(|_| scope.spawn(move || open(&path)));
        let threads: Vec<_> = extra.iter().cloned().map(start).collect();
        let first = open(first);
        let join = |thread: thread::ScopedJoinHandle<'_, Opened>| {
            thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        };
        (first, threads.into_iter().map(|thread| thread.map(join)).collect())
    })
}

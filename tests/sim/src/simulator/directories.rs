//! Faults of machines with several data directories: between two startups, a directory is unmounted, returns, is restored
//! from an old copy, or is replaced and declared lost. A directory loses data only while every partition is complete on
//! other machines, so no committed record may be lost, not even with a recorded loss.
//!
//! The directories of a machine share one simulated disk, so one cannot fail alone while its broker runs. The system tests
//! in `several_directories` cover that, and the loss of a sole replica.

use super::{event::Event, machine::Crash, world::World};
use crate::faulty_disk::{CrashPolicy, FaultyDisk};
use anyhow::{Context as _, Result, ensure};
use cairn_base::ids::{BrokerId, MetadataIndex};
use cairn_disk::{
    Disk as _,
    dir::{DirectoryRecord, PARTITIONS_DIRECTORY},
    replace_file,
};
use cairn_storage::Store;
use rand::RngExt;
use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

/// A broker's first data directory.
pub(super) const FIRST: &str = "/machine/broker";
/// Its other directories, in a run that has several.
pub(super) const EXTRA: [&str; 2] = ["/machine/second", "/machine/third"];

/// The state of these faults.
#[derive(Default)]
pub(super) struct DirectoryFaults {
    unmounted: BTreeSet<(BrokerId, &'static str)>,
    /// An image of each machine's disk, with the metadata index at which it was taken.
    backups: BTreeMap<BrokerId, (MetadataIndex, FaultyDisk)>,
    /// Whether the cluster has been healthy since it formed, and since the last loss of a directory.
    has_all_replicas: bool,
    /// The brokers that have lost a directory.
    pub(super) with_losses: BTreeSet<BrokerId>,
}

impl World {
    /// Crashes one broker or all of them, and changes their directories before they start again.
    pub(super) fn inject_directory_fault(&mut self) -> Result<()> {
        let is_healthy = self.is_fully_replicated();
        self.nemesis.directories.has_all_replicas |= is_healthy;
        // Often wait for the cluster, because only a healthy one may lose a directory.
        let is_recovering = !is_healthy && self.nemesis.directories.unmounted.is_empty();
        if is_recovering && self.env.random.random_bool(0.95) {
            self.env.schedule_between(200, 400, Event::Fault);
            return Ok(());
        }
        self.env.schedule_between(500, 5_000, Event::Fault);
        let target = BrokerId(self.env.random.random_range(1..=self.env.settings.brokers));
        let loses = is_healthy && self.env.random.random_bool(0.5) && self.may_lose(target, true);
        let crashes_all = self.env.random.random_bool(0.6);
        let unmounts = self.env.random.random_bool(0.5);
        for broker in (1..=self.env.settings.brokers).map(BrokerId) {
            if crashes_all || broker == target {
                self.stop_for_disk_change(broker);
                if !loses && self.nemesis.directories.has_all_replicas {
                    self.change_mounts(broker, unmounts)?;
                }
            }
        }
        if loses { self.lose_directory(target) } else { Ok(()) }
    }

    /// Mounts every directory again, and restarts the brokers that lacked one.
    pub(super) fn mount_all(&mut self) -> Result<()> {
        for (broker, path) in self.nemesis.directories.unmounted.clone() {
            self.stop_for_disk_change(broker);
            self.set_mounted(broker, path, true)?;
        }
        Ok(())
    }

    pub(super) fn is_fully_replicated(&self) -> bool {
        let latest = self.env.quorum.latest();
        let all_run = self.machines.values().all(|machine| {
            let epoch = machine.process.as_ref().and_then(|process| process.epoch);
            latest.broker(machine.id).is_some_and(|record| record.is_live() && Some(record.epoch) == epoch)
        });
        let mut records = latest.topics.values().flat_map(|topic| topic.partitions.iter());
        all_run
            && self.nemesis.directories.unmounted.is_empty()
            && records.all(|record| record.replicas.same_members(&record.isr) && record.unfit.is_empty())
    }

    fn stop_for_disk_change(&mut self, broker: BrokerId) {
        let loses_power = !self.has_async_partition() && self.env.random.random_bool(0.3);
        let policy = CrashPolicy::sample(&mut self.env.random);
        self.crash(broker, if loses_power { Crash::PowerLoss(policy) } else { Crash::Kill });
        self.env.schedule_between(50, 1_000, Event::Start(broker));
        let faults = &mut self.nemesis.directories;
        let is_complete =
            faults.has_all_replicas && faults.unmounted.iter().all(|(other, _)| *other != broker);
        if let Some(machine) = self.machines.get(&broker).filter(|_| is_complete) {
            let index = self.env.quorum.latest().index;
            let random = &mut self.env.random;
            faults.backups.entry(broker).or_insert_with(|| (index, machine.disk.kill(random)));
        }
    }

    /// A machine without any of its directories cannot be told from a new one, so one of them always stays.
    fn change_mounts(&mut self, broker: BrokerId, unmounts: bool) -> Result<()> {
        let lacks_first = unmounts && self.env.random.random_bool(0.1);
        self.set_mounted(broker, FIRST, !lacks_first)?;
        for path in EXTRA {
            let is_mounted = !unmounts || lacks_first || self.env.random.random_bool(0.4);
            self.set_mounted(broker, path, is_mounted)?;
        }
        Ok(())
    }

    fn set_mounted(&mut self, broker: BrokerId, path: &'static str, is_mounted: bool) -> Result<()> {
        let unmounted = &mut self.nemesis.directories.unmounted;
        let changes =
            if is_mounted { unmounted.remove(&(broker, path)) } else { unmounted.insert((broker, path)) };
        if !changes {
            return Ok(());
        }
        self.env.log(format_args!("fault: {path} of b{broker} is mounted: {is_mounted}"));
        let disk = self.disk_to_change(broker)?;
        let away = format!("{path}.unmounted");
        if !is_mounted {
            return rename(&disk, path, &away);
        }
        rename(&disk, &away, path)?;
        check_no_shared_log(&disk).with_context(|| format!("b{broker}"))
    }

    /// Restores the extra directories from a backup of an earlier broker epoch, or replaces one with an empty directory.
    fn lose_directory(&mut self, broker: BrokerId) -> Result<()> {
        self.nemesis.directories.has_all_replicas = false;
        self.nemesis.directories.with_losses.insert(broker);
        let disk = self.disk_to_change(broker)?;
        let latest = self.env.quorum.latest();
        let epoch = latest.broker(broker).context("no such broker")?.epoch;
        let backup = self.nemesis.directories.backups.remove(&broker);
        let discard = |path: &str| rename(&disk, path, &format!("{path}.lost-{epoch}"));
        if let Some((_, backup)) = backup.filter(|(index, _)| index.get() < epoch.get()) {
            self.env
                .log(format_args!("fault: the extra directories of b{broker} are restored from a backup"));
            for partition in self.env.oracle.partitions.values_mut() {
                partition.restored.insert(broker);
            }
            return EXTRA
                .into_iter()
                .try_for_each(|path| discard(path).and_then(|()| restore(&backup, &disk, path)));
        }
        let [second, third] = EXTRA;
        let path = if self.env.random.random_bool(0.5) { second } else { third };
        self.env.log(format_args!("fault: {path} of b{broker} is replaced and declared lost"));
        discard(path)?;
        let mut record = DirectoryRecord::read(&disk, Path::new(FIRST))?.context("no directory record")?;
        ensure!(record.forget(Path::new(path)), "b{broker} does not remember {path}");
        Ok(record.write(&disk, Path::new(FIRST))?)
    }

    /// Returns a stopped machine's disk. Its next recovery need not yield the logs that it had.
    fn disk_to_change(&mut self, broker: BrokerId) -> Result<FaultyDisk> {
        self.env.oracle.snapshots.retain(|(owner, _), _| *owner != broker);
        Ok(self.machines.get(&broker).context("no such machine")?.disk.clone())
    }
}

/// If two extra directories held the same log, the older copy would pass for complete while the newer one is missing.
fn check_no_shared_log(disk: &FaultyDisk) -> Result<()> {
    let mut logs = BTreeSet::new();
    for path in EXTRA.map(Path::new) {
        if disk.exists(path)? {
            for log in Store::inventory(disk, &path.join(PARTITIONS_DIRECTORY))?.into_keys() {
                ensure!(logs.insert(log), "log {log} is in two extra directories");
            }
        }
    }
    Ok(())
}

fn rename(disk: &FaultyDisk, from: &str, to: &str) -> Result<()> {
    ensure!(!disk.exists(Path::new(to))?, "the broker has written to {to} while it was unmounted");
    disk.rename(Path::new(from), Path::new(to))?;
    Ok(disk.sync_dir(Path::new("/machine"))?)
}

fn restore(backup: &FaultyDisk, disk: &FaultyDisk, directory: &str) -> Result<()> {
    for (file, _) in backup.files().into_iter().filter(|(file, _)| file.starts_with(directory)) {
        let (parent, name) = file.parent().zip(file.file_name()).context("not a file")?;
        disk.make_durable_dir(parent)?;
        replace_file(disk, parent, &name.to_string_lossy(), &backup.content(&file)?)?;
    }
    Ok(())
}

//! Rules for disks: failed, full, corrupt, slow, or running out of space.

use super::partitions::{impact_of, shortages};
use crate::{
    finding::{EVIDENCE_MAX, Finding, FindingId, Severity},
    remedy::joined,
    series::{self, whole},
    snapshot::{Observation, Snapshot},
};
use cairn_proto::v1::{BrokerReport, DiskReport};
use cairn_values::format;
use cairn_values::text::{operand_with, shell_word};

/// The threshold of `cluster health`.
const FREE_BYTES_LOW: u64 = 1 << 30;
/// A broker that sends no report counts as full below this.
const FREE_BYTES_FULL: u64 = 1 << 20;
/// How long repaired corruption is still reported.
const REPAIRED_AGE_MS_MAX: u64 = 600_000;
/// A disk is slow if its syncs take at least this long, and `SLOW_RATIO` times as long as the median of its peers.
const SLOW_SYNC_MS: f64 = 50.0;
const SLOW_RATIO: f64 = 5.0;
/// A disk is also slow if one write or sync has been running for this long.
const HUNG_SYNC_MS: u64 = 10_000;

/// Lowering `retention.*` of a tiered topic would delete its whole history in the store before it frees any disk space.
fn space_advice(snapshot: &Snapshot) -> &'static str {
    if snapshot.health_reports().any(|(_, health)| health.store.as_ref().is_some_and(|store| store.is_needed))
    {
        "Free space on its file system, or lower retention.bytes or retention.ms of the largest untiered topics. For tiered \
         topics, check the uploads with `cairn tier status`, and lower local.retention.bytes."
    } else {
        "Free space on its file system, or lower retention.bytes or retention.ms of the largest topics."
    }
}

/// The disk's state from the broker's report, or else from its status.
fn disk_of(broker: &Observation) -> Option<DiskReport> {
    broker.report.as_ref().and_then(|report| report.disk.clone()).or_else(|| {
        let directory = broker.status.as_ref()?.directories.first()?;
        Some(DiskReport {
            path: directory.path.clone(),
            free_bytes: directory.free_bytes,
            log_bytes: directory.log_bytes,
            is_full: directory.free_bytes < FREE_BYTES_FULL,
            failure: directory.problem.clone(),
            ..DiskReport::default()
        })
    })
}

fn usage(disk: &DiskReport) -> String {
    format!(
        "{} is free in {}, and the logs take {}",
        format::bytes(disk.free_bytes),
        disk.path,
        format::bytes(disk.log_bytes)
    )
}

fn show_space(disk: &DiskReport) -> String {
    format!("df -h {}", shell_word(&disk.path))
}

pub(super) fn conditions(snapshot: &Snapshot) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (id, disk) in snapshot.brokers.iter().filter_map(|(id, broker)| Some((*id, disk_of(broker)?))) {
        let about =
            |kind, state| Finding::new(kind, format!("the disk of broker {id} {state}")).brokers([id]);
        if !disk.failure.is_empty() {
            // This finding hides those about free space.
            let space =
                if disk.is_full || disk.free_bytes < FREE_BYTES_LOW { " and free space on it" } else { "" };
            findings.push(
                about(FindingId::DiskFailed, "has failed")
                    .evidence([disk.failure.clone(), usage(&disk)])
                    .impact(failure_impact(snapshot, id))
                    .remedy(
                        format!("Check the disk on that host (`sudo dmesg`){space}, then restart the broker with the same directory. Use an empty one only if the disk is lost."),
                        "cairn cluster health --wait 10m",
                    ),
            );
        }
        if disk.is_full {
            findings.push(
                about(FindingId::DiskFull, "is full")
                    .evidence([usage(&disk)])
                    .impact(format!(
                        "it rejects writes and still serves reads; {}",
                        impact_of(snapshot, &[id])
                    ))
                    .remedy(
                        format!("{} Writes resume automatically.", space_advice(snapshot)),
                        show_space(&disk),
                    ),
            );
        }
        if disk.free_bytes < FREE_BYTES_LOW {
            findings.push(
                about(FindingId::DiskLow, "has less than 1 GiB free")
                    .evidence([usage(&disk)])
                    .impact("the broker rejects writes when the disk is full")
                    .remedy(space_advice(snapshot), show_space(&disk)),
            );
        }
        findings.extend(corruption(snapshot, id, &disk));
    }
    findings
}

pub(super) fn missing(snapshot: &Snapshot) -> Vec<Finding> {
    let affected = snapshot.health_reports().filter(|(_, health)| !health.missing_directories.is_empty());
    let findings = affected.map(|(id, health)| {
        Finding::new(FindingId::DirectoryMissing, format!("a data directory of broker {id} was deleted or is not mounted"))
            .brokers([id])
            .evidence(health.missing_directories.iter().map(|path| format!("{path} has no cairn.meta")))
            .impact("its replicas there do not survive a restart, and records without another replica may be lost")
            .remedy(
                "If the directory was moved or unmounted, put it back and restart the broker. If it was deleted, see \"Replacing a disk\" in docs/operate/operations.md: a restarted broker copies its replicas from the others, but an extra directory first needs `cairn cluster declare-lost`.",
                "cairn cluster health --wait 10m",
            )
    });
    findings.collect()
}

fn failure_impact(snapshot: &Snapshot, id: u32) -> String {
    let status = snapshot.brokers.get(&id).and_then(|broker| broker.status.as_ref());
    if status.is_some_and(|status| {
        status.directories.iter().any(|directory| directory.healthy) && status.directories.len() > 1
    }) {
        return "the replicas in that directory are offline; the broker's other directories keep working"
            .into();
    }
    format!("it writes nothing until it restarts; {}", impact_of(snapshot, &[id]))
}

/// Returns the commands that drop the other replicas of the partitions that broker `id` leads despite corruption. Such a leader
/// is the only replica in sync, and its readers wait while another one may have the records.
fn give_up_commands(snapshot: &Snapshot, id: u32) -> Option<String> {
    let waiting = shortages(snapshot).iter().filter(|shortage| {
        shortage.leader == Some(id) && shortage.missing.contains(&id) && shortage.missing.len() > 1
    });
    let partitions = waiting.flat_map(|shortage| &shortage.examples).filter_map(|name| name.rsplit_once('/'));
    let commands = partitions.take(EVIDENCE_MAX).map(|(topic, partition)| {
        let options = format!("--partition {partition} --replicas {id}");
        format!("cairn topic reassign {}", operand_with(topic, &options))
    });
    Some(joined(commands)).filter(|line| !line.is_empty())
}

fn corruption(snapshot: &Snapshot, id: u32, disk: &DiskReport) -> Option<Finding> {
    let finding = |state| {
        Finding::new(FindingId::DiskCorrupt, format!("the disk of broker {id} {state}")).brokers([id])
    };
    let command = "cairn cluster events --since 1h";
    if disk.corrupt_ranges > 0 {
        let count = format!("{} cannot be read", format::counted(disk.corrupt_ranges, "range"));
        let found = finding("has corrupt records")
            .evidence([count].into_iter().chain(disk.corrupt_examples.iter().cloned()));
        let repair = "The broker repairs them from an intact replica or the remote store, so start any stopped brokers.";
        return Some(match give_up_commands(snapshot, id) {
            Some(give_up) => found
                .impact("consumers, mirrors, tables and coordinators wait at these records while another replica may have them")
                .remedy(format!("{repair} If they cannot return, give up their replicas and the corrupt records: `{give_up}`."), command),
            None => found
                .impact("these records are unavailable unless another replica or the remote store has them")
                .remedy(format!("{repair} If neither has them, restore a backup."), command),
        });
    }
    (disk.corruptions_found > 0 && disk.last_corruption_age_ms < REPAIRED_AGE_MS_MAX).then(|| {
        let count = format::counted(disk.corruptions_found, "corrupt range");
        let age = format::duration(disk.last_corruption_age_ms);
        finding("had corrupt records")
            .severity(Severity::Warning)
            .evidence([format!(
                "the broker has found {count} since it started, the last one {age} ago; none remains"
            )])
            .impact("none now, but the disk may be failing")
            .remedy("Check the disk. If corruption recurs, replace the broker or the disk (docs/operate/operations.md). The warning ends after ten minutes.", command)
    })
}

pub(super) fn slow(snapshot: &Snapshot) -> Vec<Finding> {
    let sync_time = |report: &BrokerReport| series::sync_time_ms(&report.recent_history);
    let finding = |report: &BrokerReport| {
        let id = report.broker_id;
        let peers = snapshot.reports().filter(|peer| peer.broker_id != id).filter_map(sync_time);
        let slower = sync_time(report).zip(series::median(peers));
        let slower = slower.filter(|(own, peers)| *own >= SLOW_SYNC_MS && *own >= peers * SLOW_RATIO);
        let slower = slower.map(|(own, peers)| {
            format!("a sync takes {own:.0} ms there and {peers:.1} ms on the other brokers")
        });
        let hung = (report.sync_in_flight_ms >= HUNG_SYNC_MS).then(|| {
            format!("a write or sync has been running for {}", format::duration(report.sync_in_flight_ms))
        });
        (slower.is_some() || hung.is_some()).then(|| {
            Finding::new(FindingId::DiskSlow, format!("the disk of broker {id} is slow"))
                .brokers([id])
                .evidence(hung.into_iter().chain(slower))
                .impact("writes with acks=all wait for this disk in every partition that has an in-sync replica on it")
                .remedy(
                    format!("Look for a failing disk, throttling or another program's I/O on that host. To replace the broker, start one with a new id, and then run `cairn cluster decommission {id}`. In Kubernetes, where ids are fixed, replace its claim and its pod instead (docs/operate/kubernetes.md), but only if all of its partitions have other in-sync replicas."),
                    "iostat -x 1 5",
                )
        })
    };
    snapshot.reports().filter_map(finding).collect()
}

pub(super) fn filling(snapshot: &Snapshot) -> Vec<Finding> {
    let finding = |report: &BrokerReport| {
        let id = report.broker_id;
        let disk = report.disk.as_ref()?;
        let forecast = series::disk_forecast(&report.recent_history, &report.long_history, disk.free_bytes)?;
        let [remaining, basis] =
            [forecast.remaining, forecast.basis].map(|span| format::duration(span.as_secs() * 1000));
        let trend = format!(
            "free space fell by {}/s over the last {basis}",
            format::bytes(whole(forecast.bytes_per_second))
        );
        Some(
            Finding::new(
                FindingId::DiskFilling,
                format!("the disk of broker {id} will be full in about {remaining}"),
            )
            .brokers([id])
            .evidence([trend, usage(disk)])
            .impact("the broker rejects writes when the disk is full")
            .remedy(space_advice(snapshot), show_space(disk)),
        )
    };
    snapshot.reports().filter_map(finding).collect()
}

//! Rules for the remote store: failing, slow or wrong, with corrupt objects, or not adopted.

use crate::{
    finding::{Finding, FindingId, Severity, broker_list},
    snapshot::Snapshot,
};
use cairn_proto::v1::{PendingAdoption, StoreCondition, StoreReport};
use cairn_values::format::{counted, duration};

const STATUS: &str = "cairn tier status";
const NO_UPLOADS: &str = "uploads wait, so the disks fill and a restore would lose more; producers continue";
const NO_ACCESS: &str = "consumers of records that are only in the store wait; so do uploads, so the disks fill and a \
    restore would lose more; producers continue, unless a disk is full, or a partition needs a replica that lacks uploaded records";

/// The text of one kind of finding. The list of brokers completes the summary.
struct Cause {
    applies: fn(&StoreReport) -> bool,
    id: FindingId,
    severity: Severity,
    summary: &'static str,
    impact: &'static str,
    advice: &'static str,
}

/// Only the first cause that applies to a broker is reported for it.
const CAUSES: &[Cause] = &[
    Cause {
        applies: |store| store.condition() == StoreCondition::NotOwner,
        id: FindingId::TierNotOwner,
        severity: Severity::Critical,
        summary: "another cluster owns the objects, so the remote store is read-only for",
        impact: "nothing is uploaded, backed up or deleted, so the disks fill; the owner may delete objects that this \
            cluster reads; producers continue",
        advice: "If this is a test copy or a replaced cluster, leave it read-only or stop it. If it must replace the owner, \
            stop the owner permanently, preview with `cairn tier adopt --force --dry-run`, and repeat without --dry-run.",
    },
    Cause {
        applies: |store| store.condition() == StoreCondition::Down,
        id: FindingId::TierStalled,
        severity: Severity::Critical,
        summary: "the remote store is down for",
        impact: NO_ACCESS,
        advice: "Check that the bucket or folder exists, and the network or mount that leads to it. Uploads and reads resume when it is back.",
    },
    Cause {
        applies: |store| store.condition() == StoreCondition::Denied,
        id: FindingId::TierStalled,
        severity: Severity::Critical,
        summary: "the remote store denies access to",
        impact: NO_ACCESS,
        advice: "Give the brokers valid credentials that may read, write, list and delete objects.",
    },
    Cause {
        applies: |store| store.condition() == StoreCondition::Full,
        id: FindingId::TierStalled,
        severity: Severity::Warning,
        summary: "the remote store is full, and rejects the uploads of",
        impact: NO_UPLOADS,
        advice: "Add space to the store or raise its quota. Do not delete the cluster's objects yourself.",
    },
    Cause {
        applies: |store| store.condition() == StoreCondition::WrongStore,
        id: FindingId::TierWrongStore,
        severity: Severity::Critical,
        summary: "the cluster's marker object is not in the remote store of",
        impact: NO_ACCESS,
        advice: "Give every broker the same remote-store, and check that its bucket exists. With file://, mount the same folder on every host.",
    },
    Cause {
        applies: |store| store.condition() == StoreCondition::NoStore && store.is_needed,
        id: FindingId::TierWrongStore,
        severity: Severity::Critical,
        summary: "the cluster uses a remote store, but remote-store is not set on",
        impact: NO_ACCESS,
        advice: "Give every broker the same remote-store, and restart the changed brokers one at a time.",
    },
    Cause {
        applies: |store| store.condition() == StoreCondition::Slow,
        id: FindingId::TierSlow,
        severity: Severity::Warning,
        summary: "the remote store is slow for",
        impact: "uploads and reads of old records take longer; producers do not wait for the store",
        advice: "Check the store's load and request limits, and the network that leads to it.",
    },
    Cause {
        applies: |store| store.stalled_partitions > 0,
        id: FindingId::TierStalled,
        severity: Severity::Warning,
        summary: "uploads are overdue on",
        impact: NO_UPLOADS,
        advice: "Resolve the error, if there is one. Otherwise raise remote-upload-bytes-per-second or add bandwidth.",
    },
];

fn stores(snapshot: &Snapshot) -> impl Iterator<Item = (u32, &StoreReport)> {
    snapshot.health_reports().filter_map(|(id, health)| Some((id, health.store.as_ref()?)))
}

fn evidence(id: u32, store: &StoreReport) -> String {
    let lag = (store.stalled_partitions > 0).then(|| {
        let partitions = counted(store.stalled_partitions.into(), "partition");
        format!("uploads of {partitions} are up to {} late", duration(store.upload_lag_ms))
    });
    let error = [&store.detail, &store.upload_error].into_iter().find(|error| !error.is_empty());
    format!("broker {id}: {}", lag.into_iter().chain(error.cloned()).collect::<Vec<_>>().join("; "))
}

pub(super) fn conditions(snapshot: &Snapshot) -> Vec<Finding> {
    let mut remaining = stores(snapshot).collect::<Vec<_>>();
    let mut findings = Vec::new();
    for cause in CAUSES {
        let affected: Vec<_> = remaining.extract_if(.., |(_, store)| (cause.applies)(store)).collect();
        let brokers: Vec<u32> = affected.iter().map(|(id, _)| *id).collect();
        if !brokers.is_empty() {
            let finding = Finding::new(cause.id, format!("{} {}", cause.summary, broker_list(&brokers)))
                .severity(cause.severity)
                .brokers(brokers)
                .evidence(affected.iter().map(|(id, store)| evidence(*id, store)));
            findings.push(finding.impact(cause.impact).remedy(cause.advice, STATUS));
        }
    }
    findings
}

pub(super) fn corrupt_objects(snapshot: &Snapshot) -> Vec<Finding> {
    // Every object is missing from the wrong store.
    let stores = stores(snapshot).filter(|(_, store)| store.condition() != StoreCondition::WrongStore);
    let objects: Vec<_> =
        stores.flat_map(|(id, store)| store.corrupt_objects.iter().map(move |object| (id, object))).collect();
    if objects.is_empty() {
        return Vec::new();
    }
    let finding = Finding::new(FindingId::TierCorrupt, "objects in the remote store are corrupt or missing")
        .brokers(objects.iter().map(|(id, _)| *id))
        .evidence(objects.iter().map(|(id, object)| format!("broker {id}: {object}")))
        .impact("consumers wait at these records, and a restore cannot use them, unless the object is a manifest or page with an intact second copy")
        .remedy(
            "Brokers upload what a replica still has. List the rest with `cairn tier verify`, and put the objects back from the bucket's versions or a copy.",
            STATUS,
        );
    vec![finding]
}

fn unfinished_restore() -> Finding {
    Finding::new(FindingId::TierNotAdopted, "the restore of this cluster has not finished")
        .evidence(["`cairn cluster restore` has topics left to create or to download".to_owned()])
        .impact("topics and group offsets are missing or unavailable")
        .remedy("Resolve any other findings. If the restore was interrupted, repeat its command.", STATUS)
}

pub(super) fn adoption(snapshot: &Snapshot) -> Vec<Finding> {
    let newest = snapshot.newest_report().map(|report| report.broker_id);
    let store = stores(snapshot).max_by_key(|(id, _)| Some(*id) == newest);
    let (origin, severity, impact) = match store.map(|(_, store)| store.adoption()) {
        Some(PendingAdoption::Restoring) => return vec![unfinished_restore()],
        Some(PendingAdoption::Recovered) => ("recover", Severity::Warning, NO_UPLOADS),
        Some(PendingAdoption::Restored) => (
            "restore",
            Severity::Info,
            "retention deletes no object of the source, and a running source may delete objects that this cluster uses",
        ),
        _ => return Vec::new(),
    };
    let finding = Finding::new(FindingId::TierNotAdopted, "the cluster has not adopted its objects in the remote store")
        .severity(severity)
        .evidence([format!("its metadata comes from `cairn cluster {origin}`")])
        .impact(impact)
        .remedy("Run `cairn tier adopt` if this cluster replaces the original permanently. Never run it on a test copy.", STATUS);
    vec![finding]
}

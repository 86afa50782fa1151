//! The rule for a backup that is missing, stale or older than its limit.

use crate::{
    finding::{Finding, FindingId},
    snapshot::Snapshot,
};
use cairn_proto::v1::{PendingAdoption, StoreCondition, StoreReport};

/// Whether another finding already says that nothing reaches the store, and why.
fn has_known_cause(store: &StoreReport) -> bool {
    use StoreCondition::{Denied, Down, Full, NotOwner, WrongStore};
    matches!(store.condition(), Denied | Down | Full | NotOwner | WrongStore)
        || matches!(store.adoption(), PendingAdoption::Recovered | PendingAdoption::Restoring)
}

pub(super) fn stale(snapshot: &Snapshot) -> Vec<Finding> {
    let stores = snapshot.health_reports().filter_map(|(id, health)| Some((id, health.store.as_ref()?)));
    let is_reported = |store: &StoreReport| {
        store.exceeds_backup_age || !(store.backup_problem.is_empty() || has_known_cause(store))
    };
    let affected: Vec<_> = stores.filter(|(_, store)| is_reported(store)).collect();
    if affected.is_empty() {
        return Vec::new();
    }
    let summary = match affected.iter().any(|(_, store)| store.exceeds_backup_age) {
        true => "the backup is older than remote-backup-age-max-ms",
        false => "the remote store has no current backup of the metadata",
    };
    let finding = Finding::new(FindingId::TierBackupStale, summary)
        .brokers(affected.iter().map(|(id, _)| *id))
        .evidence(affected.iter().map(|(id, store)| format!("broker {id}: {}", store.backup_problem)))
        .impact("a restore would lose everything since the last backup, and is impossible without one")
        .remedy(
            "Resolve the error, or any other finding about the store. Brokers must be able to list, read and write its objects.",
            "cairn tier status",
        );
    vec![finding]
}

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
    let reported = snapshot.brokers.iter().filter_map(|(id, broker)| {
        let backup = broker.backup.as_ref()?;
        let store = broker.health.as_ref().and_then(|health| health.store.as_ref());
        let is_explained = backup.problem.is_empty() || store.is_some_and(has_known_cause);
        (backup.exceeds_age_limit || !is_explained).then_some((*id, backup))
    });
    let affected: Vec<_> = reported.collect();
    if affected.is_empty() {
        return Vec::new();
    }
    let summary = match affected.iter().any(|(_, backup)| backup.exceeds_age_limit) {
        true => "the backup is older than remote-backup-age-max-ms",
        false => "the remote store has no current backup of the metadata",
    };
    let finding = Finding::new(FindingId::TierBackupStale, summary)
        .brokers(affected.iter().map(|(id, _)| *id))
        .evidence(affected.iter().map(|(id, backup)| format!("broker {id}: {}", backup.problem)))
        .impact("a restore would lose everything since the last backup, and is impossible without one")
        .remedy(
            "Resolve the error, or any other finding about the store. Brokers must be able to list, read and write its objects.",
            "cairn tier status",
        );
    vec![finding]
}

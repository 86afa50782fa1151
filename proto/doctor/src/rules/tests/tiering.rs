//! The rules for the remote store.

use super::*;
use v1::{PendingAdoption, StoreCondition};

impl Snapshot {
    fn store(&mut self, id: u32) -> &mut v1::StoreReport {
        self.health(id).store.get_or_insert_default()
    }
}

#[test]
fn store_fault_is_one_finding_that_includes_the_upload_lag() {
    for (condition, id, word) in [
        (StoreCondition::Down, "tier-stalled", "down"),
        (StoreCondition::Full, "tier-stalled", "full"),
        (StoreCondition::Denied, "tier-stalled", "denies"),
        (StoreCondition::Ok, "tier-stalled", "overdue"),
        (StoreCondition::Slow, "tier-slow", "slow"),
        (StoreCondition::WrongStore, "tier-wrong-store", "marker"),
        (StoreCondition::NotOwner, "tier-not-owner", "read-only"),
    ] {
        let findings = check(&[&format!("{id} 1 3")], |cluster| {
            for broker in [1, 3] {
                let store = cluster.store(broker);
                store.set_condition(condition);
                store.stalled_partitions = 2;
                store.upload_lag_ms = 90_000;
                store.upload_error = "why".into();
            }
        });
        assert!(findings[0].summary.contains(word), "{findings:?}");
        assert_eq!(findings[0].evidence[1], "broker 3: uploads of 2 partitions are up to 1m 30s late; why");
    }
}

#[test]
fn stale_backup_is_reported_unless_a_fault_explains_it_and_no_limit_is_exceeded() {
    for (condition, exceeds_limit, expected) in [
        (StoreCondition::StaleBackup, false, &["tier-backup-stale 2"][..]),
        (StoreCondition::Down, false, &["tier-stalled 2"][..]),
        (StoreCondition::Down, true, &["tier-stalled 2", "tier-backup-stale 2"][..]),
    ] {
        check(expected, |cluster| {
            cluster.store(2).set_condition(condition);
            let backup = cluster.brokers.get_mut(&2).unwrap().backup.get_or_insert_default();
            backup.problem = "why".into();
            backup.exceeds_age_limit = exceeds_limit;
        });
    }
}

#[test]
fn broker_needs_a_store_only_if_the_cluster_uses_one() {
    for (is_needed, expected) in [(false, &[][..]), (true, &["tier-wrong-store 2"][..])] {
        check(expected, |cluster| {
            cluster.store(2).set_condition(StoreCondition::NoStore);
            cluster.store(2).is_needed = is_needed;
        });
    }
}

#[test]
fn only_a_wrong_store_hides_corrupt_objects() {
    for (condition, expected) in [
        (StoreCondition::Full, &["tier-corrupt 2", "tier-stalled 2"][..]),
        (StoreCondition::WrongStore, &["tier-wrong-store 2"][..]),
    ] {
        check(expected, |cluster| {
            cluster.store(2).set_condition(condition);
            cluster.store(2).corrupt_objects.push("a.log".into());
        });
    }
}

#[test]
fn pending_adoption_is_a_warning_only_if_it_stops_uploads() {
    for (adoption, severity) in [(PendingAdoption::Recovered, "warning"), (PendingAdoption::Restored, "info")]
    {
        let findings = check(&["tier-not-adopted"], |cluster| cluster.store(1).set_adoption(adoption));
        assert_eq!(findings[0].severity.name(), severity);
    }
}

#[test]
fn only_the_local_retention_of_a_tiered_topic_must_fit_the_disk() {
    for (local_bytes, expected) in [(30 << 30, &[][..]), (40 << 30, &["retention-exceeds-disk 1 2 3"][..])] {
        let findings = check(expected, |cluster| {
            cluster.each_report(|report| report.topics[0].retention_bytes = Some(1 << 50));
            let name = cluster.newest_report().unwrap().topics[0].name.clone();
            cluster
                .health(1)
                .local_retention
                .insert(name, v1::LocalRetention { ms: None, bytes: Some(local_bytes) });
        });
        assert!(findings.iter().all(|finding| finding.advice.contains("local.retention.bytes")));
    }
}

#[test]
fn advice_for_a_low_disk_keeps_tiered_records() {
    for is_needed in [false, true] {
        let findings = check(&["disk-low 2"], |cluster| {
            cluster.report(2).disk.as_mut().unwrap().free_bytes = 1 << 29;
            cluster.store(2).set_condition(StoreCondition::Ok);
            cluster.store(2).is_needed = is_needed;
        });
        assert_eq!(findings[0].advice.contains("local.retention.bytes"), is_needed);
    }
}

//! Backs up constructed states, and restores them on new clusters.

use super::*;
use crate::{
    TieringChange,
    apply::tiering::tests::{
        COMPACT, ON, assert_survives_snapshot, commit, named, offsets, recover, tiered, with_store,
    },
    testing::{Cluster, map, partition, topic_id, uuid},
};
use cairn_access::{
    Acl, AclMode, Credential, Mechanism, Operation, Pattern, QuotaEntity, QuotaKey, QuotaValue,
};
use cairn_base::{ids::LeaderEpoch, levels::FeatureLevel};

fn user(name: &str, key: u8) -> Command {
    let salt = vec![1];
    let stored_key = vec![key];
    let server_key = vec![key];
    let set = vec![Credential {
        mechanism: Mechanism::ScramSha256,
        iterations: 4096,
        salt,
        stored_key,
        server_key,
    }];
    Command::AlterSecurity(SecurityChange::AlterUser { name: name.into(), set, remove: Vec::new() })
}

/// A cluster with a tiered topic (1), the offsets topic (2), and one entry of everything else that a backup holds.
fn source() -> Cluster {
    let mut cluster = tiered();
    let acls = vec![Acl::allow("User:app", Operation::Read, Pattern::topic("t"))];
    let values = [(QuotaKey::RequestPercentage, QuotaValue::new(5.0).ok())].into();
    let session = map(&[("consumer.session.timeout.ms", "60000")]);
    for command in [
        named(2, "__consumer_offsets", &[COMPACT]),
        named(3, "__transaction_state", &[COMPACT]),
        user("admin", 1),
        user("app", 1),
        Command::AlterSecurity(SecurityChange::CreateAcls(acls)),
        Command::AlterSecurity(SecurityChange::SetAclMode(AclMode::Enforce)),
        Command::AlterSecurity(SecurityChange::AlterQuotas { entity: QuotaEntity::user("app"), values }),
        Command::AlterGroup { group: "g".into(), set: session, reset: Vec::new() },
    ] {
        cluster.apply(command).unwrap();
    }
    for broker in 1..=3 {
        let epoch = cluster.epoch(broker);
        let values = map(&[("retention.ms", "-1")]);
        let broker = cairn_base::ids::BrokerId(broker);
        cluster.apply(Command::ReportTopicDefaults { broker, epoch, values }).unwrap();
    }
    for topic in [1, 2] {
        cluster.apply(commit(&cluster, topic, 3..10)).unwrap();
    }
    cluster
}

fn target(id: u128) -> Cluster {
    let mut cluster = with_store(1);
    cluster.state.cluster = Some(ClusterId(uuid(id)));
    cluster
}

/// Applies at most `limit` commands of a restore, and returns whether it is complete.
fn restore(target: &mut Cluster, backup: &Backup, limit: usize) -> bool {
    let mut commands = vec![backup.begin_command("name", false)];
    commands.extend(backup.settings_commands(&target.state));
    for mut topic in backup.topics.clone() {
        topic.partitions.iter_mut().for_each(|partition| partition.leader_epoch.0 += 100);
        commands.extend(topic.into_commands());
    }
    commands.push(Command::Restore(RestoreStep::End));
    for command in commands.iter().take(limit) {
        let encoded = command.encode(FeatureLevel::LATEST);
        assert!(encoded.len() < 2 << 20);
        target.apply(Command::decode(&encoded).unwrap()).unwrap();
    }
    commands.len() <= limit
}

#[test]
fn any_corrupt_byte_or_truncation_is_detected() {
    let backup = Backup::of(&source().state).unwrap();
    let object = backup.encode();
    assert_eq!(Backup::decode(&object), Ok(backup));
    for position in 0..object.len() {
        let mut corrupt = object.clone();
        corrupt[position] ^= 1;
        for bytes in [&corrupt[..], &object[..position]] {
            assert!(matches!(Backup::decode(bytes), Err(BackupDecodeError::Corrupt(_))), "{position}");
        }
    }
}

#[test]
fn each_level_keeps_its_format() {
    for (level, format) in [(3, 1), (4, 2), (5, 3)] {
        let backup = Backup { feature_level: FeatureLevel(level), ..Backup::of(&source().state).unwrap() };
        let object = backup.encode();
        assert_eq!(object[12..16], [0, 0, 0, format]);
        assert_eq!(String::from_utf8_lossy(&object).contains("feature_level"), level > 3);
        assert_eq!(Backup::decode(&object), Ok(backup));
    }
}

#[test]
fn either_cluster_turns_on_the_backup_of_every_topic() {
    for is_set_on_source in [true, false] {
        let mut source = source();
        let mut target = target(8);
        let all =
            Command::AlterTopicDefaults { set: map(&[(REMOTE_BACKUP_ENABLE, "true")]), reset: Vec::new() };
        (if is_set_on_source { &mut source } else { &mut target }).apply(all).unwrap();
        assert!(restore(&mut target, &Backup::of(&source.state).unwrap(), usize::MAX));
        assert_eq!(target.state.topic_defaults.cluster[REMOTE_BACKUP_ENABLE], "true");
    }
}

#[test]
fn backup_lacks_the_first_login_secret_which_stays() {
    let secret = |text: &str| crate::ClusterSecret(text.into());
    let mut source = source();
    for text in ["hunter2", "later"] {
        source.apply(Command::AlterSecurity(SecurityChange::CreateLoginSecret(secret(text)))).unwrap();
    }
    assert_eq!(source.state.security.login_secret, Some(secret("hunter2")));
    assert!(!String::from_utf8_lossy(&Backup::of(&source.state).unwrap().encode()).contains("hunter2"));
}

#[test]
fn restore_carries_the_secret_and_the_removed_acls() {
    let secret = crate::ClusterSecret("hunter2".into());
    let mut source = source();
    source.apply(Command::AlterSecurity(SecurityChange::CreateSecret(secret.clone()))).unwrap();
    let acls = vec![Acl::allow("User:former", Operation::Write, Pattern::topic("t"))];
    for change in [SecurityChange::CreateAcls(acls.clone()), SecurityChange::DeleteAcls(acls.clone())] {
        source.apply(Command::AlterSecurity(change)).unwrap();
    }
    let backup = Backup::decode(&Backup::of(&source.state).unwrap().encode()).unwrap();
    let mut target = target(8);
    assert!(restore(&mut target, &backup, usize::MAX));
    assert_eq!(target.state.security.secret, Some(secret));
    assert_eq!(Vec::from_iter(target.state.security.removed_acls.removals()), [&acls]);
}

#[test]
fn restore_can_be_resumed_after_every_command() {
    let source = source().state;
    let mut target = target(8);
    let short = Command::AlterTopicDefaults { set: map(&[("retention.bytes", "1")]), reset: Vec::new() };
    for command in [user("admin", 2), named(9, "__consumer_offsets", &[COMPACT]), short] {
        target.apply(command).unwrap();
    }
    let backup = Backup::of(&source).unwrap();
    let mut limit = 1;
    while !restore(&mut target, &backup, limit) {
        assert!(target.create(5, &[], 1).unwrap_err().to_string().contains("being restored"));
        assert_eq!(Backup::of(&target.state), None);
        assert_survives_snapshot(&target.state);
        limit += 1;
    }
    let state = &target.state;
    let security = &target.state.security;
    assert!(state.topics.keys().eq(&[topic_id(1), topic_id(2)]));
    assert_eq!(state.tiering.pointers, source.tiering.pointers);
    assert_eq!(state.topics[&topic_id(1)].config(), source.topics[&topic_id(1)].config());
    assert_eq!((target.record(1, 1).leader_epoch, target.record(1, 1).replicas.len()), (LeaderEpoch(100), 1));
    assert_eq!(state.group_configs, source.group_configs);
    assert_eq!((&security.acls, &security.quotas), (&source.security.acls, &source.security.quotas));
    assert_eq!(["admin", "app"].map(|name| security.users[name].credentials[0].stored_key[0]), [2, 1]);
    assert_eq!(security.acl_mode, AclMode::default());
}

#[test]
fn compacted_partition_keeps_its_backup_until_the_current_leader_has_downloaded_it() {
    let mut target = target(8);
    restore(&mut target, &Backup::of(&source().state).unwrap(), usize::MAX);
    for (epoch, changes, expected) in [(99, 0, 3..10), (100, 1, 3..11)] {
        let before = target.state.tiering.clone();
        let step = RestoreStep::Downloaded(vec![(partition(2, 0), LeaderEpoch(epoch))]);
        target.apply(Command::Restore(step)).unwrap();
        assert_eq!(target.state.tiering.changed_since(&before).count(), changes);
        target.apply(commit(&target, 2, 3..11)).unwrap();
        assert_eq!(offsets(&target, 2), Some(expected));
    }
}

#[test]
fn restore_needs_another_cluster_without_topics() {
    let begin = Backup::of(&source().state).unwrap().begin_command("name", false);
    let mut used = target(8);
    used.create_on(5, &[ON], &[1]);
    for (cluster, expected) in [(used, "empty cluster"), (with_store(1), "comes from this cluster")] {
        assert!(cluster.state.check(&begin).unwrap_err().to_string().contains(expected));
    }
}

#[test]
fn large_topic_is_restored_in_several_commands() {
    let mut backup = Backup::of(&source().state).unwrap();
    let mut target = target(8);
    backup.topics[0].partitions = vec![backup.topics[0].partitions[0]; 4001];
    restore(&mut target, &backup, usize::MAX);
    assert_eq!(target.state.tiering.pointers_of(topic_id(1)).count(), 4001);
    assert_eq!(target.record(1, 4000).leader_epoch, LeaderEpoch(100));
}

#[test]
fn chain_of_restores_borrows_all_objects_and_reuses_no_producer_id() {
    let mut cluster = source();
    for id in [8, 9] {
        let backup = Backup::of(&cluster.state).unwrap();
        cluster = target(id);
        restore(&mut cluster, &backup, usize::MAX);
    }
    let owned =
        |cluster: &Cluster| [7, 8, 9].map(|id| cluster.state.may_delete_objects_of(ClusterId(uuid(id))));
    assert_eq!(owned(&cluster), [false, false, true]);
    cluster.apply(Command::AlterTiering(TieringChange::Adopt)).unwrap();
    assert_eq!((owned(&cluster), cluster.state.next_producer), ([true; 3], ProducerId(2 << 40)));
    recover(&mut cluster);
    assert_eq!((owned(&cluster), cluster.state.next_producer), ([false; 3], ProducerId(3 << 40)));
}

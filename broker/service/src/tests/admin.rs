//! Tests [`Admin`](crate::Admin).

use super::{
    fixture::{BROKER, Fixture},
    permissions::{call, cluster, group, is_denial, topic},
    requests::{MISSING, OPEN, SECRET, new_topic, set},
};
use crate::{
    Consent, Context, ElectionError, LogDirError, NewPartitions, NewTopic, Placement, Reassignment,
    TopicChange, TopicError, UncleanElection,
    admin::{security::ChangeMode::Guarded, validation::ProposedChange},
    restore::BackupRequest,
};
use cairn_access::{
    Acl, AclFilter, EntityName,
    Operation::{Alter, AlterConfigs, Create, Delete, Describe, DescribeConfigs, Read, Write},
    Pattern, QuotaEntity, QuotaKey,
};
use cairn_base::ids::{BrokerId, PartitionIndex};
use cairn_metadata::{
    DeletionRule, Rejection, SecurityChange, group_config::DEAD_LETTER_TOPIC,
    topic_config::DEAD_LETTERS_ENABLE,
};
use cairn_proto::internal_v1::{DeletionQueries, DeletionQuery, deletion_query::Rule};
use cairn_replication::FetchError;
use cairn_tier::restore::TopicContents;
use std::{collections::BTreeMap, path::Path};
use tokio::sync::watch;

const OTHER_BROKER: BrokerId = BrokerId(2);

fn change(name: &str, partitions: Option<u32>, retention_ms: Option<&str>) -> TopicChange {
    TopicChange {
        name: name.into(),
        partitions,
        assignment: Vec::new(),
        set: BTreeMap::from_iter(retention_ms.map(|value| ("retention.ms".into(), value.into()))),
        reset: Vec::new(),
        consent: Consent::Withheld,
        validate_only: false,
    }
}

fn reassignment(topic: &str, to: BrokerId) -> Reassignment {
    let to = Placement::Explicit([to].into_iter().collect());
    Reassignment { topic: topic.into(), partition: PartitionIndex(0), to }
}

#[tokio::test]
async fn calls_on_topics_need_their_permissions() {
    let broker = Fixture::start().await;
    let admin = broker.admin();
    let grow = NewPartitions { name: OPEN.into(), total: 3, assignment: Vec::new(), validate_only: false };
    let secret = broker.partition(SECRET, 0).topic;
    let other = admin.create_topic(&broker.root, new_topic("other")).await.unwrap().topic;
    let calls = vec![
        call(&[topic(Create, "a")], async |user| admin.create_topic(user, new_topic("a")).await),
        call(&[cluster(Create)], async |user| admin.create_topic(user, new_topic("b")).await),
        call(&[topic(Describe, "c"), topic(Create, "c")], async |user| {
            admin.find_or_create_topic(user, "c").await
        }),
        call(&[topic(Describe, OPEN)], async |user| admin.find_or_create_topic(user, OPEN).await),
        call(&[topic(Describe, OPEN)], async |user| admin.describe_topic(user, OPEN).await),
        call(&[topic(Alter, OPEN)], async |user| admin.add_partitions(user, grow.clone()).await),
        call(&[topic(Alter, OPEN)], async |user| admin.alter_topic(user, change(OPEN, Some(4), None)).await),
        call(&[topic(AlterConfigs, OPEN)], async |user| {
            admin.alter_topic(user, change(OPEN, None, Some("-1"))).await
        }),
        call(&[topic(Alter, OPEN), topic(AlterConfigs, OPEN)], async |user| {
            admin.alter_topic(user, change(OPEN, Some(5), Some("3600000"))).await
        }),
        call(&[topic(Delete, OPEN), topic(Describe, OPEN)], async |user| {
            admin.delete_topic(user, OPEN).await
        }),
        call(&[cluster(Delete)], async |user| admin.delete_topic(user, "a").await),
        call(&[topic(Delete, SECRET)], async |user| admin.delete_topic_by_id(user, secret).await),
        call(&[cluster(Delete)], async |user| admin.delete_topic_by_id(user, other).await),
    ];
    broker.check_permissions(calls).await;
    broker.stop().await;
}

#[tokio::test]
async fn calls_on_settings_need_their_permissions() {
    let broker = Fixture::start().await;
    let admin = broker.admin();
    let configs = [(DEAD_LETTERS_ENABLE.into(), "true".into())].into();
    admin.create_topic(&broker.root, NewTopic { configs, ..new_topic("dead") }).await.unwrap();
    let retention = |ms| set("retention.ms", ms);
    let describe = [cluster(DescribeConfigs)];
    let alter = [cluster(AlterConfigs)];
    let calls = vec![
        call(&[topic(DescribeConfigs, OPEN)], async |user| admin.describe_topic_configs(user, OPEN)),
        call(&[topic(AlterConfigs, OPEN)], async |user| {
            admin.alter_topic_configs(user, OPEN, retention("-1"), false).await
        }),
        call(&[group(DescribeConfigs, "g")], async |user| admin.describe_group_configs(user, "g")),
        call(&[group(AlterConfigs, "g"), topic(Write, "dead")], async |user| {
            admin.alter_group_configs(user, "g", set(DEAD_LETTER_TOPIC.name, "dead"), false).await
        }),
        call(&describe, async |user| admin.describe_broker_configs(user)),
        call(&describe, async |user| admin.describe_cluster_configs(user)),
        call(&describe, async |user| admin.describe_topic_defaults(user)),
        call(&describe, async |user| admin.throttle_rates(user)),
        call(&alter, async |user| admin.alter_broker_configs(user, retention("3600000"), false).await),
        call(&alter, async |user| admin.alter_cluster_configs(user, retention("7200000"), false).await),
        call(&alter, async |user| {
            admin.alter_topic_defaults(user, retention("-1"), Consent::Withheld, false).await
        }),
    ];
    broker.check_permissions(calls).await;
    broker.stop().await;
}

#[tokio::test]
async fn calls_on_users_need_their_permissions() {
    let broker = Fixture::start().await;
    let admin = broker.admin();
    let create = SecurityChange::CreateAcls(vec![Acl::allow("User:ann", Read, Pattern::topic(OPEN))]);
    let mut filter = AclFilter::default();
    filter.principal = Some("User:ann".into());
    let filters = [filter];
    let mut entity = QuotaEntity::default();
    entity.user = Some(EntityName::Default);
    let quota =
        SecurityChange::AlterQuotas { entity, values: [(QuotaKey::ControllerMutationRate, None)].into() };
    let alter = [cluster(Alter)];
    let calls = vec![
        call(&[cluster(Describe)], async |user| admin.describe_security(user, Describe)),
        call(&[cluster(DescribeConfigs)], async |user| admin.describe_security(user, DescribeConfigs)),
        call(&alter, async |user| admin.set_password(user, "ann".into(), "password".into(), true).await),
        call(&alter, async |user| admin.alter_security(user, create.clone(), Guarded).await),
        call(&alter, async |user| admin.delete_acls(user, &filters, Guarded).await),
        call(&alter, async |user| admin.delete_user(user, "ann".into(), Guarded).await),
        call(&[cluster(AlterConfigs)], async |user| admin.alter_security(user, quota.clone(), Guarded).await),
    ];
    broker.check_permissions(calls).await;
    broker.stop().await;
}

#[tokio::test]
async fn calls_on_the_cluster_need_their_permissions() {
    let broker = Fixture::start().await;
    let admin = broker.admin();
    let election = UncleanElection {
        topic: OPEN.into(),
        partition: PartitionIndex(0),
        replica: BROKER,
        partition_epoch: Default::default(),
        accept_data_loss: true,
    };
    let backup = |user: &Context, request| {
        let progress = watch::Sender::new(Default::default());
        admin.start_backup_call(user, request, progress).map(drop).map_err(|error| error.to_string())
    };
    let verify = || BackupRequest::Verify { topics: Vec::new(), quick: true };
    let restore = || BackupRequest::Restore {
        source: String::new(),
        dry_run: false,
        accept_data_loss: false,
        keep_expired: false,
    };
    let describe = [cluster(Describe)];
    let alter = [cluster(Alter)];
    let calls = vec![
        call(&describe, async |user| admin.quorum(user)),
        call(&describe, async |user| admin.reassignments(user, "")),
        call(&describe, async |user| admin.directory_size(user, |_, _| true).await),
        call(&describe, async |user| admin.directory_sizes(user, |_, _| true).await),
        call(&describe, async |user| admin.describe_balancer(user).await),
        call(&describe, async |user| admin.plan_rebalance(user).await),
        call(&alter, async |user| admin.cluster(user)),
        call(&alter, async |user| admin.check_log_dirs(user, Vec::new()).await),
        call(&alter, async |user| admin.reassign(user, vec![reassignment(OPEN, BROKER)]).await),
        call(&alter, async |user| admin.elect_preferred(user, Vec::new()).await),
        call(&alter, async |user| admin.alter_balancer(user, Some(false), None).await),
        call(&alter, async |user| admin.rebalance(user, false).await),
        call(&alter, async |user| admin.rebalance(user, true).await),
        call(&alter, async |user| admin.elect_unclean(user, &election).await).may_fail(),
        call(&alter, async |user| admin.change_voters(user, OTHER_BROKER, true).await).may_fail(),
        call(&alter, async |user| admin.drain(user, OTHER_BROKER, true).await).may_fail(),
        call(&alter, async |user| admin.demote(user, OTHER_BROKER, false).await).may_fail(),
        call(&alter, async |user| admin.remove_broker(user, OTHER_BROKER).await).may_fail(),
        call(&alter, async |user| admin.decommission_broker(user, OTHER_BROKER).await).may_fail(),
        call(&describe, async |user| backup(user, BackupRequest::List)).may_fail(),
        call(&alter, async |user| backup(user, verify())).may_fail(),
        call(&[cluster(Alter), cluster(AlterConfigs)], async |user| backup(user, restore())).may_fail(),
    ];
    broker.check_permissions(calls).await;
    broker.stop().await;
}

#[tokio::test]
async fn lists_omit_hidden_topics_and_groups() {
    let broker = Fixture::start().await;
    let admin = broker.admin();
    for name in ["hidden", "other"] {
        admin.create_topic(&broker.root, new_topic(name)).await.unwrap();
        admin
            .alter_group_configs(&broker.root, name, set("share.delivery.count.limit", "3"), false)
            .await
            .unwrap();
    }
    let user = broker
        .user(&[topic(Describe, OPEN), topic(Describe, "other"), group(DescribeConfigs, "other")])
        .await;
    // A hidden topic counts neither toward the limit nor as a further page.
    for (after, name, has_more) in [("", OPEN, true), (OPEN, "other", false)] {
        let (page, more) = admin.list_topics(&user, after, 1).unwrap();
        assert_eq!(Vec::from_iter(page.iter().map(|topic| topic.name.as_str())), [name]);
        assert_eq!(more, has_more, "after {after:?}");
    }
    let (configured, has_hidden) = admin.list_group_configs(&user).unwrap();
    assert_eq!(Vec::from_iter(configured.into_iter().map(|(group, _)| group)), ["other"]);
    assert!(has_hidden);
    broker.stop().await;
}

#[tokio::test]
async fn reports_name_only_visible_topics_and_queues() {
    let broker = Fixture::start().await;
    let admin = broker.admin();
    let open = broker.partition(OPEN, 0);
    let secret = broker.partition(SECRET, 0);
    broker.append(open, &["a"]).await;
    broker.append(secret, &["a"]).await;
    let user = broker.user(&[cluster(AlterConfigs), topic(Describe, OPEN), group(Describe, "jobs")]).await;

    let deletions =
        admin.alter_topic_defaults(&user, set("retention.bytes", "1"), Consent::Withheld, true).await;
    let mut named = Vec::from_iter(deletions.unwrap().into_iter().map(|deletion| deletion.topic));
    named.sort_by_key(|name| name != OPEN);
    assert_eq!(named, [OPEN, Rejection::HIDDEN_TOPIC]);

    assert_eq!(admin.topic_label(&user, open.topic, None), OPEN);
    assert_eq!(admin.topic_label(&user, secret.topic, None), secret.topic.to_string());

    let contents = [OPEN, SECRET].map(|name| TopicContents {
        name: name.into(),
        accepts_dead_letters: true,
        queues: vec!["jobs".into(), "payroll".into()],
        ..TopicContents::default()
    });
    let notes = admin.restore_notes(&user, contents.into()).join("\n");
    let is_named = ["topic open", "jobs", "topic secret", "payroll"].map(|name| notes.contains(name));
    assert_eq!(is_named, [true, true, false, false], "{notes}");
    broker.stop().await;
}

#[tokio::test]
async fn validation_reports_each_rejected_change_and_applies_none() {
    let broker = Fixture::start().await;
    let user = broker.user(&[topic(Create, "new"), topic(Create, OPEN), topic(Delete, "absent")]).await;
    let changes = vec![
        ProposedChange::CreateTopic(new_topic(OPEN)),
        ProposedChange::CreateTopic(new_topic("new")),
        ProposedChange::DeleteTopic("absent".into()),
        ProposedChange::CreateTopic(new_topic("denied")),
        ProposedChange::AlterTopic(change("other", Some(3), None)),
        ProposedChange::DeleteTopic(SECRET.into()),
        ProposedChange::SetPassword { name: "ann".into(), password: "password".into(), is_new: true },
        ProposedChange::DeleteUser("ann".into()),
        ProposedChange::Security(SecurityChange::CreateAcls(vec![Acl::allow(
            "User:ann",
            Alter,
            Pattern::cluster(),
        )])),
        ProposedChange::AlterGroup("g".into(), set("share.delivery.count.limit", "3")),
    ];
    let before = broker.admin().metadata.image().index;
    let validation = broker.admin().validate_changes(&user, changes).await.unwrap();
    let rejected =
        Vec::from_iter(validation.rejected.iter().map(|(index, error)| (*index, is_denial(error))));
    let expected = [(0, false), (2, false)].into_iter().chain((3..10).map(|index| (index, true)));
    assert_eq!(rejected, Vec::from_iter(expected), "{validation:?}");
    assert!(validation.has_hidden_topics);
    assert_eq!(broker.admin().metadata.image().index, before);
    broker.stop().await;
}

#[tokio::test]
async fn each_partition_of_a_request_has_its_own_result() {
    let broker = Fixture::start().await;
    let admin = broker.admin();
    let root = &broker.root;

    let moves =
        vec![reassignment("absent", BROKER), reassignment(SECRET, OTHER_BROKER), reassignment(OPEN, BROKER)];
    let moved = admin.reassign(root, moves).await.unwrap();
    assert!(
        matches!(moved[..], [Err(TopicError::Unknown { .. }), Err(TopicError::Propose(_)), Ok(_)]),
        "{moved:?}"
    );

    let named = ["absent", OPEN].map(|topic| (topic.to_owned(), PartitionIndex(0)));
    let (returned, elected): (Vec<_>, Vec<_>) =
        admin.elect_preferred(root, named.to_vec()).await.unwrap().into_iter().unzip();
    assert_eq!(returned, named);
    assert!(
        matches!(
            elected[..],
            [Err(ElectionError::Topic(TopicError::Unknown { .. })), Err(ElectionError::NotNeeded)]
        ),
        "{elected:?}"
    );

    let partitions = vec![broker.partition(OPEN, MISSING), broker.partition(OPEN, 0)];
    let producers = admin.describe_producers(root, partitions).await.unwrap();
    assert!(matches!(producers[..], [Err(FetchError::UnknownPartition), Ok(_)]), "{producers:?}");

    let wanted = [(OPEN, Path::new("/absent")), ("absent", broker.path()), (OPEN, broker.path())];
    let wanted = wanted.map(|(topic, path)| (topic.into(), 0, path.into()));
    let checked = admin.check_log_dirs(root, wanted.into()).await.unwrap();
    assert_eq!(checked, [Err(LogDirError::UnknownDirectory), Err(LogDirError::UnknownPartition), Ok(())]);
    broker.stop().await;
}

#[tokio::test]
async fn leader_does_not_count_for_an_epoch_that_it_has_not_reached() {
    let broker = Fixture::start().await;
    let partition = broker.partition(OPEN, 0);
    let epoch = broker.admin().base.image().partition(partition).unwrap().leader_epoch.0;
    assert_eq!(broker.admin().count_deletions(&[(partition, DeletionRule::RemoteOnly)]).await, [Some(0)]);
    let query = |epoch| DeletionQuery {
        topic_id: partition.topic.as_bytes().to_vec().into(),
        rule: Some(Rule::RemoteOnly(true)),
        leader_epoch: Some(epoch),
        ..DeletionQuery::default()
    };
    let queries = vec![query(epoch), query(epoch + 1)];
    let counts = broker.admin().serve_deletion_counts(DeletionQueries { queries }).await.counts;
    assert_eq!(counts.iter().map(|count| count.records).collect::<Vec<_>>(), [Some(0), None]);
    broker.stop().await;
}

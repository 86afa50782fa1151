//! Tests [`Status`](crate::Status), and the [`Monitor`] that reports from it.

use super::{
    fixture::{BROKER, Fixture, TIMEOUT},
    permissions::{call, cluster, group, is_denial, topic},
    requests::{MISSING, OPEN, SECRET, names, new_topic},
};
use crate::{MetadataUpdate, WatchSession, diagnostics::Monitor};
use cairn_access::{
    Operation::{Describe, DescribeConfigs},
    QuotaKey,
};
use cairn_base::ids::{MetadataIndex, Offset};
use cairn_replication::UnreadQuery;

async fn next(watch: &mut WatchSession) -> MetadataUpdate {
    tokio::time::timeout(TIMEOUT, watch.next()).await.unwrap().unwrap()
}

fn topic_names(update: &MetadataUpdate) -> Vec<&str> {
    update.topics.iter().map(|topic| topic.name.as_str()).collect()
}

#[tokio::test]
async fn calls_need_their_permissions() {
    let broker = Fixture::start().await;
    let status = broker.reports();
    let monitor = Monitor::new(&broker);
    let describe = [cluster(Describe)];
    let calls = vec![
        call(&describe, async |user| status.backup_condition(user)),
        call(&describe, async |user| status.backup_report(user)),
        call(&[group(Describe, "g")], async |user| status.share_offsets(user, "g").await),
        call(&describe, async |user| monitor.image(user)),
        call(&describe, async |user| monitor.health(user).await),
        call(&describe, async |user| monitor.last_hour(user)),
        call(&describe, async |user| monitor.disk_activity(user)),
        call(&describe, async |user| monitor.clients(user, None)),
        call(&[cluster(Describe), topic(Describe, OPEN)], async |user| monitor.clients(user, Some(OPEN))),
        call(&[group(Describe, "g")], async |user| monitor.lag_history(user, "g")),
        call(&[topic(Describe, OPEN)], async |user| monitor.topic_groups(user, OPEN)),
    ];
    broker.check_permissions(calls).await;
    broker.stop().await;
}

fn tracked(broker: &Fixture, mut context: crate::Context) -> crate::Context {
    broker.security().track_forwarded_client(&mut context, crate::ListenerKind::Http, b"curl/8.1");
    context
}

#[tokio::test]
async fn list_of_clients_names_only_visible_topics() {
    let broker = Fixture::start().await;
    let monitor = Monitor::new(&broker);
    let operator = broker.user(&[cluster(Describe), topic(Describe, OPEN)]).await;
    let producer = tracked(&broker, broker.root.clone());
    for name in [OPEN, SECRET] {
        producer.tracker.count_produced(broker.partition(name, 0).topic, 100, broker.clock().now());
    }
    let topics = |user, selected| {
        let clients = monitor.clients(user, selected).unwrap().clients;
        Vec::from_iter(clients.into_iter().flat_map(|client| client.produced).map(|usage| usage.topic))
    };
    assert_eq!(topics(&broker.root, None), [OPEN, SECRET]);
    assert_eq!(topics(&operator, None), ["", OPEN]);
    assert_eq!(topics(&operator, Some(OPEN)), [OPEN]);
    assert!(topics(&broker.root, Some("missing")).is_empty());
    broker.stop().await;
}

#[tokio::test]
async fn disk_activity_names_producers_and_only_visible_topics() {
    let broker = Fixture::start().await;
    let monitor = Monitor::new(&broker);
    let operator = tracked(&broker, broker.user(&[cluster(Describe), topic(Describe, OPEN)]).await);
    monitor.mark_disk_traffic();
    broker.append(broker.partition(OPEN, 0), &["a"]).await;
    broker.append(broker.partition(SECRET, 0), &["a", "b", "c"]).await;
    broker.security().charge_bytes(
        &tracked(&broker, broker.root.clone()),
        QuotaKey::ProducerByteRate,
        1 << 20,
    );
    // A consumer's bytes usually come from the page cache.
    broker.security().charge_bytes(&operator, QuotaKey::ConsumerByteRate, 1 << 20);

    for (user, expected) in [(&broker.root, [SECRET, OPEN]), (&operator, ["", OPEN])] {
        let activity = monitor.disk_activity(user).unwrap();
        let topics = Vec::from_iter(activity.directories[0].topics.iter().map(|topic| topic.name.as_str()));
        assert_eq!(topics, expected);
        let clients = Vec::from_iter(activity.clients.iter().map(|client| client.principal.as_str()));
        assert_eq!(clients, [broker.root.principal.name()]);
    }
    broker.stop().await;
}

#[tokio::test]
async fn reports_omit_hidden_topics_and_groups() {
    let broker = Fixture::start().await;
    let status = broker.reports();
    let monitor = Monitor::new(&broker);
    let user = broker.user(&[topic(Describe, OPEN), group(Describe, "g"), group(Describe, "jobs")]).await;
    let operator =
        broker.user(&[cluster(Describe), topic(Describe, OPEN), topic(DescribeConfigs, OPEN)]).await;

    for (user, visible) in [(&user, vec![OPEN]), (&operator, vec![OPEN, SECRET])] {
        let topics = status.availability(user).await.unwrap().topics;
        assert_eq!(Vec::from_iter(topics.into_iter().map(|topic| topic.name)), visible);
    }
    for (user, has_config) in [(&user, false), (&operator, true)] {
        let (shares, _) = monitor.topic_shares(user, BROKER, &[]).unwrap();
        let shares = Vec::from_iter(shares.iter().map(|share| (share.name.as_str(), share.config.is_some())));
        assert_eq!(shares, [(OPEN, has_config)]);
    }
    let tier = status.backup_report(&operator).unwrap().tiering.unwrap();
    assert_eq!(Vec::from_iter(tier.topics.into_iter().map(|topic| topic.name)), [OPEN]);
    assert_eq!(tier.hidden_topics, 1);

    for name in ["g", "hidden"] {
        broker.groups().set_offsets(&broker.root, name, broker.offsets(&[OPEN])).await.unwrap();
    }
    assert_eq!(monitor.topic_groups(&user, OPEN).unwrap(), ["g"]);

    let starts = [OPEN, SECRET].map(|name| (broker.partition(name, 0), Offset::ZERO));
    broker.queues().reset_share_offsets(&broker.root, "jobs", starts.into()).await.unwrap();
    for (user, visible) in [(&user, vec![OPEN]), (&broker.root, vec![OPEN, SECRET])] {
        let offsets = status.share_offsets(user, "jobs").await.unwrap().unwrap();
        assert_eq!(Vec::from_iter(offsets.into_iter().map(|offset| offset.topic)), visible);
    }
    broker.stop().await;
}

#[tokio::test]
async fn watch_of_all_topics_omits_the_changes_of_hidden_ones() {
    let broker = Fixture::start().await;
    let user = broker.user(&[topic(Describe, OPEN), topic(Describe, "new")]).await;
    let mut watch = broker.reports().watch(&user, Vec::new(), MetadataIndex(0)).unwrap();
    assert_eq!(topic_names(&next(&mut watch).await), [OPEN]);

    for name in [OPEN, SECRET] {
        broker.admin().delete_topic(&broker.root, name).await.unwrap();
    }
    for name in ["hidden", "new"] {
        broker.admin().create_topic(&broker.root, new_topic(name)).await.unwrap();
    }
    let update = next(&mut watch).await;
    assert_eq!(topic_names(&update), ["new"]);
    assert_eq!(update.missing, [OPEN]);
    broker.stop().await;
}

#[tokio::test]
async fn watch_reports_denied_and_unknown_topics_beside_the_others() {
    let broker = Fixture::start().await;
    let user = broker.user(&[topic(Describe, OPEN), topic(Describe, "absent")]).await;
    let wanted = [SECRET, OPEN, "absent", "unknown"].map(String::from);
    let update = next(&mut broker.reports().watch(&user, wanted.into(), MetadataIndex(0)).unwrap()).await;
    assert_eq!(topic_names(&update), [OPEN]);
    // A denial does not reveal whether the topic exists.
    assert_eq!(update.missing, ["absent", SECRET, "unknown"]);
    assert!(update.denied.values().all(is_denial), "{:?}", update.denied);
    assert_eq!(Vec::from_iter(update.denied.into_keys()), [SECRET, "unknown"]);
    broker.stop().await;
}

#[tokio::test]
async fn unknown_partition_or_group_does_not_fail_a_measurement_of_lag() {
    let broker = Fixture::start().await;
    let open = broker.partition(OPEN, 0);
    broker.append(open, &["a", "b", "c"]).await;

    let query = |partition| UnreadQuery { partition, offset: Offset(1), known: None };
    let unread =
        broker.reports().unread(vec![query(broker.partition(OPEN, MISSING)), query(open)]).await.unwrap();
    let ends = Vec::from_iter(unread.into_iter().map(|unread| Some(unread?.high_watermark)));
    assert_eq!(ends, [None, Some(Offset(3))]);

    for name in ["g", "other"] {
        broker.groups().set_offsets(&broker.root, name, broker.offsets(&[OPEN])).await.unwrap();
    }
    let stats = broker.reports().measure_lag(names(&["absent", "g"])).await;
    assert_eq!(Vec::from_iter(stats.iter().map(|stats| stats.group.as_str())), ["g"]);
    assert_eq!(
        Vec::from_iter(stats[0].partitions.iter().map(|lag| (lag.partition, lag.records()))),
        [(open, 2)]
    );
    broker.stop().await;
}

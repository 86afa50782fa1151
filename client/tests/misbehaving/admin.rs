//! Connecting and admin calls: errors name the problem and the remedy, and a lost response is not treated as a
//! rejection.

use crate::fake::{FakeBroker, unique_address};
use cairn_client::{
    AdminError, Client, ConnectError, NewTopic, OffsetAt, Record, SettingsChange, TopicAlteration,
};
use cairn_proto::v1::{BrokerStatus, StatusResponse};
use std::time::Duration;

fn closed_port() -> String {
    let listener = std::net::TcpListener::bind(unique_address()).unwrap();
    listener.local_addr().unwrap().to_string()
}

#[tokio::test]
async fn addresses_are_tried_in_order() {
    let broker = FakeBroker::start(&[]);
    let client = Client::connect([closed_port().as_str(), broker.address().as_str()]).await.unwrap();
    assert_eq!(client.admin().cluster_status().await.unwrap().cluster_id, "fake");

    let dead = closed_port();
    let error = Client::connect(dead.clone()).await.unwrap_err();
    assert!(error.retryable() && error.to_string().contains(&dead), "{error}");
    assert!(error.to_string().contains("refused"), "{error}");
    assert_eq!(Client::connect("").await.unwrap_err(), ConnectError::NoAddress);
    assert!(matches!(Client::connect("nohost").await, Err(ConnectError::InvalidAddress { .. })));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wait_for_broker_connects_once_the_broker_starts() {
    let mut broker = FakeBroker::start(&[]);
    let address = broker.address();
    broker.kill();
    let builder = Client::builder(address).wait_for_broker(Duration::from_secs(20));
    let (client, _broker) = tokio::join!(builder.build(), async {
        tokio::time::sleep(Duration::from_millis(100)).await;
        broker.restart();
        broker
    });
    client.unwrap();
}

#[tokio::test]
async fn maximum_durations_do_not_overflow() {
    let broker = FakeBroker::start(&[("t", 1)]);
    let forever = Duration::MAX;
    let builder = Client::builder(broker.address()).wait_for_broker(forever).request_timeout(forever);
    let client = builder.build().await.unwrap();
    let producer = client.producer().delivery_timeout(forever).linger(forever / 2).build().await.unwrap();
    let delivery = producer.send(Record::to("t").value("v")).await.unwrap();
    producer.flush().await.unwrap();
    assert_eq!(delivery.await.unwrap().offset, 0);
    client.consumer().assign_all("t").build().await.unwrap();
}

#[tokio::test]
async fn topics_are_created_listed_page_by_page_and_deleted() {
    let broker = FakeBroker::start(&[]);
    let client = Client::connect(broker.address()).await.unwrap();
    let admin = client.admin();
    for name in ["e", "a", "d", "b", "c"] {
        assert_eq!(admin.create_topic(NewTopic::named(name).partitions(3)).await.unwrap().partitions, 3);
    }
    let names: Vec<String> = admin.list_topics().await.unwrap().into_iter().map(|topic| topic.name).collect();
    assert_eq!(names, ["a", "b", "c", "d", "e"]);
    let exists = admin.create_topic(NewTopic::named("a")).await.unwrap_err();
    assert_eq!(exists, AdminError::TopicExists { topic: "a".to_owned() });
    admin.delete_topic("a").await.unwrap();
    assert!(matches!(admin.delete_topic("a").await, Err(AdminError::UnknownTopic { .. })));
    let offsets = admin.list_offsets("b", &[2, 0], OffsetAt::Latest).await.unwrap();
    assert_eq!(
        offsets.iter().map(|entry| (entry.partition, entry.offset)).collect::<Vec<_>>(),
        [(2, Some(0)), (0, Some(0))]
    );
    assert!(admin.list_offsets("b", &[3], OffsetAt::Latest).await.unwrap_err().to_string().contains("has 3"));
    assert!(admin.list_offsets("a", &[0], OffsetAt::Latest).await.is_err());
    let rejected = admin.alter_topic(TopicAlteration::of("b").config("retention.ms", "x")).await.unwrap_err();
    assert!(rejected.to_string().contains("allowed is"), "{rejected}");
    assert!(admin.create_topic(NewTopic::named("z").partitions(0)).await.is_err(), "0 is not the default");
}

#[tokio::test]
async fn list_offsets_splits_large_requests() {
    let broker = FakeBroker::start(&[("t", 2_500)]);
    {
        let mut state = broker.state.lock();
        let logs = state.topics.get_mut("t").unwrap();
        logs.iter_mut().zip(0..).for_each(|(log, end)| log.end = end);
    }
    let client = Client::connect(broker.address()).await.unwrap();
    let partitions: Vec<u32> = (0..2_500).rev().collect();
    let offsets = client.admin().list_offsets("t", &partitions, OffsetAt::Latest).await.unwrap();
    let actual: Vec<_> = offsets.iter().map(|entry| (entry.partition, entry.offset)).collect();
    let ends: Vec<_> = partitions.iter().map(|end| (*end, Some(i64::from(*end)))).collect();
    assert_eq!(actual, ends);
}

#[tokio::test]
async fn added_partition_is_usable_immediately() {
    let broker = FakeBroker::start(&[("t", 1)]);
    let client = Client::connect(broker.address()).await.unwrap();
    let producer = client.producer().build().await.unwrap();
    producer.send(Record::to("t").value("v")).await.unwrap().await.unwrap();
    // The broker pushes no updates, so the client must refresh.
    broker.state.lock().mute_watches = true;
    let added = async |client: &Client, partition: u32| {
        let alteration = TopicAlteration::of("t").partitions(partition + 1);
        client.admin().alter_topic(alteration).await.unwrap();
        Record::to("t").partition(partition).value("new")
    };
    let record = added(&client, 1).await;
    producer.send(record).await.unwrap().await.unwrap();
    let record = added(&client, 2).await;
    producer.try_send(record).unwrap().await.unwrap();
    added(&client, 3).await;
    assert_eq!(client.consumer().assign_all("t").build().await.unwrap().assignment().len(), 4);

    // The same applies if another client added the partition.
    let other = Client::connect(broker.address()).await.unwrap();
    let record = added(&other, 4).await;
    producer.send(record).await.unwrap().await.unwrap();
    added(&other, 5).await;
    client.consumer().assign("t", [5]).build().await.unwrap();
}

#[tokio::test]
async fn broker_without_grpc_address_is_named_and_not_reported_silent() {
    let broker = FakeBroker::start(&[]);
    let _clock = broker.drive_clock();
    let controller = BrokerStatus { broker_id: 7, ..BrokerStatus::default() };
    broker.state.lock().status =
        StatusResponse { controller: 7, brokers: vec![controller], ..StatusResponse::default() };
    let client = Client::connect(broker.address()).await.unwrap();
    let admin = client.admin();
    assert_eq!(admin.cluster_status().await.unwrap().problems, Vec::<String>::new());
    let changed = admin.add_voter(1).await.unwrap_err().to_string();
    let listed = admin.list_groups().await.unwrap_err().to_string();
    for actual in [changed, listed] {
        assert!(actual.contains("broker 7") && actual.contains("listen-grpc"), "{actual}");
    }
}

#[tokio::test]
async fn describe_topic_reports_unresponsive_leader() {
    let mut brokers = FakeBroker::cluster(2, &[("t", 2)]);
    let _clock = brokers[0].drive_clock();
    brokers[0].move_leader("t", 1, 1);
    let client = Client::connect(brokers[1].address()).await.unwrap();
    let admin = client.admin();
    let problems = async || -> Vec<Vec<String>> {
        let described = admin.describe_topic("t").await.unwrap();
        described.partitions.into_iter().map(|partition| partition.problems).collect()
    };
    assert_eq!(problems().await, [Vec::<String>::new(), Vec::new()]);
    brokers[0].kill();
    let silent = "its leader, broker 0, does not respond: run `cairn cluster status`".to_owned();
    assert_eq!(problems().await, [vec![silent], vec![]]);
}

#[tokio::test]
async fn change_without_response_has_unknown_outcome() {
    let broker = FakeBroker::start(&[("t", 1)]);
    let _clock = broker.drive_clock();
    let client =
        Client::builder(broker.address()).request_timeout(Duration::from_millis(300)).build().await.unwrap();
    let lost = client.admin().delete_records("t", 0, None).await.unwrap_err();
    assert!(matches!(lost, AdminError::OutcomeUnknown { .. }) && !lost.retryable(), "{lost}");
    assert!(
        client.admin().delete_records("t", 0, Some(-5)).await.unwrap_err().to_string().contains("below 0")
    );
    client.close().await;
    assert_eq!(client.admin().list_topics().await.unwrap_err(), AdminError::Closed);
}

/// The fake broker lacks these services, like a broker of an older release.
#[tokio::test]
async fn call_that_the_broker_lacks_asks_for_an_upgrade() {
    let broker = FakeBroker::start(&[("t", 1)]);
    let admin = Client::connect(broker.address()).await.unwrap().admin();
    for error in [
        admin.compare_writers("t", &[], &[]).await.unwrap_err(),
        admin.encrypt_texts(vec![("t".into(), "text".into())]).await.unwrap_err(),
        admin.change_settings(SettingsChange::defaults(&[("retention.ms", "1")], &[])).await.unwrap_err(),
        admin.lineage(None).await.unwrap_err(),
    ] {
        assert!(error.to_string().contains("upgrade the cluster") && !error.retryable(), "{error}");
    }
}

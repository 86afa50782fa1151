//! Tests the client against several brokers that crash, change leaders or stop responding. Sends stay ordered and
//! exactly once, reads resume at their position, and a dead host blocks nothing.

use crate::fake::{FakeBroker, Fault};
use cairn_client::{Client, Delivery, Record, StartAt};
use cairn_proto::v1::ErrorCode;
use std::{net::TcpListener, time::Duration};
use tokio::time::{Instant, timeout};

const TIMEOUT: Duration = Duration::from_secs(20);
/// The delay that the client may add to the cluster's election time.
const FAILOVER_DELAY_MAX: Duration = Duration::from_millis(400);

fn addresses(brokers: &[FakeBroker]) -> String {
    brokers.iter().map(FakeBroker::address).collect::<Vec<_>>().join(",")
}

async fn client(addresses: impl Into<cairn_client::Addresses>) -> Client {
    Client::builder(addresses).request_timeout(Duration::from_secs(5)).build().await.unwrap()
}

fn record(number: usize) -> Record {
    Record::to("t").partition(0).value(number.to_string())
}

async fn assert_delivered(deliveries: Vec<Delivery>) {
    for (number, delivery) in deliveries.into_iter().enumerate() {
        let delivered = timeout(TIMEOUT, delivery).await.expect("every delivery resolves").unwrap();
        assert_eq!(delivered.offset, i64::try_from(number).unwrap());
    }
}

fn texts(count: usize) -> Vec<String> {
    (0..count).map(|number| number.to_string()).collect()
}

#[tokio::test]
async fn sends_stay_ordered_and_unique_across_leader_changes() {
    let mut brokers = FakeBroker::cluster(3, &[("t", 1)]);
    let client = client(addresses(&brokers)).await;
    let producer = client.producer().batch_bytes(1).build().await.unwrap();
    let mut deliveries = Vec::new();
    for number in 0..300 {
        deliveries.push(producer.send(record(number)).await.unwrap());
        match number {
            // The leader crashes with up to five batches in flight, some of them appended.
            100 => {
                brokers[1].queue_faults(&[Fault::None, Fault::AppendAndDisconnect]);
                brokers[0].kill();
                brokers[1].move_leader("t", 0, 1);
            }
            // The leader changes while all brokers are healthy.
            200 => brokers[1].move_leader("t", 0, 2),
            _ => {}
        }
        tokio::task::yield_now().await;
    }
    assert_delivered(deliveries).await;
    assert_eq!(brokers[2].values("t", 0), texts(300));
    client.close().await;
}

#[tokio::test]
async fn routing_update_cancels_backoff() {
    let mut brokers = FakeBroker::cluster(3, &[("t", 1)]);
    let _clock = brokers[0].drive_clock();
    let client = client(addresses(&brokers)).await;
    let producer = client.producer().build().await.unwrap();
    assert_delivered(vec![producer.send(record(0)).await.unwrap()]).await;
    brokers[0].kill();
    let delivery = producer.send(record(1)).await.unwrap();
    // Long enough for the backoff to grow.
    tokio::time::sleep(Duration::from_millis(1500)).await;
    let moved = Instant::now();
    brokers[1].move_leader("t", 0, 2);
    assert_eq!(timeout(TIMEOUT, delivery).await.unwrap().unwrap().offset, 1);
    assert!(moved.elapsed() < FAILOVER_DELAY_MAX, "{:?}", moved.elapsed());
    client.close().await;
}

#[tokio::test]
async fn leader_hint_is_followed_immediately() {
    let brokers = FakeBroker::cluster(2, &[("t", 1)]);
    let _clock = brokers[0].drive_clock();
    let client = client(addresses(&brokers)).await;
    let producer = client.producer().build().await.unwrap();
    assert_delivered(vec![producer.send(record(0)).await.unwrap()]).await;
    let mut consumer = client.consumer().assign("t", [0]).from(StartAt::Beginning).build().await.unwrap();
    assert_eq!(timeout(TIMEOUT, consumer.next_record()).await.unwrap().unwrap().unwrap().offset, 0);
    // The broker pushes no updates, so only the hint names the new leader.
    brokers[0].state.lock().mute_watches = true;
    brokers[0].move_leader("t", 0, 1);
    let moved = Instant::now();
    let delivery = producer.send(record(1)).await.unwrap();
    assert_eq!(timeout(TIMEOUT, delivery).await.unwrap().unwrap().offset, 1);
    assert_eq!(timeout(TIMEOUT, consumer.next_record()).await.unwrap().unwrap().unwrap().offset, 1);
    assert!(moved.elapsed() < FAILOVER_DELAY_MAX, "{:?}", moved.elapsed());
    client.close().await;
}

#[tokio::test]
async fn producer_leaves_silent_leader_after_leader_change() {
    let brokers = FakeBroker::cluster(3, &[("t", 1)]);
    let _clock = brokers[0].drive_clock();
    let client = client(addresses(&brokers)).await;
    let producer = client.producer().build().await.unwrap();
    assert_delivered(vec![producer.send(record(0)).await.unwrap()]).await;
    brokers[0].state.lock().silent.insert(0);
    let delivery = producer.send(record(1)).await.unwrap();
    tokio::time::sleep(Duration::from_millis(50)).await;
    let moved = Instant::now();
    brokers[0].move_leader("t", 0, 1);
    assert_eq!(timeout(TIMEOUT, delivery).await.unwrap().unwrap().offset, 1);
    assert!(moved.elapsed() < FAILOVER_DELAY_MAX, "{:?}", moved.elapsed());
    assert_eq!(brokers[0].values("t", 0), texts(2));
    client.close().await;
}

#[tokio::test]
async fn silent_bootstrap_host_does_not_block_the_client() {
    let brokers = FakeBroker::cluster(2, &[("t", 1)]);
    let _clock = brokers[0].drive_clock();
    // The kernel accepts connections, but nothing ever responds.
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let silent = silent.local_addr().unwrap().to_string();
    let started = Instant::now();
    let client = client(format!("{silent},{}", addresses(&brokers))).await;
    let producer = client.producer().build().await.unwrap();
    assert_delivered(vec![producer.send(record(0)).await.unwrap()]).await;
    assert!(started.elapsed() < Duration::from_secs(2), "{:?}", started.elapsed());
    client.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connection_outlives_runtime_of_first_caller() {
    async fn connect_to_leader(client: Client) {
        client.consumer().assign("t", [0]).build().await.unwrap();
    }
    let brokers = FakeBroker::cluster(2, &[("t", 1)]);
    brokers[0].move_leader("t", 0, 1);
    let client = client(brokers[0].address()).await;
    let thread = std::thread::spawn({
        let client = client.clone();
        move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
            runtime.block_on(connect_to_leader(client));
        }
    });
    tokio::task::block_in_place(|| thread.join()).unwrap();
    connect_to_leader(client.clone()).await;
    client.close().await;
}

#[tokio::test]
async fn consumer_resumes_at_new_leader() {
    let mut brokers = FakeBroker::cluster(3, &[("t", 1)]);
    let client = client(addresses(&brokers)).await;
    let producer = client.producer().build().await.unwrap();
    let mut consumer = client.consumer().assign("t", [0]).from(StartAt::Beginning).build().await.unwrap();
    for number in 0..30 {
        if number % 10 == 5 {
            let old = number / 10;
            let new = number / 10 + 1;
            brokers[old].kill();
            brokers[old].move_leader("t", 0, u32::try_from(new % 3).unwrap());
            if old > 0 {
                brokers[old - 1].restart();
            }
        }
        drop(producer.send(record(number)).await.unwrap());
        let next = timeout(TIMEOUT, consumer.next_record()).await.expect("records arrive");
        assert_eq!(next.unwrap().unwrap().offset, i64::try_from(number).unwrap());
    }
    client.close().await;
}

#[tokio::test]
async fn consumer_reads_in_its_rack_and_falls_back_to_leader() {
    let brokers = FakeBroker::cluster(3, &[("t", 1)]);
    let _clock = brokers[0].drive_clock();
    let client = client(addresses(&brokers)).await;
    let producer = client.producer().build().await.unwrap();
    assert_delivered(vec![producer.send(record(0)).await.unwrap()]).await;
    let consumer = client.consumer().assign("t", [0]).from(StartAt::Beginning).rack("rack-2");
    let mut consumer = consumer.build().await.unwrap();
    assert_eq!(timeout(TIMEOUT, consumer.next_record()).await.unwrap().unwrap().unwrap().offset, 0);
    let served = brokers[0].state.lock().served.clone();
    assert!(served.contains_key(&2), "{served:?}");
    // The follower stops serving the partition.
    brokers[0].state.lock().fetch_fault = Some(cairn_proto::v1::FetchResponse {
        error: ErrorCode::NotLeader.into(),
        ..cairn_proto::v1::FetchResponse::default()
    });
    drop(producer.send(record(1)).await.unwrap());
    assert_eq!(timeout(TIMEOUT, consumer.next_record()).await.unwrap().unwrap().unwrap().offset, 1);
    client.close().await;
}

#[tokio::test]
async fn stale_image_does_not_remove_a_topic() {
    let brokers = FakeBroker::cluster(2, &[("other", 1)]);
    let client = client(addresses(&brokers)).await;
    let producer = client.producer().build().await.unwrap();
    assert!(producer.send(record(0)).await.is_err(), "there is no such topic yet");
    let release = brokers[0].hold_watches();
    let other = async {
        client.consumer().assign("other", [0]).build().await.unwrap();
    };
    let meanwhile = async {
        while brokers[0].state.lock().delayed_watches == 0 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        let other_client = Client::connect(brokers[0].address()).await.unwrap();
        other_client.admin().create_topic(cairn_client::NewTopic::named("t")).await.unwrap();
        // The existing watch reports the new topic.
        let first = loop {
            match producer.try_send(record(0)) {
                Ok(delivery) => break delivery,
                Err(_) => tokio::time::sleep(Duration::from_millis(1)).await,
            }
        };
        assert_eq!(first.await.unwrap().offset, 0);
        release();
    };
    timeout(TIMEOUT, Box::pin(async { tokio::join!(other, meanwhile) })).await.unwrap();
    let second = producer.send(record(1)).await.unwrap();
    assert_eq!(timeout(TIMEOUT, second).await.unwrap().unwrap().offset, 1);
    assert_eq!(brokers[0].values("t", 0), texts(2));
    client.close().await;
}

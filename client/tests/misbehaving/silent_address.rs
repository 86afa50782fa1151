//! An address that never responds, like the old address of a restarted container, delays only the work of its own broker.

use crate::fake::FakeBroker;
use cairn_client::{Client, GroupError, NewTopic, Record};
use std::{net::TcpListener, time::Duration};
use tokio::time::timeout;

const TIMEOUT: Duration = Duration::from_secs(20);

/// The kernel accepts connections at the returned address, but nothing responds.
fn silent_address() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    (listener, address)
}

/// Returns a client whose timeouts outlast the test, so that any wait for the silent address fails it.
async fn patient_client(addresses: Vec<String>) -> Client {
    let builder = Client::builder(addresses).silence_timeout(10 * TIMEOUT).request_timeout(10 * TIMEOUT);
    builder.build().await.unwrap()
}

#[tokio::test]
async fn producer_writes_elsewhere_and_finds_the_next_leader() {
    let brokers = FakeBroker::cluster(2, &[("t", 2)]);
    let (_listener, silent) = silent_address();
    brokers[0].move_leader("t", 1, 1);
    brokers[0].state.lock().brokers.insert(1, silent);
    let client = patient_client(vec![brokers[0].address()]).await;
    let producer = client.producer().build().await.unwrap();
    let blocked = producer.send(Record::to("t").partition(1).value("a")).await.unwrap();
    let other = producer.send(Record::to("t").partition(0).value("b")).await.unwrap();
    timeout(TIMEOUT, other).await.unwrap().unwrap();
    brokers[0].state.lock().mute_watches = true;
    brokers[0].move_leader("t", 1, 0);
    timeout(TIMEOUT, blocked).await.unwrap().unwrap();
}

#[tokio::test]
async fn consumer_finds_the_next_leader() {
    let brokers = FakeBroker::cluster(2, &[("t", 1)]);
    let (_listener, silent) = silent_address();
    brokers[0].state.lock().brokers.insert(1, silent);
    let client = patient_client(vec![brokers[0].address()]).await;
    let mut consumer = client.consumer().assign("t", [0]).build().await.unwrap();
    brokers[0].move_leader("t", 0, 1);
    assert!(timeout(Duration::from_secs(1), consumer.next_record()).await.is_err());
    brokers[0].state.lock().mute_watches = true;
    brokers[0].move_leader("t", 0, 0);
    let producer = patient_client(vec![brokers[0].address()]).await.producer().build().await.unwrap();
    producer.send(Record::to("t").value("a")).await.unwrap().await.unwrap();
    assert_eq!(timeout(TIMEOUT, consumer.next_record()).await.unwrap().unwrap().unwrap().offset, 0);
}

#[tokio::test]
async fn stalled_address_is_tried_last() {
    let mut brokers = FakeBroker::cluster(2, &[]);
    let (_listener, silent) = silent_address();
    brokers[1].kill();
    let client = patient_client(vec![silent, brokers[0].address(), brokers[1].address()]).await;
    brokers[0].kill();
    brokers[1].restart();
    let admin = client.admin();
    // This request is not hedged. It fails until the client has noticed the closed connection.
    let create = async {
        for number in 0.. {
            tokio::time::sleep(Duration::from_millis(200)).await;
            if admin.create_topic(NewTopic::named(format!("t{number}"))).await.is_ok() {
                break;
            }
        }
    };
    timeout(TIMEOUT, Box::pin(create)).await.unwrap();
}

#[tokio::test]
async fn request_follows_a_coordinator_that_moved() {
    // With one broker, the client would ignore the coordinator's address.
    let brokers = FakeBroker::cluster(2, &[("t", 1)]);
    let broker = &brokers[0];
    let (_listener, silent) = silent_address();
    broker.state.lock().groups.addresses.push_back(silent);
    let admin = patient_client(vec![broker.address()]).await.admin();
    let commit = timeout(TIMEOUT, admin.set_group_offsets("g", [("t".to_owned(), 0, 0)])).await.unwrap();
    // The fake coordinator accepts commits only from its member, so this error proves that it was reached.
    assert!(matches!(commit, Err(GroupError::Rejected { .. })), "{commit:?}");
}

//! Tests of the records of clients.

use super::{
    name::software_in,
    registry::{DEPARTED_ENTRIES_MAX, LIBRARIES_MAX},
    tracker::{TOPICS_MAX, TOPICS_PER_RECORD_MAX},
    traffic::RETENTION,
    *,
};
use cairn_base::{
    clock::{Monotonic, SystemClock},
    ids::TopicId,
};
use std::{net::Ipv4Addr, time::Duration};

fn at(seconds: u64) -> Monotonic {
    Monotonic(Duration::from_secs(seconds))
}

fn topic(number: usize) -> TopicId {
    TopicId(uuid::Uuid::from_u128(number as u128))
}

fn registry() -> ClientRegistry {
    ClientRegistry::new(SystemClock::shared())
}

fn request(
    clients: &ClientRegistry,
    connection: &mut ConnectionRecord,
    id: &str,
    agent: &str,
) -> ClientTracker {
    let announced = Announcement {
        principal: &"User:shop".into(),
        client_id: &id.into(),
        user_agent: agent.as_bytes(),
        host: Ipv4Addr::LOCALHOST.into(),
        protocol: "kafka",
    };
    clients.track(connection, announced)
}

/// Returns each record's client id, whether it is connected, and its number of topics, and whether the list is truncated.
fn list(clients: &ClientRegistry, now: Monotonic) -> (Vec<(String, bool, usize)>, bool) {
    let mut records = Vec::new();
    let is_truncated = clients.visit(now, |name, is_connected, traffic| {
        records.push((name.client_id.to_string(), is_connected, traffic.topics.len()));
    });
    (records, is_truncated)
}

#[test]
fn software_is_the_first_word_with_a_version_and_is_safe_as_a_label() {
    for (agent, expected) in [
        ("billing tonic/0.14.2", "tonic/0.14.2"),
        ("grpc-python/1.7 grpc-c/4", "grpc-python/1.7"),
        ("node", "node"),
        ("a/1\"} 5\n", "a/1"),
        ("", ""),
    ] {
        assert_eq!(software_in(agent.as_bytes()), expected.as_bytes(), "{agent}");
    }
    assert_eq!(software_in(&[b'a'; 1000]).len(), 128);
}

#[test]
fn rate_covers_the_current_and_the_previous_period() {
    let mut meter = Meter::default();
    // Two threads may add in another order than they read the clock.
    for second in [4, 12, 9] {
        meter.add(second, at(second as u64));
    }
    assert_eq!((meter.recent(at(13)), rate_window(at(13))), (9 + 12, Duration::from_secs(8)));
    assert_eq!([15, 20].map(|second| meter.recent(at(second))), [12, 0]);
    assert_eq!(meter.idle(at(20)), Some(Duration::from_secs(8)));
}

#[test]
fn short_connections_of_one_client_take_one_entry_until_it_expires() {
    let clients = registry();
    for number in 0..1000 {
        let mut connection = ConnectionRecord::default();
        request(&clients, &mut connection, "cron", "a/1").count_produced(topic(number % 2), 10, at(1));
        request(&clients, &mut connection, "without topics", "a/1");
    }
    assert_eq!(list(&clients, at(2)), (vec![("cron".into(), false, 2)], false));
    clients.visit(at(2), |_, _, traffic| assert_eq!(traffic.topics[0].produced.recent(at(2)), 5000));
    assert_eq!(list(&clients, at(RETENTION.as_secs() + 1)), (vec![], false));
}

#[test]
fn idle_consumer_keeps_its_topic_while_it_is_subscribed() {
    let clients = registry();
    let mut connection = ConnectionRecord::default();
    let reading = request(&clients, &mut connection, "idle", "a/1").start_reading(topic(1));
    assert_eq!(list(&clients, at(2 * RETENTION.as_secs())).0, [("idle".into(), true, 1)]);
    drop(reading);
    assert_eq!(list(&clients, at(4 * RETENTION.as_secs())).0, [("idle".into(), true, 0)]);
}

#[test]
fn invented_ids_displace_only_the_oldest_disconnected_clients() {
    let clients = registry();
    let mut steady = ConnectionRecord::default();
    request(&clients, &mut steady, "steady", "a/1").count_produced(topic(1), 1, at(0));
    let mut flood = ConnectionRecord::default();
    for number in 0..DEPARTED_ENTRIES_MAX {
        let now = Monotonic(Duration::from_millis(number as u64));
        request(&clients, &mut flood, &number.to_string(), "a/1").count_produced(topic(1), 1, now);
    }
    drop(flood);
    let (records, is_truncated) = list(&clients, at(30));
    assert!(is_truncated && records.len() <= 1 + DEPARTED_ENTRIES_MAX / 2, "{}", records.len());
    let has = |id: &str| records.iter().any(|record| record.0 == id);
    assert!(has("steady") && has(&(DEPARTED_ENTRIES_MAX - 1).to_string()) && !has("0"));
}

#[test]
fn topics_beyond_the_limits_truncate_the_list_until_they_expire() {
    let clients = registry();
    let mut connections = Vec::from_iter((0..11).map(|_| ConnectionRecord::default()));
    for connection in &mut connections {
        let tracker = request(&clients, connection, "wide", "a/1");
        (0..=TOPICS_PER_RECORD_MAX).for_each(|number| tracker.count_produced(topic(number), 1, at(1)));
    }
    let (records, is_truncated) = list(&clients, at(1));
    assert!(is_truncated && records.iter().all(|record| record.2 <= TOPICS_PER_RECORD_MAX));
    assert_eq!(records.iter().map(|record| record.2).sum::<usize>(), TOPICS_MAX);

    let later = at(2 * RETENTION.as_secs());
    assert!(!list(&clients, later).1);
    request(&clients, &mut connections[10], "wide", "a/1").count_produced(topic(1), 1, later);
    assert_eq!(list(&clients, later).0[10].2, 1);
}

#[test]
fn metric_keeps_the_most_common_libraries_and_counts_every_open_connection() {
    let clients = registry();
    let agents = (0..2 * LIBRARIES_MAX).map(|number| format!("rare/{number}"));
    let mut connections = Vec::new();
    for agent in agents.chain(["", "", "closed/1"].map(String::from)) {
        let mut connection = ConnectionRecord::default();
        request(&clients, &mut connection, "", &agent);
        connections.push(connection);
    }
    connections.pop();
    let libraries = clients.libraries(at(1));
    assert_eq!(libraries.len(), LIBRARIES_MAX + 1);
    assert_eq!(libraries[0], (["unknown", "unknown"].map(String::from), 2));
    assert_eq!(libraries.iter().map(|library| library.1).sum::<usize>(), connections.len());
}

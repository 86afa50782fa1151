//! Tests the translation through the resolution of a whole configuration.

use crate::{
    config::{Config, ConfigError, Machine, Notices, Resolved, Sources},
    service::ListenerKind,
};

/// Resolves `NAME=VALUE` words, on a host named `box`.
fn resolve_with_notices(variables: &str) -> Result<(Resolved, Notices), ConfigError> {
    let pairs = variables.split_whitespace().filter_map(|word| word.split_once('='));
    let environment = pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    let sources = Sources { environment, ..Sources::default() };
    Resolved::on_host(&sources, Machine::detect(), "box")
}

fn resolve(variables: &str) -> Result<(Config, Vec<String>), ConfigError> {
    resolve_with_notices(variables).map(|(resolved, notices)| (resolved.config, notices.warnings))
}

fn in_dev(variables: &str) -> (Config, Vec<String>) {
    resolve(&format!("CAIRN_DEV=true {variables}")).unwrap()
}

fn kafka_listeners(variables: &str) -> Vec<String> {
    let listeners = in_dev(variables).0.client_listeners().unwrap().into_iter();
    listeners
        .filter(|listener| listener.policy.kind == ListenerKind::Kafka)
        .map(|listener| {
            format!("{} {} {}", listener.policy.name, listener.policy.address, listener.advertised)
        })
        .collect()
}

#[test]
fn variables_are_only_named_unless_they_are_turned_on() {
    for switches in ["", "CAIRN_DEV=true CAIRN_KAFKA_VARIABLES=false"] {
        let variables = "KAFKA_NUM_PARTITIONS=3 KAFKA_LISTENERS=SSL://:1 KAFKA_SSL_KEY_PASSWORD=hunter2";
        let (config, warnings) = resolve(&format!("{switches} {variables}")).unwrap();
        assert_eq!(config.default_partitions, 1);
        let expected = "ignoring Kafka's variables KAFKA_LISTENERS, KAFKA_NUM_PARTITIONS, KAFKA_SSL_KEY_PASSWORD: \
                        they apply only with --dev or --kafka-variables";
        assert_eq!(warnings, [expected]);
    }
    let (config, warnings) = resolve("CAIRN_KAFKA_VARIABLES=true KAFKA_NUM_PARTITIONS=3").unwrap();
    assert_eq!(config, Config { kafka_variables: true, default_partitions: 3, ..Config::default() });
    assert!(warnings.is_empty());
}

#[test]
fn service_links_and_empty_variables_are_skipped() {
    let injected = "KAFKA_PORT=tcp://10.0.0.1:9092 KAFKA_SERVICE_HOST=10.0.0.1 KAFKA_SERVICE_PORT=9092 \
                    KAFKA_SERVICE_PORT_CLIENT=9092 KAFKA_PORT_9092_TCP_ADDR=10.0.0.1 KAFKA_PORT_9092_TCP_PORT=9092 \
                    KAFKA_UI_SERVICE_HOST=10.0.0.2 KAFKA_NUM_PARTITIONS=";
    assert_eq!(resolve(injected), resolve(""));
    assert_eq!(in_dev(injected), in_dev(""));
}

#[test]
fn settings_take_their_keys_and_units() {
    let (config, warnings) = in_dev(
        "KAFKA_NODE_ID=0 KAFKA_AUTO_CREATE_TOPICS_ENABLE=false KAFKA_OFFSETS_RETENTION_MINUTES=120 \
         KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS=50 KAFKA_LOG_RETENTION_HOURS=1 KAFKA_CFG_LOG_RETENTION_MS=5000 \
         KAFKA_MESSAGE_MAX_BYTES=2000000 KAFKA_LOG_CLEANUP_POLICY=compact,delete",
    );
    assert_eq!(config.broker_id, 0);
    assert!(!config.auto_create_topics);
    assert_eq!(config.offsets_retention_ms, 7_200_000);
    assert_eq!(config.group_initial_rebalance_delay_ms, 50);
    assert_eq!(
        config.topic_defaults,
        "cleanup.policy=compact,delete,max.message.bytes=2000000,retention.ms=5000"
    );
    assert!(warnings.is_empty(), "{warnings:?}");
}

#[test]
fn untranslated_variables_are_named_without_their_values() {
    let (config, warnings) = in_dev(
        "KAFKA_LOG_DIRS=/kafka KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR=1 KAFKA_CONTROLLER_QUORUM_VOTERS=1@a:1 \
         KAFKA_RETENTION_MS=1 KAFKA_CLIENT_PASSWORDS=hunter2",
    );
    assert_eq!(config, in_dev("").0);
    let expected = "ignoring Kafka's variables KAFKA_CLIENT_PASSWORDS, KAFKA_CONTROLLER_QUORUM_VOTERS, KAFKA_LOG_DIRS, \
                    KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR, KAFKA_RETENTION_MS: Cairn has no such settings, or its own override them";
    assert_eq!(warnings, [expected]);
}

#[test]
fn own_settings_win_and_lists_are_merged() {
    let (config, warnings) = in_dev(
        "CAIRN_DEFAULT_PARTITIONS=2 KAFKA_NUM_PARTITIONS=many \
         CAIRN_TOPIC_DEFAULTS=retention.ms=9 KAFKA_LOG_RETENTION_HOURS=1 KAFKA_LOG_RETENTION_BYTES=7",
    );
    assert_eq!(config.default_partitions, 2);
    assert_eq!(config.topic_defaults, "retention.bytes=7,retention.ms=9");
    assert!(warnings[0].contains(" KAFKA_LOG_RETENTION_HOURS, KAFKA_NUM_PARTITIONS: "), "{warnings:?}");

    let listeners = kafka_listeners(
        "KAFKA_ADVERTISED_LISTENERS=A://a:1,B://b:2,C://c:3 \
         KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=A:PLAINTEXT,B:PLAINTEXT,C:PLAINTEXT \
         CAIRN_ADVERTISE_KAFKA=own CAIRN_LISTENERS=kafka://:4?name=c&advertise=own",
    );
    assert_eq!(listeners, ["default 127.0.0.1:1 own:1", "b 127.0.0.1:2 b:2", "c [::]:4 own:4"]);
}

#[test]
fn advertised_listeners_are_served_and_the_one_on_9092_is_the_default() {
    let listeners = kafka_listeners(
        "KAFKA_LISTENERS=TC-0://broker:19092,CONTROLLER://:9093,plaintext://0.0.0.0:9092,UNUSED://:1 \
         KAFKA_ADVERTISED_LISTENERS=TC-0://broker:19092,PLAINTEXT://[::1]:32768,CONTROLLER://broker:9093 \
         KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=TC-0:PLAINTEXT,CONTROLLER:SSL,UNUSED:SASL_SSL \
         KAFKA_CONTROLLER_LISTENER_NAMES=CONTROLLER",
    );
    assert_eq!(listeners, ["default 0.0.0.0:9092 [::1]:32768", "tc-0 broker:19092 broker:19092"]);
}

#[test]
fn missing_addresses_are_completed() {
    assert_eq!(
        kafka_listeners("KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://host:1"),
        ["default 127.0.0.1:1 host:1"]
    );
    assert_eq!(kafka_listeners("KAFKA_LISTENERS=PLAINTEXT://0.0.0.0:1"), ["default 0.0.0.0:1 box:1"]);
    let both_spellings =
        "KAFKA_CFG_ADVERTISED_LISTENERS=PLAINTEXT://:2 KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://a:1";
    assert_eq!(kafka_listeners(both_spellings), ["default 127.0.0.1:2 box:2"]);
}

#[test]
fn applied_variables_are_named_without_their_values() {
    let variables = "KAFKA_LOG_RETENTION_MS=1000 KAFKA_LOG_RETENTION_BYTES=7 KAFKA_LOG_DIRS=/kafka";
    let applied =
        |dev: bool| resolve_with_notices(&format!("CAIRN_DEV={dev} {variables}")).unwrap().1.applied;
    let expected = "applying Kafka's variables KAFKA_LOG_RETENTION_BYTES, KAFKA_LOG_RETENTION_MS";
    assert_eq!(applied(true).as_deref(), Some(expected));
    assert_eq!(applied(false), None);
}

#[test]
fn numbers_that_kafka_accepts_are_clamped_and_named() {
    let cases = [
        ("KAFKA_BROKER_ID", "-1", ""),
        ("KAFKA_SOCKET_REQUEST_MAX_BYTES", "2147483647", "CAIRN_KAFKA_REQUEST_BYTES_MAX=1GiB"),
        ("KAFKA_CONNECTIONS_MAX_IDLE_MS", "-1", "CAIRN_KAFKA_IDLE_TIMEOUT_MS=86400000"),
        ("KAFKA_GROUP_MAX_SIZE", "2147483647", "CAIRN_GROUP_MEMBERS_MAX=1000000"),
        ("KAFKA_LOG_SEGMENT_BYTES", "1024", "CAIRN_TOPIC_DEFAULTS=segment.bytes=65536"),
        ("KAFKA_LOG_RETENTION_MS", "-2", "CAIRN_TOPIC_DEFAULTS=retention.ms=-1"),
    ];
    for (name, value, equivalent) in cases {
        let (config, warnings) = in_dev(&format!("{name}={value}"));
        assert_eq!(config, in_dev(equivalent).0, "{name}");
        assert!(warnings.len() == 1 && warnings[0].contains(name), "{warnings:?}");
    }
}

#[test]
fn listener_on_a_port_of_cairn_names_both_variables() {
    for (port, other) in
        [(9095, "CAIRN_LISTEN_GRPC"), (9096, "CAIRN_LISTEN_INTERNAL"), (9644, "CAIRN_LISTEN_HTTP")]
    {
        let variables = format!("CAIRN_DEV=true KAFKA_LISTENERS=PLAINTEXT://:{port}");
        let message = resolve(&variables).unwrap_err().to_string();
        assert!(message.contains("KAFKA_LISTENERS") && message.contains(other), "{message}");
        resolve(&format!("{variables} {other}=127.0.0.1:1")).unwrap();
    }
    in_dev("KAFKA_LISTENERS=PLAINTEXT://127.0.0.2:9095");
    in_dev("KAFKA_LISTENERS=PLAINTEXT://:0 CAIRN_LISTEN_GRPC=127.0.0.1:0");
}

#[test]
fn listener_that_is_not_advertised_is_named() {
    let (_, warnings) = in_dev(
        "KAFKA_LISTENERS=PLAINTEXT://:1,EXTRA://:2,C://:3 KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://a:1 \
         KAFKA_CONTROLLER_LISTENER_NAMES=C",
    );
    let expected = "Kafka's variable KAFKA_LISTENERS: ignoring the listeners that are not advertised: EXTRA";
    assert_eq!(warnings, [expected]);
}

#[test]
fn listener_that_is_only_advertised_binds_all_addresses_in_the_images() {
    let variables = "KAFKA_ADVERTISED_LISTENERS=A://a:9092,B://b:2 KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=A:PLAINTEXT,B:PLAINTEXT";
    for image in ["CAIRN_LISTEN_KAFKA=:9092", "CAIRN_LISTEN_GRPC=:9095"] {
        let listeners = kafka_listeners(&format!("{image} {variables}"));
        assert_eq!(listeners, ["default [::]:9092 a:9092", "b [::]:2 b:2"]);
    }
}

#[test]
fn node_of_a_larger_cluster_starts_only_with_a_quorum() {
    let cases = [
        "KAFKA_CONTROLLER_QUORUM_VOTERS=1@a:1 KAFKA_NODE_ID=2",
        "KAFKA_CFG_CONTROLLER_QUORUM_VOTERS=0@a:1 KAFKA_BROKER_ID=1",
        "KAFKA_CONTROLLER_QUORUM_BOOTSTRAP_SERVERS=box:1,b:1",
        "KAFKA_CONTROLLER_QUORUM_BOOTSTRAP_SERVERS=a:1 KAFKA_NODE_ID=2 KAFKA_LISTENERS=PLAINTEXT://aa:2",
        "KAFKA_PROCESS_ROLES=broker",
        "KAFKA_ZOOKEEPER_CONNECT=zookeeper:2181 KAFKA_BROKER_ID=2",
        "KAFKA_ZOOKEEPER_CONNECT=zookeeper:2181 KAFKA_BROKER_ID=102",
        "KAFKA_ZOOKEEPER_CONNECT=zookeeper:2181 KAFKA_BROKER_ID=1 KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR=2",
        "KAFKA_CFG_ZOOKEEPER_CONNECT=zookeeper:2181 KAFKA_CFG_OFFSETS_TOPIC_REPLICATION_FACTOR=3",
    ];
    for variables in cases {
        let message = resolve(&format!("CAIRN_DEV=true {variables}")).expect_err(variables).to_string();
        let (name, _) = variables.split_once('=').unwrap();
        assert!(message.contains(name) && message.contains("its own cluster"), "{message}");
        in_dev(&format!("{variables} CAIRN_QUORUM=1@a:1,2@b:1,3@c:1"));
    }
}

#[test]
fn only_node_of_a_cluster_starts() {
    in_dev("KAFKA_CONTROLLER_QUORUM_VOTERS=7@a:1 KAFKA_NODE_ID=7 KAFKA_PROCESS_ROLES=broker,controller");
    for id in [0, 1, 101, 1001] {
        in_dev(&format!(
            "KAFKA_ZOOKEEPER_CONNECT=zookeeper:2181 KAFKA_BROKER_ID={id} KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR=1"
        ));
    }
    in_dev("KAFKA_CFG_CONTROLLER_QUORUM_BOOTSTRAP_SERVERS=service:1 KAFKA_CFG_NODE_ID=0");
    in_dev("KAFKA_CONTROLLER_QUORUM_VOTERS=1@a:1 KAFKA_NODE_ID=1 KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR=3");
    for host in ["localhost", "[::1]", "box", "kafka"] {
        in_dev(&format!(
            "KAFKA_CONTROLLER_QUORUM_BOOTSTRAP_SERVERS={host}:1 KAFKA_NODE_ID=7 \
             KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://kafka:2"
        ));
    }
}

#[test]
fn unsafe_or_invalid_variables_stop_the_broker() {
    let cases = [
        ("KAFKA_LISTENERS=SSL://:1", "needs SSL"),
        ("KAFKA_LISTENERS=PLAINTEXT://:1,sasl_ssl://:2 CAIRN_LISTEN_KAFKA=2", "needs SASL_SSL"),
        (
            "KAFKA_CFG_LISTENERS=A://:1 KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP=a:sasl_plaintext",
            "needs SASL_PLAINTEXT",
        ),
        ("KAFKA_LISTENERS=A://:1 KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=A:PLAINTEXT,A:SSL", "needs SSL"),
        ("KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=PLAINTEXT:SSL", "needs SSL"),
        ("KAFKA_LISTENERS=A://:1", "add A:PLAINTEXT"),
        (
            "KAFKA_LISTENERS=A://:1 KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=A:hunter2",
            "no known security protocol",
        ),
        ("KAFKA_LISTENERS=PLAINTEXT://user:hunter2@host:1", "expected NAME://HOST:PORT"),
        ("KAFKA_LISTENERS=PLAINTEXT://:1,PLAINTEXT://:2", "two listeners"),
        ("KAFKA_LISTENERS=A://:1 KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://a:1", "not in KAFKA_LISTENERS"),
        ("KAFKA_LISTENERS=C://:1 KAFKA_CONTROLLER_LISTENER_NAMES=C", "no separate controller"),
        ("KAFKA_CONTROLLER_QUORUM_VOTERS=1@a:1,2@b:1,3@c:1", "CAIRN_QUORUM"),
        ("KAFKA_NUM_PARTITIONS=0", "variable KAFKA_NUM_PARTITIONS: default-partitions"),
        ("KAFKA_LOG_RETENTION_HOURS=soon KAFKA_MESSAGE_MAX_BYTES=1", "variable KAFKA_LOG_RETENTION_HOURS"),
    ];
    for (variables, expected) in cases {
        let message = resolve(&format!("CAIRN_DEV=true {variables}")).expect_err(variables).to_string();
        assert!(message.contains(expected) && !message.to_lowercase().contains("hunter2"), "{message}");
    }
}

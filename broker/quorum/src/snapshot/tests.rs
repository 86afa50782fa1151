//! Tests of the snapshot and command encodings: golden bytes, round trips and corruption.

use super::*;
use cairn_base::{
    ids::{BrokerId, ClusterId, DirectoryId, IncarnationId, TopicId},
    levels::FeatureLevel,
};
use cairn_disk::OsDisk;
use cairn_metadata::{BrokerRecord, Command, Endpoints, Registration};
use proptest::prelude::*;
use std::collections::BTreeMap;
use uuid::Uuid;

fn sample() -> ClusterState {
    let mut state = ClusterState::new();
    let mut apply = |command: &Command| {
        let index = state.index.next();
        state.apply(index, command).expect("valid");
    };
    apply(&Command::FormCluster { cluster: ClusterId(Uuid::from_u128(1)) });
    apply(&Command::RegisterBroker(Registration {
        broker: BrokerId(3),
        follows: None,
        incarnation: IncarnationId(Uuid::from_u128(2)),
        endpoints: Endpoints { grpc: Some("127.0.0.1:9095".into()), ..Endpoints::default() },
        rack: None,
        directories: vec![DirectoryId(Uuid::from_u128(4))],
        clean_epoch: None,
        disk_epoch: None,
        boot_id: None,
        suspect_logs: Vec::new(),
        level_max: None,
    }));
    apply(&Command::UnfenceBroker { broker: BrokerId(3), epoch: cairn_base::ids::BrokerEpoch(2) });
    for (number, name) in [(5, "one"), (6, "two")] {
        apply(&Command::CreateTopic {
            topic: TopicId(Uuid::from_u128(number)),
            name: name.into(),
            partitions: 1,
            replication_factor: 1,
            assignment: Vec::new(),
            configs: [("retention.ms".to_string(), "7".to_string())].into(),
            internal: false,
        });
    }
    apply(&Command::DeleteTopic { topic: TopicId(Uuid::from_u128(6)) });
    apply(&Command::AllocateProducerIds { count: 10 });
    state
}

const GOLDEN: &str = concat!(
    r#"{"cluster":"00000000-0000-0000-0000-000000000001","index":7,"feature_level":1,"next_log":3,"next_producer":10,"#,
    r#""brokers":{"3":{"epoch":2,"incarnation":"00000000-0000-0000-0000-000000000002","#,
    r#""endpoints":{"grpc":"127.0.0.1:9095"},"fenced":false,"shutting_down":false,"#,
    r#""directories":["00000000-0000-0000-0000-000000000004"],"disk_epoch":2,"logs_created_below":0}},"#,
    r#""topics":[{"id":"00000000-0000-0000-0000-000000000005","name":"one","replication_factor":1,"#,
    r#""configs":{"retention.ms":"7"},"partitions":[{"log":1,"replicas":[3],"isr":[3],"last_known_leader":3,"#,
    r#""leader":3,"leader_epoch":0,"partition_epoch":0,"min_isr":1}]}],"#,
    r#""deleted":[{"id":"00000000-0000-0000-0000-000000000006","name":"two","index":6,"logs":[2],"remaining":[3]}]}"#,
);

/// Changing these bytes changes the format. Old data directories must still open.
#[test]
fn encoding_matches_golden_json() {
    let file = encode(&sample(), None);
    assert_eq!(String::from_utf8_lossy(&file[HEADER_BYTES..]), GOLDEN);
    let command = Command::CreateTopic {
        topic: TopicId(Uuid::from_u128(5)),
        name: "one".into(),
        partitions: 2,
        replication_factor: 1,
        assignment: Vec::new(),
        configs: BTreeMap::new(),
        internal: false,
    };
    let json = concat!(
        r#"{"format":2,"command":{"create_topic":{"topic":"00000000-0000-0000-0000-000000000005","#,
        r#""name":"one","partitions":2,"replication_factor":1}}}"#
    );
    assert_eq!(String::from_utf8_lossy(&command.encode(FeatureLevel::FIRST)), json);
    assert_eq!(Command::decode(json.as_bytes()).expect("a command"), command);
}

#[test]
fn state_survives_round_trip() {
    let state = sample();
    assert_eq!(decode(&encode(&state, None)), Ok((state, None)));
    let empty = ClusterState::new();
    assert_eq!(decode(&encode(&empty, None)), Ok((empty, None)));
}

#[test]
fn bit_flips_and_truncations_are_detected() {
    let intact = encode(&sample(), None);
    for byte in 0..intact.len() {
        let mut damaged = intact.clone();
        damaged[byte] ^= 1 << (byte % 8);
        decode(&damaged).expect_err("a flipped bit");
        decode(&intact[..byte]).expect_err("a truncated file");
    }
}

#[test]
fn newer_format_is_distinguished_from_damage() {
    let file = frame_file(9, &encode(&sample(), None)[HEADER_BYTES..]);
    assert_eq!(decode(&file), Err(SnapshotDecodeError::NewerFormat(9)));
    let newer = br#"{"format":9,"command":{"enchant":{}}}"#;
    let rejected = Command::decode(newer).expect_err("newer").to_string();
    assert!(rejected.contains("format 9"), "{rejected}");
    for unknown in [&br#"{"format":2,"command":{"enchant":{}}}"#[..], b"", b"{}", b"[]", b"\xff"] {
        Command::decode(unknown).expect_err("not a command");
    }
}

#[test]
fn newest_readable_copy_is_used() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path();
    let disk = OsDisk::shared();
    assert!(read(&*disk, path).expect("readable").state.is_none());
    let mut state = sample();
    write(&*disk, path, &state, None).expect("written");
    assert!(read(&*disk, path).expect("readable").both_current);
    let older = encode(&state, None);
    let index = state.index.next();
    state.apply(index, &Command::AllocateProducerIds { count: 1 }).expect("valid");
    write(&*disk, path, &state, None).expect("written");
    for name in SNAPSHOT_FILES {
        replace_file(&*disk, path, name, &older).expect("written");
        let copies = read(&*disk, path).expect("readable");
        assert_eq!((copies.state.as_ref(), copies.both_current), (Some(&(state.clone(), None)), false));
        replace_file(&*disk, path, name, &older[..100]).expect("written");
        let copies = read(&*disk, path).expect("readable");
        assert_eq!(copies.state.as_ref(), Some(&(state.clone(), None)));
        assert!(copies.problems[0].file.ends_with(name), "{:?}", copies.problems);
        write(&*disk, path, &state, None).expect("written");
    }
}

/// A valid checksum is not enough: an invalid state must be rejected before it can trigger an assertion.
#[test]
fn invalid_state_is_rejected() {
    for (from, to) in [
        (r#""isr":[3]"#, r#""isr":[4]"#),
        (r#""leader":3"#, r#""leader":4"#),
        (r#""partition_epoch":0"#, r#""partition_epoch":2147483647"#),
        (r#""leader_epoch":0"#, r#""leader_epoch":-1"#),
        (r#""log":1"#, r#""log":3"#),
        (r#""name":"one""#, r#""name":"..""#),
        (r#""retention.ms""#, r#""retention.m""#),
        (r#""next_producer":10"#, r#""next_producer":-10"#),
        (r#""fenced":false"#, r#""fenced":true"#),
        (r#""min_isr":1"#, r#""min_isr":1,"surprise":1"#),
    ] {
        assert!(GOLDEN.contains(from), "{from}");
        let json = GOLDEN.replace(from, to);
        let file = frame_file(1, json.as_bytes());
        assert!(matches!(decode(&file), Err(SnapshotDecodeError::Damaged(_))), "{to}");
    }
}

proptest! {
    #[test]
    fn decoding_arbitrary_bytes_does_not_panic(bytes in prop::collection::vec(any::<u8>(), 0..300), sealed: bool) {
        let file = if sealed { frame_file(1, &bytes) } else { bytes };
        let _ = decode(&file);
        let _ = Command::decode(&file);
    }
}

#[test]
fn broker_record_of_earlier_version_is_readable() {
    let record = r#"{
        "epoch": 2, "incarnation": "00000000-0000-0000-0000-000000000002",
        "former_incarnations": ["00000000-0000-0000-0000-000000000001"],
        "endpoints": {}, "fenced": false, "shutting_down": false, "directories": [], "logs_created_below": 4
    }"#;
    let record: BrokerRecord = serde_json::from_str(record).expect("read");
    assert_eq!(record.epoch.get(), 2);
}

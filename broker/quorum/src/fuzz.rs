//! Entry points for fuzz targets and property tests. Each takes arbitrary bytes, must not panic, checks that decoded
//! values survive a round trip, and returns whether anything decoded.

use crate::{raft::LogPosition, snapshot};
use cairn_base::levels::FeatureLevel;
use cairn_metadata::{ClusterState, Command};

/// Decodes the bytes as a snapshot file, and again with a valid header so that the JSON parser is reached.
pub fn metadata_snapshot(data: &[u8]) -> bool {
    let mut decoded = false;
    let json = data.get(snapshot::HEADER_BYTES..).unwrap_or_default();
    let reframed = (1..=snapshot::SNAPSHOT_FORMAT).map(|format| snapshot::frame_file(format, json));
    for file in reframed.chain([data.to_vec(), snapshot::frame_file(1, data)]) {
        if let Ok((state, log)) = snapshot::decode(&file) {
            assert_round_trip(&state, log.as_ref());
            decoded = true;
        }
    }
    decoded
}

/// Decodes the bytes as a logged command and applies it. If it is accepted, the resulting state must be storable.
pub fn metadata_command(data: &[u8]) -> bool {
    let Ok(command) = Command::decode(data) else { return false };
    let round_tripped = Command::decode(&command.encode(FeatureLevel::LATEST));
    assert_eq!(round_tripped.ok().as_ref(), Some(&command), "a command survives a round trip");
    let mut state = sample_state();
    let index = state.index.next();
    if state.apply(index, &command).is_ok() {
        assert_round_trip(&state, None);
    }
    true
}

/// Returns a seed snapshot with a broker, a topic and a deleted topic, for tests to mutate.
pub fn sample_snapshot() -> Vec<u8> {
    snapshot::frame_file(1, SAMPLE.as_bytes())
}

const SAMPLE: &str = r#"{
    "cluster": "00000000-0000-0000-0000-000000000001",
    "index": 7, "feature_level": 1, "next_log": 4, "next_producer": 10,
    "brokers": {"3": {
        "epoch": 2, "incarnation": "00000000-0000-0000-0000-000000000002",
        "endpoints": {"grpc": "127.0.0.1:9095"}, "fenced": false, "shutting_down": false,
        "directories": ["00000000-0000-0000-0000-000000000004"], "disk_epoch": 2, "logs_created_below": 4
    }},
    "topics": [{
        "id": "00000000-0000-0000-0000-000000000005", "name": "one", "replication_factor": 1,
        "configs": {"retention.ms": "7"},
        "partitions": [
            {"log": 1, "replicas": [3], "isr": [3], "last_known_leader": 3, "leader": 3, "leader_epoch": 0,
             "partition_epoch": 0, "min_isr": 1},
            {"log": 3, "replicas": [3], "isr": [3], "last_known_leader": 3, "leader": 3, "leader_epoch": 1,
             "partition_epoch": 2, "min_isr": 1}
        ]
    }],
    "deleted": [{
        "id": "00000000-0000-0000-0000-000000000006", "name": "two", "index": 6, "logs": [2], "remaining": [3]
    }]
}"#;

fn sample_state() -> ClusterState {
    match snapshot::decode(&sample_snapshot()) {
        Ok((state, _)) => state,
        Err(error) => panic!("the sample is a state: {error:?}"),
    }
}

fn assert_round_trip(state: &ClusterState, log: Option<&LogPosition>) {
    let round_tripped = snapshot::decode(&snapshot::encode(state, log));
    assert_eq!(round_tripped, Ok((state.clone(), log.cloned())), "a state survives a round trip");
}

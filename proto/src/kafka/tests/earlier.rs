//! Tests the versions that Kafka 4.0 removed. The oracle crate lacks them, so the bytes follow the protocol's specification.

use super::{content, hex};
use crate::kafka::{
    ApiKey, Reader, RequestBody, RequestHeader, ResponseBody, api_versions::ApiVersionsResponse, fuzz,
};

/// The bodies of a request and its response, and parts of their decoded `Debug` text.
struct Exchange {
    api: ApiKey,
    version: i16,
    request: &'static str,
    response: &'static str,
    fields: &'static [&'static str],
}

/// The topic is "t" (74), the group "g" (67), the principal "u" (75) and the directory "/" (2f).
const EXCHANGES: &[Exchange] = &[
    Exchange {
        api: ApiKey::ListOffsets,
        version: 0,
        request: "ffffffff 00000001 000174 00000001 00000003 fffffffffffffffe 00000005",
        response: "00000001 000174 00000001 00000003 0000 00000002 0000000000000009 0000000000000004",
        fields: &[
            "partition_index: 3, current_leader_epoch: -1, timestamp: -2, max_num_offsets: 5",
            "old_style_offsets: [9, 4]",
        ],
    },
    Exchange {
        api: ApiKey::OffsetCommit,
        version: 0,
        request: "000167 00000001 000174 00000001 00000003 0000000000000009 ffff",
        response: "00000001 000174 00000001 00000003 0000",
        fields: &[
            "generation_id_or_member_epoch: -1",
            "committed_offset: 9, committed_leader_epoch: -1, commit_timestamp: -1",
        ],
    },
    Exchange {
        api: ApiKey::OffsetCommit,
        version: 1,
        request: "000167 00000004 00016d 00000001 000174 00000001 00000003 0000000000000009 0000000000000008 0000",
        response: "00000001 000174 00000001 00000003 0000",
        fields: &[
            r#"generation_id_or_member_epoch: 4, member_id: "m""#,
            "committed_offset: 9, committed_leader_epoch: -1, commit_timestamp: 8",
        ],
    },
    Exchange {
        api: ApiKey::OffsetFetch,
        version: 0,
        request: "000167 00000001 000174 00000001 00000003",
        response: "00000001 000174 00000001 00000003 0000000000000009 0000 0000",
        fields: &[r#"group_id: "g""#, "partition_indexes: [3]", "committed_offset: 9"],
    },
    Exchange {
        api: ApiKey::CreateTopics,
        version: 0,
        request: "00000001 000174 00000003 0002 00000000 00000001 000161 000162 000003e8",
        response: "00000001 000174 0024",
        fields: &["num_partitions: 3, replication_factor: 2", "timeout_ms: 1000, validate_only: false"],
    },
    Exchange {
        api: ApiKey::CreateTopics,
        version: 1,
        request: "00000001 000174 00000003 0002 00000000 00000000 000003e8 01",
        response: "00000001 000174 0024 000165",
        fields: &["timeout_ms: 1000, validate_only: true", r#"error_message: Some("e")"#],
    },
    Exchange {
        api: ApiKey::DeleteTopics,
        version: 0,
        request: "00000001 000174 000003e8",
        response: "00000001 000174 0003",
        fields: &[r#"topic_names: ["t"], timeout_ms: 1000"#, r#"name: Some("t")"#],
    },
    Exchange {
        api: ApiKey::OffsetForLeaderEpoch,
        version: 0,
        request: "00000001 000174 00000001 00000003 00000005",
        response: "00000001 000174 00000001 0000 00000003 0000000000000009",
        fields: &["current_leader_epoch: -1, leader_epoch: 5", "leader_epoch: -1, end_offset: 9"],
    },
    Exchange {
        api: ApiKey::OffsetForLeaderEpoch,
        version: 1,
        request: "00000001 000174 00000001 00000003 00000005",
        response: "00000001 000174 00000001 0000 00000003 00000004 0000000000000009",
        fields: &["current_leader_epoch: -1, leader_epoch: 5", "leader_epoch: 4, end_offset: 9"],
    },
    Exchange {
        api: ApiKey::DescribeAcls,
        version: 0,
        request: "02 000174 ffff ffff 01 01",
        response: "00000000 0000 ffff 00000001 02 000174 00000001 000175 00012a 04 03",
        fields: &[
            "pattern_type: 3, principal: None",
            "pattern_type: 3, acls",
            "operation: 4, permission_type: 3",
        ],
    },
    Exchange {
        api: ApiKey::CreateAcls,
        version: 0,
        request: "00000001 02 000174 000175 00012a 04 03",
        response: "00000000 00000001 0000 ffff",
        fields: &[r#"pattern_type: 3, principal: "u", host: "*", operation: 4"#],
    },
    Exchange {
        api: ApiKey::DeleteAcls,
        version: 0,
        request: "00000001 02 000174 ffff ffff 01 01",
        response: "00000000 00000001 0000 ffff 00000001 0000 ffff 02 000174 000175 00012a 04 03",
        fields: &["pattern_type: 3, principal: None", r#"pattern_type: 3, principal: "u""#],
    },
    Exchange {
        api: ApiKey::DescribeConfigs,
        version: 0,
        request: "00000001 02 000174 ffffffff",
        response: "00000000 00000001 0000 ffff 02 000174 00000001 000161 000162 00 01 00",
        fields: &[
            "configuration_keys: None",
            "read_only: false, is_default: true, config_source: -1, is_sensitive: false",
        ],
    },
    Exchange {
        api: ApiKey::AlterReplicaLogDirs,
        version: 0,
        request: "00000001 00012f 00000001 000174 00000001 00000003",
        response: "00000000 00000001 000174 00000001 00000003 0000",
        fields: &[r#"path: "/""#, "partitions: [3]", "partition_index: 3"],
    },
    Exchange {
        api: ApiKey::DescribeLogDirs,
        version: 0,
        request: "ffffffff",
        response: "00000000 00000001 0000 00012f 00000001 000174 00000001 00000003 0000000000000009 0000000000000004 00",
        fields: &["topics: None", "partition_size: 9, offset_lag: 4"],
    },
];

/// Whether this is one of the versions that these tests cover in place of the oracle.
pub(super) fn is_removed(api: ApiKey, version: i16) -> bool {
    EXCHANGES.iter().any(|exchange| exchange.api == api && exchange.version == version)
}

#[test]
fn every_earlier_version_matches_the_specification() {
    for &Exchange { api, version, request, response, fields } in EXCHANGES {
        let frame = hex(&format!("{:04x} {version:04x} 00000007 000163 {request}", api.number()));
        let mut reader = Reader::new(frame.clone(), usize::MAX);
        let header = RequestHeader::decode(&mut reader).unwrap();
        assert_eq!((header.api(), header.client_id.as_deref()), (Some(api), Some("c")));
        let decoded_request = RequestBody::decode(api, version, &mut reader).unwrap();
        assert_eq!(content(decoded_request.frame(7, Some("c"), version).unwrap()), frame, "{api} {version}");
        assert!(fuzz::request(&frame), "{api} {version}");

        let mut reader = Reader::new(hex(response), usize::MAX);
        let decoded_response = ResponseBody::decode(api, version, &mut reader).unwrap();
        let encoded = content(decoded_response.frame(7, version).unwrap());
        assert_eq!(encoded, hex(&format!("00000007 {response}")), "{api} {version}");

        let text = format!("{decoded_request:?} {decoded_response:?}");
        assert!(fields.iter().all(|field| text.contains(*field)), "{api} {version}: {text}");
    }
}

#[test]
fn only_fetch_is_advertised_from_above_zero() {
    let all = ApiVersionsResponse::advertise(ApiKey::ALL.iter().copied()).api_keys;
    // The share group APIs, from key 76, had an experimental version 0.
    let late = all.iter().filter(|row| row.min_version > 0 && row.api_key < 76);
    assert_eq!(late.map(|row| row.api_key).collect::<Vec<_>>(), [ApiKey::Fetch.number()]);
}

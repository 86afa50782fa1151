//! Tests each decoding and encoding error, including the field and position that it reports.

use super::hex;
use crate::kafka::{
    ApiKey, DecodeError, DecodeProblem, EncodeProblem, Message, Reader, RequestBody, ResponseBody,
    api_versions::ApiVersionsRequest,
    find_coordinator::FindCoordinatorRequest,
    heartbeat::HeartbeatRequest,
    metadata::{MetadataRequest, MetadataRequestTopic},
    offset_commit::{OffsetCommitRequest, OffsetCommitRequestTopic},
    produce::ProduceResponse,
    request_frame, response_frame,
};

fn decode_error<M: Message>(version: i16, bytes: &str) -> DecodeError {
    M::decode_body(&mut Reader::new(hex(bytes), 4096), version).unwrap_err()
}

#[track_caller]
fn assert_rejected<M: Message>(
    version: i16,
    bytes: &str,
    field: &str,
    position: usize,
    problem: DecodeProblem,
) {
    let error = decode_error::<M>(version, bytes);
    assert_eq!((error.field, error.position, error.problem), (field, position, problem), "{error}");
}

#[test]
fn invalid_lengths_and_strings_are_rejected() {
    let truncated = DecodeProblem::Truncated { wanted_bytes: 5, remaining_bytes: 1 };
    assert_rejected::<HeartbeatRequest>(0, "0005 61", "HeartbeatRequest.group_id", 2, truncated);
    let negative = DecodeProblem::NegativeLength { length: -2 };
    assert_rejected::<HeartbeatRequest>(0, "fffe", "HeartbeatRequest.group_id", 2, negative);
    assert_rejected::<HeartbeatRequest>(0, "ffff", "HeartbeatRequest.group_id", 2, DecodeProblem::Null);
    assert_rejected::<HeartbeatRequest>(4, "00", "HeartbeatRequest.group_id", 1, DecodeProblem::Null);
    let endless = DecodeProblem::VarintTooLong;
    assert_rejected::<HeartbeatRequest>(4, "ffffffff7f", "HeartbeatRequest.group_id", 5, endless);
    assert_rejected::<HeartbeatRequest>(4, "8080808080 00", "HeartbeatRequest.group_id", 5, endless);
    let too_long = DecodeProblem::StringTooLong { bytes: 0x8000 };
    assert_rejected::<HeartbeatRequest>(4, "818002", "HeartbeatRequest.group_id", 3, too_long);
    assert_rejected::<HeartbeatRequest>(
        0,
        "0002 ff41",
        "HeartbeatRequest.group_id",
        2,
        DecodeProblem::NotUtf8,
    );
    let negative = DecodeProblem::NegativeLength { length: i32::MIN };
    assert_rejected::<MetadataRequest>(1, "80000000", "MetadataRequest.topics", 4, negative);
}

#[test]
fn array_counts_are_checked_against_remaining_bytes_and_memory_limit() {
    // Three names of at least two bytes each do not fit in five bytes.
    let problem = DecodeProblem::CountBeyondEnd { count: 3, element_bytes_min: 2, remaining_bytes: 5 };
    assert_rejected::<MetadataRequest>(1, "00000003 0000 0000 00", "MetadataRequest.topics", 4, problem);
    // The id, name and tagged fields take at least 18 bytes.
    let count = u32::MAX as usize - 1;
    let problem = DecodeProblem::CountBeyondEnd { count, element_bytes_min: 18, remaining_bytes: 0 };
    assert_rejected::<MetadataRequest>(12, "ffffffff0f", "MetadataRequest.topics", 5, problem);

    let two = |memory_bytes_max| {
        MetadataRequest::decode_body(&mut Reader::new(hex("00000002 0000 0000"), memory_bytes_max), 1)
    };
    let needed_bytes = 2 * size_of::<MetadataRequestTopic>();
    assert!(two(needed_bytes).is_ok());
    let error = two(needed_bytes - 1).unwrap_err();
    let problem = DecodeProblem::Memory { wanted_bytes: needed_bytes, allowed_bytes: needed_bytes - 1 };
    assert_eq!((error.field, error.problem), ("MetadataRequest.topics", problem));
}

#[test]
fn tagged_fields_are_validated_and_unknown_ones_skipped() {
    let heartbeat = "0261 00000001 0262 00";
    let with = |tagged: &str| format!("{heartbeat} {tagged}");
    let decode = |tagged: &str| HeartbeatRequest::decode_body(&mut Reader::new(hex(&with(tagged)), 99), 4);
    assert_eq!(decode("00"), decode("02 00 01 ff 07 00"), "unknown ones are skipped");
    let order = |tag, previous| DecodeProblem::TagOrder { tag, previous };
    assert_rejected::<HeartbeatRequest>(4, &with("02 03 00 03 00"), "HeartbeatRequest", 13, order(3, 3));
    assert_rejected::<HeartbeatRequest>(4, &with("02 03 00 02 00"), "HeartbeatRequest", 13, order(2, 3));
    let truncated = DecodeProblem::Truncated { wanted_bytes: 1, remaining_bytes: 0 };
    assert_rejected::<HeartbeatRequest>(4, &with("ffffffff0f 00 00"), "HeartbeatRequest", 16, truncated);
    let truncated = DecodeProblem::Truncated { wanted_bytes: 127, remaining_bytes: 1 };
    assert_rejected::<HeartbeatRequest>(4, &with("01 00 7f 00"), "HeartbeatRequest", 12, truncated);

    // `node_endpoints` is tag 0. Its value must use exactly the declared size.
    let with = |tagged: &str| format!("01 00000000 {tagged}");
    let field = "ProduceResponse.node_endpoints";
    assert!(ProduceResponse::decode_body(&mut Reader::new(hex(&with("01 00 01 01")), 99), 10).is_ok());
    let extra = DecodeProblem::TaggedFieldSize { extra_bytes: 1 };
    assert_rejected::<ProduceResponse>(10, &with("01 00 02 01 00"), field, 9, extra);
    let beyond = DecodeProblem::CountBeyondEnd { count: 1, element_bytes_min: 11, remaining_bytes: 0 };
    assert_rejected::<ProduceResponse>(
        10,
        &with("01 00 01 02 00000001 00 00000000 00 00 00"),
        field,
        9,
        beyond,
    );
}

#[test]
fn trailing_bytes_are_rejected() {
    let problem = DecodeProblem::TrailingBytes { extra_bytes: 2 };
    assert_rejected::<ApiVersionsRequest>(0, "0000", "the frame", 0, problem);
}

#[test]
fn unsupported_versions_are_rejected() {
    for api in ApiKey::ALL {
        for version in [-1, i16::MIN, api.served().start() - 1, api.served().end() + 1, i16::MAX] {
            let error = RequestBody::decode(*api, version, &mut Reader::new(hex("00"), 99)).unwrap_err();
            assert_eq!(error.problem, DecodeProblem::Version { version }, "{api}");
            assert_eq!(ResponseBody::sample(*api, version, &[]), None, "{api}");
        }
    }
    let problem = DecodeProblem::Version { version: 5 };
    assert_rejected::<HeartbeatRequest>(5, "", "the frame", 0, problem);
    let error = request_frame(1, None, 5, &HeartbeatRequest::default()).unwrap_err();
    assert_eq!(error.problem, EncodeProblem::Version { version: 5 });
}

#[test]
fn value_that_a_version_cannot_represent_is_rejected() {
    let keys = vec!["g".to_owned()];
    let many = FindCoordinatorRequest { coordinator_keys: keys, ..FindCoordinatorRequest::default() };
    assert!(request_frame(1, None, 4, &many).is_ok());
    let error = request_frame(1, None, 3, &many).unwrap_err();
    assert_eq!(error.field, "FindCoordinatorRequest.coordinator_keys");
    assert_eq!(error.problem, EncodeProblem::NotInVersion { version: 3 });

    // A field without `else refuse` is omitted instead.
    let response = ProduceResponse { throttle_time_ms: 7, ..ProduceResponse::default() };
    assert!(response_frame(1, 3, &response).is_ok());

    let everything = MetadataRequest { topics: None, ..MetadataRequest::default() };
    assert!(request_frame(1, None, 1, &everything).is_ok());
    let error = request_frame(1, None, 0, &everything).unwrap_err();
    assert_eq!((error.field, error.problem), ("MetadataRequest.topics", EncodeProblem::Null));

    let name = "n".repeat(0x8000);
    let topic = OffsetCommitRequestTopic { name, partitions: Vec::new(), ..Default::default() };
    let body = OffsetCommitRequest { topics: vec![topic], ..OffsetCommitRequest::default() };
    // Version 10 has no topic names.
    for version in 0..10 {
        let error = request_frame(1, None, version, &body).unwrap_err();
        assert_eq!(error.field, "OffsetCommitRequestTopic.name");
        assert_eq!(error.problem, EncodeProblem::TooLong { length: 0x8000, length_max: 0x7fff });
    }
}

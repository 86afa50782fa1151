//! Counts the Kafka codec's allocations: none for a declared count, none for record data, and at most a small multiple
//! of the frame's length for any frame.

use crate::measure;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use cairn_proto::kafka::{
    ApiKey, Frame, Reader, RequestBody, RequestHeader, ResponseBody, ResponseHeader,
    fetch::{FetchResponse, FetchableTopicResponse, PartitionData},
    produce::{PartitionProduceData, ProduceRequest, TopicProduceData},
    request_frame, response_frame,
};
use proptest::{
    collection::vec,
    prelude::*,
    sample::{Index, select},
    test_runner::{Config, TestRunner},
};

/// An empty group of OffsetFetch 8 takes 80 bytes for its three input bytes, and an empty string 24 for its one.
const BYTES_PER_FRAME_BYTE: usize = 27;
const RECORD_BYTES: usize = 1 << 20;
/// The allowance for everything except record data.
const ENVELOPE_BYTES: usize = 4096;

fn content(mut frame: Frame) -> Bytes {
    frame.advance(4);
    frame.copy_to_bytes(frame.remaining())
}

#[test]
fn records_are_not_copied() {
    let records = Some(Bytes::from(vec![7; RECORD_BYTES]));
    let partition = PartitionProduceData { index: 0, records: records.clone() };
    let topic =
        TopicProduceData { name: "topic".to_owned(), partition_data: vec![partition], ..Default::default() };
    let produce = ProduceRequest { topic_data: vec![topic], ..ProduceRequest::default() };
    let partition = PartitionData { records, ..PartitionData::default() };
    let topic = FetchableTopicResponse { partitions: vec![partition], ..FetchableTopicResponse::default() };
    let fetch = FetchResponse { responses: vec![topic], ..FetchResponse::default() };

    let (frame, spent) = measure(|| request_frame(1, None, 9, &produce).unwrap());
    assert!(spent.bytes < ENVELOPE_BYTES, "{spent:?} to encode a request");
    assert!(frame.remaining() > RECORD_BYTES);
    let (response, spent) = measure(|| response_frame(1, 12, &fetch).unwrap());
    assert!(spent.bytes < ENVELOPE_BYTES, "{spent:?} to encode a response");
    assert!(response.remaining() > RECORD_BYTES);

    let frame = content(frame);
    let (body, spent) = measure(|| {
        let mut reader = Reader::new(frame, usize::MAX);
        let header = RequestHeader::decode(&mut reader).unwrap();
        RequestBody::decode(ApiKey::Produce, header.api_version, &mut reader).unwrap()
    });
    assert!(spent.bytes < ENVELOPE_BYTES, "{spent:?} to decode");
    assert_eq!(body, RequestBody::Produce(produce));
}

/// Decodes `frame` as both the request and the response of this API and version, and checks the allocations. Returns
/// whether either decoded successfully.
fn count(api: ApiKey, version: i16, frame: &[u8]) -> bool {
    let frame = Bytes::copy_from_slice(frame);
    let limit_bytes = BYTES_PER_FRAME_BYTE * frame.len();
    let ((header, request), spent) = measure(|| {
        let mut reader = Reader::new(frame.clone(), usize::MAX);
        (RequestHeader::decode(&mut reader), RequestBody::decode(api, version, &mut reader))
    });
    assert!(spent.bytes <= limit_bytes, "{spent:?} for {frame:?} as {api} {version}: {request:?}");

    let ((response_header, response), spent) = measure(|| {
        let mut reader = Reader::new(frame.clone(), usize::MAX);
        (ResponseHeader::decode(&mut reader, api, version), ResponseBody::decode(api, version, &mut reader))
    });
    assert!(spent.bytes <= limit_bytes, "{spent:?} for {frame:?} as {api} {version}: {response:?}");
    header.is_ok() && request.is_ok() || response_header.is_ok() && response.is_ok()
}

/// A valid header followed by one repeated byte, which yields oversized counts of every width.
#[test]
fn oversized_counts_allocate_little() {
    for api in ApiKey::ALL {
        for version in api.served() {
            for byte in [0x00, 0x01, 0x02, 0x7f, 0x80, 0xff] {
                for length in [0, 1, 7, 64, 1000] {
                    let mut frame = BytesMut::new();
                    frame.put_i16(api.number());
                    frame.put_i16(version);
                    frame.put_i32(1);
                    frame.put_i16(-1);
                    if api.flexible(version) {
                        frame.put_u8(0);
                    }
                    frame.put_bytes(byte, length);
                    count(*api, version, &frame);
                }
            }
        }
    }
}

/// The groups and the first group's topics each declare as many elements as the rest of the frame could hold.
#[test]
fn nested_counts_cannot_claim_the_same_bytes() {
    let mut frame = BytesMut::new();
    frame.put_slice(&[127, 1, 127]);
    frame.put_bytes(0xff, 378);
    let body = frame.freeze();
    let limit_bytes = BYTES_PER_FRAME_BYTE * body.len();
    let mut reader = Reader::new(body, usize::MAX);
    let (request, spent) = measure(|| RequestBody::decode(ApiKey::DescribeShareGroupOffsets, 0, &mut reader));
    assert!(request.is_err());
    assert!(spent.bytes <= limit_bytes, "{spent:?}");
}

/// Valid messages with some bytes changed, including counts.
#[test]
fn corrupt_frames_allocate_little() {
    let decoded = std::cell::Cell::new(0);
    let changes = vec((any::<Index>(), prop_oneof![any::<u8>(), Just(0xff), Just(0x7f)]), 0..6);
    let input =
        (select(ApiKey::ALL.to_vec()), any::<Index>(), any::<bool>(), vec(any::<u8>(), 0..600), changes);
    let config = Config { failure_persistence: None, ..Config::with_cases(6000) };
    let outcome = TestRunner::new(config).run(&input, |(api, version, request, entropy, changes)| {
        let versions = api.served().collect::<Vec<_>>();
        let version = *version.get(&versions);
        let frame = if request {
            RequestBody::sample(api, version, &entropy).unwrap().frame(1, Some("client"), version)
        } else {
            ResponseBody::sample(api, version, &entropy).unwrap().frame(1, version)
        };
        let mut frame = content(frame.unwrap()).to_vec();
        for (index, byte) in changes {
            *index.get_mut(frame.as_mut_slice()) = byte;
        }
        decoded.set(decoded.get() + u32::from(count(api, version, &frame)));
        Ok(())
    });
    outcome.unwrap();
    assert!(decoded.get() > 1000, "only {} of the frames were read", decoded.get());
}

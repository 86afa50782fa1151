//! Fuzz entry points for the Kafka codec, shared by property tests and fuzz targets. Each accepts arbitrary bytes, and
//! any panic is a bug. Every message that decodes must encode and then decode to the same value.

use super::{
    api::{ApiKey, RequestBody, ResponseBody},
    error::DecodeError,
    frame::Frame,
    header::{RequestHeader, ResponseHeader},
    reader::Reader,
};
use bytes::{Buf, Bytes};

/// Small enough that inputs sometimes exceed it.
const MEMORY_BYTES_MAX: usize = 16 * 1024;

/// Treats `data` as a request frame without its length prefix. Returns whether it decodes.
pub fn request(data: &[u8]) -> bool {
    let Some((header, body)) = read_request(Bytes::copy_from_slice(data), MEMORY_BYTES_MAX) else {
        return false;
    };
    let frame = body.frame(header.correlation_id, header.client_id.as_deref(), header.api_version);
    let Ok(frame) = frame else { panic!("cannot encode a decoded message: {frame:?}") };
    let again = read_request(content(frame), MEMORY_BYTES_MAX);
    assert_eq!(again, Some((header, body)), "the request changed in a round trip");
    true
}

/// Treats `data` as a response frame after two bytes that select the API and version. Returns whether it decodes.
pub fn response(data: &[u8]) -> bool {
    let Some((api, version, data)) = choose(data) else { return false };
    let Some((header, body)) = read_response(api, version, Bytes::copy_from_slice(data)) else {
        return false;
    };
    let frame = body.frame(header.correlation_id, version);
    let Ok(frame) = frame else { panic!("cannot encode a decoded message: {frame:?}") };
    let again = read_response(api, version, content(frame));
    assert_eq!(again, Some((header, body)), "the response changed in a round trip");
    true
}

/// Generates a request and a response from `data`. Checks that each round-trips, and fails to decode without its last
/// byte.
pub fn sampled(data: &[u8]) {
    let Some((api, version, entropy)) = choose(data) else { return };
    if let Some(body) = RequestBody::sample(api, version, entropy) {
        let frame = body.frame(1, Some("sampled"), version);
        let Ok(frame) = frame else { panic!("cannot encode a sample: {frame:?}") };
        let frame = content(frame);
        let shorter = frame.slice(..frame.len().saturating_sub(1));
        assert_eq!(read_request(shorter, usize::MAX), None, "a truncated request was decoded");
        let again = read_request(frame, usize::MAX).map(|(_, body)| body);
        assert_eq!(again, Some(body), "the request changed in a round trip");
    }
    if let Some(body) = ResponseBody::sample(api, version, entropy) {
        let frame = body.frame(1, version);
        let Ok(frame) = frame else { panic!("cannot encode a sample: {frame:?}") };
        let frame = content(frame);
        let shorter = frame.slice(..frame.len().saturating_sub(1));
        assert_eq!(read_response(api, version, shorter), None, "a truncated response was decoded");
        let again = read_response(api, version, frame).map(|(_, body)| body);
        assert_eq!(again, Some(body), "the response changed in a round trip");
    }
}

/// Selects an API and a version from the first two bytes, and returns them with the remaining bytes.
fn choose(data: &[u8]) -> Option<(ApiKey, i16, &[u8])> {
    let (&[api, version], rest) = data.split_first_chunk::<2>()?;
    let api = ApiKey::ALL.iter().cycle().nth(usize::from(api)).copied()?;
    let version = api.served().cycle().nth(usize::from(version))?;
    Some((api, version, rest))
}

/// Returns a frame's bytes after the length prefix.
fn content(mut frame: Frame) -> Bytes {
    let declared = usize::try_from(frame.get_i32());
    assert_eq!(declared, Ok(frame.remaining()), "the length prefix does not match the frame");
    frame.copy_to_bytes(frame.remaining())
}

fn read_request(frame: Bytes, memory_bytes_max: usize) -> Option<(RequestHeader, RequestBody)> {
    let length = frame.len();
    let mut reader = Reader::new(frame, memory_bytes_max);
    let header = check_error_location(length, RequestHeader::decode(&mut reader))?;
    let body = RequestBody::decode(header.api()?, header.api_version, &mut reader);
    Some((header, check_error_location(length, body)?))
}

fn read_response(api: ApiKey, version: i16, frame: Bytes) -> Option<(ResponseHeader, ResponseBody)> {
    let length = frame.len();
    let mut reader = Reader::new(frame, usize::MAX);
    let header = check_error_location(length, ResponseHeader::decode(&mut reader, api, version))?;
    let body = ResponseBody::decode(api, version, &mut reader);
    Some((header, check_error_location(length, body)?))
}

/// Asserts that an error names a field and a position within the frame.
fn check_error_location<T>(frame_bytes: usize, result: Result<T, DecodeError>) -> Option<T> {
    result
        .inspect_err(|error| {
            assert!(
                error.position <= frame_bytes && !error.field.is_empty(),
                "{error} in {frame_bytes} bytes"
            );
        })
        .ok()
}

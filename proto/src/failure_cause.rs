//! Carries a [`FailureCause`] where a failure has no protobuf message: in a gRPC status, and in the HTTP/2 frames that reject a
//! connection.

use crate::v1::FailureCause;
use tonic::{Status, metadata::MetadataValue};

/// The header of a status with the name of its cause.
const HEADER: &str = "cairn-cause";
/// The header of a SETTINGS frame with one setting, and that setting's identifier. Its value is the cause. HTTP/2 clients ignore
/// settings that they do not know.
const CAUSE_SETTING: [u8; 11] = [0, 0, 6, 4, 0, 0, 0, 0, 0, 0xf0, 0xca];
/// What a GOAWAY frame has between its length and its debug data: the last stream 0, and `ENHANCE_YOUR_CALM`.
const GOAWAY: [u8; 14] = [7, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0x0b];
/// The part of [`GOAWAY`] that counts towards the frame's length.
const GOAWAY_PAYLOAD_BYTES: usize = 8;

impl FailureCause {
    /// Returns the cause that a status carries.
    pub fn of(status: &Status) -> Self {
        let name = status.metadata().get(HEADER).and_then(|name| name.to_str().ok());
        name.and_then(Self::from_str_name).unwrap_or_default()
    }

    /// Adds this cause to a status.
    pub fn attach_to(self, mut status: Status) -> Status {
        status.metadata_mut().insert(HEADER, MetadataValue::from_static(self.as_str_name()));
        status
    }
}

/// Returns the bytes that reject a connection: the mandatory SETTINGS frame with the cause, then a GOAWAY with the message.
pub fn encode_rejection(cause: FailureCause, message: &str) -> Vec<u8> {
    let length = u16::try_from(GOAWAY_PAYLOAD_BYTES + message.len()).unwrap_or(u16::MAX);
    let cause = i32::from(cause).to_be_bytes();
    [CAUSE_SETTING.as_slice(), &cause, &[0], &length.to_be_bytes(), &GOAWAY, message.as_bytes()].concat()
}

/// Returns the cause and the message, if these first bytes from a server are those of [`encode_rejection`].
pub fn decode_rejection(received: &[u8]) -> Option<(FailureCause, String)> {
    let (cause, goaway) = received.strip_prefix(&CAUSE_SETTING)?.split_first_chunk()?;
    let (_length, goaway) = goaway.split_first_chunk::<3>()?;
    let message = String::from_utf8_lossy(goaway.strip_prefix(&GOAWAY)?).into_owned();
    Some((FailureCause::try_from(i32::from_be_bytes(*cause)).unwrap_or_default(), message))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cause_survives_the_headers_of_a_response() {
        let sent = FailureCause::ClusterForming.attach_to(Status::resource_exhausted("any words"));
        let received = Status::from_header_map(sent.into_http::<()>().headers()).unwrap();
        assert_eq!(FailureCause::of(&received), FailureCause::ClusterForming);
        assert_eq!(FailureCause::of(&Status::resource_exhausted("any words")), FailureCause::Unspecified);
    }

    #[test]
    fn rejection_is_two_frames_with_the_cause_and_the_message() {
        let frames = encode_rejection(FailureCause::ConnectionMemory, "full");
        let (settings, goaway) = frames.split_at(9 + 6);
        assert_eq!(settings[..4], [0, 0, 6, 4]);
        assert_eq!((&goaway[..4], goaway.len()), ([0, 0, 12, 7].as_slice(), 9 + 12));
        assert_eq!(decode_rejection(&frames), Some((FailureCause::ConnectionMemory, "full".into())));
        assert_eq!(decode_rejection(settings), None);
    }
}

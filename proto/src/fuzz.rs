//! Fuzz entry points. Each one takes arbitrary bytes, runs the decoders and asserts their invariants. Property tests
//! and fuzz targets call the same functions. A panic here is a bug for any input.

use crate::v1;
use prost::Message;
use std::fmt::Debug;

pub use cairn_record::fuzz::{batch, records};

/// Decodes the bytes as each protobuf request type, and checks that decoded messages survive a round trip.
pub fn protobuf_request(data: &[u8]) {
    message::<v1::ProduceRequest>(data);
    message::<v1::FetchRequest>(data);
    message::<v1::ListOffsetsRequest>(data);
    message::<v1::InitProducerIdRequest>(data);
    message::<v1::CreateTopicRequest>(data);
    message::<v1::DeleteTopicRequest>(data);
    message::<v1::AlterTopicRequest>(data);
    message::<v1::ListTopicsRequest>(data);
    message::<v1::DescribeTopicRequest>(data);
    message::<v1::DeleteRecordsRequest>(data);
    message::<v1::WatchRequest>(data);
    message::<v1::StatusRequest>(data);
}

fn message<M: Message + Default + PartialEq + Debug>(data: &[u8]) {
    if let Ok(decoded) = M::decode(data) {
        let again = M::decode(decoded.encode_to_vec().as_slice());
        assert_eq!(again, Ok(decoded), "a message is unchanged by a round trip");
    }
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(2000))]

        #[test]
        fn any_bytes_as_requests(data in vec(prop_oneof![any::<u8>(), 0_u8..40], 0..200)) {
            super::protobuf_request(&data);
        }
    }
}

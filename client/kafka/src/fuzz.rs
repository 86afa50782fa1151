//! Fuzz entry points, shared by property tests and fuzz targets. Each accepts arbitrary bytes, and any panic is a bug.

use crate::{
    acls,
    cluster::{Leader, Metadata, TopicPartition},
    config, configs, fetch, group_offsets, groups, inventory,
    leaders::{LeaderCall, Routed},
    offsets::{EpochEnds, OffsetAt, OpenTransactions},
    produce::Append,
    sasl::{Scram, ScramStart},
    stores::{self, Passwords},
    wire::Call,
};
use bytes::Bytes;
use cairn_access::Mechanism;
use cairn_proto::kafka::{
    ApiKey, Reader, ResponseBody,
    acls::{CreateAclsRequest, DeleteAclsRequest, DescribeAclsRequest},
    api_versions::ApiVersionsRequest,
    client_quotas::DescribeClientQuotasRequest,
    consumer_group::ConsumerGroupDescribeRequest,
    describe_configs::DescribeConfigsRequest,
    describe_groups::DescribeGroupsRequest,
    describe_log_dirs::DescribeLogDirsRequest,
    fetch::FetchRequest,
    find_coordinator::FindCoordinatorRequest,
    init_producer_id::InitProducerIdRequest,
    list_groups::ListGroupsRequest,
    metadata::MetadataRequest,
    offset_commit::OffsetCommitRequest,
    offset_fetch::OffsetFetchRequest,
    sasl::{SaslAuthenticateRequest, SaslHandshakeRequest},
    scram_credentials::DescribeUserScramCredentialsRequest,
    share_group::ShareGroupDescribeRequest,
};

const MEMORY_BYTES_MAX: usize = 64 << 10;
const NAME: &str = "a";

/// A response frame without its length prefix.
struct Input {
    frame: Bytes,
    version: i16,
}

impl Input {
    /// Decodes the frame as the response to a `C`, and passes it to `read`. Returns whether it decodes.
    fn read<C: Call, T>(&self, read: impl FnOnce(C::Response) -> T) -> bool {
        let correlation_id = self.frame.first_chunk().copied().map_or(0, i32::from_be_bytes);
        let decoded =
            C::decode(&mut Reader::new(self.frame.clone(), MEMORY_BYTES_MAX), correlation_id, self.version);
        decoded.ok().flatten().map(read).is_some()
    }

    fn read_partitions<L: LeaderCall>(&self) -> bool {
        self.read::<L::Request, _>(|response| {
            for entry in L::entries(response).into_values().flat_map(|topic| topic.into_values()) {
                drop(L::read(&routed(), entry));
            }
        })
    }
}

fn routed() -> Routed {
    Routed {
        index: 0,
        partition: TopicPartition::new(NAME, 0),
        topic_id: None,
        leader: Leader { broker: 1, epoch: 0 },
    }
}

/// Treats `data` as an API key (one byte), a version (one byte) and a response frame, and interprets the response as the client
/// does. Returns whether it decodes.
pub fn response(data: &[u8]) -> bool {
    let [key, version, frame @ ..] = data else { return false };
    let input = Input { frame: Bytes::copy_from_slice(frame), version: i16::from(*version) };
    match key {
        0 => input.read_partitions::<Append>(),
        1 => input.read::<FetchRequest, _>(|response| fetch::read(response, &[routed()], &[])),
        2 => input.read_partitions::<OffsetAt>(),
        3 => input.read::<MetadataRequest, _>(Metadata::read),
        8 => input.read::<OffsetCommitRequest, _>(|response| group_offsets::read_commit(NAME, response)),
        9 => input.read::<OffsetFetchRequest, _>(|response| group_offsets::read_offsets(NAME, response)),
        10 => input.read::<FindCoordinatorRequest, _>(drop),
        15 => input.read::<DescribeGroupsRequest, _>(|response| groups::read_classic(NAME, response)),
        16 => input.read::<ListGroupsRequest, _>(|response| groups::read_listed(NAME, response)),
        17 => input.read::<SaslHandshakeRequest, _>(drop),
        18 => input.read::<ApiVersionsRequest, _>(drop),
        22 => input.read::<InitProducerIdRequest, _>(drop),
        23 => input.read_partitions::<EpochEnds>(),
        29 => input.read::<DescribeAclsRequest, _>(|response| acls::read(response, MEMORY_BYTES_MAX)),
        30 => input.read::<CreateAclsRequest, _>(drop),
        31 => input.read::<DeleteAclsRequest, _>(drop),
        32 => input.read::<DescribeConfigsRequest, _>(|response| configs::read(response, "topic", &[NAME])),
        35 => input.read::<DescribeLogDirsRequest, _>(inventory::read_sizes),
        36 => input.read::<SaslAuthenticateRequest, _>(drop),
        48 => input.read::<DescribeClientQuotasRequest, _>(inventory::read_quotas),
        50 => input.read::<DescribeUserScramCredentialsRequest, _>(inventory::read_users),
        61 => input.read_partitions::<OpenTransactions>(),
        69 => input.read::<ConsumerGroupDescribeRequest, _>(|response| groups::read_consumer(NAME, response)),
        77 => input.read::<ShareGroupDescribeRequest, _>(|response| groups::read_share(NAME, response)),
        _ => false,
    }
}

/// Returns an input of [`response`] with a valid frame of some API, which `entropy` determines. The client may not use that API.
#[must_use]
pub fn sample_response(entropy: &[u8]) -> Option<Vec<u8>> {
    let [api, version, entropy @ ..] = entropy else { return None };
    let api = *ApiKey::ALL.iter().cycle().nth(usize::from(*api))?;
    let version = api.served().cycle().nth(usize::from(*version))?;
    let frame = ResponseBody::sample(api, version, entropy)?.frame(1, version).ok()?;
    let mut input = vec![u8::try_from(api.number()).ok()?, u8::try_from(version).ok()?];
    input.extend(frame.chunks().flatten().skip(size_of::<i32>()));
    Some(input)
}

/// Treats `data` as each of the byte strings inside responses: batches, a subscription, and the broker's SCRAM messages.
pub fn payload(data: &[u8]) {
    let batches = fetch::split(Bytes::copy_from_slice(data), &routed().partition, 0).unwrap_or_default();
    let mut end = 0;
    for batch in batches {
        assert!(batch.crc_ok() && batch.header().base_offset >= end, "an invalid batch was accepted");
        end = batch.header().next_offset();
    }
    drop(groups::subscribed_topics(data));
    let scram = Scram {
        mechanism: Mechanism::ScramSha256,
        user: NAME.into(),
        password: NAME.into(),
        is_delegation_token: false,
    };
    if let Ok(proof) = ScramStart::new(&scram, NAME).prove(data) {
        assert!(proof.verify(data).is_err(), "a challenge was accepted as the broker's signature");
    }
}

/// Treats `data` as a properties file, as a JAAS line and as a store. Opens no file.
pub fn settings(data: &[u8]) {
    config::fuzz(data);
    if let Ok(store) = stores::read(data, Passwords { store: "changeit", key: Some("changeit") }) {
        drop(stores::chain_of(b"\x30\x00", &store.certificates));
    }
}

//! The table of supported Kafka APIs: their keys, the versions that the broker serves and the versions that it
//! advertises.

use super::{
    alter_configs, alter_partition_reassignments, api_versions, create_partitions, create_topics,
    delete_groups, delete_records, delete_topics, describe_cluster, describe_configs, describe_groups,
    describe_log_dirs, describe_producers, describe_quorum, describe_topic_partitions, elect_leaders,
    error::{DecodeError, DecodeProblem, EncodeError, EncodeProblem},
    fetch, find_coordinator, heartbeat, incremental_alter_configs, init_producer_id, join_group, leave_group,
    list_groups, list_offsets, list_partition_reassignments, metadata, offset_commit, offset_delete,
    offset_fetch, offset_for_leader_epoch,
    primitives::Wire,
    produce,
    reader::Reader,
    sample::Entropy,
    sink::Sink,
    sync_group,
    table::Form,
};
use std::ops::RangeInclusive;

/// One API's row in the table.
#[derive(Debug, Clone, Copy)]
struct Row {
    number: i16,
    name: &'static str,
    version_min: i16,
    version_max: i16,
    advertised_min: i16,
    flexible_from: i16,
}

/// A request or response body of one API.
pub trait Message: Wire + Default + Clone + PartialEq + std::fmt::Debug {
    /// The API that the message belongs to.
    const API: ApiKey;

    /// Decodes the body that follows the header. The body must extend to the end of the frame.
    ///
    /// # Errors
    /// The version is not served, or the bytes are malformed. See [`DecodeProblem`].
    fn decode_body(reader: &mut Reader, version: i16) -> Result<Self, DecodeError> {
        let Some(form) = Self::API.form(version) else {
            return Err(reader.error(DecodeProblem::Version { version }));
        };
        let body = Self::decode(reader, form)?;
        reader.finish()?;
        Ok(body)
    }
}

/// Encodes a body after its header.
pub(super) fn encode_body<M: Message>(body: &M, version: i16, sink: &mut Sink) -> Result<(), EncodeError> {
    let Some(form) = M::API.form(version) else {
        let problem = EncodeProblem::Version { version };
        return Err(EncodeError { field: M::API.name(), problem });
    };
    body.encode(sink, form)
}

/// A body that a client sends.
pub trait Request: Message {
    /// The response to this request.
    type Response: Response;
}

/// A body that a broker sends.
pub trait Response: Message {}

/// Defines the APIs, in ascending key order. A row is `Name = key, served versions [advertised from], flexible from,
/// module::{request, response}`.
macro_rules! apis {
    ($(
        $name:ident = $number:literal, $min:literal - $max:literal $(advertised $advertised:literal)?,
        $flexible:expr, $module:ident::{$request:ident, $response:ident};
    )*) => {
        /// A Kafka API that this codec supports.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[repr(i16)]
        pub enum ApiKey {
            $(
                #[doc = concat!("API key ", $number, ", served in versions ", $min, " to ", $max, ".")]
                $name = $number,
            )*
        }

        impl ApiKey {
            /// All supported APIs, in ascending key order.
            pub const ALL: &'static [Self] = &[$(Self::$name),*];

            fn row(self) -> Row {
                match self {
                    $(Self::$name => Row {
                        number: $number,
                        name: stringify!($name),
                        version_min: $min,
                        version_max: $max,
                        advertised_min: [$($advertised,)? $min][0],
                        flexible_from: $flexible,
                    },)*
                }
            }
        }

        /// The body of any request.
        #[derive(Debug, Clone, PartialEq)]
        pub enum RequestBody {
            $(
                #[doc = concat!("A body of the ", stringify!($name), " API.")]
                $name($module::$request),
            )*
        }

        /// The body of any response.
        #[derive(Debug, Clone, PartialEq)]
        pub enum ResponseBody {
            $(
                #[doc = concat!("A body of the ", stringify!($name), " API.")]
                $name($module::$response),
            )*
        }

        $(
            impl Message for $module::$request {
                const API: ApiKey = ApiKey::$name;
            }

            impl Request for $module::$request {
                type Response = $module::$response;
            }

            impl Message for $module::$response {
                const API: ApiKey = ApiKey::$name;
            }

            impl Response for $module::$response {}

            impl From<$module::$response> for ResponseBody {
                fn from(body: $module::$response) -> Self {
                    Self::$name(body)
                }
            }

            impl From<$module::$request> for RequestBody {
                fn from(body: $module::$request) -> Self {
                    Self::$name(body)
                }
            }
        )*

        any_body! { RequestBody, $($name $module::$request),* }
        any_body! { ResponseBody, $($name $module::$response),* }
    };
}

macro_rules! any_body {
    ($any:ident, $($name:ident $body:ty),*) => {
        impl $any {
            /// Returns the API that the body belongs to.
            #[must_use]
            pub fn api(&self) -> ApiKey {
                match self {
                    $(Self::$name(_) => ApiKey::$name,)*
                }
            }

            /// Decodes the body that follows the header. The body must extend to the end of the frame.
            ///
            /// # Errors
            /// The version is not served, or the bytes are malformed. See [`DecodeProblem`].
            pub fn decode(api: ApiKey, version: i16, reader: &mut Reader) -> Result<Self, DecodeError> {
                match api {
                    $(ApiKey::$name => <$body>::decode_body(reader, version).map(Self::$name),)*
                }
            }

            pub(super) fn encode(&self, version: i16, sink: &mut Sink) -> Result<(), EncodeError> {
                match self {
                    $(Self::$name(body) => encode_body(body, version, sink),)*
                }
            }

            /// Generates a body that is valid in this version, for tests and fuzzing. The result is deterministic in
            /// `entropy`, and any bytes work. Returns `None` if the version is not served.
            #[must_use]
            pub fn sample(api: ApiKey, version: i16, entropy: &[u8]) -> Option<Self> {
                let form = api.form(version)?;
                let mut entropy = Entropy::new(entropy);
                Some(match api {
                    $(ApiKey::$name => Self::$name(Wire::sample(&mut entropy, form)),)*
                })
            }
        }
    };
}

/// The first flexible version of an API that has none (KIP-482).
const NEVER: i16 = i16::MAX;

apis! {
    // Old librdkafka versions disable compression unless a Produce version below 3 is advertised.
    Produce = 0, 3-11 advertised 0, 9, produce::{ProduceRequest, ProduceResponse};
    Fetch = 1, 4-16, 12, fetch::{FetchRequest, FetchResponse};
    ListOffsets = 2, 1-9, 6, list_offsets::{ListOffsetsRequest, ListOffsetsResponse};
    Metadata = 3, 0-12, 9, metadata::{MetadataRequest, MetadataResponse};
    OffsetCommit = 8, 2-8, 8, offset_commit::{OffsetCommitRequest, OffsetCommitResponse};
    OffsetFetch = 9, 1-8, 6, offset_fetch::{OffsetFetchRequest, OffsetFetchResponse};
    FindCoordinator = 10, 0-6, 3, find_coordinator::{FindCoordinatorRequest, FindCoordinatorResponse};
    JoinGroup = 11, 0-9, 6, join_group::{JoinGroupRequest, JoinGroupResponse};
    Heartbeat = 12, 0-4, 4, heartbeat::{HeartbeatRequest, HeartbeatResponse};
    LeaveGroup = 13, 0-5, 4, leave_group::{LeaveGroupRequest, LeaveGroupResponse};
    SyncGroup = 14, 0-5, 4, sync_group::{SyncGroupRequest, SyncGroupResponse};
    DescribeGroups = 15, 0-5, 5, describe_groups::{DescribeGroupsRequest, DescribeGroupsResponse};
    ListGroups = 16, 0-5, 3, list_groups::{ListGroupsRequest, ListGroupsResponse};
    ApiVersions = 18, 0-4, 3, api_versions::{ApiVersionsRequest, ApiVersionsResponse};
    CreateTopics = 19, 2-7, 5, create_topics::{CreateTopicsRequest, CreateTopicsResponse};
    DeleteTopics = 20, 1-6, 4, delete_topics::{DeleteTopicsRequest, DeleteTopicsResponse};
    DeleteRecords = 21, 0-2, 2, delete_records::{DeleteRecordsRequest, DeleteRecordsResponse};
    InitProducerId = 22, 0-5, 2, init_producer_id::{InitProducerIdRequest, InitProducerIdResponse};
    OffsetForLeaderEpoch = 23, 2-4, 4,
        offset_for_leader_epoch::{OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse};
    DescribeConfigs = 32, 1-4, 4, describe_configs::{DescribeConfigsRequest, DescribeConfigsResponse};
    AlterConfigs = 33, 0-2, 2, alter_configs::{AlterConfigsRequest, AlterConfigsResponse};
    DescribeLogDirs = 35, 1-4, 2, describe_log_dirs::{DescribeLogDirsRequest, DescribeLogDirsResponse};
    CreatePartitions = 37, 0-3, 2, create_partitions::{CreatePartitionsRequest, CreatePartitionsResponse};
    DeleteGroups = 42, 0-2, 2, delete_groups::{DeleteGroupsRequest, DeleteGroupsResponse};
    ElectLeaders = 43, 0-2, 2, elect_leaders::{ElectLeadersRequest, ElectLeadersResponse};
    IncrementalAlterConfigs = 44, 0-1, 1,
        incremental_alter_configs::{IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse};
    AlterPartitionReassignments = 45, 0-0, 0,
        alter_partition_reassignments::{AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse};
    ListPartitionReassignments = 46, 0-0, 0,
        list_partition_reassignments::{ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse};
    OffsetDelete = 47, 0-0, NEVER, offset_delete::{OffsetDeleteRequest, OffsetDeleteResponse};
    DescribeQuorum = 55, 0-2, 0, describe_quorum::{DescribeQuorumRequest, DescribeQuorumResponse};
    DescribeCluster = 60, 0-1, 0, describe_cluster::{DescribeClusterRequest, DescribeClusterResponse};
    DescribeProducers = 61, 0-0, 0, describe_producers::{DescribeProducersRequest, DescribeProducersResponse};
    DescribeTopicPartitions = 75, 0-0, 0,
        describe_topic_partitions::{DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse};
}

impl ApiKey {
    /// Returns the API with this key, or `None` if it is not supported.
    #[must_use]
    pub fn from_number(number: i16) -> Option<Self> {
        Self::ALL.iter().copied().find(|api| api.number() == number)
    }

    /// Returns the API key used on the wire.
    #[must_use]
    pub fn number(self) -> i16 {
        self.row().number
    }

    /// Returns the API's name in the protocol.
    #[must_use]
    pub fn name(self) -> &'static str {
        self.row().name
    }

    /// Returns the versions that the codec supports.
    #[must_use]
    pub fn served(self) -> RangeInclusive<i16> {
        self.row().version_min..=self.row().version_max
    }

    /// Returns the versions listed in an ApiVersions response: the served ones, plus any lower ones that some clients
    /// need to see.
    #[must_use]
    pub fn advertised(self) -> RangeInclusive<i16> {
        self.row().advertised_min..=self.row().version_max
    }

    /// Whether the version has compact lengths and tagged fields (KIP-482), in its body and in its headers.
    #[must_use]
    pub fn flexible(self, version: i16) -> bool {
        version >= self.row().flexible_from
    }

    /// Returns the encoding of this version's bodies, or `None` if the version is not served.
    pub(super) fn form(self, version: i16) -> Option<Form> {
        let flexible = self.flexible(version);
        self.served().contains(&version).then_some(Form { version, flexible, nullable: false })
    }
}

impl std::fmt::Display for ApiKey {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.write_str(self.name())
    }
}

//! The Rust client for Cairn. Connect one [`Client`], and create everything else from it:
//!
//! * A [`Producer`] is idempotent by default. A [`TransactionalProducer`] writes records and a group's offsets atomically.
//! * A [`Consumer`] is a stream of the partitions that you assign.
//! * A [`GroupConsumer`] shares partitions with its group. [`GroupConsumer::process`] handles records concurrently.
//! * A [`QueueConsumer`] receives and acknowledges single records of a work queue.
//! * [`Admin`] manages the cluster, and [`SchemaRegistry`] its schemas. The module [`link`] copies topics with their offsets.
//!
//! The features `avro`, `json-schema` and `protobuf` add the module `typed`, for records with schemas. The crate's README lists
//! all features, and `examples/service.rs` is a complete service.
//!
//! ```no_run
//! use cairn_client::{Client, NewTopic, Record, StartAt};
//!
//! # async fn example() -> Result<(), cairn_client::Error> {
//! let client = Client::connect("127.0.0.1:9095").await?;
//! client.admin().create_topic(NewTopic::named("orders").partitions(4)).await?;
//!
//! let producer = client.producer().build().await?;
//! let delivered = producer.send_and_wait(Record::to("orders").key("7").value("two boxes")).await?;
//! println!("stored at offset {}", delivered.offset);
//!
//! let mut consumer = client.consumer().assign_all("orders").from(StartAt::Beginning).build().await?;
//! while let Some(record) = consumer.next_record().await {
//!     println!("{:?}", record?.value_str()?);
//! }
//! # Ok(())
//! # }
//! ```
//!
//! Guarantees: a delivery that resolves to `Ok` under [`Acks::All`] gives the offset of a record that every in-sync
//! replica has stored durably. The records of one partition are stored once each, in the order in which they were sent.
//! If the client cannot determine the outcome of a send, it returns [`ProduceError::OutcomeUnknown`]. While a broker
//! restarts, the application sees higher latency but no errors, until its timeout expires. The client owns all its
//! tasks, and they end with it.
//!
//! A group's automatic commits cover only finished records, so each record is processed at least once.
//!
//! The client logs through `tracing`: a warning gives the reason for each reconnect.
//!
//! A [`Client`] must be connected inside a Tokio runtime with I/O and time enabled, and that runtime must outlive it.
//! The client's tasks and connections run there, even when it is used from another runtime.

#![forbid(unsafe_code)]

mod aborts;
mod admin;
mod any_error;
mod append;
mod batcher;
mod caller;
mod channel;
mod client;
mod client_core;
mod clock;
mod config;
mod connection;
mod consumer;
mod coordinator;
#[doc(hidden)]
pub mod dead_letter;
#[doc(hidden)]
pub mod epochs;
mod error;
mod hedge;
pub mod link;
mod partitioner;
mod payload;
mod producer;
mod queue;
mod reconnect_log;
mod record;
mod response;
mod responsiveness;
mod retry;
mod routing;
mod security;
#[doc(hidden)]
pub mod single_record;
mod socket;
#[cfg(feature = "tls")]
mod tls;
#[cfg(feature = "opentelemetry")]
mod trace_context;
mod transaction;
#[cfg(feature = "schema-parser")]
pub mod typed;

pub use admin::Lineage;
pub use admin::{
    AbortOutcome, AccessChange, AccessOutcome, AclList, Admin, BrokerStatus, ClusterEvent, ClusterStatus,
    ConfigEntry, ConfigSource, CreatedTopic, DegradedPartition, Demotion, DirectoryStatus, DrainProgress,
    EventBatch, EventReader, FeatureLevelStatus, GroupDescription, GroupKind, GroupLag, GroupMember,
    GroupOffset, GroupSummary, LevelHold, LogLevel, LogLevels, LossEvent, LossyElection, NewTopic, OffsetAt,
    OngoingReassignment, OpenTransaction, PartitionDescription, PartitionOffset, PartitionOutcome, Placement,
    PlacementLimits, QuorumDescription, QuorumLoss, Quota, Reassignment, TopicAlteration, TopicDefault,
    TopicDefaultSource, TopicDefaults, TopicDescription, TopicSummary, TransactionDescription, User, Voter,
};
pub use admin::{
    AdoptOptions, AdoptReport, BackupProgress, BackupSummary, DamagedObject, ExpiredTopic, ReplacedLog,
    RestoreOptions, RestoreReport, RestoredPartition, VerifyOptions, VerifyReport,
};
pub use admin::{
    BalancerStatus, BrokerUsage, Change, GroupSettingsList, PlannedBroker, PlannedMove, RebalancePlan,
    ThrottleRates, Validation,
};
pub use admin::{ClientList, ClientUsage, TopicUsage};
pub use admin::{DeadJob, DeadJobPage, DeadJobSelection, DeadJobsResult};
pub use admin::{KeySearch, SearchKey, UndecodedKeys};
pub use admin::{QueueDescription, QueuePartition, QueueSetting, QueueSummary};
pub use admin::{RecordDeletion, SettingsChange};
pub use admin::{
    RegisterOptions, Registration, ResolvedSchema, Schema, SchemaError, SchemaReference, SchemaRegistry,
    SchemaSetting, SchemaSettings, SchemaVersion, StoredSchemaSettings, SubjectSummary,
};
pub use any_error::Error;
pub use append::{Append, AppendError};
pub use cairn_access::{
    Acl, AclFilter, AclMode, EntityName, Operation, Pattern, PatternType, Permission, QuotaEntity, QuotaKey,
    ResourceType,
};
pub use cairn_proto::record::{Compression, Header, Headers};
pub use cairn_proto::tiering::{TierBroker, TierPartition, TierStatus, TierTopic};
/// The kind of a `Rejected` error. A code of a newer broker that this client does not know is [`ErrorCode::Unknown`].
///
/// ```
/// use cairn_client::{AdminError, ErrorCode};
///
/// fn is_denial(error: &AdminError) -> bool {
///     matches!(error, AdminError::Rejected { code: ErrorCode::NotAuthorized, .. })
/// }
/// ```
#[doc(inline)]
pub use cairn_proto::v1::ErrorCode;
pub use cairn_proto::v1::{PendingAdoption, StoreCondition, TierMode};
use channel::BrokerChannel;
pub use channel::Channel;
pub use client::{Client, ClientBuilder};
pub use config::{Acks, Addresses, Isolation, OffsetReset, OutOfRange, StartAt};
pub use consumer::{
    ConsumedRecord, Consumer, ConsumerBuilder, ConsumerStatistics, PartitionStatistics, RecordRun,
    group::{
        Commit, ErrorPolicy, GroupConsumer, GroupConsumerBuilder, GroupEvent, GroupPartition, HandlerError,
        Order, ProcessError, Processor,
    },
};
pub use error::{AdminError, ConnectError, ConsumeError, GroupError, ProduceError, UnreachableCause};
pub use partitioner::Partitioner;
pub use payload::PayloadError;
pub use producer::{Delivered, Delivery, Producer, ProducerBuilder, ProducerStatistics};
pub use queue::{Ack, AckError, QueueConsumer, QueueConsumerBuilder, QueueMessage};
pub use record::Record;
pub use security::Security;
#[cfg(feature = "tls")]
pub use tls::Tls;
pub use transaction::{Transaction, TransactionError, TransactionalProducer, TransactionalProducerBuilder};

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;

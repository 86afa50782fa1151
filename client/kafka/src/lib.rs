//! The client with which a link reads Kafka 2.8 or later. It has only the calls that the link needs, and no stable API.
//!
//! ```text
//! let config = Config::load(Path::new("client.properties"), &Overrides::default())?;
//! let client = Client::new(config);
//! let metadata = client.metadata(None).await?;
//! let positions = [Position { partition: TopicPartition::new("orders", 0), topic_id: None, offset: 0 }];
//! let results = client.fetch(&positions, &FetchOptions::default()).await;
//! ```
//!
//! * A call for several partitions or topics returns one result for each, in the order of its argument.
//! * A call retries transient failures for [`Config::retry_timeout`], unless its description says otherwise. If it then fails
//!   with an error that [is retriable](Error::is_retriable), call it again later.
//! * The client starts no task. Each request in flight has a connection of its own, so the caller limits the concurrency, and
//!   may cancel any call by dropping it.
//! * Only [`Client::produce`], [`Client::init_producer`], [`Client::commit_offsets`], [`Client::create_acls`] and
//!   [`Client::delete_acls`] change the cluster. No call creates a topic.
//! * Responses are untrusted. [`Config::response_bytes_max`] bounds each one, and the memory that it decodes to. Errors contain
//!   no control character and no secret. Other text from the cluster, such as a group id, is returned as it is.

#![forbid(unsafe_code)]

mod acls;
mod client;
mod cluster;
mod config;
mod configs;
mod connection;
mod error;
mod fetch;
#[doc(hidden)]
pub mod fuzz;
mod group_offsets;
mod groups;
mod inventory;
mod leaders;
mod login;
mod offsets;
mod permissions;
mod pool;
mod produce;
mod sasl;
mod stores;
#[cfg(test)]
mod tests;
mod token;
mod verifier;
mod wire;

pub use acls::AclListing;
pub use cairn_proto::kafka::ErrorCode;
pub use client::Client;
pub use cluster::{Broker, Leader, Metadata, Partition, Topic, TopicPartition};
pub use config::{Config, ConfigError, Overrides};
pub use configs::{ConfigEntry, ConfigSource, Configs};
pub use error::Error;
pub use fetch::{AbortedTransaction, FetchOptions, Fetched, Isolation, Position};
pub use group_offsets::CommittedOffset;
pub use groups::{Group, GroupKind, GroupListing, Member};
pub use inventory::{Quota, ReplicaSize, ScramUser};
pub use offsets::{EpochEnd, OffsetAt, OpenTransaction};
pub use produce::Producer;
pub use uuid::Uuid;

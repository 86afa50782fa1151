//! The group coordinator: consumer group membership, partition assignment and committed offsets. [`group`] is the state
//! machine of one classic group and uses no clock or disk. [`groups`] holds all groups with their offsets, and
//! [`record`] defines how both are stored. [`Coordinator`] is a thin layer on top: it finds the shard, takes its lock
//! and waits for the response.

mod batch;
mod error;
pub mod group;
pub mod groups;
mod handle;
pub mod native;
mod native_record;
pub mod record;
mod shard;
pub mod subscription;
mod worker;

pub use error::CoordinatorError;
pub use group::GroupOptions;
pub use handle::{CommittedOffsets, Coordinator, DeletedOffsets, METADATA_BYTES_MAX};
pub use worker::{CoordinatorParts, OFFSETS_TOPIC, Worker};

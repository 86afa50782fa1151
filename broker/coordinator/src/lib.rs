//! The group coordinator and the transaction coordinator. Each keeps its state in the partitions of an internal topic,
//! through `partitioned`. [`schemas`] stores the schema registry in a third topic.
//!
//! [`group`] is the state machine of one classic group and uses no clock or disk. [`groups`] holds all groups with their
//! offsets, and [`record`] defines how both are stored. [`Coordinator`] is a thin layer on top: it finds the shard, takes
//! its lock and waits for the response. [`transaction`] has the same layers, and [`share`] holds the share groups.

mod batch;
pub mod blocking;
mod error;
mod expired_offsets;
pub mod group;
pub mod groups;
mod handle;
mod memory;
pub mod native;
mod native_record;
mod partitioned;
mod parts;
mod planted;
pub mod record;
mod restore;
mod retention;
pub mod schemas;
mod shard;
pub mod share;
pub mod subscription;
pub mod transaction;
mod worker;

pub use error::CoordinatorError;
pub use group::GroupOptions;
pub use groups::CommittedOffsets;
pub use handle::{Coordinator, DeletedOffsets, METADATA_BYTES_MAX, StableOffsets};
pub use parts::CoordinatorParts;
pub use planted::{CoordinatorBug, Planted};
pub use restore::restored_offsets;
pub use worker::{OFFSETS_TOPIC, Worker};

//! Linked topics: read-only copies of another cluster's topics, with the same offsets. `cairn link` is built on this module.
//! The caller reads the source, which may be Kafka or Cairn, and imports the batches that it gets.
//!
//! **The log end is the position.** An import names the end that it expects, so the copy needs no state of its own, and is
//! exact after any crash or repetition.
//!
//! ```no_run
//! use cairn_client::{NewTopic, link::{Fetch, Import, Partition}};
//! use std::time::Duration;
//!
//! # async fn example(east: cairn_client::Client, west: cairn_client::Client) -> Result<(), cairn_client::Error> {
//! let source_id = east.admin().describe_topic("orders").await?.summary.topic_id;
//! let link = west.link("east");
//! let copy_id = link.create_topic(NewTopic::named("orders").partitions(1)).await?.topic_id;
//!
//! let end = link.ends("orders", &copy_id).await?[0];
//! let fetch = Fetch::new(Partition::new("orders", &source_id, 0), end);
//! if let Some(fetched) = east.fetch_batches(&[fetch], 1 << 20, Duration::ZERO).await.remove(0) {
//!     let fetched = fetched?;
//!     let copy = Partition::new("orders", &copy_id, 0);
//!     let import = Import::new(copy, end, fetched.log_start, fetched.source);
//!     println!("copied up to offset {}", link.import(&[import]).await.remove(0)?);
//! }
//! link.promote("orders", &copy_id).await?;
//! # Ok(())
//! # }
//! ```

pub(crate) mod fetch;
mod import;
mod partition;
mod topics;

pub use cairn_proto::record::{
    Arrival,
    import::{AbortedFilter, AbortedTransaction, SourceBatches},
};
pub use fetch::{Fetch, Fetched};
pub use import::Import;
pub use partition::{Partition, PartitionError};
pub use topics::LinkedTopic;

use crate::client_core::Handle;
use std::sync::Arc;

/// Manages and fills the topics of one link. [`Client::link`](crate::Client::link) creates it, and it is cheap to clone.
///
/// A linked topic rejects producers, and is otherwise like any topic. [`Admin`](crate::Admin) changes its settings, adds
/// partitions and deletes it, and its own retention and compaction apply.
#[derive(Clone, Debug)]
pub struct Link {
    handle: Arc<Handle>,
    name: String,
}

impl Link {
    pub(crate) fn new(handle: Arc<Handle>, name: String) -> Self {
        Self { handle, name }
    }

    /// Returns the link's name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }
}

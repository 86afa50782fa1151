//! Copies topics and group offsets from one Cairn cluster to another.
//!
//! ```text
//! source ─► read_committed consumer ─► transaction: records + new positions ─► target
//!    │                                                     │ after the commit
//!    ├─► watcher: topics and end offsets ─► lag ◄── committed state
//!    └─► groups: committed offsets ─► offset maps ─► target's groups
//! ```
//!
//! Invariant: the state topic on the target holds each partition's next source offset, and that position changes only in
//! the transaction that writes the records before it. A record is therefore copied exactly once, or its offset is part
//! of a reported [`Loss`].

#![forbid(unsafe_code)]

mod checkpoint;
mod context;
mod copier;
mod entry;
mod error;
mod event;
mod goal;
mod groups;
mod inspect;
mod offset_map;
mod options;
mod origin;
mod pacing;
mod problem;
mod reader;
mod restored;
mod schemas;
pub mod settings;
mod source;
mod state;
mod status;
mod store;
mod suspension;
mod target;
mod transfer;
mod translation;
mod truncations;

pub use error::{MirrorError, Side};
pub use event::{Event, Loss, LossCause};
pub use inspect::{MirrorReport, StoredLoss, TopicReport};
pub use options::{Options, STATE_TOPIC_PREFIX};
pub use options::{is_local_group, is_local_topic};
pub use pacing::RateLimiter;
pub use problem::{Activity, Problem};
pub use status::{PartitionLag, Snapshot, Status, Totals};

use cairn_client::Client;
use context::Context;
use std::time::Duration;
use tokio::{sync::watch, time::sleep};

/// How long the mirror may take to commit its last transaction after a stop request.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// A mirror between two clusters.
pub struct Mirror {
    /// The cluster to read from. The mirror writes nothing there.
    pub source: Client,
    /// The cluster to write to.
    pub target: Client,
    /// What to copy, and how.
    pub options: Options,
    /// Receives the mirror's progress.
    pub status: Status,
    /// Is called with each event.
    pub report: Box<dyn Fn(Event) + Send + Sync>,
    /// The mirror stops when this becomes true.
    pub stop: watch::Receiver<bool>,
}

impl Mirror {
    /// Copies until a stop is requested, or until the end with [`Options::exit_at_end`]. Retries transient
    /// failures indefinitely. Dropping the future at any time is safe.
    ///
    /// # Errors
    /// See [`MirrorError`].
    pub async fn run(self) -> Result<(), MirrorError> {
        let context = Context::new(self);
        let (publish, topics) = watch::channel(Vec::new());
        tokio::select! {
            done = Box::pin(copier::run(&context, topics)) => done,
            never = Box::pin(source::watch(&context, publish)) => match never {},
            never = Box::pin(restored::truncated::watch(&context)) => match never {},
            never = Box::pin(groups::run(&context)) => match never {},
            () = async { context.stopped().await; sleep(STOP_TIMEOUT).await } => Ok(()),
        }
    }
}

//! Serves the calls that a client may send to any broker. Each runs on the leaders of its partitions, which may include this
//! broker, and follows leader changes until its deadline. A broker that has lost the quorum learns of no change, and gives up
//! sooner.
//!
//! Requests and responses are protobuf messages, because they also travel between brokers. The listener decodes the records.

mod acknowledge;
mod append;
mod call;
mod conditional;
mod failure;
mod peers;
mod read;
mod take;
mod wait;

pub use append::Appended;
pub use call::LeaderCall;
pub use conditional::{ConditionalOutcome, ConditionalWrite};
pub use failure::{ApiError, Failure};
pub use peers::{ForwardError, LeaderPeers};
pub use read::{Lookup, Position, encode_aborted};
pub use take::TakePage;

use crate::{Access, Base, Context, Partitions, Queues, TopicAccessError, Topics, part::part};
use cairn_access::Operation;
use cairn_metadata::Topic;
use cairn_proto::v1::ErrorCode;
use std::sync::Arc;

part! {
    /// Routes calls to the leaders of partitions, and retries them.
    pub struct Leaders(Fields);
}

/// The state that the clones of [`Leaders`] share.
pub struct Fields {
    base: Base,
    topics: Topics,
    partitions: Partitions,
    queues: Queues,
    peers: Box<dyn LeaderPeers>,
}

impl Leaders {
    /// Creates the part. `partitions` and `queues` serve what this broker leads, and `peers` reaches the other leaders.
    pub fn new(topics: Topics, partitions: Partitions, queues: Queues, peers: Box<dyn LeaderPeers>) -> Self {
        Self::from(Fields { base: topics.base.clone(), topics, partitions, queues, peers })
    }

    /// Returns the named topic if the caller may perform `operation` on it. Waits briefly for a topic that was just created
    /// through another broker.
    pub async fn topic(
        &self,
        context: &Context,
        operation: Operation,
        name: &str,
    ) -> Result<Arc<Topic>, Failure> {
        match self.base.view(context)?.topic(operation, name) {
            Err(TopicAccessError::Unknown) => {}
            found => return Ok(Arc::clone(found?)),
        }
        self.base.admission.admit(context, Access::topic(Operation::Describe, name))?;
        let found = self.topics.await_topic(name).await;
        found.map_err(|unknown| Failure::new(ErrorCode::UnknownTopicOrPartition, unknown.to_string()))
    }
}

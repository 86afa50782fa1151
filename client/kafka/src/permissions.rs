//! Asks a broker what the client's user may do (KIP-430).

use crate::{client::Client, cluster::metadata_request, error::Error};
use cairn_access::Operation;
use cairn_proto::kafka::metadata::MetadataRequest;

impl Client {
    /// Returns whether the user may do this with a topic. `None` if the broker does not report it, or does not describe the topic.
    ///
    /// # Errors
    /// No broker responds.
    pub async fn may_use_topic(&self, topic: &str, operation: Operation) -> Result<Option<bool>, Error> {
        let request =
            MetadataRequest { include_topic_authorized_operations: true, ..metadata_request(Some(&[topic])) };
        let response = self.retrying(|| self.call_any(&request)).await?;
        Ok(response.topics.first().and_then(|topic| allows(topic.topic_authorized_operations, operation)))
    }

    /// Returns whether the user may do this with the cluster. `None` if the broker does not report it, as for a user without
    /// `Describe` on the cluster.
    ///
    /// # Errors
    /// No broker responds.
    pub async fn may_use_cluster(&self, operation: Operation) -> Result<Option<bool>, Error> {
        let request =
            MetadataRequest { include_cluster_authorized_operations: true, ..metadata_request(Some(&[])) };
        let response = self.retrying(|| self.call_any(&request)).await?;
        Ok(allows(response.cluster_authorized_operations, operation))
    }
}

/// Every real report has `Describe`. A broker without one sends `i32::MIN` or 0.
fn allows(bits: i32, operation: Operation) -> Option<bool> {
    let has = |operation: Operation| bits & (1 << operation.code()) != 0;
    has(Operation::Describe).then(|| has(operation))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_report_is_no_denial() {
        let results = [i32::MIN, 0, 0x108, 0x118].map(|bits| allows(bits, Operation::Write));
        assert_eq!(results, [None, None, Some(false), Some(true)]);
    }
}

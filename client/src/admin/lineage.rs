//! Where a restored cluster comes from.

use super::{Admin, check_code};
use crate::{AdminError, response::Answer, retry::code_of};
use cairn_proto::v1::{ErrorCode, LineageRequest, LineageResponse, lineage_client::LineageClient};
use std::collections::BTreeMap;

/// The origin of a restored cluster, and of one of its topics. A restored topic keeps its id, and new records reuse the offsets
/// that the restore lost. A program that stores offsets outside the cluster must therefore compare them with [`Self::shared_end`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Lineage {
    /// The id of the cluster that wrote the backup.
    pub source: String,
    /// The source, and the clusters that it was restored from in turn.
    pub ancestors: Vec<String>,
    /// Whether the restore has finished.
    pub is_finished: bool,
    /// Whether the cluster has adopted its source's objects. Until then it may be a rehearsal.
    pub is_adopted: bool,
    /// The offset after the restored records of each partition that got any offsets.
    pub restored_ends: BTreeMap<u32, i64>,
    /// Whether the topic's restored records have their original leader epochs. Those of a compacted topic do not.
    pub keeps_epochs: bool,
}

impl Lineage {
    /// Returns whether `cluster_id` is among the ancestors.
    #[must_use]
    pub fn descends_from(&self, cluster_id: &str) -> bool {
        self.ancestors.iter().any(|ancestor| ancestor == cluster_id)
    }

    /// Returns the offset after a partition's restored records.
    #[must_use]
    pub fn restored_end(&self, partition: u32) -> i64 {
        self.restored_ends.get(&partition).copied().unwrap_or(0)
    }

    /// Returns an offset from which a partition's records may differ from those of the cluster `ancestor`. If the topic
    /// [keeps its epochs](Self::keeps_epochs), a consumer that passes its last epoch also detects any earlier divergence.
    ///
    /// The result is 0 after several restores without epochs, because only the ends of the last restore are known.
    #[must_use]
    pub fn shared_end(&self, ancestor: &str, partition: u32) -> i64 {
        if self.keeps_epochs || self.source == ancestor { self.restored_end(partition) } else { 0 }
    }
}

impl Answer for LineageResponse {
    fn error(&self) -> (ErrorCode, &str) {
        (code_of(self.error), &self.message)
    }
}

impl Admin {
    /// Returns the id of the cluster to which this client sends requests, or `None` if no broker has reported one. Sends no request.
    ///
    /// The id changes when another cluster takes over the bootstrap addresses, as a restored one can. It changes before the client
    /// receives any record of that cluster, so check it after reading and before you store a position.
    #[must_use]
    pub fn routed_cluster_id(&self) -> Option<String> {
        self.handle.core.connections.expected_cluster()
    }

    /// Returns the cluster's origin, with the restored ends of `topic` if one is given. Returns `None` if the cluster was not
    /// restored.
    ///
    /// # Errors
    /// See [`AdminError`].
    ///
    /// # Examples
    /// ```no_run
    /// # async fn example(
    /// #     admin: cairn_client::Admin,
    /// #     stored_cluster_id: &str,
    /// #     stored_offset: i64,
    /// # ) -> Result<(), cairn_client::Error> {
    /// // After a restore, the stored offset of partition 0 may lie after the restored records.
    /// let offset = match admin.lineage(Some("orders")).await? {
    ///     Some(lineage) if lineage.descends_from(stored_cluster_id) => {
    ///         stored_offset.min(lineage.shared_end(stored_cluster_id, 0))
    ///     }
    ///     _ => stored_offset,
    /// };
    /// println!("resuming at offset {offset}");
    /// # Ok(())
    /// # }
    /// ```
    pub async fn lineage(&self, topic: Option<&str>) -> Result<Option<Lineage>, AdminError> {
        let topic = topic.unwrap_or_default();
        let request = |channel| async move {
            LineageClient::new(channel).get_lineage(LineageRequest { topic: topic.to_owned() }).await
        };
        let reply = self.request_with_quorum(true, request).await?;
        check_code(topic, reply.error, reply.message)?;
        if reply.source.is_empty() {
            return Ok(None);
        }
        Ok(Some(Lineage {
            source: reply.source,
            ancestors: reply.ancestors,
            is_finished: reply.is_finished,
            is_adopted: reply.is_adopted,
            restored_ends: reply.restored_ends.into_iter().collect(),
            keeps_epochs: reply.keeps_epochs,
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn earlier_ancestor_shares_records_only_if_epochs_can_show_it() {
        let mut lineage =
            Lineage { source: "b".into(), restored_ends: [(0, 7)].into(), ..Lineage::default() };
        assert_eq!(
            [lineage.shared_end("b", 0), lineage.shared_end("b", 1), lineage.shared_end("a", 0)],
            [7, 0, 0]
        );
        lineage.keeps_epochs = true;
        assert_eq!(lineage.shared_end("a", 0), 7);
    }
}

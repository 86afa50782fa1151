//! Moves the evidence to a cluster that was restored from the one that it belongs to.
//!
//! A tree continues if the restore has all of its records. Otherwise the sealer starts the next tree where the restored log ends,
//! because new records reuse the lost offsets. The directory gets the new cluster's id last, so a crash repeats these steps.

use super::{Interruption, Sealer};
use crate::{Cause, SealError, store::Start};
use cairn_client::Client;
use tokio::task::block_in_place;

impl Sealer {
    /// Ties the directory to the cluster. Fails if it belongs to another one that this cluster has not replaced.
    pub(super) async fn bind_to_cluster(
        &mut self,
        client: &Client,
        cluster_id: &str,
        topic_id: &str,
    ) -> Result<(), Interruption> {
        let other = self.appender.store.cluster_id().filter(|known| *known != cluster_id).map(str::to_owned);
        let lineage = match other {
            Some(_) => Box::pin(client.admin().lineage(Some(&self.topic))).await?,
            None => None,
        };
        let Some((known, lineage)) =
            other.zip(lineage).filter(|(known, lineage)| lineage.descends_from(known))
        else {
            return Ok(block_in_place(|| self.appender.store.check_cluster(cluster_id))?);
        };
        // The records of a rehearsal would fork the trees of the real cluster.
        if !lineage.is_finished || !lineage.is_adopted {
            return Err(Interruption::Retry(SealError::Invalid(format!(
                "the evidence belongs to cluster {known}, and this restored copy of it may be a rehearsal: if it replaces \
                 that cluster, run `cairn tier adopt`; to seal a rehearsal, use another key and directory"
            ))));
        }
        let mut starts = Vec::new();
        for (&partition, tree) in &self.appender.store.trees {
            let first_offset = lineage.shared_end(&known, partition);
            if tree.state.topic_id == topic_id && first_offset < tree.sealed_end() {
                starts.push(Start {
                    partition,
                    topic_id: topic_id.to_owned(),
                    first_offset,
                    cause: Cause::Truncated,
                });
            }
        }
        self.appender.start_trees(topic_id, &starts)?;
        if !lineage.keeps_epochs {
            block_in_place(|| self.appender.store.forget_epochs())?;
        }
        Ok(block_in_place(|| self.appender.store.set_cluster(cluster_id))?)
    }
}

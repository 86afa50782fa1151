//! The offsets at which a mirror with `--exit-at-end` ends.

use crate::{
    Event,
    Side::Source,
    context::{Context, unix_time},
    error::Interruption,
    reader::rewind_if_truncated,
    source::{Listing, TopicFailures},
    state::{Changes, PartitionKey, State},
    target::Routes,
};
use cairn_client::Isolation;
use std::collections::BTreeMap;

/// The source's high watermarks. Its last stable offsets would omit acknowledged records after an open transaction.
#[derive(Debug)]
pub(crate) struct Goal {
    ends: BTreeMap<PartitionKey, i64>,
    /// Why the source may have later records.
    pub(crate) quorum_loss: Option<String>,
}

impl Goal {
    /// Looks up the goal of the routed topics. It omits the topics that fail.
    pub(crate) async fn fetch(
        context: &Context,
        listing: &Listing,
        routes: &Routes,
    ) -> Result<(Self, TopicFailures), Interruption> {
        let time = unix_time();
        let mut quorum_loss = None;
        if let Some(topic) = routes.keys().next() {
            quorum_loss = context.sync_routes(Source, topic).await?;
            // A cut-off broker may have listed too few topics or partitions.
            if Listing::fetch(context).await?.topics != listing.topics {
                return Err(Interruption::Reconfigure);
            }
        }
        let (ends, mut failures) =
            listing.ends(context, Isolation::ReadUncommitted, |topic| routes.contains_key(topic)).await;
        let is_wanted = |topic: &str| routes.contains_key(topic) && !failures.contains_key(topic);
        let (stable, more_failures) = listing.ends(context, Isolation::ReadCommitted, is_wanted).await;
        failures.extend(more_failures);
        let ends: BTreeMap<_, _> =
            ends.into_iter().filter(|(key, _)| !failures.contains_key(&key.0)).collect();
        for (key, offset) in stable.iter().filter(|(key, offset)| ends.get(key) > Some(offset)) {
            let topic = key.0.to_string();
            let partition = key.1;
            context.report(Event::WaitingForTransaction { topic, partition, offset: *offset });
        }
        let selected = listing.topics.iter().map(|topic| &topic.name).chain(listing.failures.keys());
        let omitted =
            selected.filter(|topic| !ends.contains_key(&((*topic).clone(), 0)) && !context.is_skipped(topic));
        context.status.on_sample(stable, &omitted.cloned().collect::<Vec<_>>(), time);
        Ok((Self { ends, quorum_loss }, failures))
    }

    pub(crate) fn is_reached(&self, state: &State) -> bool {
        self.ends.iter().all(|(key, end)| state.position(key) >= *end)
    }

    /// Checks the partitions that seem to have nothing to copy. The mirror could end before the reader reports their truncation.
    pub(crate) async fn truncations(
        &self,
        context: &Context,
        state: &State,
    ) -> Result<Changes, Interruption> {
        let mut changes = Changes::default();
        for (key, _) in self.ends.iter().filter(|(key, end)| state.position(key) >= (**end).max(1)) {
            let loss = Box::pin(rewind_if_truncated(context, key, changes.checkpoint(state, key))).await;
            changes.losses.extend(loss.map_err(|error| error.in_topic(&key.0))?);
        }
        Ok(changes)
    }
}

//! Looks up the source's topics and end offsets, once or periodically.

use crate::{
    Side::Source,
    context::{Context, Failures, unix_time},
    error::{Interruption, OnSide as _},
    settings::{self, Settings},
    status::Ends,
};
use cairn_client::AdminError;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use std::{convert::Infallible, sync::Arc};
use tokio::{sync::watch, time::sleep};

/// How many topics or groups the mirror looks up at the same time.
pub(crate) const CONCURRENT_REQUESTS: usize = 16;

/// A selected topic of the source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SourceTopic {
    pub(crate) name: Arc<str>,
    pub(crate) id: String,
    pub(crate) partitions: u32,
    pub(crate) settings: Settings,
}

/// Returns the selected topics, sorted by name.
pub(crate) async fn topics(context: &Context) -> Result<Vec<SourceTopic>, Interruption> {
    let admin = &context.source.admin();
    let selected =
        admin.list_topics().await.on(Source)?.into_iter().filter(|topic| context.options.selects(topic));
    let described = stream::iter(selected).map(|topic| async move {
        match admin.describe_topic(&topic.name).await {
            Ok(found) => Ok(Some(SourceTopic {
                name: found.summary.name.into(),
                id: found.summary.topic_id,
                partitions: found.summary.partitions,
                settings: settings::copied(&found.configs),
            })),
            Err(AdminError::UnknownTopic { .. }) => Ok(None),
            Err(error) => Err(error),
        }
    });
    let topics: Vec<_> = described.buffered(CONCURRENT_REQUESTS).try_collect().await.on(Source)?;
    Ok(topics.into_iter().flatten().collect())
}

/// Returns the last stable offsets of these topics' partitions, in the same order.
pub(crate) async fn ends(
    context: &Context,
    topics: impl Iterator<Item = &SourceTopic>,
) -> Result<Ends, Interruption> {
    let admin = &context.source.admin();
    let lookups = stream::iter(topics).map(|topic| async move {
        let partitions: Vec<u32> = (0..topic.partitions).collect();
        let found = admin.last_stable_offsets(&topic.name, &partitions).await?.into_iter();
        let ends = found.map(|end| ((Arc::clone(&topic.name), end.partition), end.offset.unwrap_or(0)));
        Ok::<Ends, AdminError>(ends.collect())
    });
    lookups.buffered(CONCURRENT_REQUESTS).try_concat().await.on(Source)
}

/// Publishes the selected topics and samples their end offsets at each refresh. This continues while the target is
/// unreachable, so that the lag stays current.
pub(crate) async fn watch(context: &Context, publish: watch::Sender<Vec<SourceTopic>>) -> Infallible {
    let mut failures = Failures::of("checking the source");
    loop {
        sleep(context.options.refresh_interval).await;
        match sample(context, &publish).await {
            Ok(()) => failures.on_success(context),
            Err(error) => failures.on_failure(context, error.to_string()),
        }
    }
}

async fn sample(context: &Context, publish: &watch::Sender<Vec<SourceTopic>>) -> Result<(), Interruption> {
    let time = unix_time();
    let topics = topics(context).await?;
    publish.send_replace(topics.clone());
    let copied = topics.iter().filter(|topic| !context.is_skipped(&topic.name));
    context.status.on_sample(ends(context, copied).await?, time);
    Ok(())
}

//! Looks up the source's topics and end offsets, once or periodically.
//!
//! A broker that is cut off can look like a truncated or recreated topic. The mirror confirms either with fresh routes
//! before it copies records again.

use crate::{
    Activity::CheckTopic,
    Side::Source,
    context::{Context, Failures, unix_time},
    error::{ClientError as _, Interruption, OnSide as _},
    settings::{self, Settings},
    status::Ends,
};
use cairn_client::{AdminError, Client, Isolation, OffsetAt};
use futures_util::{StreamExt as _, stream};
use std::{collections::BTreeMap, sync::Arc};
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
    pub(crate) tombstone_retention_ms: u64,
}

/// Failures by topic.
pub(crate) type TopicFailures = BTreeMap<Arc<str>, Interruption>;

/// The selected topics.
#[derive(Debug, Default)]
pub(crate) struct Listing {
    /// Sorted by name.
    pub(crate) topics: Vec<SourceTopic>,
    /// The topics that could not be described.
    pub(crate) failures: TopicFailures,
    /// One partition without a leader, for each topic that has any.
    leaderless: BTreeMap<Arc<str>, u32>,
}

impl Listing {
    pub(crate) async fn fetch(context: &Context) -> Result<Self, Interruption> {
        let admin = &context.source.admin();
        let selected =
            admin.list_topics().await.on(Source)?.into_iter().filter(|topic| context.options.selects(topic));
        let names = Vec::from_iter(selected.map(|topic| topic.name));
        let described = admin.describe_topics(&names).await;
        let mut listing = Self::default();
        for (name, result) in names.into_iter().map(Arc::<str>::from).zip(described) {
            match result {
                Ok(found) => {
                    let leaderless = found.partitions.iter().find(|partition| partition.leader.is_none());
                    listing.leaderless.extend(leaderless.map(|found| (Arc::clone(&name), found.partition)));
                    listing.topics.push(SourceTopic {
                        name,
                        id: found.summary.topic_id,
                        partitions: found.summary.partitions,
                        settings: settings::copied(&found.configs),
                        tombstone_retention_ms: settings::value(&found.configs, "delete.retention.ms")
                            .unwrap_or(0),
                    });
                }
                Err(AdminError::UnknownTopic { .. }) => {}
                Err(error) if error.is_permanent() => drop(listing.failures.insert(name, error.on(Source))),
                Err(error) => return Err(error.on(Source)),
            }
        }
        Ok(listing)
    }

    pub(crate) fn contains(&self, name: &str) -> bool {
        self.failures.contains_key(name)
            || self.topics.binary_search_by(|topic| (*topic.name).cmp(name)).is_ok()
    }

    /// Looks up the end offsets of the wanted topics.
    pub(crate) async fn ends(
        &self,
        context: &Context,
        isolation: Isolation,
        is_wanted: impl Fn(&str) -> bool,
    ) -> (Ends, TopicFailures) {
        let wanted = Vec::from_iter(self.topics.iter().filter(|topic| is_wanted(&topic.name)));
        let names = Vec::from_iter(wanted.iter().map(|topic| topic.name.to_string()));
        context.source.admin().load_routes(&names).await;
        let lookups = stream::iter(wanted).map(|topic| async move {
            let name = &topic.name;
            let result = match self.leaderless.get(name) {
                // The lookup would wait for a leader, and delay the other topics.
                Some(partition) => {
                    Err(Interruption::Retry(format!("source: {name}/{partition} has no leader")))
                }
                None => topic_ends(&context.source, name, topic.partitions, isolation).await,
            };
            (name, result)
        });
        let mut lookups = lookups.buffer_unordered(CONCURRENT_REQUESTS);
        let mut ends = Ends::new();
        let mut failures = TopicFailures::new();
        while let Some((name, result)) = lookups.next().await {
            match result {
                Ok(found) => ends.extend(found),
                Err(error) => drop(failures.insert(Arc::clone(name), error)),
            }
        }
        (ends, failures)
    }
}

/// Returns the offsets up to which a consumer with this isolation can read a topic.
pub(crate) async fn topic_ends(
    source: &Client,
    topic: &Arc<str>,
    partitions: u32,
    isolation: Isolation,
) -> Result<Ends, Interruption> {
    let admin = source.admin();
    let partitions = Vec::from_iter(0..partitions);
    let found = match isolation == Isolation::ReadCommitted {
        true => admin.last_stable_offsets(topic, &partitions).await,
        false => admin.list_offsets(topic, &partitions, OffsetAt::Latest).await,
    };
    let found = found.on(Source)?.into_iter();
    Ok(found.map(|end| ((Arc::clone(topic), end.partition), end.offset.unwrap_or(0))).collect())
}

/// Publishes the selected topics and samples their end offsets at each refresh. This continues while the target is
/// unreachable, so that the lag stays current.
pub(crate) async fn watch(context: &Context, publish: watch::Sender<Vec<SourceTopic>>) -> ! {
    let mut failures = Failures::of("checking the source");
    loop {
        sleep(context.options.refresh_interval).await;
        match sample(context, &publish).await {
            Ok(()) => failures.on_success(context),
            Err(error) => {
                // The stored lag is outdated now, and `cairn mirror status` must not show it as healthy.
                let copied = context.status.state().unwrap_or_default().checkpoints;
                for (topic, _) in copied.keys().filter(|(_, partition)| *partition == 0) {
                    context.on_problem(CheckTopic, topic, "the source cannot be queried".to_owned());
                }
                failures.on_failure(context, error.to_string());
            }
        }
    }
}

async fn sample(context: &Context, publish: &watch::Sender<Vec<SourceTopic>>) -> Result<(), Interruption> {
    let time = unix_time();
    let listing = Listing::fetch(context).await?;
    publish.send_replace(listing.topics.clone());
    let (ends, mut failures) =
        listing.ends(context, Isolation::ReadCommitted, |topic| !context.is_skipped(topic)).await;
    failures.extend(listing.failures);
    for (topic, error) in &failures {
        context.on_problem(CheckTopic, topic, error.to_string());
    }
    context.resolve_problems(CheckTopic, |topic| failures.contains_key(topic));
    let failed: Vec<_> = failures.into_keys().collect();
    context.status.on_sample(ends, &failed, time);
    Ok(())
}

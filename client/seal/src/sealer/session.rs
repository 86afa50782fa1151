//! One session: joins the group, then reads, commits and watches the topic until one of them fails.

use super::{
    Interruption, RETRY_INTERVAL, SEALING, Sealer, finish,
    group::{Group, Offsets},
    plan,
    reader::{Context, Reader},
    stopped,
};
use crate::{Event, SealError, event::Reporter};
use cairn_client::{AdminError, Client, TopicDescription};
use std::{sync::Arc, time::Duration};
use tokio::{sync::watch, task::block_in_place, time::sleep};

/// How often the sealer checks for added partitions, and retries those that have failed.
const DESCRIBE_INTERVAL: Duration = Duration::from_secs(3);
const DESCRIBING: &str = "describing the topic";

/// What a session starts with.
struct Begun {
    cluster_id: Option<String>,
    description: TopicDescription,
    group: Group,
    /// The offsets at which to stop.
    ends: Option<Offsets>,
}

impl Sealer {
    /// Returns `Ok` at the end, or after a request to stop.
    pub(super) async fn session(
        &mut self,
        client: &Client,
        stop: &watch::Receiver<bool>,
    ) -> Result<(), Interruption> {
        let Begun { cluster_id, description, group, ends } = tokio::select! {
            begun = Box::pin(self.begin(client)) => begun?,
            () = stopped(stop) => return Ok(()),
        };
        let topic = self.topic.clone();
        let reporter = Arc::clone(&self.reporter);
        let (described, descriptions) = watch::channel(description);
        let (sealed, sealed_offsets) = watch::channel(Offsets::new());
        let context = Context { cluster_id, descriptions, committed: group.committed.clone(), sealed, ends };
        let mut committing = Box::pin(group.run(sealed_offsets, &reporter));
        tokio::select! {
            // A sealer that has been replaced must learn that before it signs again.
            biased;
            done = &mut committing => return done,
            interruption = Box::pin(watch_topic(client, &topic, described, &reporter)) => return Err(interruption),
            done = Box::pin(self.read(client, context, stop)) => done?,
        }
        finish(committing, stop).await.unwrap_or_else(|| {
            let reason = "the last offsets are sealed, but were not committed in time".to_owned();
            reporter.report(Event::Warning { reason });
            Ok(())
        })
    }

    /// Reads until the end or a request to stop. After an error of the evidence disk it continues from what is stored, and stays in
    /// the group meanwhile, because each join would count as a rebalance.
    async fn read(
        &mut self,
        client: &Client,
        mut context: Context,
        stop: &watch::Receiver<bool>,
    ) -> Result<(), Interruption> {
        let mut loaded: Result<(), SealError> = Ok(());
        loop {
            let outcome = match loaded {
                Ok(()) => Reader::new(self, client, &mut context).run(stop).await,
                Err(error) => Err(Interruption::from(error)),
            };
            match outcome {
                Err(Interruption::Retry(error @ SealError::Io { .. })) if !self.until_end => {
                    self.reporter.problem(SEALING, error)
                }
                outcome => return outcome,
            }
            tokio::select! {
                () = sleep(RETRY_INTERVAL) => loaded = block_in_place(|| self.appender.load()),
                () = stopped(stop) => return Ok(()),
            }
        }
    }

    /// Ties the directory to the cluster, and joins the group.
    async fn begin(&mut self, client: &Client) -> Result<Begun, Interruption> {
        let admin = client.admin();
        require_current_routes(client, &self.topic).await?;
        let cluster_id = admin.routed_cluster_id();
        let description = Box::pin(admin.describe_topic(&self.topic)).await?;
        // A cluster without the topic is probably the wrong one, so the directory is not tied to it.
        match Box::pin(admin.cluster_status()).await {
            Ok(status) if status.cluster_id.is_empty() => {
                return Err(Interruption::retry("the cluster is still forming"));
            }
            Ok(status) => {
                Box::pin(self.bind_to_cluster(client, &status.cluster_id, &description.summary.topic_id))
                    .await?
            }
            Err(AdminError::Rejected { retryable: false, .. }) => {}
            Err(error) => return Err(error.into()),
        }
        let name = self.appender.store.group();
        let group = Group::join(client, &name, &self.topic).await?;
        if !self.has_started {
            self.reporter.report(Event::Joined { group: name });
            let warnings = plan::warnings(&description.configs);
            warnings.into_iter().for_each(|reason| self.reporter.report(Event::Warning { reason }));
        }
        let mut ends = None;
        if self.until_end {
            let partitions = Vec::from_iter(0..description.summary.partitions);
            let found = Box::pin(admin.last_stable_offsets(&self.topic, &partitions)).await?;
            ends = Some(found.iter().map(|end| (end.partition, end.offset.unwrap_or(0))).collect());
        }
        Ok(Begun { cluster_id, description, group, ends })
    }
}

/// Fails if the brokers may be out of date. A deposed leader looks like a truncation, and an old topic id like a recreated topic.
pub(super) async fn require_current_routes(client: &Client, topic: &str) -> Result<(), Interruption> {
    match Box::pin(client.admin().sync_routes(topic)).await {
        Ok(true) => Ok(()),
        Ok(false) => Err(Interruption::retry("the brokers have no quorum: run `cairn cluster status`")),
        Err(error) => Err(error.into()),
    }
}

/// Describes the topic periodically. Returns once it has another id.
async fn watch_topic(
    client: &Client,
    topic: &str,
    described: watch::Sender<TopicDescription>,
    reporter: &Reporter,
) -> Interruption {
    let topic_id = described.borrow().summary.topic_id.clone();
    loop {
        sleep(DESCRIBE_INTERVAL).await;
        match client.admin().describe_topic(topic).await {
            Ok(found) if found.summary.topic_id != topic_id => {
                return Interruption::retry("the topic was recreated");
            }
            Ok(found) => {
                reporter.resolve(DESCRIBING);
                described.send_replace(found);
            }
            Err(error) => reporter.problem(DESCRIBING, error),
        }
    }
}

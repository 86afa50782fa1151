//! The state topic and the transactional producer: fences earlier instances, loads the state, and commits changes.

use crate::{
    Event, MirrorError, Problem, STATE_TOPIC_PREFIX,
    Side::{Source, Target},
    context::{Context, READ_TIMEOUT, millis, unix_time},
    entry::{Clusters, Entry, FORMAT, Identity, UNKNOWN_CLUSTER},
    error::{Interruption, OnSide as _},
    state::{Changes, State},
    target::require_proved_end,
};
use cairn_client::{
    AdminError, Client, Lineage, NewTopic, ProduceError, Record, StartAt, Transaction, TransactionError,
    TransactionalProducer,
};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::time::timeout;

/// The target aborts a transaction of the mirror after this time. Until then it blocks `read_committed` consumers.
const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(60);
/// Small segments let compaction keep the topic short, because a mirror reads all of it at startup.
const STATE_SETTINGS: [(&str, &str); 6] = [
    ("cleanup.policy", "compact"),
    ("deletion.protection", "true"),
    ("durability", "fsync"),
    ("min.compaction.lag.ms", "0"),
    ("segment.bytes", "1048576"),
    ("unclean.leader.election.enable", "false"),
];
/// Bytes that an entry takes on the link in addition to its key and value, with a share of the requests.
const ENTRY_OVERHEAD_BYTES: usize = 256;
/// The problems share one record, so their names and reasons are limited to this size.
const PROBLEMS_BYTES_MAX: usize = 64 * 1024;

/// The names under which a mirror runs.
#[derive(Debug)]
pub(crate) struct Names {
    pub(crate) name: String,
    /// The name of the state topic, and the transactional id.
    pub(crate) state_topic: Arc<str>,
    target_cluster: String,
    identity: Identity,
    /// Set if the source was restored.
    source_lineage: Option<Lineage>,
}

impl Names {
    /// Looks up both clusters' ids, and checks the options against the clusters. A mirror that has already run passes its name, so
    /// that it does not start a new copy from an unrelated cluster.
    pub(crate) async fn resolve(context: &Context, name: Option<&String>) -> Result<Self, Interruption> {
        let source = context.source.admin();
        let options = &context.options;
        let source_cluster = source.cluster_status().await.on(Source)?.cluster_id;
        let target_cluster = context.target.admin().cluster_status().await.on(Target)?.cluster_id;
        if source_cluster.is_empty() || target_cluster.is_empty() {
            return Err(Interruption::Retry("a cluster has not formed its quorum yet".to_owned()));
        }
        if source_cluster == target_cluster && options.prefix.is_empty() {
            return Err(MirrorError::SameCluster.into());
        }
        let listed = source.list_topics().await.on(Source)?;
        let exists = |name: &String| listed.iter().any(|topic| topic.name == *name && options.selects(topic));
        if let Some(missing) = options.topics.iter().find(|name| !exists(name)) {
            return Err(MirrorError::UnknownTopic(missing.clone()).into());
        }
        let source_lineage = Box::pin(source.lineage(None)).await.on(Source)?;
        let name = match name.or(options.name.as_ref()) {
            Some(name) => name.clone(),
            None => default_name(context, &source_cluster, source_lineage.as_ref()).await?,
        };
        let identity = Identity { format: FORMAT, source_cluster, prefix: options.prefix.clone() };
        Ok(Self {
            state_topic: format!("{STATE_TOPIC_PREFIX}{name}").into(),
            name,
            target_cluster,
            identity,
            source_lineage,
        })
    }

    fn invalid_state(&self, reason: String) -> Interruption {
        MirrorError::InvalidState { topic: self.state_topic.to_string(), reason }.into()
    }

    /// Fails if the stored state is that of a different mirror. A restored cluster that has replaced the source counts as the source.
    fn check(&self, state: &State) -> Result<(), Interruption> {
        match state.identity.clone().filter(|stored| *stored != self.identity) {
            None => Ok(()),
            Some(Identity { format: FORMAT, source_cluster, prefix }) => {
                let name = self.name.clone();
                let lineage = self.source_lineage.as_ref();
                match lineage.filter(|lineage| {
                    lineage.descends_from(&source_cluster) && prefix == self.identity.prefix
                }) {
                    Some(lineage) if lineage.is_adopted => Ok(()),
                    Some(_) => Err(MirrorError::SourceNotAdopted { name, source_cluster }.into()),
                    None => Err(MirrorError::NameInUse { name, source_cluster, prefix }.into()),
                }
            }
            Some(Identity { format, .. }) => {
                Err(self
                    .invalid_state(format!("it has format {format}, which needs a newer version of cairn")))
            }
        }
    }

    /// Creates the state topic if necessary, and takes over the transactional id.
    pub(crate) async fn fence(&self, context: &Context) -> Result<TransactionalProducer, Interruption> {
        let admin = context.target.admin();
        let topic = &*self.state_topic;
        match admin.describe_topic(topic).await {
            Err(AdminError::UnknownTopic { .. }) => {
                let new = NewTopic::named(topic).partitions(1);
                let new = STATE_SETTINGS.iter().fold(new, |new, (key, value)| new.config(*key, *value));
                admin.create_topic(new).await.on(Target)?;
            }
            described => {
                described.on(Target)?;
                // A mirror that was given another's name by mistake must not stop that one.
                self.check(&State::from_entries(read(&context.target, topic, None).await?.entries))?;
            }
        }
        let producer = context.target.producer().compression(context.options.compression);
        let producer = producer.delivery_timeout(TRANSACTION_TIMEOUT).transactional(topic);
        producer.transaction_timeout(TRANSACTION_TIMEOUT).build().await.on(Target)
    }

    /// Loads the state, with the producer from [`fence`](Self::fence).
    ///
    /// A deposed leader may report an old end offset, but cannot acknowledge a write. The mirror therefore writes a record, aborts
    /// it, and reads up to its offset. That also waits for the marker of the previous instance's last transaction.
    pub(crate) async fn load(
        &self,
        context: &Context,
        producer: &mut TransactionalProducer,
    ) -> Result<State, Interruption> {
        let mut transaction = producer.begin();
        let barrier = self.record(&Entry::Mirror { identity: self.identity.clone(), extension: None })?;
        let barrier = transaction.send_with_delivery(barrier).await.on(Target)?;
        transaction.flush().await.on(Target)?;
        let end = barrier.await.map_err(TransactionError::Produce).on(Target)?.offset;
        transaction.abort().await.on(Target)?;
        let Contents { entries, last_offset, .. } =
            Box::pin(read(&context.target, &self.state_topic, Some(end))).await?;
        context.translations.lock().load(&entries);
        let described = context.target.admin().describe_topic(&self.state_topic).await.on(Target)?;
        let loss_events = described.partitions.first().map_or(0, |partition| partition.loss_events.len());
        let mut state = State { loss_events, ..State::from_entries(entries) };
        self.check(&state)?;
        let lineage = Box::pin(context.target.admin().lineage(Some(&self.state_topic))).await.on(Target)?;
        let last_target = match &lineage {
            Some(lineage) if last_offset < Some(lineage.restored_end(0)) => &lineage.source,
            // An earlier release may have continued the restored state without correcting it.
            Some(lineage) if lineage.restored_end(0) > 0 => UNKNOWN_CLUSTER,
            _ => &self.target_cluster,
        };
        let clusters =
            Clusters { source: self.identity.source_cluster.clone(), target: self.target_cluster.clone() };
        state.set_clusters(clusters, last_target);
        context.report(Event::Started {
            name: self.name.clone(),
            source_cluster: self.identity.source_cluster.clone(),
            target_cluster: self.target_cluster.clone(),
        });
        Ok(state)
    }

    fn record(&self, entry: &Entry) -> Result<Record, Interruption> {
        let value = serde_json::to_vec(entry).map_err(|error| self.invalid_state(error.to_string()))?;
        Ok(Record::to(Arc::clone(&self.state_topic)).partition(0).key(entry.key()).value(value))
    }
}

/// Returns the source's id, unless the target has only the state of a mirror from a cluster that the source was restored from.
async fn default_name(
    context: &Context,
    source_cluster: &str,
    lineage: Option<&Lineage>,
) -> Result<String, Interruption> {
    let Some(lineage) = lineage else { return Ok(source_cluster.to_owned()) };
    let topics = context.target.admin().list_topics().await.on(Target)?;
    let has_state =
        |name: &&str| topics.iter().any(|topic| topic.name.strip_prefix(STATE_TOPIC_PREFIX) == Some(*name));
    let ancestors = lineage.ancestors.iter().map(String::as_str);
    let found = [source_cluster, &lineage.source].into_iter().chain(ancestors).find(has_state);
    Ok(found.unwrap_or(source_cluster).to_owned())
}

/// The committed contents of a state topic.
pub(crate) struct Contents {
    /// The last entry of each key.
    pub(crate) entries: Vec<Entry>,
    /// The timestamp of the last entry.
    pub(crate) committed_ms: Option<i64>,
    /// Its offset.
    pub(crate) last_offset: Option<i64>,
}

/// Reads a state topic up to `end`, or else to its last stable offset.
pub(crate) async fn read(target: &Client, topic: &str, end: Option<i64>) -> Result<Contents, Interruption> {
    let consumer = target.consumer().assign(topic, [0]).from(StartAt::Beginning);
    let mut consumer = consumer.buffer_bytes(1 << 20).build().await.on(Target)?;
    require_proved_end(&consumer)?;
    let end = end.or(consumer.end_offset(topic, 0));
    let mut entries = BTreeMap::new();
    let mut committed_ms = None;
    let mut last_offset = None;
    while consumer.position(topic, 0) < end {
        let Ok(Some(run)) = timeout(READ_TIMEOUT, consumer.next_batch()).await else {
            return Err(Interruption::Retry(format!("target: timed out reading {topic}")));
        };
        for record in run.on(Target)? {
            let record = record.on(Target)?;
            let entry: Entry =
                serde_json::from_slice(&record.value.unwrap_or_default()).map_err(|error| {
                    let reason = format!("offset {} is not a mirror's entry: {error}", record.offset);
                    MirrorError::InvalidState { topic: topic.to_owned(), reason }
                })?;
            entries.insert(entry.key(), entry);
            committed_ms = Some(record.timestamp_ms);
            last_offset = Some(record.offset);
        }
    }
    Ok(Contents { entries: entries.into_values().collect(), committed_ms, last_offset })
}

fn problems_to_store(context: &Context) -> Vec<Problem> {
    let mut problems = context.status.problems();
    let mut bytes = 0;
    problems.retain(|problem| {
        bytes += problem.name.len() + problem.reason.len();
        bytes <= PROBLEMS_BYTES_MAX
    });
    problems
}

/// The committed state, and the changes of a commit whose result is not known yet.
#[derive(Debug)]
pub(crate) struct Store<'a> {
    names: &'a Names,
    pub(crate) state: State,
    in_flight: Option<Changes>,
}

impl<'a> Store<'a> {
    pub(crate) fn new(names: &'a Names, state: State) -> Self {
        Self { names, state, in_flight: None }
    }

    /// Adds `changes` to the transaction and commits it. Returns the size of the entries. A transaction without changes
    /// is a heartbeat, which shows whether the mirror has been fenced.
    pub(crate) async fn commit(
        &mut self,
        context: &Context,
        mut transaction: Transaction<'_>,
        mut changes: Changes,
    ) -> Result<usize, Interruption> {
        changes.translations.clone_from(&context.translations.lock().unstored);
        // The entry of the problems has a copy of the identity.
        let needs_rewrite = self.state.needs_rewrite;
        changes.problems = Some(problems_to_store(context))
            .filter(|problems| needs_rewrite || *problems != *self.state.problems);
        if needs_rewrite {
            for (topic, known) in self.state.topics.iter() {
                changes.topics.entry(topic.clone()).or_insert_with(|| known.clone());
            }
        }
        let with_identity = |extension| Entry::Mirror { identity: self.names.identity.clone(), extension };
        let mut entries = changes.entries(millis(unix_time()));
        entries.extend(changes.extensions().into_iter().map(Some).map(with_identity));
        if entries.is_empty() || self.state.identity.is_none() || needs_rewrite {
            entries.push(with_identity(None));
        }
        let mut bytes = 0;
        for entry in entries {
            let record = self.names.record(&entry)?;
            bytes += record.payload_bytes() + ENTRY_OVERHEAD_BYTES;
            let sent = transaction.send(record).await;
            self.check_result(sent)?;
        }
        // The positions and losses mean nothing in a cluster that has replaced the known one.
        context.require_clusters(&self.state.clusters)?;
        // Keep the changes before committing, so that `resolve` can apply them if the outcome is unknown.
        self.in_flight = Some(changes);
        let result = transaction.commit().await;
        self.complete(context, result).map(|()| bytes)
    }

    /// Determines the result of an interrupted commit, if there is one.
    pub(crate) async fn resolve(
        &mut self,
        context: &Context,
        producer: &mut TransactionalProducer,
    ) -> Result<(), Interruption> {
        if self.in_flight.is_none() {
            return Ok(());
        }
        let result = producer.retry_commit().await;
        self.complete(context, result)
    }

    fn complete(
        &mut self,
        context: &Context,
        result: Result<(), TransactionError>,
    ) -> Result<(), Interruption> {
        let is_known = !result.as_ref().is_err_and(TransactionError::may_have_committed);
        let changes = self.in_flight.take_if(|_| is_known);
        self.check_result(result)?;
        let Some(mut changes) = changes else { return Ok(()) };
        context.status.count(|totals| {
            totals.records += changes.records;
            totals.bytes += changes.bytes;
            totals.returned_records += changes.returned_records;
        });
        for loss in changes.losses.drain(..) {
            context.status.on_loss(&loss.topic);
            context.report(Event::Loss(loss));
        }
        context.translations.lock().on_commit(std::mem::take(&mut changes.translations));
        for (key, checkpoint) in &changes.checkpoints {
            let was_shared = self.state.checkpoints.get(key).is_some_and(|known| known.shared_from.is_some());
            if let Some(target_offset) = checkpoint.shared_from
                && !was_shared
                && context.options.groups.is_some()
            {
                context.report(Event::PartitionShared {
                    topic: key.0.to_string(),
                    partition: key.1,
                    target_offset,
                });
            }
        }
        if std::mem::take(&mut self.state.needs_rewrite) || self.state.identity.is_none() {
            self.state.identity = Some(self.names.identity.clone());
        }
        self.state.apply(changes);
        context.status.on_commit(self.state.clone(), unix_time());
        Ok(())
    }

    fn check_result(&self, result: Result<(), TransactionError>) -> Result<(), Interruption> {
        match result {
            Err(TransactionError::Produce(ProduceError::UnknownTopic { topic }))
                if *topic == *self.names.state_topic =>
            {
                Err(self
                    .names
                    .invalid_state("it was deleted, so a restart copies all records again".to_owned()))
            }
            result => result.on(Target),
        }
    }
}

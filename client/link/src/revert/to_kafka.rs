//! Reverts to Kafka: produces the copy's newer committed records, and commits the groups' translated offsets.
//!
//! Each request is stored before it is sent, with the id and the sequence of an idempotent producer. After a crash, the revert
//! looks for that batch in Kafka's log, and otherwise sends it again. Kafka drops it if the first one arrives late, or if a
//! second revert sends it too. Without a stored position, the revert first passes the records that Kafka already has.

mod check;
mod permission;
mod position;

use super::{Promoted, batches};
use crate::{
    context::Context,
    error::{LinkError, OnSide as _},
    fence,
    groups::{self, Usage},
    handover::Handover,
    options::{RevertOptions, selects_group},
    phases,
    reader::Reader,
    report::{Report, distance, offset_of, total_distance},
    route::Route,
    settings,
    source::{Bound, bounds, kafka::KafkaSource},
    status::Meter,
    waiting::Wait,
};
use cairn_kafka_client::{CommittedOffset, TopicPartition};
use cairn_link_state::{Phase, Returned};
use cairn_mirror::Side;
use cairn_proto::record::{HEADER_BYTES, Record};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use std::collections::{BTreeMap, BTreeSet};

const CONCURRENT_PARTITIONS: usize = 8;
const BATCH_BYTES_MAX: usize = 1 << 20;
const FORCE_ADVICE: &str = "stop Kafka's producers; to revert anyway, add --force";

type Usages = BTreeMap<String, Usage>;

struct Reversal<'a> {
    context: &'a Context,
    handover: &'a Handover<'a>,
    kafka: &'a KafkaSource,
    options: &'a RevertOptions,
    topics: &'a [Promoted],
}

/// The return of one partition.
struct Job<'a> {
    reversal: &'a Reversal<'a>,
    route: &'a Route,
    partition: u32,
    /// The copy's offsets after the promotion.
    from: i64,
    end: i64,
    /// The offsets to translate: `from`, `end`, and the committed ones in between.
    stops: BTreeSet<i64>,
    /// The job may omit deleted records if the copy starts at or before this offset.
    deletable_end: i64,
}

pub(super) async fn run(
    handover: &Handover<'_>,
    kafka: &KafkaSource,
    topics: &[Promoted],
    options: &RevertOptions,
    report: &mut Report,
) -> Result<(), LinkError> {
    let context = handover.context;
    let reversal = Reversal { context, handover, kafka, options, topics };
    let mut routes = Vec::new();
    let mut all_starts = Vec::new();
    for topic in topics {
        let route = Box::pin(reversal.route(topic)).await?;
        all_starts.push(bounds(&context.target, &route.copy, Bound::Start).await?);
        routes.push(route);
    }
    // An application commits before it deletes records, so the offsets come second.
    let usages = reversal.usages().await?;
    for (topic, (route, starts)) in topics.iter().zip(routes.iter().zip(&all_starts)) {
        let ends = bounds(&context.target, &route.copy, Bound::Stable).await?;
        let jobs = reversal.jobs(topic, route, &ends, &usages);
        report.notes.extend(reversal.check_copy(topic, route, &jobs, starts)?);
        report.notes.extend(Box::pin(reversal.check_kafka(topic, route, &jobs)).await?);
        for job in &jobs {
            Box::pin(job.check_records()).await?;
        }
    }
    report.notes.extend(Box::pin(reversal.check_writes(&routes)).await?);
    // Kafka may not report permissions. This call needs `Write` on some topic, which a fence would hide.
    if topics.iter().any(|topic| topic.cutover.fence.is_empty()) {
        Box::pin(kafka.client.init_producer()).await.on(Side::Source)?;
    }
    if !options.is_dry_run {
        return Box::pin(reversal.run(&routes, report)).await;
    }
    for (topic, route) in topics.iter().zip(&routes) {
        let ends = bounds(&context.target, &route.copy, Bound::End).await?;
        report.add(route.name(), "would revert", total_distance(&topic.cutover.ends, &ends), ends);
    }
    Ok(())
}

impl Reversal<'_> {
    /// Returns a job for each partition of a copy with these ends.
    fn jobs<'a>(&'a self, topic: &Promoted, route: &'a Route, ends: &[i64], usages: &Usages) -> Vec<Job<'a>> {
        let mut jobs = Vec::new();
        for (partition, end) in (0..).zip(ends.iter().copied()) {
            let from = offset_of(&topic.cutover.ends, partition).min(end);
            let offsets = usages.values().flat_map(|usage| &usage.offsets);
            let offsets = offsets.filter(|at| at.topic == route.name() && at.partition == partition);
            let offsets: Vec<i64> = offsets.map(|at| at.offset).collect();
            let deletable_end = batches::deletable_end(&offsets, self.options.accepts_data_loss);
            let stops =
                offsets.into_iter().map(|offset| offset.clamp(from, end)).chain([from, end]).collect();
            jobs.push(Job { reversal: self, route, partition, from, end, stops, deletable_end });
        }
        jobs
    }

    /// Returns the selected groups that use the copies.
    async fn usages(&self) -> Result<Usages, LinkError> {
        let Some(pattern) = self.context.group_pattern()? else { return Ok(Usages::new()) };
        let names = self.topics.iter().map(|topic| topic.binding.topic.clone()).collect();
        groups::usage(&self.context.target, &names, true, |group| selects_group(Some(&pattern), group)).await
    }

    /// Returns the copies' final ends, once no transaction is open.
    async fn final_ends(&self) -> Result<Vec<Vec<i64>>, LinkError> {
        let mut ends = Vec::new();
        for Promoted { binding, .. } in self.topics {
            ends.push(
                Box::pin(self.context.link.ends(&binding.topic, &binding.copy_id)).await.on(Side::Target)?,
            );
        }
        Ok(ends)
    }

    /// Makes the copies read-only, and waits until their ends and their groups' offsets are final.
    async fn freeze(&self) -> Result<(Vec<Vec<i64>>, Usages), LinkError> {
        let context = self.context;
        context.status.step("making the topics read-only");
        for topic in self.topics {
            topic.set_phase(context, topic.cutover.phase, Phase::Reverting).await?;
            Box::pin(context.link.link_topic(&topic.binding.topic, &topic.binding.copy_id))
                .await
                .on(Side::Target)?;
        }
        let mut wait = Wait::new(&context.status, self.options.timeout);
        loop {
            let observed = async { Ok::<_, LinkError>((self.final_ends().await?, self.usages().await?)) };
            let obstacles = match observed.await {
                Ok((ends, usages)) => {
                    let readers = groups::readers(&usages, "the target");
                    if readers.is_empty() {
                        return Ok((ends, usages));
                    }
                    readers
                }
                Err(error) if error.is_transient() => vec![error.to_string()],
                Err(error) => return Err(error),
            };
            wait.pause(&obstacles).await?;
        }
    }

    async fn run(&self, routes: &[Route], report: &mut Report) -> Result<(), LinkError> {
        let Self { context, kafka, topics, .. } = *self;
        let (all_ends, usages) = Box::pin(self.freeze()).await?;
        let mut jobs = Vec::new();
        for (topic, (route, ends)) in topics.iter().zip(routes.iter().zip(&all_ends)) {
            context.require_phase(&topic.binding, Phase::Reverting).await?;
            fence::lift(kafka, &topic.cutover.fence).await?;
            jobs.extend(self.jobs(topic, route, ends, &usages));
        }
        context.status.step("returning the records to Kafka");
        let total = jobs.iter().map(|job| distance(job.from, job.end)).fold(0, u64::saturating_add);
        let meter = &Meter::new(&context.status, "returned", total);
        let runs = stream::iter(&jobs).map(|job| Box::pin(job.run(meter)));
        let results: Vec<Returned> = runs.buffered(CONCURRENT_PARTITIONS).try_collect().await?;
        let results: BTreeMap<(&str, u32), Returned> =
            jobs.iter().map(|job| (job.route.name(), job.partition)).zip(results).collect();
        // After another revert has finished, the groups may have advanced on Kafka.
        for topic in topics {
            context.require_phase(&topic.binding, Phase::Reverting).await?;
        }
        // This also fails if another command has opened a copy to producers again.
        if self.final_ends().await? != all_ends {
            return Err(LinkError::blocked("a copy has changed during the revert", "repeat the command"));
        }
        let names = topics.iter().map(|topic| topic.binding.topic.clone()).collect();
        // Only offsets move to Kafka, and they wait for nothing.
        Box::pin(self.handover.carry(&names, report)).await?;
        for (group, usage) in &usages {
            Box::pin(self.move_group(group, usage, &results)).await?;
            report.groups.insert(group.clone());
        }
        for (topic, ends) in topics.iter().zip(&all_ends) {
            topic.set_phase(context, Phase::Reverting, Phase::Reverted).await?;
            let name = topic.binding.topic.as_str();
            let returned = results.range((name, 0)..=(name, u32::MAX)).map(|(_, at)| at);
            for Returned { partition, differs_from, .. } in returned.clone() {
                let note = |offset| {
                    format!("{name}/{partition}: from offset {offset} on, the offsets on Kafka differ")
                };
                report.notes.extend(differs_from.map(note));
            }
            let offsets = total_distance(&topic.cutover.ends, ends);
            report.add(name, "reverted", offsets, returned.map(|at| at.source_end).collect());
        }
        Ok(())
    }

    /// Commits a group's translated offsets on Kafka.
    async fn move_group(
        &self,
        group: &str,
        usage: &Usage,
        results: &BTreeMap<(&str, u32), Returned>,
    ) -> Result<(), LinkError> {
        let client = &self.kafka.client;
        let current = Box::pin(client.group_offsets(group, false)).await.on(Side::Source)?;
        let current: BTreeMap<&TopicPartition, &CommittedOffset> =
            current.iter().map(|at| (&at.partition, at)).collect();
        let mut commits = Vec::new();
        for at in &usage.offsets {
            let Some(returned) = results.get(&(at.topic.as_str(), at.partition)) else { continue };
            let partition = TopicPartition::new(at.topic.as_str(), at.partition);
            let offset = batches::translate(returned, at.offset);
            // An earlier attempt may have moved the group. If Kafka's records differ from the copy's, its offset proves nothing.
            let is_kept = current.get(&partition).is_some_and(|kept| {
                (kept.offset == offset && kept.metadata == at.metadata)
                    || (!self.options.is_forced && batches::has_continued(returned, kept.offset, offset))
            });
            if !is_kept {
                commits.push(CommittedOffset {
                    partition,
                    offset,
                    leader_epoch: None,
                    metadata: at.metadata.clone(),
                });
            }
        }
        Box::pin(client.commit_offsets(group, &commits)).await.on(Side::Source)
    }
}

impl Job<'_> {
    fn name(&self) -> String {
        format!("{}/{}", self.route.name(), self.partition)
    }

    fn stored(&self) -> Option<Returned> {
        self.reversal.context.store.with(|state| state.returned(self.route.id(), self.partition).cloned())
    }

    /// Stores `at`, unless another revert has replaced `stored`, which is what this one last read or wrote.
    async fn store(&self, stored: &mut Option<Returned>, at: &Returned) -> Result<(), LinkError> {
        let store = &self.reversal.context.store;
        let previous = stored.replace(at.clone());
        Box::pin(store.update(|state| {
            phases::require(state, &self.route.binding, Phase::Reverting)?;
            phases::advance_return(state, &self.route.binding, previous.as_ref(), at)
        }))
        .await
    }

    async fn run(&self, meter: &Meter<'_>) -> Result<Returned, LinkError> {
        let Reversal { kafka, options, .. } = *self.reversal;
        let name = self.route.name();
        let mut stored = self.stored();
        let position = Box::pin(self.locate(stored.as_ref())).await?;
        if position.has_other_records && !options.is_forced {
            return Err(LinkError::blocked(self.describe_other_records(), FORCE_ADVICE));
        }
        let mut at = position.at;
        if stored.is_none() {
            let producer = Box::pin(kafka.client.init_producer()).await.on(Side::Source)?;
            at.producer_id = producer.id;
            at.producer_epoch = producer.epoch;
        }
        meter.advance(distance(self.from, at.next));
        let mut reader = self.read_copy(at.next).await?;
        let limit = settings::number(&self.route.source.settings, "max.message.bytes");
        let bytes_max = limit.and_then(|limit| usize::try_from(limit).ok()).unwrap_or(BATCH_BYTES_MAX);
        loop {
            let records = self.next_records(&mut reader, &at, bytes_max.min(BATCH_BYTES_MAX)).await?;
            let Some(request) = batches::request(&records) else { break };
            let batch = batches::build(&at, &records, bytes_max);
            let batch = batch
                .map_err(|error| LinkError::rejected(Side::Target, format!("{}: {error}", self.name())))?;
            at.in_flight = Some(request);
            self.store(&mut stored, &at).await?;
            let partition = TopicPartition::new(name, self.partition);
            let base_offset = Box::pin(kafka.client.produce(&partition, &batch)).await.on(Side::Source)?;
            let is_shared = base_offset != at.source_end;
            meter.advance(distance(at.next, request.until));
            batches::acknowledge(&mut at, &self.stops, base_offset);
            if is_shared && !options.is_forced {
                self.store(&mut stored, &at).await?;
                let reason = format!(
                    "another producer has written to {} on Kafka, before offset {base_offset}",
                    self.name()
                );
                return Err(LinkError::blocked(
                    reason,
                    "stop it, and repeat the command; the moved groups may skip its records",
                ));
            }
        }
        let source_end = at.source_end;
        at.in_flight = None;
        batches::pass(&mut at, &self.stops, self.end, source_end);
        self.store(&mut stored, &at).await?;
        Box::pin(self.translate_earlier_stops(&mut at)).await?;
        Ok(at)
    }

    /// Reads the records of the next batch. A request that is sent again ends where it did before.
    async fn next_records(
        &self,
        reader: &mut Reader<'_>,
        at: &Returned,
        bytes_max: usize,
    ) -> Result<Vec<Record>, LinkError> {
        let mut records = Vec::new();
        let Some(first) = reader.peek().await? else { return Ok(records) };
        let stop = self.stops.range(first + 1..).next().copied().unwrap_or(self.end);
        let until = at.in_flight.map(|request| request.until).filter(|until| *until > first).unwrap_or(stop);
        let mut bytes = HEADER_BYTES;
        while reader.peek().await?.is_some_and(|offset| offset < until) {
            bytes += reader.window.next_record().map_or(0, batches::size);
            if bytes > bytes_max && !records.is_empty() {
                break;
            }
            records.extend(reader.window.take());
        }
        Ok(records)
    }
}

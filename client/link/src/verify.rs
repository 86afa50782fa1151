//! Compares copies with their source, from each partition's verified offset to the end that both sides can read.

mod comparison;

use crate::{
    context::Context,
    error::LinkError,
    locate::locate,
    options::VerifyOptions,
    reader::Reader,
    report::{Report, distance, offset_of},
    route::{self, Route},
    settings::is_compacted,
    source::{Bound, CONCURRENT_REQUESTS, Source, bound_of, bounds},
    status::Meter,
};
use cairn_link_state::{Binding, Change, Entry, Verified};
use comparison::{Comparison, Difference, KEYS_MAX};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use std::{ops::Range, time::Duration};
use tokio::time::Instant;

/// Each holds one fetch of each side, and the keys of its comparison.
const CONCURRENT_PARTITIONS: usize = 8;
/// How much work a crash can lose.
const STORE_INTERVAL: Duration = Duration::from_secs(5);

/// The comparison of one partition.
struct Job<'a> {
    context: &'a Context,
    source: &'a dyn Source,
    route: &'a Route,
    /// What is stored for the partition.
    verified: Verified,
    offsets: Range<i64>,
    /// The source's offsets that the copy has deleted before their comparison.
    expired: u64,
}

pub(crate) async fn run(
    context: &Context,
    source: &dyn Source,
    options: &VerifyOptions,
) -> Result<Report, LinkError> {
    context.load(source).await?;
    let follows = |binding: &Binding| context.store.with(|state| state.follows_source(&binding.copy_id));
    let mut bindings = context.bindings(&options.topics)?;
    if let Some(binding) = bindings.iter().find(|binding| !follows(binding)) {
        let reason = format!("{} is promoted, so it no longer follows its source", binding.topic);
        return Err(LinkError::blocked(reason, "omit it"));
    }
    if options.topics.is_empty() {
        bindings = context.store.with(|state| state.bindings().cloned().collect());
        bindings.retain(follows);
    }
    let found = stream::iter(&bindings)
        .map(|binding| async move { route::find(context, source, binding).await.map(|found| found.route) });
    let found: Vec<Result<Route, LinkError>> = found.buffered(CONCURRENT_REQUESTS).collect().await;
    let mut routes = Vec::new();
    let mut deleted = Vec::new();
    let mut failure = None;
    for (Binding { topic, .. }, found) in bindings.iter().zip(found) {
        match found {
            Ok(route) => routes.push(route),
            Err(error) if options.topics.is_empty() && error == route::source_deleted(topic) => {
                deleted.push((topic, "deleted on the source"))
            }
            Err(LinkError::UnknownTopic { .. }) if options.topics.is_empty() => {
                deleted.push((topic, "copy deleted"))
            }
            // The other topics are compared first.
            Err(error) => failure = failure.or(Some(error)),
        }
    }
    let mut report = Box::pin(compare(context, source, &routes, options)).await?;
    for (topic, result) in deleted {
        report.add(topic, result, 0, Vec::new());
    }
    failure.map_or(Ok(report), Err)
}

/// Compares the routes, whatever topics the options name. Each topic's `ends` are its verified offsets.
pub(crate) async fn compare(
    context: &Context,
    source: &dyn Source,
    routes: &[Route],
    options: &VerifyOptions,
) -> Result<Report, LinkError> {
    let planned = stream::iter(routes).map(|route| Box::pin(plan(context, source, route, options.repeats)));
    let planned: Vec<Vec<Job<'_>>> = planned.buffered(CONCURRENT_REQUESTS).try_collect().await?;
    let mut report = Report::new(options.is_dry_run);
    let sizes: Vec<u64> =
        planned.iter().map(|jobs| jobs.iter().map(Job::size).fold(0, u64::saturating_add)).collect();
    for job in planned.iter().flatten().filter(|job| job.expired > 0) {
        report.notes.insert(format!(
            "{}/{}: the copy's retention has deleted {} offsets that the source still has",
            job.route.name(),
            job.verified.partition,
            job.expired
        ));
    }
    if !options.is_dry_run {
        let meter =
            &Meter::new(&context.status, "verified", sizes.iter().copied().fold(0, u64::saturating_add));
        let jobs = stream::iter(planned.into_iter().flatten()).map(|job| Box::pin(job.run(meter)));
        let mismatches: Vec<Option<String>> =
            jobs.buffer_unordered(CONCURRENT_PARTITIONS).try_collect().await?;
        let mut mismatches: Vec<String> = mismatches.into_iter().flatten().collect();
        mismatches.sort();
        if !mismatches.is_empty() {
            return Err(LinkError::Mismatch(mismatches));
        }
    }
    for (route, size) in routes.iter().zip(sizes) {
        let verified = |partition| context.store.with(|state| state.verified(route.id(), partition).offset);
        let result = if options.is_dry_run { "would verify" } else { "verified" };
        report.add(route.name(), result, size, (0..route.source.partitions()).map(verified).collect());
    }
    Ok(report)
}

/// Returns whether the copy's readable records from this offset on equal the source's. Never raises the verified offset.
pub(crate) async fn is_equal_from(
    context: &Context,
    source: &dyn Source,
    route: &Route,
    partition: u32,
    from: i64,
) -> Result<bool, LinkError> {
    let stable = bound_of(&context.target, route.name(), partition, Bound::Stable).await?;
    let verified = context.store.with(|state| state.verified(route.id(), partition));
    let verified_max = verified.offset;
    let mut job = Job { context, source, route, verified, offsets: from..stable, expired: 0 };
    let meter = Meter::new(&context.status, "verified", job.size());
    let (_, difference) = job.scan(verified_max, &meter).await?;
    Ok(difference.is_none())
}

async fn plan<'a>(
    context: &'a Context,
    source: &'a dyn Source,
    route: &'a Route,
    repeats: bool,
) -> Result<Vec<Job<'a>>, LinkError> {
    let source_starts = bounds(source, &route.source, Bound::Start).await?;
    let source_ends = bounds(source, &route.source, Bound::Stable).await?;
    let copy_starts = bounds(&context.target, &route.copy, Bound::Start).await?;
    let copy_ends = bounds(&context.target, &route.copy, Bound::Stable).await?;
    let job = |partition| {
        let mut verified = context.store.with(|state| state.verified(route.id(), partition));
        // The target may have lost verified records.
        verified.offset = if repeats { 0 } else { verified.offset.min(offset_of(&copy_ends, partition)) };
        let wanted = verified.offset.max(offset_of(&source_starts, partition));
        let end = offset_of(&source_ends, partition).min(offset_of(&copy_ends, partition));
        let from = wanted.max(offset_of(&copy_starts, partition));
        Job { context, source, route, verified, offsets: from.min(end)..end, expired: distance(wanted, from) }
    };
    Ok((0..route.source.partitions().min(route.copy.partitions())).map(job).collect())
}

impl Job<'_> {
    fn size(&self) -> u64 {
        distance(self.offsets.start, self.offsets.end)
    }

    /// Returns the description of the first difference, if there is one.
    async fn run(mut self, meter: &Meter<'_>) -> Result<Option<String>, LinkError> {
        let partition = self.verified.partition;
        // The source may have lost records below the verified offset.
        Box::pin(locate(self.context, self.source, self.route, partition)).await?;
        let end = self.offsets.end;
        let (settled, difference) = self.scan(end, meter).await?;
        let Some(Difference { offset, reason }) = difference else {
            return self.store(settled.max(self.verified.offset), None).await.map(|()| None);
        };
        let text = format!("{}/{partition} at offset {offset}: {reason}", self.route.name());
        self.store(settled, Some(text.clone())).await?;
        Ok(Some(text))
    }

    /// Compares the range. Returns the offset below which nothing is in doubt, at most `verified_max`, and the first difference.
    async fn scan(
        &mut self,
        mut verified_max: i64,
        meter: &Meter<'_>,
    ) -> Result<(i64, Option<Difference>), LinkError> {
        let is_compacted =
            is_compacted(&self.route.source.settings) || is_compacted(&self.route.copy.settings);
        while !self.offsets.is_empty() {
            let mut comparison = Comparison::new(is_compacted, KEYS_MAX);
            let passed = Box::pin(self.pass(&mut comparison, verified_max, meter)).await;
            match passed {
                Ok(None) => {
                    verified_max = verified_max.min(comparison.awaits_copy.unwrap_or(i64::MAX));
                    self.offsets.start = comparison.overflow.unwrap_or(self.offsets.end);
                }
                Ok(Some(difference)) => {
                    return Ok((comparison.settled(difference.offset).min(verified_max), Some(difference)));
                }
                Err(LinkError::Deleted { start, .. }) => self.offsets.start = start.max(self.offsets.start),
                Err(error) => return Err(error),
            }
        }
        Ok((verified_max, None))
    }

    /// Compares from the start of the range, until its end or until the comparison has settled the keys that fit into it.
    async fn pass(
        &self,
        comparison: &mut Comparison,
        verified_max: i64,
        meter: &Meter<'_>,
    ) -> Result<Option<Difference>, LinkError> {
        let Self { context, source, route, .. } = *self;
        let partition = self.verified.partition;
        let mut left = Reader::new(source, &route.source, partition, self.offsets.clone());
        let mut right = Reader::new(&context.target, &route.copy, partition, self.offsets.clone());
        let mut reached = self.offsets.start;
        let mut stored_at = Instant::now();
        let mut is_over = false;
        while !is_over {
            tokio::try_join!(left.fill(), right.fill())?;
            is_over = match comparison.advance(&mut left.window, &mut right.window) {
                Ok(is_over) => is_over,
                Err(difference) => return Ok(Some(difference)),
            };
            let position = left.window.position().min(right.window.position());
            let position = position.min(comparison.overflow.unwrap_or(i64::MAX));
            meter.advance(distance(reached, position));
            reached = position;
            if stored_at.elapsed() >= STORE_INTERVAL {
                self.store(comparison.settled(position).min(verified_max), self.verified.mismatch.clone())
                    .await?;
                stored_at = Instant::now();
            }
        }
        if comparison.has_open_keys() {
            let stable = bound_of(source, route.name(), partition, Bound::Stable).await?;
            let mut later = Reader::new(source, &route.source, partition, self.offsets.end..stable);
            while comparison.has_open_keys() && later.peek().await?.is_some() {
                if let Some(record) = later.window.take() {
                    comparison.on_later_record(&record);
                }
            }
        }
        Ok(comparison.finish().err())
    }

    async fn store(&self, offset: i64, mismatch: Option<String>) -> Result<(), LinkError> {
        let verified = Verified { offset, mismatch, ..self.verified.clone() };
        let change = Change::set(self.route.id(), Entry::Verified(verified));
        if self.context.store.with(|state| state.has(&change)) {
            return Ok(());
        }
        self.context.store.write(vec![change]).await
    }
}

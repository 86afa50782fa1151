//! A link's copier. It imports at the log end that it last learned, and continues at the end that a conflict reports.
//!
//! It also sends what the leader must reject: an import that skips a batch, and after the promotion an import at the current
//! end, or a produced batch with a foreign id.

use super::{LINK, oracle::Stage};
use crate::simulator::{
    env::Env,
    event::{Produce, Request, Response},
    producer::{TIMEOUT, make_batch},
    session::Session,
};
use anyhow::{Context as _, Result, bail, ensure};
use cairn_base::ids::{Offset, TopicPartition};
use cairn_metadata::ClusterState;
use cairn_record::import::{FOREIGN_PRODUCER_BIT, SourceBatches};
use cairn_replication::{Acks, ImportRequest, Imported, LinkRejection, ProduceError};
use cairn_service::ImportError;
use rand::RngExt;
use std::{sync::Arc, time::Duration};

/// One in this many imports skips a batch, unless that batch is a marker.
const SKIP_EVERY: u32 = 6;

/// The offsets of an import.
#[derive(Clone, Copy, Debug, Default)]
struct Offsets {
    expected_end: Offset,
    log_start: Offset,
    /// The log end after its batches.
    until: Offset,
}

/// One importer.
pub(in crate::simulator) struct Importer {
    pub(in crate::simulator) session: Session,
    /// The last end that a broker reported.
    end: Offset,
    /// The number of imports so far.
    imports: u32,
    last_import: Offsets,
    in_flight: Option<(u64, Duration)>,
    /// Whether a leader has reported that the topic is no longer linked.
    is_rejected: bool,
}

impl Importer {
    pub(super) fn new(client: usize, partition: TopicPartition) -> Self {
        Self {
            session: Session::new(client, partition),
            end: Offset::ZERO,
            imports: 0,
            last_import: Offsets::default(),
            in_flight: None,
            is_rejected: false,
        }
    }

    pub(in crate::simulator) fn is_done(&self) -> bool {
        self.is_rejected
    }

    /// Sends the next request, if none is in flight.
    pub(in crate::simulator) fn step(
        &mut self,
        image: Option<&Arc<ClusterState>>,
        env: &mut Env,
    ) -> Result<()> {
        let now = env.now();
        if self.in_flight.is_some_and(|(_, sent_at)| now.saturating_sub(sent_at) > TIMEOUT) {
            self.reconnect(env);
        }
        if self.in_flight.is_some() || !self.session.connect(image, env) {
            return Ok(());
        }
        if let Some(request) = self.next_request(env)? {
            self.in_flight = self.session.send(request, env).map(|number| (number, now));
        }
        Ok(())
    }

    fn next_request(&mut self, env: &mut Env) -> Result<Option<Request>> {
        let partition = self.session.partition;
        let oracle = env.oracle.partition(partition);
        let link = oracle.link.as_ref().context("no link")?;
        if link.is_promoted_in(self.session.epoch) {
            let is_due = env.random.random_bool(if self.is_rejected { 0.03 } else { 0.5 });
            return if is_due { self.forbidden_request(env).map(Some) } else { Ok(None) };
        }
        let source = &link.source;
        let is_idle = self.end.get() >= source.stable();
        if is_idle && link.stage == Stage::Draining && env.random.random_bool(0.3) {
            return Ok(Some(Request::Latest(partition)));
        }
        // An import without batches still carries the log start, and finds out that the copy has lost its tail.
        if !env.random.random_bool(if is_idle { 0.1 } else { 0.7 }) {
            return Ok(None);
        }
        self.imports += 1;
        // No marker is skipped, because the other importer's fillers could take its offset. This import would then match, and
        // continue an open transaction with an outdated log start. A real link expects only ends that it has seen.
        let skips = self.imports.is_multiple_of(SKIP_EVERY) && self.end.get() >= source.start;
        let expected_end =
            source.end_of_data_batch(self.end.get()).filter(|_| skips).map_or(self.end, Offset);
        let log_start = Offset(source.start);
        let (fetched, until) = source.fetch(expected_end.max(log_start).get(), &mut env.random);
        oracle.delete_requested_to = oracle.delete_requested_to.max(log_start);
        oracle.tier.requested_to = oracle.tier.requested_to.max(log_start);
        let mut request = self.import(Offsets { expected_end, log_start, until: Offset(until) }, fetched);
        request.leader_epoch = env.random.random_bool(0.5).then_some(self.session.epoch);
        Ok(Some(Request::Import(Box::new(request))))
    }

    /// Returns a request that a promoted partition must reject. An import names the epoch, so no earlier leader accepts it.
    fn forbidden_request(&mut self, env: &mut Env) -> Result<Request> {
        let partition = self.session.partition;
        if env.random.random_bool(0.3) {
            let batch = make_batch(partition, FOREIGN_PRODUCER_BIT | 1_000, 0, &mut 0, env)?;
            return Ok(Request::Produce(Produce { partition, leader_epoch: None, acks: Acks::All, batch }));
        }
        let expected_end = env.oracle.partition(partition).high_watermark;
        let until = expected_end.next();
        let mut fetched = SourceBatches::default();
        fetched.gap_end = until.get();
        let request = self.import(Offsets { expected_end, log_start: Offset::ZERO, until }, fetched);
        Ok(Request::Import(Box::new(request)))
    }

    fn import(&mut self, offsets: Offsets, source: SourceBatches) -> ImportRequest {
        self.last_import = offsets;
        ImportRequest {
            partition: self.session.partition,
            leader_epoch: Some(self.session.epoch),
            link: LINK.to_owned(),
            expected_end: offsets.expected_end,
            log_start: offsets.log_start,
            source,
        }
    }

    /// Drops the connection.
    pub(in crate::simulator) fn reconnect(&mut self, env: &mut Env) {
        self.in_flight = None;
        let pause = Duration::from_millis(env.random.random_range(20..300));
        self.session.disconnect(pause, env);
    }

    /// Handles a response.
    pub(in crate::simulator) fn receive(
        &mut self,
        number: u64,
        response: Response,
        env: &mut Env,
    ) -> Result<()> {
        if self.in_flight.take_if(|(expected, _)| *expected == number).is_none() {
            return Ok(());
        }
        match response {
            Response::Imported(Ok(imported)) => self.on_imported(imported, env),
            Response::Imported(Err(ImportError::Partition(error))) => self.on_rejection(&error, env),
            Response::Latest(Ok(latest)) => self.compare_ends(latest.offset.unwrap_or_default(), env),
            Response::Produced(Ok(produced)) => bail!("M3: a producer with a foreign id got {produced:?}"),
            _ => {
                self.reconnect(env);
                Ok(())
            }
        }
    }

    fn on_imported(&mut self, imported: Imported, env: &mut Env) -> Result<()> {
        let sent = self.last_import;
        let end = if imported.is_deferred { sent.expected_end.max(sent.log_start) } else { sent.until };
        ensure!(imported.end == end, "M1: an import with {sent:?} results in {imported:?}");
        self.end = end;
        env.oracle.acknowledgements += 1;
        let oracle = env.oracle.partition(self.session.partition);
        ensure!(
            end <= oracle.high_watermark || oracle.losses > 0,
            "I21: an import is acknowledged up to {end}, but only {} is committed",
            oracle.high_watermark
        );
        let link = oracle.link.as_mut().context("no link")?;
        link.group.follow(end.get());
        let counts = &mut link.counts;
        counts.imports += 1;
        if imported.is_deferred {
            counts.jumps += u64::from(sent.log_start > sent.expected_end);
            counts.deletions += u64::from(sent.log_start <= sent.expected_end);
            oracle.delete_acked_to = oracle.delete_acked_to.max(sent.log_start);
        }
        Ok(())
    }

    fn on_rejection(&mut self, error: &ProduceError, env: &mut Env) -> Result<()> {
        let link = env.oracle.partition(self.session.partition).link.as_mut().context("no link")?;
        match error {
            ProduceError::OffsetConflict { end, .. } => {
                link.counts.conflicts += 1;
                self.end = *end;
                return Ok(());
            }
            ProduceError::Link(LinkRejection::NotLinked) if link.promoted_epoch.is_some() => {
                self.is_rejected = true;
            }
            ProduceError::StorageFull(_) => link.counts.full_disks += 1,
            ProduceError::Link(_) | ProduceError::Corrupt(_) | ProduceError::Invalid(_) => {
                bail!("M1: a valid import with {:?} is rejected: {error}", self.last_import)
            }
            _ => {}
        }
        self.reconnect(env);
        Ok(())
    }

    /// Allows an orderly promotion once the copy's latest offset equals the end of the fenced source, as `cairn link promote` does.
    fn compare_ends(&self, latest: Offset, env: &mut Env) -> Result<()> {
        let oracle = env.oracle.partition(self.session.partition);
        // A loss may have overtaken the response.
        let is_outdated = oracle.losses > 0 && latest > oracle.high_watermark;
        let link = oracle.link.as_mut().context("no link")?;
        if link.stage == Stage::Draining && latest.get() == link.source.end && !is_outdated {
            link.group.promote(latest.get());
            link.stage = Stage::Promoting;
            link.is_complete = true;
            link.counts.orderly += 1;
        }
        Ok(())
    }
}

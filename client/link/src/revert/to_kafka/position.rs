//! Finds where a partition's revert continues, by reading what Kafka has after the last known position.

use super::Job;
use crate::{
    error::LinkError,
    phases,
    reader::Reader,
    revert::batches,
    source::{Bound, bound_of},
};
use cairn_link_state::Returned;

pub(super) struct Position {
    /// It has no producer unless it continues a stored position.
    pub(super) at: Returned,
    /// Whether Kafka has or had records that the copy lacks, and that the moved groups would skip.
    pub(super) has_other_records: bool,
}

impl Job<'_> {
    pub(super) fn describe_other_records(&self) -> String {
        format!("Kafka's {} has records that the copy lacks, and the moved groups skip them", self.name())
    }

    /// Returns a reader of the copy from `offset` on. It fails at deleted records, unless the job may omit them.
    pub(super) async fn read_copy(&self, offset: i64) -> Result<Reader<'_>, LinkError> {
        let target = &self.reversal.context.target;
        let start = bound_of(target, self.route.name(), self.partition, Bound::Start).await?;
        let from = if start <= self.deletable_end { offset.max(start) } else { offset };
        Ok(Reader::new(target, &self.route.copy, self.partition, from..self.end))
    }

    /// Returns where the job continues after `stored`. Changes nothing.
    pub(super) async fn locate(&self, stored: Option<&Returned>) -> Result<Position, LinkError> {
        let kafka = self.reversal.kafka;
        let name = self.route.name();
        let partition = self.partition;
        let first = Returned { partition, next: self.from, source_end: self.from, ..Returned::default() };
        let mut at = stored.cloned().unwrap_or(first);
        let start = bound_of(kafka, name, partition, Bound::Start).await?;
        let end = bound_of(kafka, name, partition, Bound::End).await?;
        let stable = bound_of(kafka, name, partition, Bound::Stable).await?;
        let has_deleted = start > at.source_end;
        let mut later = Reader::new(kafka, &self.route.source, partition, at.source_end.max(start)..stable);
        let mut has_other_records = false;
        if at.in_flight.is_some() {
            has_other_records = Box::pin(self.find_request(&mut at, &mut later)).await?;
        } else if stored.is_none() && !has_deleted {
            Box::pin(self.pass_returned(&mut at, &mut later)).await?;
        }
        // Kafka's remaining records matter only if records of the copy would follow them.
        let is_at_end = !has_deleted && stable >= end && later.peek().await?.is_none();
        if !is_at_end {
            let mut unsent = self.read_copy(at.next).await?;
            if unsent.peek().await?.is_some() {
                has_other_records = true;
            }
        }
        if stored.is_none() && (is_at_end || has_other_records) {
            at.source_end = end;
        }
        if has_other_records {
            // They may be those of another revert.
            let store = &self.reversal.context.store;
            store.refresh().await?;
            store.with(|state| phases::require_return(state, &self.route.binding, partition, stored))?;
        }
        Ok(Position { at, has_other_records })
    }

    /// Translates the stops among the records that an abandoned revert has returned, by counting the records since the previous
    /// translation. Records that the copy has since removed lower the result, so a group never skips one.
    pub(super) async fn translate_earlier_stops(&self, at: &mut Returned) -> Result<(), LinkError> {
        let target = &self.reversal.context.target;
        for stop in self.stops.iter().copied() {
            let index = at.translations.partition_point(|[known, _]| *known <= stop);
            let previous = index.checked_sub(1).and_then(|index| at.translations.get(index)).copied();
            let Some([from, mut translated]) = previous else { continue };
            if from == stop || batches::is_unchanged(at, stop) {
                continue;
            }
            let start = bound_of(target, self.route.name(), self.partition, Bound::Start).await?;
            let mut copy = Reader::new(target, &self.route.copy, self.partition, from.max(start)..self.end);
            while copy.peek().await?.is_some_and(|offset| offset < stop) {
                copy.window.take();
                translated += 1;
            }
            at.translations.insert(index, [stop, translated]);
        }
        Ok(())
    }

    /// Acknowledges the request in flight if Kafka has it. Returns whether Kafka has other records before it.
    async fn find_request(&self, at: &mut Returned, later: &mut Reader<'_>) -> Result<bool, LinkError> {
        let mut has_other_records = false;
        loop {
            later.fill().await?;
            let Some(batch) = later.window.take_batch() else { return Ok(has_other_records) };
            let header = batch.header();
            if header.producer_id != at.producer_id || header.base_sequence != at.sequence {
                has_other_records = true;
                continue;
            }
            if at.in_flight.is_some_and(|request| header.last_offset_delta != request.count - 1) {
                let reason = format!("Kafka has an unexpected batch of this revert in {}", self.name());
                let advice = "compare its last records with the copy's, and resend the missing ones yourself";
                return Err(LinkError::blocked(reason, advice));
            }
            batches::acknowledge(at, &self.stops, header.base_offset);
            return Ok(has_other_records);
        }
    }

    /// Passes the records that Kafka already has. A restore of the target loses the position of the revert that has sent them.
    async fn pass_returned(&self, at: &mut Returned, later: &mut Reader<'_>) -> Result<(), LinkError> {
        if later.peek().await?.is_none() {
            return Ok(());
        }
        let mut copy = self.read_copy(at.next).await?;
        while later.peek().await?.is_some() && copy.peek().await?.is_some() {
            let records = copy.window.next_record().zip(later.window.next_record());
            if !records.is_some_and(|(record, found)| batches::recognize(at, &self.stops, record, found)) {
                break;
            }
            copy.window.take();
            later.window.take();
        }
        Ok(())
    }
}

//! Looks up offsets and reads batches on a partition's leader.

use super::{
    call::{LeaderCall, Route},
    failure::{ApiError as _, Failure},
    peers::topic_id,
};
use crate::{AdmissionError, FetchOnce, NotLeader as _, OffsetRequest};
use cairn_base::ids::{LeaderEpoch, Offset, TopicPartition};
use cairn_proto::v1::{self, ErrorCode, offset_query::At};
use cairn_replication::{AbortedTransaction, FetchError, Isolation, OffsetQuery, ReadRequest};
use std::time::Duration;

/// Where a read starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    /// The first offset to read.
    pub offset: i64,
    /// The leader epoch of the preceding record.
    pub last_epoch: Option<i32>,
}

/// An offset to look up.
#[derive(Clone, Copy, Debug)]
pub enum Lookup {
    /// The log start offset.
    Earliest,
    /// The last stable offset.
    Latest,
    /// The high watermark.
    HighWatermark,
    /// The first record with this timestamp or a later one.
    Timestamp(i64),
}

impl LeaderCall<'_> {
    /// Looks up an offset. Returns `None` if no record matches.
    pub async fn look_up(&self, partition: TopicPartition, at: Lookup) -> Result<Option<i64>, Failure> {
        let is_committed = !matches!(at, Lookup::HighWatermark);
        let isolation = if is_committed { Isolation::ReadCommitted } else { Isolation::ReadUncommitted };
        let (query, at) = match at {
            Lookup::Earliest => (OffsetQuery::Earliest, At::Earliest(true)),
            Lookup::Latest | Lookup::HighWatermark => (OffsetQuery::Latest, At::Latest(true)),
            Lookup::Timestamp(ms) => (OffsetQuery::Timestamp(ms), At::TimestampMs(ms)),
        };
        let attempt = |route: Route| async move {
            let Route::Remote(leader) = route else {
                let request = OffsetRequest { partition, leader_epoch: None, query, isolation };
                let mut results = self.leaders.partitions.list_offsets(self.context, vec![request]).await?;
                let found = results.pop().unwrap_or(Err(FetchError::NotAvailable))?;
                return Ok(found.offset.map(Offset::get));
            };
            let query = v1::OffsetQuery {
                topic_id: topic_id(partition),
                partition: partition.partition.get(),
                leader_epoch: -1,
                isolation: encode_isolation(isolation).into(),
                at: Some(at),
            };
            let found = self.leaders.peers.list_offset(&leader, query).await;
            let found = found.map_err(|error| error.into_failure(&leader))?;
            Failure::check(found.error, &found.message)?;
            Ok((found.offset >= 0).then_some(found.offset))
        };
        self.on_leader(partition, attempt).await
    }

    /// Reads about `bytes_max` of batches, and waits up to `wait()` if there are none. An error that has details, such
    /// as the valid range, is returned in the response.
    pub async fn fetch(
        &self,
        isolation: Isolation,
        partition: TopicPartition,
        position: Position,
        bytes_max: usize,
        wait: &(dyn Fn() -> Duration + Sync),
    ) -> Result<v1::FetchResponse, Failure> {
        let attempt = |route: Route| async move {
            let response = match route {
                Route::Local => self.fetch_locally(isolation, partition, position, bytes_max, wait()).await?,
                Route::Remote(leader) => {
                    let subscribe = v1::Subscribe {
                        isolation: encode_isolation(isolation).into(),
                        topic_id: topic_id(partition),
                        partition: partition.partition.get(),
                        offset: position.offset,
                        leader_epoch: -1,
                        last_epoch: position.last_epoch.unwrap_or(-1),
                        batch_bytes_max: u32::try_from(bytes_max).unwrap_or(u32::MAX),
                        ..v1::Subscribe::default()
                    };
                    // The leader does not know the client.
                    let _reading = self.context.tracker.start_reading(partition.topic);
                    let response = self.leaders.peers.fetch(&leader, vec![subscribe], wait());
                    let response = self.leaders.base.admission.draining().run_until_cancelled(response).await;
                    let response = response
                        .ok_or(AdmissionError::ShuttingDown)?
                        .map_err(|error| error.into_failure(&leader))?;
                    self.context.tracker.count_consumed(partition.topic, response.batches.len());
                    response
                }
            };
            if !matches!(response.error(), ErrorCode::OffsetOutOfRange | ErrorCode::Damaged) {
                Failure::check(response.error, &response.message)?;
            }
            Ok(response)
        };
        self.on_leader(partition, attempt).await
    }

    async fn fetch_locally(
        &self,
        isolation: Isolation,
        partition: TopicPartition,
        position: Position,
        bytes_max: usize,
        wait_max: Duration,
    ) -> Result<v1::FetchResponse, Failure> {
        let partitions = &self.leaders.partitions;
        let request = ReadRequest {
            partition,
            offset: Offset(position.offset),
            leader_epoch: None,
            last_epoch: position.last_epoch.map(LeaderEpoch),
            bytes_max,
            from_follower: false,
            isolation,
        };
        let fetch = FetchOnce { partitions: vec![request], bytes_max, bytes_min: 1, wait_max };
        let outcome = partitions.fetch_once(self.context, fetch).await?.pop();
        let mut response =
            v1::FetchResponse { log_start_offset: -1, high_watermark: -1, ..Default::default() };
        match outcome.unwrap_or(Err(FetchError::NotAvailable)) {
            Ok(read) => {
                partitions.metrics.fetch_responses.inc();
                partitions.metrics.fetch_bytes.inc_by(u64::try_from(read.batches.len()).unwrap_or(u64::MAX));
                response.log_start_offset = read.log_start.get();
                response.high_watermark = read.high_watermark.get();
                response.aborted = encode_aborted(&read.aborted);
                response.batches = read.batches;
            }
            Err(error) if error.is_not_leader() => {
                return Err(Failure::new(ErrorCode::NotLeader, error.to_string()));
            }
            Err(error) => {
                response.error = error.api_code().into();
                response.message = error.to_string();
                if let FetchError::OutOfRange { start, end, .. } = error {
                    response.log_start_offset = start.get();
                    response.high_watermark = end.get();
                } else if let FetchError::Damaged { from, to, .. } = error {
                    response.damaged_from = from.get();
                    response.damaged_to = to.get();
                }
            }
        }
        Ok(response)
    }
}

fn encode_isolation(isolation: Isolation) -> v1::Isolation {
    match isolation {
        Isolation::ReadCommitted => v1::Isolation::ReadCommitted,
        Isolation::ReadUncommitted => v1::Isolation::ReadUncommitted,
    }
}

/// Converts the aborted transactions of a read for a fetch response.
pub fn encode_aborted(aborted: &[AbortedTransaction]) -> Vec<v1::AbortedTransaction> {
    let encode = |aborted: &AbortedTransaction| v1::AbortedTransaction {
        producer_id: aborted.producer_id,
        first_offset: aborted.first_offset.get(),
    };
    aborted.iter().map(encode).collect()
}

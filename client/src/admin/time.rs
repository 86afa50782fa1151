//! Checks the local time against the brokers' clocks, for programs that delete by age.

use super::Admin;
use crate::BrokerChannel;
use cairn_proto::v1::{ReadClockRequest, ReadClockResponse, diagnostics_client::DiagnosticsClient};
use futures_util::future::join_all;
use std::time::Duration;
use tokio::time::timeout;
use tonic::{Response, Status};

const TOLERANCE_MS: i64 = 10_000;
const STEP_TIMEOUT: Duration = Duration::from_secs(2);

impl Admin {
    /// Returns `local_ms`, unless it is more than 10 s ahead of every broker that responds. Then returns the latest broker's time.
    #[doc(hidden)]
    pub async fn limit_to_broker_time(&self, local_ms: i64) -> i64 {
        let request = Box::pin(self.handle.core.request_any(true, read_clock));
        let Ok(Ok(first)) = timeout(STEP_TIMEOUT, request).await else { return local_ms };
        if limit(local_ms, first.wall_ms) == local_ms {
            return local_ms;
        }
        // That broker's clock may be the wrong one.
        let latest_ms = timeout(STEP_TIMEOUT, Box::pin(self.latest_broker_ms())).await.ok().flatten();
        limit(local_ms, latest_ms.unwrap_or(first.wall_ms))
    }

    async fn latest_broker_ms(&self) -> Option<i64> {
        let mut brokers = self.known_brokers().await.ok()?;
        brokers.retain(|broker| !broker.fenced);
        let calls: Vec<_> = brokers.iter().map(|broker| self.call_known_broker(broker, read_clock)).collect();
        let readings = join_all(calls).await;
        readings.into_iter().filter_map(|(_, reading)| reading.ok()).map(|reading| reading.wall_ms).max()
    }
}

async fn read_clock(channel: BrokerChannel) -> Result<Response<ReadClockResponse>, Status> {
    DiagnosticsClient::new(channel).read_clock(ReadClockRequest {}).await
}

fn limit(local_ms: i64, broker_ms: i64) -> i64 {
    if local_ms.saturating_sub(broker_ms) > TOLERANCE_MS { broker_ms } else { local_ms }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_time_far_ahead_of_the_broker_is_replaced() {
        assert_eq!([0, 60_000, 60_001].map(|local_ms| limit(local_ms, 50_000)), [0, 60_000, 50_000]);
    }
}

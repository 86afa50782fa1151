//! Requests the brokers' reports, and the probes that a [`ProbePlan`] adds to them.

use cairn_client::Channel;
use cairn_doctor::{Coverage, ProbeCall, ProbePlan, Snapshot};
use cairn_proto::v1::{
    BrokerReport, BrokerReportRequest, PeerProbe, ProbesRequest, peer_probes_client::PeerProbesClient,
};
use futures_util::future::join_all;
use std::{collections::BTreeMap, time::Duration};
use tokio::time::{sleep, timeout};
use tonic::Response;

pub(super) const RESPONSE_BYTES_MAX: usize = 256 << 20;

/// Returns a report with probes of the broker's neighbors.
pub(super) async fn report(channel: &Channel, request: BrokerReportRequest) -> Option<BrokerReport> {
    let mut client = PeerProbesClient::new(channel.clone()).max_decoding_message_size(RESPONSE_BYTES_MAX);
    client.get_report(request).await.ok().map(Response::into_inner)
}

/// Completes and confirms the snapshot's probes. `channels` has the connection on which each broker reported.
pub(super) async fn complete(
    snapshot: &mut Snapshot,
    channels: &BTreeMap<u32, Channel>,
    coverage: Coverage,
    limit: Duration,
) {
    let mut plan = ProbePlan::new(snapshot, coverage);
    while let Some(calls) = plan.next_round(snapshot) {
        let calls = calls.into_iter().map(|ProbeCall { broker, peers, delay }| async move {
            sleep(delay).await;
            Some((broker, timeout(limit, probe(channels.get(&broker)?, peers)).await.ok()??))
        });
        plan.record(snapshot, join_all(calls).await.into_iter().flatten().collect());
    }
}

async fn probe(channel: &Channel, broker_ids: Vec<u32>) -> Option<Vec<PeerProbe>> {
    let response = PeerProbesClient::new(channel.clone()).get_probes(ProbesRequest { broker_ids }).await;
    Some(response.ok()?.into_inner().probes)
}

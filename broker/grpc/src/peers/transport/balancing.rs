//! Sends the balancer's queries to other brokers.

use super::{GrpcTransport, MESSAGE_BYTES_MAX, Purpose};
use crate::peers::routed::RoutedChannel;
use cairn_balancer::{Disk, Load, Progress};
use cairn_proto::internal_v1::{self as wire, balancing_client::BalancingClient};
use cairn_quorum::PeerAddress;
use cairn_service::{BalancerPeers, BalancerProgress, LoadReport};
use futures_util::future::BoxFuture;
use tonic::{Response, Status};

impl GrpcTransport {
    /// Calls a broker, and decodes its response.
    fn query_balancing<W, T, F>(
        &self,
        peer: &PeerAddress,
        call: impl FnOnce(BalancingClient<RoutedChannel>) -> F + Send + 'static,
        decode: fn(W) -> T,
    ) -> BoxFuture<'static, Option<T>>
    where
        W: 'static,
        T: 'static,
        F: Future<Output = Result<Response<W>, Status>> + Send + 'static,
    {
        let channels = self.channels.clone();
        let peer = peer.clone();
        Box::pin(async move {
            let channel = channels.get(&peer, Purpose::BulkMetadata).ok()?;
            match call(BalancingClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX)).await {
                Ok(response) => Some(decode(response.into_inner())),
                Err(status) => {
                    tracing::debug!(
                        address = peer.address,
                        error = status.message(),
                        "a broker did not respond to the balancer"
                    );
                    None
                }
            }
        })
    }
}

impl BalancerPeers for GrpcTransport {
    fn load(&self, peer: &PeerAddress) -> BoxFuture<'static, Option<LoadReport>> {
        let call = |mut client: BalancingClient<RoutedChannel>| async move {
            client.get_load(wire::LoadRequest {}).await
        };
        self.query_balancing(peer, call, decode_load)
    }

    fn progress(&self, peer: &PeerAddress) -> BoxFuture<'static, Option<BalancerProgress>> {
        let call = |mut client: BalancingClient<RoutedChannel>| async move {
            client.get_progress(wire::ProgressRequest {}).await
        };
        self.query_balancing(peer, call, decode_progress)
    }
}

fn decode_load(wire::LoadReport { total_bytes, free_bytes, logs }: wire::LoadReport) -> LoadReport {
    let log = |log: wire::LogLoad| {
        let produced = log.produced_bytes_per_second;
        let fetched = log.fetched_bytes_per_second;
        (log.log_id, Load { size_bytes: log.size_bytes, produced, fetched })
    };
    LoadReport { disk: Disk { total_bytes, free_bytes }, logs: logs.into_iter().map(log).collect() }
}

fn decode_progress(progress: wire::BalancerProgress) -> BalancerProgress {
    BalancerProgress {
        moves: Progress {
            rebalance: progress.rebalance,
            planned: progress.moves_planned,
            done: progress.moves_done,
        },
        recommended_brokers: progress.recommended_brokers,
        unmeasured_broker: progress.unmeasured_broker,
    }
}

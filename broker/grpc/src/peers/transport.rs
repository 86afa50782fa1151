//! Carries metadata messages over gRPC. Distinguishes a message that was certainly not delivered from one that may have
//! been, because the outcome that a proposal reports to its client depends on that.

mod balancing;
mod lag;
mod probe;
mod schemas;
mod share;
mod transactions;

use super::{
    channels::{Channel, Purpose},
    dialer::CONNECT_TIMEOUT,
    routed::{RoutedChannels, is_undelivered},
};
use bytes::Bytes;
use cairn_proto::internal_v1::{Envelope, peer_client::PeerClient};
use cairn_quorum::{BoxFuture, BoxStream, PeerAddress, PeerTransport, TransportError};
use cairn_service::{Certificates, PeerRouter};
use futures_util::{TryStreamExt as _, stream};
use std::{error::Error as _, io::ErrorKind, time::Duration};
use tokio::{net::TcpStream, sync::mpsc};
use tokio_stream::{StreamExt as _, wrappers::ReceiverStream};
use tonic::{Code, Status};

/// Size limit of a message: one snapshot chunk, or a command.
const MESSAGE_BYTES_MAX: usize = 16 << 20;
/// Larger messages use a connection of their own, so that heartbeats and votes do not queue behind them.
const SMALL_MESSAGE_BYTES_MAX: usize = 32 << 10;

/// A [`PeerTransport`] over gRPC.
#[derive(Clone, Debug, Default)]
pub struct GrpcTransport {
    channels: RoutedChannels,
}

impl GrpcTransport {
    /// Connects with the internal ones of `certificates`. The default transport uses plain text.
    pub fn new(certificates: Certificates) -> Self {
        Self { channels: RoutedChannels::new(certificates, None) }
    }

    /// Like [`Self::new`], but the calls of the service layer take the routes that `router` chooses.
    pub fn routed(certificates: Certificates, router: PeerRouter) -> Self {
        Self { channels: RoutedChannels::new(certificates, Some(router)) }
    }

    fn client(&self, peer: &PeerAddress, purpose: Purpose) -> Result<PeerClient<Channel>, TransportError> {
        let channel =
            self.channels.direct.get(peer, purpose).map_err(|detail| unreachable(&peer.address, detail))?;
        Ok(PeerClient::new(channel)
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX))
    }

    fn open_stream(
        &self,
        peer: &PeerAddress,
        purpose: Purpose,
        outgoing: mpsc::Receiver<Bytes>,
    ) -> BoxStream<Result<Bytes, TransportError>> {
        let this = self.clone();
        let peer = peer.clone();
        let opened = async move {
            let mut client = this.client(&peer, purpose)?;
            let outgoing = ReceiverStream::new(outgoing).map(|payload| Envelope { payload });
            let responses =
                client.converse(outgoing).await.map_err(|status| failure(&peer.address, &status))?;
            let responses = responses.into_inner().map(move |response| match response {
                Ok(envelope) => Ok(envelope.payload),
                Err(status) => Err(failure(&peer.address, &status)),
            });
            Ok(responses)
        };
        Box::pin(stream::once(opened).try_flatten())
    }
}

impl PeerTransport for GrpcTransport {
    fn call(
        &self,
        peer: &PeerAddress,
        message: Bytes,
        timeout: Duration,
    ) -> BoxFuture<Result<Bytes, TransportError>> {
        let this = self.clone();
        let peer = peer.clone();
        Box::pin(async move {
            let is_small = message.len() <= SMALL_MESSAGE_BYTES_MAX;
            let purpose = if is_small { Purpose::Metadata } else { Purpose::BulkMetadata };
            let mut client = this.client(&peer, purpose)?;
            let response = client.call(Envelope { payload: message });
            match tokio::time::timeout(timeout, response).await {
                Ok(Ok(response)) => Ok(response.into_inner().payload),
                Ok(Err(status)) => Err(failure(&peer.address, &status)),
                Err(_) => {
                    let detail = format!("no response within {timeout:?}");
                    Err(TransportError::NoResponse { address: peer.address, detail })
                }
            }
        })
    }

    fn open_peer_stream(
        &self,
        peer: &PeerAddress,
        outgoing: mpsc::Receiver<Bytes>,
    ) -> BoxStream<Result<Bytes, TransportError>> {
        self.open_stream(peer, Purpose::Metadata, outgoing)
    }

    fn open_bulk_stream(
        &self,
        peer: &PeerAddress,
        outgoing: mpsc::Receiver<Bytes>,
    ) -> BoxStream<Result<Bytes, TransportError>> {
        self.open_stream(peer, Purpose::BulkMetadata, outgoing)
    }

    fn is_port_closed(&self, address: &str) -> BoxFuture<bool> {
        let address = address.to_owned();
        Box::pin(async move {
            let connected = tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await;
            matches!(connected, Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused)
        })
    }
}

fn unreachable(address: &str, detail: String) -> TransportError {
    TransportError::Unreachable { address: address.to_owned(), detail }
}

pub(super) fn failure(address: &str, status: &Status) -> TransportError {
    let mut detail = status.message().to_owned();
    let mut source = status.source();
    while let Some(error) = source {
        if error.is::<tonic::ConnectError>() {
            return unreachable(address, error.to_string());
        }
        detail = error.to_string();
        source = error.source();
    }
    match status.code() {
        _ if is_undelivered(status) => unreachable(address, detail),
        Code::FailedPrecondition => TransportError::Rejected(status.message().to_owned()),
        _ => TransportError::NoResponse { address: address.to_owned(), detail },
    }
}

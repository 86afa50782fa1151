//! Connects to another broker's internal listener, with TLS if `internal-tls` demands it. A failed handshake never falls back
//! to plain text.

use cairn_security::{rustls::pki_types::ServerName, tls};
use cairn_service::Certificates;
use hyper_util::{client::legacy::connect::HttpConnector, rt::TokioIo};
use std::{
    convert::identity,
    error::Error,
    io,
    task::{Context, Poll},
    time::Duration,
};
use tokio::{net::TcpStream, time::timeout};
use tokio_rustls::{TlsConnector, client::TlsStream};
use tokio_util::either::Either;
use tonic::codegen::{BoxFuture, Service, http::Uri};

pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(2);

/// Each connection uses the certificates that are current when it opens.
#[derive(Clone, Debug, Default)]
pub(super) struct Dialer(pub(super) Certificates);

impl Service<Uri> for Dialer {
    type Response = TokioIo<Either<TcpStream, TlsStream<TcpStream>>>;
    type Error = Box<dyn Error + Send + Sync>;
    type Future = BoxFuture<Self::Response, Self::Error>;

    fn poll_ready(&mut self, _context: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let config = self.0.internal_client_config();
        let mut connector = HttpConnector::new();
        connector.set_nodelay(true);
        connector.set_connect_timeout(Some(CONNECT_TIMEOUT));
        Box::pin(async move {
            let stream = connector.call(uri).await?.into_inner();
            let Some(config) = config else { return Ok(TokioIo::new(Either::Left(stream))) };
            let handshake =
                TlsConnector::from(config).connect(ServerName::try_from(tls::BROKER_NAME)?, stream);
            match timeout(HANDSHAKE_TIMEOUT, handshake).await.map_err(io::Error::from).and_then(identity) {
                Ok(stream) => Ok(TokioIo::new(Either::Right(stream))),
                Err(error) => Err(format!("the TLS handshake failed: {}", tls::explain(&error)).into()),
            }
        })
    }
}

//! Channels that follow the service layer's choice of a route, and that stop waiting once the route is lost. A channel sends
//! each request once.

use super::channels::{Channel, Channels, Purpose};
use bytes::Bytes;
use cairn_proto::identity::is_misrouted;
use cairn_quorum::PeerAddress;
use cairn_service::{Broker, Certificates, PeerRoute, PeerRouter};
use futures_util::future::BoxFuture;
use http_body::Frame;
use std::{
    future::{pending, poll_fn},
    pin::Pin,
    task::{Context, Poll, ready},
};
use tonic::{
    Status,
    body::Body,
    codegen::{
        Service,
        http::{HeaderValue, Request, Response},
    },
};

/// The request header with the id of the broker to which the receiver must pass the call, in decimal.
pub(crate) const RELAY_HEADER: &str = "cairn-relay-to";
/// Marks the status of a call that a relay certainly did not deliver.
pub(super) const UNDELIVERED_HEADER: &str = "cairn-undelivered";

/// Whether a broker has responded that the call did not reach its target. Such a call had no effect.
pub(super) fn is_undelivered(status: &Status) -> bool {
    is_misrouted(status) || status.metadata().contains_key(UNDELIVERED_HEADER)
}

/// One connection to each other broker for each purpose. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(super) struct RoutedChannels {
    pub(super) direct: Channels,
    /// Without a router, every call is direct.
    pub(super) router: Option<PeerRouter>,
}

impl RoutedChannels {
    pub(super) fn new(certificates: Certificates, router: Option<PeerRouter>) -> Self {
        Self { direct: Channels::new(certificates), router }
    }

    pub(super) fn of(broker: &Broker) -> Self {
        Self::new(broker.security().certificates().clone(), Some(broker.router().clone()))
    }

    /// Returns a channel for one call to `peer`.
    ///
    /// # Errors
    /// A description of the problem, if the address is invalid or this broker is cut off.
    pub(super) fn get(&self, peer: &PeerAddress, purpose: Purpose) -> Result<RoutedChannel, String> {
        let route = match &self.router {
            Some(router) => router.route(peer)?,
            None => PeerRoute::direct(peer.clone()),
        };
        if route.is_relayed() {
            // The direct connection may have died silently, and must not fail the first call after the link is back.
            self.direct.evict(&peer.address, purpose);
        }
        self.along(route, purpose)
    }

    /// Like [`Self::get`], for a route that the caller has chosen.
    pub(super) fn along(&self, route: PeerRoute, purpose: Purpose) -> Result<RoutedChannel, String> {
        let channel = self.direct.get(&route.hop, purpose)?;
        Ok(RoutedChannel { channel, owner: self.clone(), route, purpose })
    }
}

/// A channel on one route.
#[derive(Clone, Debug)]
pub(super) struct RoutedChannel {
    channel: Channel,
    owner: RoutedChannels,
    route: PeerRoute,
    purpose: Purpose,
}

impl RoutedChannel {
    /// Makes later calls reconnect and prefer another route. The channel does this itself, except when the caller times out.
    pub(super) fn abandon(&self) {
        self.evict();
        self.record_failure();
    }

    /// Sends a request. An error has a source if the connection failed.
    pub(super) async fn send(self, mut request: Request<Body>) -> Result<Response<Body>, Status> {
        if self.route.is_relayed() {
            request.headers_mut().insert(RELAY_HEADER, HeaderValue::from(self.route.target.get()));
        }
        let mut lost = self.lost();
        let mut channel = self.channel.clone();
        let exchange = async move {
            poll_fn(|context| channel.poll_ready(context)).await?;
            channel.call(request).await
        };
        let response = tokio::select! {
            biased;
            response = exchange => response,
            status = &mut lost => return Err(status),
        };
        match response {
            Ok(response) => {
                if Status::from_header_map(response.headers()).is_some_and(|status| is_undelivered(&status)) {
                    self.record_failure();
                }
                Ok(response.map(|body| abortable(body, lost)))
            }
            Err(error) => {
                self.abandon();
                Err(Status::from_error(Box::new(error)))
            }
        }
    }

    fn lost(&self) -> BoxFuture<'static, Status> {
        let Some(router) = &self.owner.router else { return Box::pin(pending::<Status>()) };
        let lost = router.lost(&self.route);
        let this = self.clone();
        Box::pin(async move {
            let reason = lost.await;
            this.evict();
            Status::unavailable(reason)
        })
    }

    fn evict(&self) {
        self.owner.direct.evict(&self.route.hop.address, self.purpose);
    }

    fn record_failure(&self) {
        if let Some(router) = &self.owner.router {
            router.record_failure(&self.route);
        }
    }
}

impl Service<Request<Body>> for RoutedChannel {
    type Response = Response<Body>;
    type Error = Status;
    type Future = BoxFuture<'static, Result<Response<Body>, Status>>;

    fn poll_ready(&mut self, _context: &mut Context<'_>) -> Poll<Result<(), Status>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        Box::pin(self.clone().send(request))
    }
}

/// Returns a body that fails with the output of `abort`, if that completes while the body waits for a frame.
pub(super) fn abortable(body: Body, abort: BoxFuture<'static, Status>) -> Body {
    Body::new(Abortable { body, abort })
}

struct Abortable {
    body: Body,
    abort: BoxFuture<'static, Status>,
}

impl http_body::Body for Abortable {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = self.get_mut();
        if let Poll::Ready(frame) = http_body::Body::poll_frame(Pin::new(&mut this.body), context) {
            return Poll::Ready(frame);
        }
        let status = ready!(this.abort.as_mut().poll(context));
        // An empty body never waits, so the completed future is not polled again.
        this.body = Body::empty();
        Poll::Ready(Some(Err(status)))
    }

    fn is_end_stream(&self) -> bool {
        http_body::Body::is_end_stream(&self.body)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::{StreamExt as _, stream};
    use http_body_util::{BodyExt as _, StreamBody};

    #[tokio::test]
    async fn aborted_body_yields_the_received_frames_and_then_the_error() {
        let received = stream::iter([Ok::<_, Status>(Frame::data(Bytes::from_static(b"a")))]);
        let body = Body::new(StreamBody::new(received.chain(stream::pending())));
        let mut body = abortable(body, Box::pin(async { Status::unavailable("lost") }));
        assert!(body.frame().await.unwrap().unwrap().is_data());
        assert_eq!(body.frame().await.unwrap().unwrap_err().message(), "lost");
        assert!(body.frame().await.is_none());
    }
}

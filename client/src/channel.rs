//! A gRPC channel that adds the client's credentials to each call.

use crate::security::Credentials;
use futures_util::future::Either;
use std::{
    fmt,
    future::{Ready, ready},
    task::{Context, Poll},
};
use tonic::{
    Status,
    body::Body,
    codegen::{Service, http},
    transport::{self, channel::ResponseFuture},
};

/// A [`Channel`] whose calls name the cluster and the broker that they are meant for.
pub(crate) type BrokerChannel = cairn_proto::identity::CheckedChannel<Channel>;

/// A channel to one broker, from [`Security::channel`](crate::Security::channel). Cheap to clone.
#[derive(Clone)]
pub struct Channel {
    pub(crate) transport: transport::Channel,
    pub(crate) credentials: Option<Credentials>,
    pub(crate) client_id: http::HeaderValue,
}

impl fmt::Debug for Channel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Channel").finish_non_exhaustive()
    }
}

impl Service<http::Request<Body>> for Channel {
    type Response = http::Response<Body>;
    type Error = transport::Error;
    type Future = Either<ResponseFuture, Ready<Result<Self::Response, Self::Error>>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.transport.poll_ready(context)
    }

    fn call(&mut self, mut request: http::Request<Body>) -> Self::Future {
        match self.credentials.as_ref().map(|header| header()) {
            Some(Ok(header)) => drop(request.headers_mut().insert(http::header::AUTHORIZATION, header)),
            Some(Err(error)) => {
                let status = Status::unauthenticated(format!(
                    "authentication failed: the client has no token: {error}"
                ));
                return Either::Right(ready(Ok(status.into_http())));
            }
            None => {}
        }
        request.headers_mut().insert(cairn_proto::clients::CLIENT_ID_HEADER, self.client_id.clone());
        Either::Left(self.transport.call(request))
    }
}

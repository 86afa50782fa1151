//! A gRPC channel that adds the client's credentials and the expected broker to each call.

use crate::security::Credentials;
use cairn_proto::{access::NOT_AUTHENTICATED, identity::CheckedChannel};
use std::{
    fmt,
    future::ready,
    task::{Context, Poll},
};
use tonic::{
    Status,
    body::Body,
    codegen::{BoxFuture, Service, http},
    transport,
};

/// A channel to one broker, from [`Security::channel`](crate::Security::channel). Cheap to clone.
#[derive(Clone)]
pub struct Channel {
    pub(crate) transport: CheckedChannel<transport::Channel>,
    pub(crate) credentials: Option<Credentials>,
}

impl fmt::Debug for Channel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Channel").finish_non_exhaustive()
    }
}

impl Service<http::Request<Body>> for Channel {
    type Response = http::Response<Body>;
    type Error = transport::Error;
    type Future = BoxFuture<Self::Response, Self::Error>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.transport.poll_ready(context)
    }

    fn call(&mut self, mut request: http::Request<Body>) -> Self::Future {
        match self.credentials.as_ref().map(|header| header()) {
            Some(Ok(header)) => drop(request.headers_mut().insert(http::header::AUTHORIZATION, header)),
            Some(Err(error)) => {
                let status =
                    Status::unauthenticated(format!("{NOT_AUTHENTICATED}the client has no token: {error}"));
                return Box::pin(ready(Ok(status.into_http())));
            }
            None => {}
        }
        self.transport.call(request)
    }
}

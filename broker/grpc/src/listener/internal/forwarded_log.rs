//! The `Log` service on the internal listener. It serves the calls that another broker has authorized and forwards for its
//! clients of the `Records` service.

use crate::listener::{DelegatedServices, ENVELOPE_BYTES_MAX, Services, guard, streams::LogService};
use cairn_service::{Broker, Principal, Session};
use std::{
    future::ready,
    sync::{Arc, OnceLock},
    task::{Context, Poll},
};
use tokio_util::task::TaskTracker;
use tonic::{
    Status,
    body::Body,
    codegen::{BoxFuture, Service, http},
    server::NamedService,
};

/// Rejects all calls until it is opened. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct ForwardedLog(Arc<OnceLock<(LogService, DelegatedServices)>>);

impl ForwardedLog {
    /// Starts serving. The streams end when the broker starts to shut down.
    pub fn open(&self, delegated: DelegatedServices, request_bytes_max: usize) {
        let services =
            Services { broker: delegated.broker.clone(), streams: TaskTracker::new(), console_url: None };
        let log = LogService::new(services, request_bytes_max.saturating_add(ENVELOPE_BYTES_MAX));
        self.0.get_or_init(|| (log, delegated));
    }

    /// Returns the broker, once this service is open.
    pub(super) fn broker(&self) -> Option<&Broker> {
        self.delegated().map(|services| &services.broker)
    }

    /// Returns the services for delegated calls, once this service is open.
    pub(super) fn delegated(&self) -> Option<&DelegatedServices> {
        self.0.get().map(|(_, delegated)| delegated)
    }
}

impl Service<http::Request<Body>> for ForwardedLog {
    type Response = http::Response<Body>;
    type Error = !;
    type Future = BoxFuture<Self::Response, !>;

    fn poll_ready(&mut self, _context: &mut Context<'_>) -> Poll<Result<(), !>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, mut request: http::Request<Body>) -> Self::Future {
        let Some((log, _)) = self.0.get() else {
            return Box::pin(ready(Ok(Status::unavailable("this broker is starting").into_http())));
        };
        let context = guard::context(request.headers(), Principal::Session(Arc::new(Session::of_broker())));
        request.extensions_mut().insert(context);
        log.clone().call(request)
    }
}

impl NamedService for ForwardedLog {
    const NAME: &'static str = LogService::NAME;
}

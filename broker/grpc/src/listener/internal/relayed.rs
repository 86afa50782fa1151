//! Hands the calls that name another broker as their target to the relay, before any service reads them.

use super::forwarded_log::ForwardedLog;
use crate::peers::{RELAY_HEADER, Relay};
use axum::{
    extract::{Request, State},
    middleware::{self, Next},
    response::Response,
};
use std::sync::Arc;
use tonic::service::Routes;

struct Relaying {
    relay: Relay,
    forwarded: ForwardedLog,
}

/// Returns `routes` with a relay before them.
pub(super) fn with_relay(routes: Routes, relay: Relay, forwarded: ForwardedLog) -> Routes {
    let state = Arc::new(Relaying { relay, forwarded });
    routes.into_axum_router().layer(middleware::from_fn_with_state(state, relay_call)).into()
}

async fn relay_call(State(state): State<Arc<Relaying>>, request: Request, next: Next) -> Response {
    if !request.headers().contains_key(RELAY_HEADER) {
        return next.run(request).await;
    }
    let router = state.forwarded.broker().map(|broker| broker.router().clone());
    match state.relay.pass_on(router, request.map(tonic::body::Body::new)).await {
        Ok(response) => response.map(axum::body::Body::new),
        Err(status) => status.into_http(),
    }
}

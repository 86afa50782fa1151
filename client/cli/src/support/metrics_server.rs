//! Serves the Prometheus metrics of a command at the address of its `--listen`.

use super::{event_line::print, failure::Failure, output::Output};
use axum::{
    Router,
    http::{StatusCode, header::CONTENT_TYPE},
    response::{IntoResponse as _, Response},
    routing::get,
};
use prometheus_client::{encoding::text::encode, registry::Registry};
use serde_json::json;
use std::{future::ready, io, net::SocketAddr, sync::Arc};
use tokio::net::TcpListener;

const OPEN_METRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// The names and values of one series' labels.
pub(crate) type Labels = Vec<(&'static str, String)>;

/// Returns the route `/metrics`, which calls `registry` for each request.
pub(crate) fn routes(registry: impl Fn() -> Registry + Send + Sync + 'static) -> Router {
    let registry = Arc::new(registry);
    Router::new().route("/metrics", get(move || ready(scrape(&registry()))))
}

fn scrape(registry: &Registry) -> Response {
    let mut text = String::new();
    match encode(&mut text, registry) {
        Ok(()) => ([(CONTENT_TYPE, OPEN_METRICS)], text).into_response(),
        Err(_) => StatusCode::INTERNAL_SERVER_ERROR.into_response(),
    }
}

/// Returns the bound address, and a future that serves `routes` until the caller drops it.
pub(crate) async fn bind(
    address: SocketAddr,
    routes: Router,
) -> Result<(SocketAddr, impl Future<Output = ()>), Failure> {
    let cannot_listen = |error: io::Error| {
        Failure::failed(format!("cannot listen on {address}: {error}"))
            .advise("choose another address with --listen IP:PORT")
    };
    let listener = TcpListener::bind(address).await.map_err(cannot_listen)?;
    let bound = listener.local_addr().map_err(cannot_listen)?;
    // The server retries a failed `accept`, so it never returns.
    Ok((bound, async move { drop(axum::serve(listener, routes).await) }))
}

/// Like [`bind`], and prints the bound address as the event `listening`.
pub(crate) async fn listen(
    address: SocketAddr,
    routes: Router,
    output: Output,
) -> Result<impl Future<Output = ()>, Failure> {
    let (address, server) = bind(address, routes).await?;
    let event = json!({ "event": "listening", "metrics_address": address });
    print(output, event, false, &format!("metrics at http://{address}/metrics"));
    Ok(server)
}

//! Probes and metrics over HTTP/1, for supervisors, load balancers and Prometheus. The listener responds from the start of the
//! process, also while the broker recovers its data. It passes the requests for the API and the console to `cairn-console`.

mod api;
mod connection;
mod guard;

pub(crate) use api::ApiServices;

use axum::{
    Extension, Router,
    extract::{ConnectInfo, Query, State},
    http::{
        HeaderMap, StatusCode,
        header::{ACCEPT, CONTENT_TYPE, VARY},
    },
    middleware,
    response::{IntoResponse, Response},
    routing::get,
};
use cairn_base::clock::SystemClock;
use cairn_service::{Broker, Certificates, ListenerPolicy, Readiness};
use cairn_telemetry::metrics::Format;
use connection::{LimitedListener, Origin, track_request};
use serde::Deserialize;
use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};
use tokio::{net::TcpListener, sync::Semaphore};
use tokio_util::sync::CancellationToken;

/// Concurrent `/safe-to-stop` checks. Each may wait seconds for other brokers, so they must not occupy all connections.
const STOP_CHECKS_MAX: usize = 4;

/// The state that the handlers read.
#[derive(Clone, Debug, Default)]
pub struct HttpState {
    /// The broker's lifecycle state.
    pub readiness: Readiness,
    /// The broker, set once startup has created it.
    pub broker: Arc<OnceLock<Broker>>,
    /// Set together with `broker`.
    pub(crate) api: Arc<OnceLock<ApiServices>>,
}

/// The settings of one listener.
#[derive(Clone, Debug)]
pub struct HttpOptions {
    pub(crate) policy: Arc<ListenerPolicy>,
    pub(crate) certificates: Certificates,
    pub(crate) connections_max: usize,
    pub(crate) handshake_timeout: Duration,
    /// `None` if the listener does not serve the API and the console.
    pub(crate) site: Option<cairn_console::Site>,
}

/// Serves until `stop` is cancelled and the last response is sent.
///
/// # Errors
/// The listener as a whole failed.
pub async fn serve(
    listener: TcpListener,
    HttpOptions { policy, certificates, connections_max, handshake_timeout, site }: HttpOptions,
    state: HttpState,
    stop: CancellationToken,
) -> Result<(), String> {
    let stop_checks = Arc::new(Semaphore::new(STOP_CHECKS_MAX));
    let router = Router::new()
        .route("/metrics", get(metrics))
        .route("/safe-to-stop", get(safe_to_stop).with_state((state.clone(), stop_checks)))
        .route_layer(middleware::from_fn_with_state(state.clone(), guard::require_describe))
        // Only the routes below need no authentication.
        .route("/livez", get(livez))
        .route("/readyz", get(readyz))
        // The API and the console authenticate their own requests.
        .fallback_service(api::service(site, state.clone()))
        .layer(middleware::from_fn(track_request))
        .with_state(state);
    LimitedListener::new(
        listener,
        connections_max,
        handshake_timeout,
        policy,
        certificates,
        SystemClock::shared(),
    )
    .serve(router, stop)
    .await;
    Ok(())
}

/// Succeeds whenever the process can respond.
async fn livez() -> &'static str {
    "ok\n"
}

async fn readyz(State(state): State<HttpState>, ConnectInfo(origin): ConnectInfo<Origin>) -> Response {
    let not_ready = match state.broker.get() {
        Some(broker) => broker.reports().not_ready_reason_on(&origin.client.listener).await,
        None => state.readiness.not_ready_reason(),
    };
    match not_ready {
        None => "ready\n".into_response(),
        Some(reason) => (StatusCode::SERVICE_UNAVAILABLE, format!("not ready: {reason}\n")).into_response(),
    }
}

/// The query parameters of `/safe-to-stop`.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
struct StopQuery {
    allow_downtime: bool,
}

async fn safe_to_stop(
    State((state, checks)): State<(HttpState, Arc<Semaphore>)>,
    broker: Option<Extension<Broker>>,
    Query(query): Query<StopQuery>,
) -> Response {
    let reasons = match (broker, checks.try_acquire()) {
        (None, _) => vec![state.readiness.not_ready_reason().unwrap_or_else(|| "starting".into())],
        (Some(_), Err(_)) => vec![format!("{STOP_CHECKS_MAX} checks are running already: retry later")],
        (Some(broker), Ok(_permit)) => broker.reports().reasons_not_to_stop(query.allow_downtime).await,
    };
    if reasons.is_empty() {
        return "safe to stop\n".into_response();
    }
    let lines = reasons.iter().map(|reason| ["not safe to stop: ", reason, "\n"].concat());
    (StatusCode::SERVICE_UNAVAILABLE, lines.collect::<String>()).into_response()
}

/// The query parameters of `/metrics`. Unknown ones are ignored.
#[derive(Deserialize)]
struct MetricsQuery {
    partitions: Option<bool>,
}

async fn metrics(
    broker: Option<Extension<Broker>>,
    Query(query): Query<MetricsQuery>,
    headers: HeaderMap,
) -> Response {
    let Some(broker) = broker else {
        return (StatusCode::SERVICE_UNAVAILABLE, "not ready: starting\n").into_response();
    };
    let accept: Vec<&str> = headers.get_all(ACCEPT).iter().filter_map(|value| value.to_str().ok()).collect();
    let format = Format::negotiate(&accept.join(","));
    match broker.reports().scrape_as(format, query.partitions.unwrap_or(true)).await {
        Ok(text) => ([(CONTENT_TYPE, format.content_type()), (VARY, "Accept")], text).into_response(),
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, format!("metrics: {error}\n")).into_response(),
    }
}

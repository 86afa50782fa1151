//! A complete service. An HTTP handler stores orders, and concurrent workers turn each into an invoice or a dead letter.
//! Run several instances to share the work. An order is processed at least once, so an invoice can appear twice.
//!
//! ```text
//! for topic in orders invoices orders-dead; do cairn topic create $topic --partitions 6; done
//! cargo run -p cairn-client --example service -- 127.0.0.1:9095 127.0.0.1:8080
//! curl -d tea 127.0.0.1:8080/orders/7
//! ```

use anyhow::{Context as _, Result, bail};
use axum::{
    Router,
    extract::{DefaultBodyLimit, Path, State},
    http::StatusCode,
    routing::post,
};
use cairn_client::{Client, ConsumedRecord, ErrorPolicy, HandlerError, Order, Producer, Record};
use std::time::Duration;
use tokio::{
    net::TcpListener,
    signal::unix::{SignalKind, signal},
    task::JoinSet,
    time::timeout,
};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

const ORDERS: &str = "orders";
const INVOICES: &str = "invoices";
const DEAD_LETTERS: &str = "orders-dead";
/// The longest wait for the cluster, and for open requests at shutdown.
const TIMEOUT: Duration = Duration::from_secs(30);
const BODY_BYTES_MAX: usize = 1024;

#[tokio::main]
async fn main() -> Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [brokers, address] = arguments.as_slice() else { bail!("usage: service BROKERS LISTEN_ADDRESS") };
    tracing_subscriber::fmt().init();

    let listener = TcpListener::bind(address).await?;
    let client = Client::builder(brokers).client_id("billing").wait_for_broker(TIMEOUT).build().await?;
    let producer = client.producer().delivery_timeout(TIMEOUT).build().await?;
    let consumer = client.consumer().group("billing").topics([ORDERS]).build().await?;
    let shutdown = shutdown_signal()?;

    info!("listening on {}", listener.local_addr()?);
    let routes = Router::new()
        .route("/orders/{id}", post(accept_order))
        .layer(DefaultBodyLimit::max(BODY_BYTES_MAX))
        .with_state(producer.clone());
    let stop_server = CancellationToken::new();
    let server = axum::serve(listener, routes).with_graceful_shutdown(stop_server.clone().cancelled_owned());
    let mut tasks = JoinSet::new();
    tasks.spawn(server.into_future());

    // Orders with the same id are handled one after another, and all others concurrently. After a signal or an error,
    // the running handlers finish, and the consumer commits their offsets and leaves the group.
    let invoices = producer.clone();
    let letters = producer.clone();
    let policy =
        ErrorPolicy::retry(3).dead_letter(move |order, error| set_aside(letters.clone(), order, error));
    let workers = consumer.process(move |order| bill(invoices.clone(), order));
    let processed = workers.concurrency(64).order(Order::Key).on_error(policy).run_until(shutdown).await;

    // Open requests still need the producer, and the producer needs the client.
    stop_server.cancel();
    if timeout(TIMEOUT, tasks.join_all()).await.is_err() {
        warn!("stopping with open HTTP requests");
    }
    let flushed = producer.close(TIMEOUT).await;
    client.close().await;
    processed?;
    Ok(flushed?)
}

/// Returns a future that resolves at SIGTERM or Ctrl-C.
fn shutdown_signal() -> Result<impl Future> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    Ok(async move {
        tokio::select! {
            _ = terminate.recv() => info!("stopping after SIGTERM"),
            _ = interrupt.recv() => info!("stopping after Ctrl-C"),
        }
    })
}

/// Responds with 202 only after all in-sync replicas have stored the order.
async fn accept_order(
    State(producer): State<Producer>,
    Path(id): Path<String>,
    item: String,
) -> Result<StatusCode, (StatusCode, String)> {
    match producer.send_and_wait(Record::to(ORDERS).key(id).value(item)).await {
        Ok(_) => Ok(StatusCode::ACCEPTED),
        Err(error) if error.nothing_appended() => Err((StatusCode::SERVICE_UNAVAILABLE, error.to_string())),
        // The order may have been stored.
        Err(error) => Err((StatusCode::GATEWAY_TIMEOUT, error.to_string())),
    }
}

/// Writes an order's invoice. It waits for the acknowledgement, because `Ok` lets the consumer commit the order.
async fn bill(producer: Producer, order: ConsumedRecord) -> Result<()> {
    let id = order.key_str()?.context("the order has no id")?;
    let price = match order.value_str()? {
        Some("tea") => "2.50",
        Some("coffee") => "3.20",
        _ => bail!("the item has no price"),
    };
    producer.send_and_wait(Record::to(INVOICES).key_copy(id).value(price)).await?;
    Ok(())
}

/// Stores an order that has failed every attempt. If that fails too, the service stops without committing the order.
async fn set_aside(producer: Producer, order: ConsumedRecord, error: HandlerError) -> Result<()> {
    let origin = format!("{}/{}@{}", order.topic, order.partition, order.offset);
    let letter = Record::to(DEAD_LETTERS).header("origin", origin).header("error", error.to_string());
    let letter = letter.key(order.key.unwrap_or_default()).value(order.value.unwrap_or_default());
    producer.send_and_wait(letter).await?;
    Ok(())
}

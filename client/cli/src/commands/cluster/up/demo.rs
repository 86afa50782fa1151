//! The workload of `cluster up --demo`: a small shop. Its clients start again after any error, because the user may kill
//! brokers and delete topics.

use crate::support::{failure::Failure, values::now_ms};
use cairn_client::{AdminError, Client, NewTopic, OffsetReset, Record};
use cairn_function::{Deployment, PoolError};
use cairn_pool::{Code, DEFAULT_POOL, Jq, Spec};
use cairn_schema::{Format, Schema, wire};
use cairn_values::Position;
use rand::{random_range, seq::IndexedRandom as _};
use serde_json::{Value, json};
use std::time::Duration;

const ORDERS: &str = "demo.orders";
const PAYMENTS: &str = "demo.payments";
const PAGE_VIEWS: &str = "demo.page-views";
const STOCK: &str = "demo.stock";
/// Its values are Avro.
const SHIPMENTS: &str = "demo.shipments";
/// The queue that reads the shipments.
const PACKERS: &str = "demo.packers";
/// The name of the function, and of its output topic.
const LARGE_ORDERS: &str = "demo.large-orders";
const BILLING: &str = "demo.billing";
const ANALYTICS: &str = "demo.analytics";
/// Each topic's name, partition count and cleanup policy.
const TOPICS: [(&str, u32, &str); 6] = [
    (ORDERS, 6, "delete"),
    (LARGE_ORDERS, 3, "delete"),
    (PAYMENTS, 3, "delete"),
    (PAGE_VIEWS, 3, "delete"),
    (STOCK, 3, "compact"),
    (SHIPMENTS, 3, "delete"),
];
const SHIPMENT_SCHEMA: &str = r#"{"type":"record","name":"Shipment","namespace":"demo","fields":[
{"name":"customer","type":"string"},{"name":"product","type":"string"},{"name":"quantity","type":"int"}]}"#;
const PRODUCTS: [&str; 6] = ["boots", "compass", "lamp", "map", "rope", "tent"];

const RESTART_DELAY: Duration = Duration::from_secs(1);
/// Short, so that the members of an earlier run on the same data release their partitions soon.
const SESSION_TIMEOUT: Duration = Duration::from_secs(10);

/// Commands that show the workload.
pub(super) fn suggestions() -> String {
    let commands = [
        format!("consume {ORDERS} --from end"),
        format!("consume {SHIPMENTS} --decode schema --count 5"),
        format!("group describe {BILLING}"),
        format!("queue describe {PACKERS}"),
        format!("function describe {LARGE_ORDERS}"),
    ];
    commands.map(|command| format!("  cairn {command}\n")).concat()
}

/// Creates the topics that do not exist. They keep an hour of records.
pub(super) async fn create_topics(client: &Client) -> Result<(), Failure> {
    for (name, partitions, policy) in TOPICS {
        let topic = NewTopic::named(name).partitions(partitions).config("cleanup.policy", policy);
        match client
            .admin()
            .create_topic(topic.config("retention.ms", "3600000").config("segment.ms", "600000"))
            .await
        {
            Ok(_) | Err(AdminError::TopicExists { .. }) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

/// Deploys the function that selects the large orders.
pub(super) async fn deploy_function(client: &Client) -> Result<(), PoolError> {
    let code = Code::Jq(Jq { expression: "select(.cents > 10000) | {id, cents}".into(), ..Jq::default() });
    let deployment = Deployment {
        pool: DEFAULT_POOL.into(),
        name: LARGE_ORDERS.into(),
        spec: Spec::new(LARGE_ORDERS, ORDERS.into(), vec![LARGE_ORDERS.into()], code),
        keeps_numbers: true,
        keeps_unions: true,
        module: None,
        start: Some(Position::End),
    };
    Box::pin(deployment.deploy(client, now_ms())).await.map(drop)
}

/// Produces and consumes until the caller drops the future.
pub(super) async fn run(client: &Client) -> ! {
    tokio::select! {
        never = repeat(|| produce(client, order, 300)) => never,
        never = repeat(|| produce(client, page_view, 100)) => never,
        never = repeat(|| produce(client, stock_level, 1000)) => never,
        never = repeat(|| consume(client, BILLING, &[ORDERS])) => never,
        never = repeat(|| consume(client, BILLING, &[ORDERS])) => never,
        never = repeat(|| consume(client, ANALYTICS, &[PAGE_VIEWS, PAYMENTS])) => never,
        never = repeat(|| ship(client)) => never,
        never = repeat(|| pack(client)) => never,
        never = repeat(|| pack(client)) => never,
    }
}

async fn repeat<Work: Future>(start: impl Fn() -> Work) -> ! {
    loop {
        Box::pin(start()).await;
        tokio::time::sleep(RESTART_DELAY).await;
    }
}

async fn produce(client: &Client, record: fn() -> Record, mean_pause_ms: u64) -> Result<(), Failure> {
    let producer = client.producer().build().await?;
    loop {
        producer.send_and_wait(record()).await?;
        tokio::time::sleep(Duration::from_millis(random_range(0..2 * mean_pause_ms))).await;
    }
}

/// Runs one member of a group. It writes a payment for each order that it reads.
async fn consume(client: &Client, group: &str, topics: &[&str]) -> Result<(), Failure> {
    let producer = client.producer().build().await?;
    let consumer = client.consumer().group(group).topics(topics.iter().copied());
    let mut consumer =
        consumer.offset_reset(OffsetReset::Earliest).session_timeout(SESSION_TIMEOUT).build().await?;
    while let Some(record) = consumer.next_record().await {
        let record = record?;
        if &*record.topic == ORDERS
            && let Some(payment) = record.value.as_deref().and_then(payment)
        {
            producer.send_and_wait(payment).await?;
        }
    }
    Ok(())
}

/// Registers the schema of the shipments, and produces them.
async fn ship(client: &Client) -> Result<(), Failure> {
    let schema = Schema::parse(Format::Avro, SHIPMENT_SCHEMA, &[])
        .map_err(|error| Failure::failed(error.to_string()))?;
    let subject = format!("{SHIPMENTS}-value");
    let id =
        client.schemas().register(&subject, &cairn_client::Schema::new("AVRO", SHIPMENT_SCHEMA)).await?.id;
    let producer = client.producer().build().await?;
    loop {
        let shipment =
            json!({ "customer": customer(), "product": product(), "quantity": random_range(1..5_u32) });
        let value = schema
            .encode(id, &shipment.to_string(), None)
            .map_err(|error| Failure::failed(error.to_string()))?;
        producer.send_and_wait(Record::to(SHIPMENTS).value(value)).await?;
        tokio::time::sleep(Duration::from_millis(random_range(0..1000))).await;
    }
}

/// Runs one worker of the queue. It rejects a record without a schema id, so the user can cause a dead job by producing text.
async fn pack(client: &Client) -> Result<(), Failure> {
    let mut queue = client.queue(PACKERS).topics([SHIPMENTS]).build().await?;
    while let Some(message) = queue.next_message().await {
        let message = message?;
        tokio::time::sleep(Duration::from_millis(random_range(100..600))).await;
        let is_shipment = message.record().value.as_deref().is_some_and(|value| wire::split(value).is_ok());
        // The queue delivers the record again if the acknowledgement fails.
        drop(if is_shipment { message.accept() } else { message.reject() });
    }
    Ok(())
}

fn order() -> Record {
    let id = format!("order-{:08x}", rand::random::<u32>());
    let quantity = random_range(1..5_u32);
    let cents = quantity * random_range(500..9000_u32);
    json_record(
        ORDERS,
        &customer(),
        &json!({ "id": id, "product": product(), "quantity": quantity, "cents": cents }),
    )
}

/// Returns `None` for a record that is not an order, such as one that the user has produced.
fn payment(order: &[u8]) -> Option<Record> {
    let order: Value = serde_json::from_slice(order).ok()?;
    let id = order.get("id")?.as_str()?;
    let cents = order.get("cents")?;
    let status = if rand::random_ratio(1, 20) { "declined" } else { "paid" };
    Some(json_record(PAYMENTS, id, &json!({ "order": id, "cents": cents, "status": status })))
}

fn page_view() -> Record {
    let path = format!("/products/{}", product());
    json_record(PAGE_VIEWS, &customer(), &json!({ "path": path, "load_ms": random_range(20..400_u32) }))
}

fn stock_level() -> Record {
    json_record(STOCK, product(), &json!({ "available": random_range(0..200_u32) }))
}

fn customer() -> String {
    format!("customer-{}", random_range(1..200_u32))
}

fn product() -> &'static str {
    PRODUCTS.choose(&mut rand::rng()).copied().unwrap_or_default()
}

fn json_record(topic: &str, key: &str, value: &Value) -> Record {
    Record::to(topic).key_copy(key).value(value.to_string()).header("content-type", "application/json")
}

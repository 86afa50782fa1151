//! The Rust side of typed_records.py. For each format, checks the records in `from-python-FORMAT`, and writes the same
//! values to `from-rust-FORMAT`.

use anyhow::{Context as _, Result, ensure};
use cairn_client::{
    Client, Record, Schema, StartAt,
    typed::{Deserializer, Serializer},
};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, fmt::Debug};

#[derive(Clone, PartialEq, Serialize, Deserialize, prost::Message)]
struct Money {
    #[prost(sint32, tag = "1")]
    cents: i32,
    #[prost(string, tag = "2")]
    currency: String,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
enum State {
    Open,
    Paid,
}

#[derive(Debug, Serialize, Deserialize)]
enum Payment {
    Long(i64),
    Money(Money),
}

#[derive(Debug, Serialize, Deserialize)]
struct Entry {
    id: i64,
    ratio: Option<f64>,
    digest: Vec<u8>,
    price: String,
    time: i64,
    state: State,
    payment: Payment,
    counts: BTreeMap<String, Vec<i32>>,
}

#[derive(Debug, Serialize, Deserialize)]
struct Order {
    quantity: u64,
    note: String,
    total: Money,
    state: State,
    weights: BTreeMap<String, f64>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Refund {
    #[prost(int32, tag = "1")]
    quantity: i32,
    #[prost(oneof = "Form", tags = "3, 4")]
    form: Option<Form>,
}

#[derive(Clone, PartialEq, prost::Oneof)]
enum Form {
    #[prost(message, tag = "3")]
    Cash(Money),
    #[prost(uint64, tag = "4")]
    Voucher(u64),
}

impl prost::Name for Refund {
    const NAME: &str = "Event.Refund";
    const PACKAGE: &str = "shop";
}

fn money() -> Money {
    Money { cents: -5, currency: "CHF".into() }
}

fn entries() -> [Entry; 2] {
    [
        Entry {
            id: i64::MAX,
            ratio: Some(f64::NAN),
            digest: vec![0, 0x80, 0xff],
            price: "-1234567890123456789012.30".into(),
            time: 1_767_323_045_678_901,
            state: State::Paid,
            payment: Payment::Money(money()),
            counts: BTreeMap::from([("雪".into(), vec![i32::MIN, 1])]),
        },
        Entry {
            id: i64::MIN,
            ratio: None,
            digest: Vec::new(),
            price: "1.28".into(),
            time: -1,
            state: State::Open,
            payment: Payment::Long((1 << 53) + 1),
            counts: BTreeMap::new(),
        },
    ]
}

async fn exchange<T: Debug>(
    client: &Client,
    format: &str,
    deserializer: Deserializer<T>,
    serializer: Serializer<T>,
    values: &[T],
) -> Result<()> {
    let consumer = client.consumer().assign_all(format!("from-python-{format}"));
    let mut consumer = consumer.from(StartAt::Beginning).build().await?;
    let producer = client.producer().build().await?;
    for value in values {
        let record = consumer.next_record().await.context("the client is closed")??;
        let read = deserializer.deserialize(&record).await?.context("the record is a tombstone")?;
        // NaN is not equal to itself.
        ensure!(format!("{read:?}") == format!("{value:?}"), "expected {value:?}, read {read:?}");
        producer
            .send_and_wait(Record::to(format!("from-rust-{format}")).value(serializer.serialize(value)?))
            .await?;
    }
    Ok(())
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let client = Client::connect(&std::env::args().nth(1).context("usage: typed_records ADDRESS")?).await?;
    let schemas = client.schemas();
    let deserializer = || schemas.value_deserializer();
    let serializer = |format: &str, text: &str, reference: &str, subject: &str| {
        let schema = Schema::new(format, text).reference(reference, subject, None);
        schemas.value_serializer(&format!("from-rust-{format}")).register(schema)
    };

    let avro = serializer("AVRO", include_str!("shop/entry.avsc"), "shop.Money", "shop/money.avsc");
    exchange(&client, "AVRO", deserializer().avro(), avro.avro().await?, &entries()).await?;

    let weights = BTreeMap::from([("net".into(), 0.1 + 0.2)]);
    let order =
        Order { quantity: u64::MAX, note: "\"雪\"\n".into(), total: money(), state: State::Paid, weights };
    let json = serializer("JSON", include_str!("shop/order.json"), "urn:shop:money", "shop/money.json");
    exchange(&client, "JSON", deserializer().json_schema(), json.json_schema().await?, &[order]).await?;

    let refunds =
        [Form::Cash(money()), Form::Voucher(u64::MAX)].map(|form| Refund { quantity: -1, form: Some(form) });
    let protobuf =
        serializer("PROTOBUF", include_str!("shop/events.proto"), "shop/money.proto", "shop/money.proto");
    exchange(&client, "PROTOBUF", deserializer().protobuf(), protobuf.protobuf().await?, &refunds).await?;
    client.close().await;
    Ok(())
}

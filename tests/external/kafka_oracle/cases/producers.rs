//! Idempotent producers and their sequence numbers.

use super::batches::{batch, idempotent};
use crate::kafka_oracle::side::Side;
use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use cairn_proto::kafka::{ApiKey, init_producer_id::InitProducerIdRequest};
use cairn_tests::kafka::produce_request;

fn init_request(transactional_id: Option<&str>, transaction_timeout_ms: i32) -> InitProducerIdRequest {
    let transactional_id = transactional_id.map(Into::into);
    InitProducerIdRequest { transactional_id, transaction_timeout_ms, ..Default::default() }
}

pub(crate) async fn producer_ids(side: &mut Side) -> Result<()> {
    for version in ApiKey::InitProducerId.served() {
        side.forget_ids();
        side.call("without a name", version, &init_request(None, 60_000)).await?;
        side.call("without a name again", version, &init_request(None, 60_000)).await?;
        side.call("without a name and time", version, &init_request(None, 0)).await?;
        side.call("an empty name", version, &init_request(Some(""), 60_000)).await?;
        let name = format!("transactional-{version}");
        side.call("a name", version, &init_request(Some(&name), 60_000)).await?;
        side.call("a name again", version, &init_request(Some(&name), 60_000)).await?;
        side.call("a name, no time", version, &init_request(Some("timeless"), 0)).await?;
        side.call("a name, less than no time", version, &init_request(Some("timeless"), -1)).await?;
        side.call("a name, too much time", version, &init_request(Some("timeless"), 3_600_001)).await?;
        side.call("a name, one hour", version, &init_request(Some(&format!("hourly-{version}")), 3_600_000))
            .await?;
    }
    for version in 3..=5 {
        side.forget_ids();
        let unknown = format!("unknown-id-{version}");
        for (case, name, producer_id, producer_epoch) in [
            ("an unknown id without a name", None, 424_242, 0),
            ("an id without an epoch", None, 424_242, -1),
            ("an epoch without an id", None, -1, 0),
            ("an unknown id with a name", Some(unknown.as_str()), 424_242, 0),
            ("an id without an epoch with a name", Some("unknown-id"), 424_242, -1),
            ("an epoch without an id with a name", Some("unknown-id"), -1, 0),
        ] {
            let request = InitProducerIdRequest { producer_id, producer_epoch, ..init_request(name, 60_000) };
            side.call(case, version, &request).await?;
        }
        side.forget_ids();
        let name = format!("known-{version}");
        let first = side
            .call("a name before", version, &init_request(Some(&name), 60_000))
            .await?
            .context("an id")?;
        let producer_id = first.producer_id;
        let producer_epoch = first.producer_epoch;
        let again =
            InitProducerIdRequest { producer_id, producer_epoch, ..init_request(Some(&name), 60_000) };
        side.call("its id", version, &again).await?;
        side.call("its id again", version, &again).await?;
        let ahead = InitProducerIdRequest { producer_epoch: 99, ..again.clone() };
        side.call("its id and an epoch too far", version, &ahead).await?;
        side.call(
            "another id",
            version,
            &InitProducerIdRequest { producer_id: producer_id + 900_000, ..again },
        )
        .await?;
    }
    Ok(())
}

/// Produces to partition 0 of `topic`.
async fn send(side: &mut Side, case: &str, topic: &str, records: Bytes) -> Result<()> {
    side.call(case, 11, &produce_request(topic, -1, records)).await?;
    Ok(())
}

pub(crate) async fn sequences(side: &mut Side) -> Result<()> {
    let response = side.kafka.call(5, &init_request(None, 0)).await?;
    ensure!(response.error_code.is_none(), "{response:?}");
    let id = response.producer_id;
    let single: &[&[u8]] = &[b"x"];
    side.create_topic("numbered", 1, &[]).await?;
    for sequence in 0..7 {
        send(side, &format!("sequence {sequence}"), "numbered", idempotent(id, 0, sequence, single)?).await?;
    }
    for (case, epoch, sequence) in [
        ("the last again", 0, 6),
        ("the fifth last again", 0, 2),
        ("the sixth last again", 0, 1),
        ("the first again", 0, 0),
        ("a gap", 0, 9),
        ("in order again", 0, 7),
        ("a new epoch in the middle", 1, 8),
        ("a new epoch from its beginning", 1, 0),
        ("the old epoch", 0, 8),
        ("the new epoch again", 1, 0),
        ("the new epoch goes on", 1, 1),
        ("an epoch far ahead", 30, 0),
        ("the epoch between", 2, 0),
    ] {
        send(side, case, "numbered", idempotent(id, epoch, sequence, single)?).await?;
    }
    side.create_topic("numbered-in-pairs", 1, &[]).await?;
    let pair: &[&[u8]] = &[b"x", b"y"];
    for (case, sequence, values) in [
        ("a pair", 0, pair),
        ("a pair again", 0, pair),
        ("half of a pair again", 0, single),
        ("the other half again", 1, single),
        ("what overlaps", 1, pair),
        ("the next pair", 2, pair),
    ] {
        send(side, case, "numbered-in-pairs", idempotent(id, 0, sequence, values)?).await?;
    }
    side.create_topic("numbered-late", 1, &[]).await?;
    send(side, "a first sequence that is not 0", "numbered-late", idempotent(id, 0, 5, single)?).await?;
    send(side, "a first sequence of 0", "numbered-late", idempotent(id, 0, 0, single)?).await?;
    side.create_topic("numbered-to-the-end", 1, &[]).await?;
    send(side, "the greatest sequence", "numbered-to-the-end", idempotent(id, 0, i32::MAX, single)?).await?;
    send(side, "behind the greatest comes 0", "numbered-to-the-end", idempotent(id, 0, 0, single)?).await?;
    side.create_topic("numbered-and-not", 1, &[]).await?;
    send(side, "with a number", "numbered-and-not", idempotent(id, 0, 0, single)?).await?;
    send(side, "without a number", "numbered-and-not", batch(single)?).await?;
    send(side, "with the next number", "numbered-and-not", idempotent(id, 0, 1, single)?).await?;
    Ok(())
}

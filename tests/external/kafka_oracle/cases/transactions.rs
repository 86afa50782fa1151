//! The transaction coordinator's APIs, and transactional produce requests.

use super::transaction_requests::{Partition, Producer, Protocol};
use crate::kafka_oracle::side::Side;
use anyhow::Result;
use cairn_proto::kafka::{
    ApiKey, ResponseBody,
    describe_transactions::{DescribeTransactionsRequest, ListTransactionsRequest},
    produce::ProduceRequest,
};
use cairn_tests::kafka::common_versions;

const OUTCOMES: [(&str, bool); 2] = [("commit", true), ("abort", false)];

/// Records a transactional id's state.
async fn describe(side: &mut Side, case: &str, producer: &Producer) -> Result<()> {
    side.call_any(case, 0, producer.describe()).await?;
    Ok(())
}

pub(crate) async fn transaction_registration(side: &mut Side) -> Result<()> {
    side.create_topic("added", 3, &[]).await?;
    side.create_topic("added-too", 1, &[]).await?;
    for version in ApiKey::AddPartitionsToTxn.served() {
        let producer =
            Producer::init_twice(side, &format!("adding-partitions-{version}"), Protocol::V1).await?;
        for (case, topics) in [
            ("one partition", &[("added", &[0][..])][..]),
            ("one partition again", &[("added", &[0])]),
            ("two topics", &[("added", &[0, 1]), ("added-too", &[0])]),
            ("a known and an unknown topic", &[("added", &[2]), ("absent", &[0])]),
            ("a known and an unknown partition", &[("added", &[2, 9, -1])]),
            ("an invalid topic name", &[("a/b", &[0])]),
            ("no topics", &[]),
        ] {
            side.call_any(case, version, producer.add_partitions(topics)).await?;
        }
        for (case, wrong) in producer.wrong_identities() {
            side.call_any(case, version, wrong.add_partitions(&[("added", &[2])])).await?;
        }
        describe(side, &format!("after AddPartitionsToTxn {version}"), &producer).await?;
    }
    for version in ApiKey::AddOffsetsToTxn.served() {
        let producer = Producer::init_twice(side, &format!("adding-offsets-{version}"), Protocol::V1).await?;
        for (case, group) in [("a group", "added"), ("a group again", "added"), ("an empty group id", "")] {
            side.call_any(case, version, producer.add_offsets(group)).await?;
        }
        for (case, wrong) in producer.wrong_identities() {
            side.call_any(case, version, wrong.add_offsets("added")).await?;
        }
    }
    Ok(())
}

pub(crate) async fn transaction_end(side: &mut Side) -> Result<()> {
    side.create_topic("ended", 1, &[]).await?;
    for version in ApiKey::EndTxn.served() {
        let protocol = Protocol::of(version, 5);
        for (outcome, commit) in OUTCOMES {
            let idle = Producer::init(side, &format!("idle-{outcome}-{version}"), protocol).await?;
            side.call_any(&format!("{outcome} without a transaction"), version, idle.end(commit)).await?;

            let producer =
                Producer::init_twice(side, &format!("ending-{outcome}-{version}"), protocol).await?;
            producer.write(side, ("ended", 0), 0).await?;
            for (case, wrong) in producer.wrong_identities() {
                side.call_any(&format!("{outcome} with {case}"), version, wrong.end(commit)).await?;
            }
            side.call_any(outcome, version, producer.end(commit)).await?;
            producer.wait_until_complete(side).await?;
            describe(side, &format!("after the {outcome} in version {version}"), &producer).await?;
            side.call_any(&format!("{outcome} again"), version, producer.end(commit)).await?;
            side.call_any(&format!("the opposite after the {outcome}"), version, producer.end(!commit))
                .await?;
            if protocol == Protocol::V2 {
                let next = Producer { epoch: producer.epoch + 1, ..producer };
                for (empty, commit) in OUTCOMES {
                    let case = format!("an empty {empty} after the {outcome}");
                    side.call_any(&case, version, next.end(commit)).await?;
                }
            }
        }
    }
    Ok(())
}

/// Each group of cases has its own producer and partition, so that a difference in one does not affect the others.
pub(crate) async fn transactional_produce(side: &mut Side) -> Result<()> {
    for version in [3, 10, 11, 12] {
        let topic = format!("transactional-{version}");
        let protocol = Protocol::of(version, 12);
        side.create_topic(&topic, 9, &[]).await?;
        let mut next_index = 0;
        let mut start = async |side: &mut Side| {
            next_index += 1;
            let producer = Producer::init_twice(side, &format!("{topic}-{next_index}"), protocol).await?;
            anyhow::Ok((producer, (topic.as_str(), next_index - 1)))
        };
        let (producer, partition) = start(side).await?;
        side.call("without registration", version, &producer.produce(partition, 0)?).await?;
        describe(side, &format!("after Produce {version} without registration"), &producer).await?;

        let (producer, partition) = start(side).await?;
        producer.register(side, partition).await?;
        side.call("a first sequence that is not 0", version, &producer.produce(partition, 5)?).await?;

        let (producer, partition) = start(side).await?;
        produce_in_order(side, version, producer, partition).await?;

        let (producer, partition) = start(side).await?;
        producer.register(side, partition).await?;
        let unnamed = ProduceRequest { transactional_id: None, ..producer.produce(partition, 0)? };
        side.call("no transactional id", version, &unnamed).await?;

        for index in 0..5 {
            let (producer, partition) = start(side).await?;
            producer.register(side, partition).await?;
            let (case, wrong) = &producer.wrong_identities()[index];
            side.call(case, version, &wrong.produce(partition, 0)?).await?;
        }
    }
    Ok(())
}

async fn produce_in_order(
    side: &mut Side,
    version: i16,
    mut producer: Producer,
    partition: Partition<'_>,
) -> Result<()> {
    producer.register(side, partition).await?;
    for (case, sequence) in
        [("the first batch", 0), ("a duplicate", 0), ("a gap", 3), ("the second batch", 1)]
    {
        side.call(case, version, &producer.produce(partition, sequence)?).await?;
    }
    side.call("acks of 1", version, &ProduceRequest { acks: 1, ..producer.produce(partition, 2)? }).await?;
    side.call("an unknown partition", version, &producer.produce((partition.0, 99), 0)?).await?;
    side.call("a plain batch in a transaction", version, &producer.produce_batch(partition, 3, false)?)
        .await?;
    let late = producer.produce(partition, 3)?;
    producer.finish(side, true).await?;
    side.call("a late batch after the commit", version, &late).await?;
    producer.register(side, partition).await?;
    let sequence = if producer.protocol == Protocol::V1 { 3 } else { 0 };
    side.call("the next transaction", version, &producer.produce(partition, sequence)?).await?;
    Ok(())
}

/// Sends every request of a producer whose open transaction the coordinator has aborted.
async fn send_as_stale_producer(
    side: &mut Side,
    case: &str,
    stale: &Producer,
    partition: Partition<'_>,
) -> Result<()> {
    let protocol = stale.protocol;
    let case = &format!("{case} in protocol {protocol:?}");
    side.call(case, protocol.produce_version(), &stale.produce(partition, 1)?).await?;
    let versions =
        |api: ApiKey| common_versions(api).filter(move |version| Protocol::of(*version, 5) == protocol);
    for version in versions(ApiKey::AddPartitionsToTxn) {
        side.call_any(case, version, stale.add_partitions(&[(partition.0, &[partition.1])])).await?;
    }
    for version in versions(ApiKey::AddOffsetsToTxn) {
        side.call_any(case, version, stale.add_offsets("stale")).await?;
    }
    for version in versions(ApiKey::TxnOffsetCommit) {
        side.call_any(case, version, stale.commit_offset("stale", partition, 1)).await?;
    }
    for version in versions(ApiKey::EndTxn) {
        for (outcome, commit) in OUTCOMES {
            side.call_any(&format!("{outcome} {case}"), version, stale.end(commit)).await?;
        }
    }
    for version in 3..=5 {
        side.call(case, version, &stale.reinit()).await?;
    }
    Ok(())
}

pub(crate) async fn transaction_fencing(side: &mut Side) -> Result<()> {
    side.create_topic("fenced", 2, &[]).await?;
    for (index, protocol) in (0..).zip([Protocol::V1, Protocol::V2]) {
        let name = format!("fenced-{protocol:?}");
        let stale = Producer::init(side, &name, protocol).await?;
        stale.write(side, ("fenced", index), 0).await?;
        let successor = Producer::init(side, &name, protocol).await?;
        describe(side, &format!("the successor in protocol {protocol:?}"), &successor).await?;
        send_as_stale_producer(side, "by a fenced producer", &stale, ("fenced", index)).await?;
        successor.register(side, ("fenced", index)).await?;
        side.call("by the successor", protocol.produce_version(), &successor.produce(("fenced", index), 0)?)
            .await?;
    }
    Ok(())
}

pub(crate) async fn transaction_timeout(side: &mut Side) -> Result<()> {
    side.create_topic("timed-out", 2, &[]).await?;
    for (index, protocol) in (0..).zip([Protocol::V1, Protocol::V2]) {
        let producer =
            Producer::init_with_timeout(side, &format!("slow-{protocol:?}"), protocol, 100).await?;
        // A registration opens the transaction in one step. A write could race with the timeout.
        Producer { protocol: Protocol::V1, ..producer.clone() }.register(side, ("timed-out", index)).await?;
        producer.wait_until_complete(side).await?;
        describe(side, &format!("after a timeout in protocol {protocol:?}"), &producer).await?;
        send_as_stale_producer(side, "after a timeout", &producer, ("timed-out", index)).await?;
    }
    Ok(())
}

pub(crate) async fn transaction_listing(side: &mut Side) -> Result<()> {
    side.create_topic("inspected", 2, &[]).await?;
    let empty = Producer::init(side, "listed-empty", Protocol::V2).await?;
    let open = Producer::init(side, "listed-open", Protocol::V2).await?;
    open.write(side, ("inspected", 0), 0).await?;
    open.write(side, ("inspected", 1), 0).await?;
    for (outcome, commit) in OUTCOMES {
        let mut producer = Producer::init(side, &format!("listed-{outcome}"), Protocol::V2).await?;
        producer.write(side, ("inspected", 0), 0).await?;
        producer.finish(side, commit).await?;
    }
    let strings = |texts: &[&str]| texts.iter().map(|text| (*text).to_owned()).collect();
    for (case, names) in [
        ("each state", &["listed-empty", "listed-open", "listed-commit", "listed-abort"][..]),
        ("an unknown id", &["listed-unknown"]),
        ("an empty id", &[""]),
        ("no ids", &[]),
    ] {
        side.call_any(case, 0, DescribeTransactionsRequest { transactional_ids: strings(names) }).await?;
    }
    let all = ListTransactionsRequest::default;
    let mut requests = vec![
        ("all".to_owned(), 0, all()),
        (
            "two producer ids".to_owned(),
            0,
            ListTransactionsRequest { producer_id_filters: vec![empty.id, open.id], ..all() },
        ),
        (
            "an unknown producer id".to_owned(),
            0,
            ListTransactionsRequest { producer_id_filters: vec![-7], ..all() },
        ),
        ("open for a day".to_owned(), 1, ListTransactionsRequest { duration_filter: 86_400_000, ..all() }),
        (
            "open for any time".to_owned(),
            1,
            ListTransactionsRequest { duration_filter: 0, state_filters: strings(&["Ongoing"]), ..all() },
        ),
    ];
    for states in [
        &["Ongoing"][..],
        &["Empty", "CompleteAbort"],
        &["CompleteCommit", "Nonsense"],
        &["ongoing"],
        &["PrepareEpochFence", "Dead"],
    ] {
        requests.push((
            format!("states {states:?}"),
            0,
            ListTransactionsRequest { state_filters: strings(states), ..all() },
        ));
    }
    for pattern in ["listed-(open|empty)", "listed", "", "("] {
        let request = ListTransactionsRequest { transactional_id_pattern: Some(pattern.into()), ..all() };
        requests.push((format!("pattern '{pattern}'"), 2, request));
    }
    let keep_own_ids = |response: &mut ResponseBody| {
        if let ResponseBody::ListTransactions(listed) = response {
            listed.transaction_states.retain(|state| state.transactional_id.starts_with("listed-"));
        }
    };
    for (case, first_version, request) in requests {
        for version in first_version..=*ApiKey::ListTransactions.served().end() {
            side.call_any_with(&case, version, request.clone(), keep_own_ids).await?;
        }
    }
    Ok(())
}

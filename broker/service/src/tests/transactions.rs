//! Tests [`Transactions`](crate::Transactions), and the offsets that a transaction holds.

use super::{
    fixture::Fixture,
    permissions::{call, group, topic, transactional_id},
    requests::{MISSING, OPEN, SECRET, key, non_member, produce_request},
};
use crate::{Context, TransactionRef};
use cairn_access::Operation::{Describe, Read, Write};
use cairn_base::ids::TopicPartition;
use cairn_coordinator::transaction::{Identity, Request};
use cairn_proto::record::BatchOptions;
use cairn_replication::{CallKind, PeerCall, PeerResult, ProduceError, Produced, TransactionalWriter};
use std::{collections::BTreeSet, time::Duration};

const INIT: Request = Request::Init { timeout: Duration::from_secs(60), current: None };

async fn init(broker: &Fixture, id: &str) -> Identity {
    broker.transactions().transaction_request(&broker.root, id, INIT).await.unwrap()
}

/// Sends the first batch of the transactional id `t` to each partition.
async fn append(
    broker: &Fixture,
    producer: Identity,
    partitions: &[TopicPartition],
) -> Vec<Result<Produced, ProduceError>> {
    let options = BatchOptions {
        producer_id: producer.producer_id.get(),
        producer_epoch: producer.epoch,
        base_sequence: 0,
        transactional: true,
        ..BatchOptions::default()
    };
    let requests =
        partitions.iter().map(|partition| produce_request(*partition, broker.batch(options, &["a"])));
    let writer = TransactionalWriter { transactional_id: "t".into(), registers: true, is_internal: false };
    broker.append_all(requests.collect(), Some(&writer)).await
}

#[tokio::test]
async fn calls_need_their_permissions() {
    let broker = Fixture::start().await;
    let transactions = broker.transactions();
    let producer = init(&broker, "t").await;
    append(&broker, producer, &[broker.partition(OPEN, 0)]).await.remove(0).unwrap();
    let transaction = TransactionRef { id: "t", producer, registers: true };
    let describe = [transactional_id(Describe, "t")];
    let write = [transactional_id(Write, "t")];
    let calls = vec![
        call(&describe, async |user| transactions.find_transaction_coordinator(user, "t").await),
        call(&describe, async |user| transactions.describe_transaction(user, "t").await),
        call(&[group(Read, "g")], async |user| transactions.offsets_partition(user, "g").await),
        call(&[transactional_id(Write, "t"), group(Read, "g")], async |user| {
            let offsets = broker.offsets(&[OPEN]);
            transactions.commit_offsets_in_transaction(user, "g", &non_member(), transaction, offsets).await
        }),
        call(&write, async |user| transactions.abort_transaction(user, "t").await),
        call(&[transactional_id(Write, "new")], async |user| {
            transactions.transaction_request(user, "new", INIT).await
        }),
    ];
    broker.check_permissions(calls).await;
    broker.stop().await;
}

#[tokio::test]
async fn lists_and_descriptions_omit_hidden_ids_and_topics() {
    let broker = Fixture::start().await;
    let transactions = broker.transactions();
    let open = broker.partition(OPEN, 0);
    let secret = broker.partition(SECRET, 0);
    init(&broker, "hidden").await;
    let results = append(&broker, init(&broker, "t").await, &[open, secret]).await;
    assert!(results.iter().all(Result::is_ok), "{results:?}");
    let user = broker.user(&[transactional_id(Describe, "t"), topic(Describe, OPEN)]).await;
    let cases = [
        (&broker.root, vec!["hidden", "t"], BTreeSet::from([open, secret])),
        (&user, vec!["t"], BTreeSet::from([open])),
    ];
    for (user, ids, partitions) in cases {
        let listed = transactions.list_transactions(user).unwrap();
        assert_eq!(Vec::from_iter(listed.iter().map(|found| found.transactional_id.as_str())), ids);
        assert_eq!(listed.last().unwrap().partitions, partitions);
        assert_eq!(
            transactions.describe_transaction(user, "t").await.unwrap().unwrap().partitions,
            partitions
        );
        let unfinished = transactions.open_transactions(user).unwrap();
        assert_eq!(BTreeSet::from_iter(unfinished.iter().map(|(_, found)| found.partition)), partitions);
    }
    broker.stop().await;
}

#[tokio::test]
async fn only_the_partitions_that_accept_a_batch_join_the_transaction() {
    let broker = Fixture::start().await;
    let open = broker.partition(OPEN, 0);
    let results = append(&broker, init(&broker, "t").await, &[broker.partition(OPEN, MISSING), open]).await;
    assert!(matches!(results[..], [Err(ProduceError::UnknownPartition), Ok(_)]), "{results:?}");
    let description = broker.transactions().describe_transaction(&broker.root, "t").await.unwrap().unwrap();
    assert_eq!(description.partitions, BTreeSet::from([open]));
    broker.stop().await;
}

#[tokio::test]
async fn bad_call_of_a_leader_does_not_fail_the_others() {
    let broker = Fixture::start().await;
    let fenced = init(&broker, "t").await;
    let current = init(&broker, "t").await;
    let grant = |producer: Identity| PeerCall {
        partition: broker.partition(OPEN, 0),
        producer_id: producer.producer_id,
        kind: CallKind::Grant { transactional_id: "t".into(), epoch: producer.epoch, registers: true },
    };
    let results = broker.transactions().serve_calls(vec![grant(fenced), grant(current)]).await;
    assert!(matches!(results[..], [PeerResult::Fenced, PeerResult::Granted { .. }]), "{results:?}");
    broker.stop().await;
}

#[tokio::test]
async fn open_transaction_makes_only_its_own_offsets_unstable() {
    let broker = Fixture::start().await;
    broker.groups().set_offsets(&broker.root, "g", broker.offsets(&[OPEN, SECRET])).await.unwrap();
    let transaction = TransactionRef { id: "t", producer: init(&broker, "t").await, registers: true };
    let offsets = broker.offsets(&[SECRET]);
    let transactions = broker.transactions();
    transactions
        .commit_offsets_in_transaction(&broker.root, "g", &non_member(), transaction, offsets)
        .await
        .unwrap();
    let user = broker.user(&[group(Describe, "g"), topic(Describe, OPEN)]).await;
    for (user, unstable) in [(broker.root.clone(), vec![key(SECRET)]), (user, Vec::new())] {
        // With its deadline reached, the call does not wait for the transaction to end.
        let user = Context { deadline: Some(broker.clock().now()), ..user };
        let found = broker.groups().stable_offsets(&user, "g", None).await.unwrap();
        assert_eq!(Vec::from_iter(found.offsets.into_keys()), [key(OPEN)]);
        assert_eq!(Vec::from_iter(found.unstable), unstable);
    }
    broker.stop().await;
}

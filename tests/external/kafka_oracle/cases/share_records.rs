//! Share sessions: acquiring and acknowledging records, the delivery limit and dead letters.

use super::share_groups::{create_filled_topic, join_and_wait};
use crate::kafka_oracle::side::{Side, poll_until};
use anyhow::{Context as _, Result};
use cairn_proto::{
    kafka::{
        ApiKey, ResponseBody,
        share_fetch::{ForgottenShareTopic, ShareFetchRequest},
    },
    record::{Batch, DecompressLimit},
};
use cairn_tests::{
    kafka::Fetch,
    kafka_share::{
        ACCEPT, Acks, GAP, REJECT, RELEASE, RENEW, ShareMember, acquired, configure_group, describe_offsets,
        enable_dead_letters,
    },
};
use uuid::Uuid;

/// Creates a topic with twelve records, and a member of a group of the same name that starts at the first one.
async fn start_queue(side: &mut Side, name: &str, settings: &[(&str, &str)]) -> Result<ShareMember> {
    configure_group(&mut side.kafka, name, &[settings, &[("share.auto.offset.reset", "earliest")]].concat())
        .await?;
    // Apache Kafka redelivers at once. It lacks this setting, and rejects it.
    let _ = configure_group(&mut side.kafka, name, &[("share.redelivery.backoff.ms", "0")]).await;
    // Changes become visible in order, so the settings have been applied once the topic exists.
    let member = ShareMember::new(name, "a", create_filled_topic(side, name, 4).await?);
    join_and_wait(side, &member, name).await?;
    Ok(member)
}

/// Records the response, and its acquired offsets regardless of how the broker divides them into ranges.
async fn fetch(side: &mut Side, case: &str, version: i16, request: ShareFetchRequest) -> Result<()> {
    let offsets = std::sync::OnceLock::new();
    let without_ranges = |response: &mut ResponseBody| {
        if let ResponseBody::ShareFetch(body) = response {
            offsets.get_or_init(|| acquired(body));
            let partitions = body.responses.iter_mut().flat_map(|topic| &mut topic.partitions);
            partitions.for_each(|partition| partition.acquired_records.clear());
        }
    };
    side.call_any_with(case, version, request, without_ranges).await?;
    let offsets = format!("{:?}", offsets.into_inner().unwrap_or_default());
    side.record(&format!("{case} in version {version}"), [("acquired".to_owned(), offsets)]);
    Ok(())
}

pub(crate) async fn share_sessions(side: &mut Side) -> Result<()> {
    for version in ApiKey::ShareFetch.served() {
        let name = &format!("sessions-{version}");
        let mut a = start_queue(side, name, &[]).await?;
        let in_epoch = |epoch, member: &ShareMember| {
            let mut member = member.clone();
            member.epoch = epoch;
            member
        };
        for epoch in [-1, 1] {
            let case = &format!("epoch {epoch} without a session");
            fetch(side, case, version, in_epoch(epoch, &a).fetch(3, &[])).await?;
            side.call_any(case, version, in_epoch(epoch, &a).acknowledge(&[])).await?;
        }
        side.call_any("opening", version, a.clone().acknowledge(&[])).await?;
        fetch(side, "opening with an acknowledgement", version, a.clone().fetch(3, &[(0, 0, &[ACCEPT])]))
            .await?;
        fetch(side, "no member id", version, ShareMember::new(name, "", Uuid::nil()).fetch(3, &[])).await?;
        fetch(side, "opening", version, a.fetch(3, &[])).await?;
        fetch(side, "a later epoch", version, in_epoch(5, &a).fetch(3, &[])).await?;
        side.call_any("a later epoch", version, in_epoch(5, &a).acknowledge(&[])).await?;
        let mut incremental = a.fetch(3, &[]);
        let topic_id = incremental.topics.remove(0).topic_id;
        fetch(side, "no changes", version, incremental).await?;
        let mut forgetting = a.fetch(3, &[]);
        forgetting.topics.clear();
        forgetting.forgotten_topics_data = vec![ForgottenShareTopic { topic_id, partitions: vec![0] }];
        fetch(side, "forgetting the partition", version, forgetting).await?;
        side.call_any("closing", version, a.close(&[(0, 2, &[ACCEPT])])).await?;
        side.call_any("after closing", version, in_epoch(3, &a).acknowledge(&[])).await?;

        let mut unknown_topic = ShareMember::new(name, "b", Uuid::from_u128(7));
        fetch(side, "an unknown topic", version, unknown_topic.fetch(3, &[])).await?;
        side.call_any("an unknown topic", version, unknown_topic.close(&[(0, 0, &[ACCEPT])])).await?;
        let mut unknown_partition = a.fetch(3, &[]);
        unknown_partition.topics[0].partitions[0].partition_index = 7;
        fetch(side, "an unknown partition", version, unknown_partition).await?;
        side.kafka.call_any(version, a.close(&[])).await?;
    }
    Ok(())
}

pub(crate) async fn share_acknowledgements(side: &mut Side) -> Result<()> {
    for version in ApiKey::ShareAcknowledge.served() {
        let name = &format!("acknowledged-{version}");
        let mut a = start_queue(side, name, &[("share.delivery.count.limit", "2")]).await?;
        fetch(side, "a part of a batch", version, a.fetch(5, &[])).await?;
        let cases: [(&str, Acks<'_>); 10] = [
            ("no acknowledgements", &[]),
            ("a reversed range", &[(1, 0, &[ACCEPT])]),
            ("overlapping ranges", &[(0, 2, &[ACCEPT]), (1, 2, &[ACCEPT])]),
            ("no type", &[(0, 0, &[])]),
            ("too few types", &[(0, 2, &[ACCEPT, ACCEPT])]),
            ("an unknown type", &[(0, 0, &[5])]),
            ("a record that nobody holds", &[(0, 0, &[ACCEPT]), (9, 9, &[ACCEPT])]),
            ("each type", &[(0, 3, &[RELEASE, ACCEPT, REJECT, GAP])]),
            ("a finished record", &[(1, 1, &[ACCEPT])]),
            ("a released record", &[(0, 0, &[ACCEPT])]),
        ];
        for (case, acks) in cases {
            side.call_any(case, version, a.acknowledge(acks)).await?;
        }
        let mut unflagged = a.acknowledge(&[(4, 4, &[RENEW])]);
        unflagged.is_renew_ack = false;
        side.call_any("a renewal without its flag", version, unflagged).await?;
        if version >= 2 {
            side.call_any("a renewal", version, a.acknowledge(&[(4, 4, &[RENEW])])).await?;
            fetch(side, "a renewal", version, a.fetch(0, &[(4, 4, &[RENEW])])).await?;
        }
        side.call_any(&format!("after version {version}"), 1, describe_offsets(name)).await?;
        fetch(side, "a redelivery", version, a.fetch(1, &[(4, 4, &[ACCEPT])])).await?;
        side.call_any("the delivery limit", version, a.acknowledge(&[(0, 0, &[RELEASE])])).await?;
        fetch(side, "a failed acknowledgement", version, a.fetch(100, &[(0, 0, &[ACCEPT])])).await?;
        side.kafka.call_any(version, a.close(&[])).await?;
    }
    Ok(())
}

pub(crate) async fn share_dead_letters(side: &mut Side) -> Result<()> {
    // Apache Kafka writes dead letters only to topics with this prefix.
    let topic = "dlq.letters";
    let topic_id = side.create_topic(topic, 1, &[]).await?;
    enable_dead_letters(&mut side.kafka, topic).await?;
    for (offset, copies) in [(0, "true"), (1, "false")] {
        let settings = [
            ("errors.deadletterqueue.topic.name", topic),
            ("errors.deadletterqueue.copy.record.enable", copies),
        ];
        let mut a = start_queue(side, &format!("failing-{copies}"), &settings).await?;
        side.kafka.call_any(2, a.fetch(3, &[])).await?;
        side.call_any(&format!("copying is {copies}"), 2, a.close(&[(1, 1, &[REJECT])])).await?;
        let fetch = Fetch { topic, topic_id, offset, min_bytes: 1, max_wait_ms: 1000, max_bytes: 1 << 20 };
        let batch = poll_until("the dead letter is written", async || {
            Ok(Batch::split_first(&mut side.kafka.fetch(12, &fetch).await?.records.unwrap_or_default())?)
        });
        let mut records = batch.await?.records(DecompressLimit { bytes_max: 1 << 20 })?;
        let record = records.next().context("a record")??;
        let mut rows = vec![("key and value".to_owned(), format!("{:?} {:?}", record.key, record.value))];
        // Only Cairn adds the topic's id.
        for header in record.headers.iter().filter(|header| header.key != "__dlq.errors.topic.id") {
            rows.push((header.key_str()?.to_owned(), format!("{:?}", header.value)));
        }
        side.record(&format!("the dead letter if copying is {copies}"), rows);
    }
    Ok(())
}

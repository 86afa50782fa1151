//! The metrics of running brokers.

use crate::fixture;
use anyhow::{Context as _, Result, ensure};
use cairn_client::{Client, NewTopic, Record, StartAt};
use cairn_proto::{
    kafka::ErrorCode,
    record::{BatchBuilder, BatchOptions},
};
use cairn_tests::{
    cluster::{Cluster, ClusterOptions},
    http::Http,
    kafka::{Fetch, KafkaConnection, metadata_request},
    process::BrokerProcess,
    waiting::eventually,
};
use std::time::{SystemTime, UNIX_EPOCH};
use tokio::task::block_in_place;

const MINUTE_MS: i64 = 60_000;

/// An HTTP response from `/metrics`.
struct Scrape {
    content_type: String,
    body: String,
}

impl Scrape {
    async fn of(broker: &BrokerProcess) -> Result<Self> {
        Self::with(broker, "/metrics", "").await
    }

    async fn with(broker: &BrokerProcess, path: &str, headers: &str) -> Result<Self> {
        let http = Http::new(broker.http_address(), None);
        let response = http.raw(&format!("GET {path}"), &format!("{headers}\r\n")).await?;
        let content_type = response.header("content-type").context("a content type")?.to_owned();
        Ok(Self { content_type, body: String::from_utf8(response.bytes().await?)? })
    }

    /// Returns the value of a series, which is written with single quotes.
    fn value(&self, series: &str) -> Option<f64> {
        let series = series.replace('\'', "\"");
        self.body.lines().find_map(|line| line.strip_prefix(&series)?.strip_prefix(' ')?.parse().ok())
    }

    fn expect(&self, expected: &[(&str, f64)]) -> Result<()> {
        for (series, value) in expected {
            let found = self.value(series);
            ensure!(found == Some(*value), "{series} is {found:?}, not {value}");
        }
        Ok(())
    }
}

async fn wait_for_values(broker: &BrokerProcess, expected: &[(&str, f64)]) -> Result<Scrape> {
    eventually("the expected metrics", async || {
        let scrape = Scrape::of(broker).await?;
        scrape.expect(expected)?;
        Ok(Some(scrape))
    })
    .await
}

/// Waits until the sum of a series over `brokers` is within `range`.
async fn wait_for_sum(
    cluster: &Cluster,
    brokers: &[u8],
    series: &str,
    range: impl std::ops::RangeBounds<f64>,
) -> Result<()> {
    eventually(series, async || {
        let mut sum = 0.0;
        for broker in brokers {
            sum += Scrape::of(cluster.broker(*broker)?).await?.value(series).unwrap_or(0.0);
        }
        ensure!(range.contains(&sum), "the sum of {series} is {sum}");
        Ok(Some(()))
    })
    .await
}

/// Produces one batch to each of the three partitions of `orders`.
async fn produce_round(client: &Client, age_ms: i64) -> Result<()> {
    let producer = client.producer().build().await?;
    let timestamp_ms = i64::try_from(SystemTime::now().duration_since(UNIX_EPOCH)?.as_millis())? - age_ms;
    for partition in 0..3 {
        let record = Record::to("orders").partition(partition).timestamp_ms(timestamp_ms).value("x");
        producer.send(record).await?.await?;
    }
    Ok(())
}

async fn commit(client: &Client, offsets: [i64; 3]) -> Result<()> {
    let offsets = (0..).zip(offsets).map(|(partition, offset)| ("orders".to_owned(), partition, offset));
    Ok(client.admin().set_group_offsets("billing", offsets).await?)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn accept_header_and_query_select_the_format_and_the_series() -> Result<()> {
    let fixture = fixture()?;
    let broker = block_in_place(|| fixture.broker().start())?;
    KafkaConnection::open(broker.kafka_address()).await?.create_topic("t", 1).await?;
    let partition = "cairn_partition_log_end_offset{topic='t',partition='0'}";

    let default = wait_for_values(&broker, &[(partition, 0.0), ("cairn_controller_active", 1.0)]).await?;
    assert!(
        default.content_type.contains("application/openmetrics-text") && default.body.ends_with("# EOF\n")
    );
    for series in ["process_resident_memory_bytes", "process_open_fds", "cairn_directory_size_bytes"] {
        assert!(default.value(series) > Some(0.0), "{series}: {}", default.body);
    }
    let plain = Scrape::with(&broker, "/metrics?partitions=false", "Accept: text/plain\r\n").await?;
    assert!(plain.content_type.contains("text/plain; version=0.0.4"), "{}", plain.content_type);
    assert!(plain.body.contains("# TYPE cairn_requests_total counter\n"), "{}", plain.body);
    assert_eq!((plain.value(partition), plain.value("cairn_partitions")), (None, Some(1.0)));
    let start_time = |scrape: &Scrape| scrape.value("process_start_time_seconds");
    assert!(start_time(&plain) > Some(1e9) && start_time(&plain) == start_time(&default));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_errors_and_topic_traffic_are_counted_on_both_listeners() -> Result<()> {
    let fixture = fixture()?;
    let broker = block_in_place(|| fixture.broker().start())?;
    let mut kafka = KafkaConnection::open(broker.kafka_address()).await?;
    let topic_id = kafka.create_topic("t", 1).await?;
    let mut builder = BatchBuilder::new(BatchOptions::default());
    builder.append(1, None, Some(b"a"), &[])?;
    builder.append(1, None, Some(b"b"), &[])?;
    let batch = builder.finish()?;
    assert!(kafka.produce(9, "t", batch.clone()).await?.error_code.is_none());
    assert_eq!(
        kafka.produce(9, "none", batch.clone()).await?.error_code,
        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
    );
    kafka.call(12, &metadata_request("none", false)).await?;
    let fetch = Fetch { topic: "t", topic_id, offset: 0, min_bytes: 1, max_wait_ms: 0, max_bytes: 1 << 20 };
    kafka.fetch(12, &fetch).await?;
    Scrape::of(&broker).await?.expect(&[
        ("cairn_topic_produced_bytes_total{topic='t'}", batch.len() as f64),
        ("cairn_topic_fetched_bytes_total{topic='t'}", batch.len() as f64),
        ("cairn_topic_size_bytes{topic='t'}", batch.len() as f64),
        ("cairn_requests_total{listener='kafka',api='Produce'}", 2.0),
        ("cairn_request_duration_seconds_count{listener='kafka',api='Fetch'}", 1.0),
        (
            "cairn_request_errors_total{listener='kafka',api='Produce',error='UNKNOWN_TOPIC_OR_PARTITION'}",
            1.0,
        ),
        (
            "cairn_request_errors_total{listener='kafka',api='Metadata',error='UNKNOWN_TOPIC_OR_PARTITION'}",
            1.0,
        ),
    ])?;

    let client = Client::connect(broker.grpc_address()).await?;
    client.producer().build().await?.send(Record::to("t").value("c")).await?.await?;
    assert!(client.admin().create_topic(NewTopic::named("t")).await.is_err());
    let mut consumer = client.consumer().assign_all("t").from(StartAt::Beginning).build().await?;
    for _ in 0..3 {
        consumer.next_record().await.context("a record")??;
    }
    let scrape = Scrape::of(&broker).await?;
    scrape.expect(&[
        ("cairn_topic_produced_records_total{topic='t'}", 3.0),
        ("cairn_topic_fetched_records_total{topic='t'}", 2.0 + 3.0),
        ("cairn_request_duration_seconds_count{listener='grpc',api='Produce'}", 1.0),
        ("cairn_request_duration_seconds_count{listener='grpc',api='CreateTopic'}", 1.0),
        (
            "cairn_request_errors_total{listener='grpc',api='CreateTopic',error='ERROR_CODE_TOPIC_EXISTS'}",
            1.0,
        ),
    ])?;
    assert!(scrape.value("cairn_requests_total{listener='grpc',api='Fetch'}") >= Some(1.0));
    assert!(scrape.value("cairn_fsync_duration_seconds_count") >= Some(2.0));

    let mut member = client.consumer().group("g").topics(["t"]).build().await?;
    member.next_event().await.context("an assignment")??;
    let scrape = wait_for_values(&broker, &[("cairn_group_members{group='g'}", 1.0)]).await?;
    assert!(scrape.value("cairn_group_rebalances_total{group='g'}") >= Some(1.0));

    client.admin().delete_topic("t").await?;
    eventually("the topic's series disappear", async || {
        Ok((!Scrape::of(&broker).await?.body.contains("topic=\"t\"")).then_some(()))
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn survivors_report_a_dead_broker_and_the_lag_of_groups_and_followers() -> Result<()> {
    const RECORDS: &str = "cairn_group_lag_records{group='billing',topic='orders'}";
    const SECONDS: &str = "cairn_group_lag_seconds{group='billing',topic='orders'}";
    let fixture = fixture()?;
    let options = ClusterOptions::of(3).expecting_warnings().argument("--offsets-topic-partitions", "1");
    let mut cluster = block_in_place(|| Cluster::start(&fixture, &options))?;
    let client = cluster.client().await?;
    client.admin().create_topic(NewTopic::named("orders").partitions(3).replication_factor(3)).await?;
    produce_round(&client, 60 * MINUTE_MS).await?;
    produce_round(&client, 30 * MINUTE_MS).await?;
    let all = [1, 2, 3];

    // Each broker leads one partition, so two of these three cases need another broker than the coordinator.
    for (offsets, records, seconds) in
        [([0, 2, 2], 2.0, 3600.0), ([2, 1, 2], 1.0, 1800.0), ([2, 1, 0], 3.0, 3600.0)]
    {
        commit(&client, offsets).await?;
        wait_for_sum(&cluster, &all, RECORDS, records..=records).await?;
        wait_for_sum(&cluster, &all, SECONDS, seconds..seconds + 600.0).await?;
    }
    wait_for_sum(&cluster, &all, "cairn_topic_produced_records_total{topic='orders'}", 6.0..=6.0).await?;
    wait_for_sum(&cluster, &all, "cairn_controller_active", 1.0..=1.0).await?;
    wait_for_sum(&cluster, &all, "cairn_partitions_under_replicated", 0.0..=0.0).await?;

    cluster.kill(3)?;
    let degraded = [
        ("cairn_brokers{state='live'}", 2.0),
        ("cairn_brokers{state='fenced'}", 1.0),
        ("cairn_broker_fenced{broker='3'}", 1.0),
        ("cairn_partitions_under_replicated", 4.0),
        ("cairn_partitions_under_min_isr", 0.0),
        ("cairn_partitions_offline", 0.0),
    ];
    for survivor in [1, 2] {
        wait_for_values(cluster.broker(survivor)?, &degraded).await?;
    }
    produce_round(&client, 0).await?;
    let survivors = [1, 2];
    wait_for_sum(&cluster, &survivors, RECORDS, 6.0..=6.0).await?;
    wait_for_sum(&cluster, &survivors, "cairn_isr_shrinks_total", 4.0..).await?;
    wait_for_sum(&cluster, &survivors, "cairn_leader_elections_total", 1.0..).await?;
    wait_for_sum(&cluster, &survivors, "cairn_follower_lag_records{follower='3'}", 3.0..).await?;
    wait_for_sum(&cluster, &survivors, "cairn_follower_lag_seconds{follower='3'}", 0.1..).await?;

    block_in_place(|| cluster.start_one(3))?;
    wait_for_sum(&cluster, &all, "cairn_isr_expands_total", 4.0..).await?;
    wait_for_sum(&cluster, &all, "cairn_partitions_under_replicated", 0.0..=0.0).await?;
    wait_for_sum(&cluster, &all, "cairn_follower_lag_records{follower='3'}", 0.0..=0.0).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn coordinator_reports_the_last_known_lag_while_leaders_hang() -> Result<()> {
    const RECORDS: &str = "cairn_group_lag_records{group='billing',topic='orders'}";
    let fixture = fixture()?;
    let options = ClusterOptions::of(3).expecting_warnings().argument("--offsets-topic-partitions", "1");
    let cluster = block_in_place(|| Cluster::start(&fixture, &options))?;
    let client = cluster.client().await?;
    client.admin().create_topic(NewTopic::named("orders").partitions(3).replication_factor(3)).await?;
    produce_round(&client, 0).await?;
    commit(&client, [0; 3]).await?;
    let coordinator = eventually("the lag is measured", async || {
        for broker in cluster.ids() {
            if Scrape::of(cluster.broker(broker)?).await?.value(RECORDS) == Some(3.0) {
                return Ok(Some(broker));
            }
        }
        Ok(None)
    })
    .await?;
    // Without a majority nothing is fenced, so the paused brokers remain leaders.
    for broker in cluster.ids().into_iter().filter(|broker| *broker != coordinator) {
        cluster.pause(broker, true)?;
    }
    Scrape::of(cluster.broker(coordinator)?).await?.expect(&[(RECORDS, 3.0)])?;
    let isolated = [("cairn_quorum_contact", 0.0), ("cairn_controller_active", 0.0), (RECORDS, 3.0)];
    wait_for_values(cluster.broker(coordinator)?, &isolated).await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn abandoned_groups_displace_only_older_abandoned_groups() -> Result<()> {
    let fixture = fixture()?;
    let broker = block_in_place(|| fixture.broker().argument("--offsets-topic-partitions=2").start())?;
    let client = Client::connect(broker.grpc_address()).await?;
    client.admin().create_topic(NewTopic::named("orders").partitions(200)).await?;
    produce_round(&client, 0).await?;
    commit(&client, [0, 1, 1]).await?;
    let member = client.consumer().group("billing").topics(["orders"]).manual_commit().build().await?;
    // The limit of 30,000 offsets has room for 150 of these.
    for number in 0..160 {
        let offsets = (0..200).map(|partition| ("orders".to_owned(), partition, 0));
        client.admin().set_group_offsets(&format!("job-{number}"), offsets).await?;
    }
    let expected = [
        ("cairn_group_lag_records{group='billing',topic='orders'}", 1.0),
        ("cairn_group_lag_records{group='job-159',topic='orders'}", 3.0),
        ("cairn_series_omitted{kind='group'}", 10.0),
    ];
    assert!(!wait_for_values(&broker, &expected).await?.body.contains("job-0"));
    Ok(member.close().await?)
}

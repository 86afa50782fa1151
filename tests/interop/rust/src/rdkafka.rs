//! The adapter of the crate `rdkafka`, with the librdkafka that it builds.

use adapter::{
    Arguments, HEARTBEAT_INTERVAL_MS, Record, SESSION_TIMEOUT_MS, end_of_input, records_to_produce, say,
    say_record, security::Security,
};
use anyhow::{Context as _, Result, bail};
use rdkafka::{
    ClientConfig, Message as _, Offset, TopicPartitionList,
    admin::{AdminClient, AdminOptions, NewTopic, TopicReplication},
    client::{ClientContext, OAuthToken},
    consumer::{BaseConsumer, CommitMode, Consumer as _, ConsumerContext},
    error::{KafkaError, RDKafkaErrorCode},
    message::{BorrowedMessage, Header, Headers as _, OwnedHeaders},
    producer::{FutureProducer, FutureRecord, Producer as _},
    util::Timeout,
};
use serde_json::{Map, json};
use std::{error::Error, sync::atomic::Ordering, time::Duration};

const TIMEOUT: Duration = Duration::from_secs(30);
const POLL: Duration = Duration::from_millis(200);
const TOKEN_REFRESH: Duration = Duration::from_secs(600);

#[tokio::main]
async fn main() -> Result<()> {
    let arguments = Arguments::parse()?;
    match arguments.command.as_str() {
        "about" => about(),
        "metadata" => metadata(&arguments),
        "create" => create(&arguments).await,
        "produce" => produce(&arguments).await,
        "consume" => consume(&arguments),
        "group" => group(&arguments),
        "transact" => transact(&arguments).await,
        "groups" => groups(&arguments),
        "delete-group" => delete_group(&arguments).await,
        "delete-topic" => delete_topic(&arguments).await,
        other => bail!("unknown command: {other}"),
    }
}

fn configuration(arguments: &Arguments) -> Result<ClientConfig> {
    let mut configuration = ClientConfig::new();
    configuration.set("bootstrap.servers", arguments.get("bootstrap")?);
    let security = Security::from_environment()?;
    let protocol = match (&security.ca_file, &security.mechanism) {
        (None, None) => return Ok(configuration),
        (None, Some(_)) => "SASL_PLAINTEXT",
        (Some(_), None) => "SSL",
        (Some(_), Some(_)) => "SASL_SSL",
    };
    configuration.set("security.protocol", protocol);
    for (name, value) in [
        ("ssl.ca.location", security.ca_file),
        ("ssl.certificate.location", security.cert_file),
        ("ssl.key.location", security.key_file),
        ("sasl.mechanism", security.mechanism),
        ("sasl.username", security.username),
        ("sasl.password", security.password),
    ] {
        if let Some(value) = value {
            configuration.set(name, value);
        }
    }
    Ok(configuration)
}

/// Supplies the OAuth token, and reports connection errors if security is enabled.
struct Callbacks(Security);

impl Callbacks {
    fn new() -> Result<Self> {
        Security::from_environment().map(Self)
    }
}

impl ClientContext for Callbacks {
    const ENABLE_REFRESH_OAUTH_TOKEN: bool = true;

    fn generate_oauth_token(&self, _: Option<&str>) -> Result<OAuthToken, Box<dyn Error>> {
        let token = self.0.token.clone().ok_or("INTEROP_TOKEN_FILE is not set")?;
        // librdkafka requires a principal but does not send it. It calls this method again before the lifetime ends.
        let lifetime_ms = (chrono::Utc::now() + TOKEN_REFRESH).timestamp_millis();
        Ok(OAuthToken { token, principal_name: "unused".into(), lifetime_ms })
    }

    fn error(&self, error: KafkaError, reason: &str) {
        if !self.0.is_enabled() {
            return;
        }
        eprintln!("{error}: {reason}");
        // librdkafka would retry a failed login or TLS handshake indefinitely.
        let code = error.rdkafka_error_code();
        if matches!(code, Some(RDKafkaErrorCode::Authentication | RDKafkaErrorCode::SSL))
            || reason.contains("SSL alert")
        {
            std::process::exit(1);
        }
    }
}

impl ConsumerContext for Callbacks {}

fn about() -> Result<()> {
    // The crate reports only librdkafka's version. Its own version is in its manifest and in ours.
    let version = format!("0.39.0 (librdkafka {})", rdkafka::util::get_rdkafka_version().1);
    say(&json!({ "client": "rdkafka", "version": version, "language": "Rust", "cannot": {} }))
}

/// Creates a consumer for metadata requests.
fn metadata_client(arguments: &Arguments) -> Result<BaseConsumer<Callbacks>> {
    let consumer: BaseConsumer<Callbacks> =
        configuration(arguments)?.create_with_context(Callbacks::new()?)?;
    if consumer.context().0.token.is_some() {
        // The token callback runs only during a poll.
        consumer.poll(POLL).transpose()?;
    }
    Ok(consumer)
}

fn metadata(arguments: &Arguments) -> Result<()> {
    let consumer = metadata_client(arguments)?;
    let found = consumer.fetch_metadata(None, TIMEOUT)?;
    let topics: Map<_, _> = found
        .topics()
        .iter()
        .map(|topic| (topic.name().to_owned(), topic.partitions().len().into()))
        .collect();
    say(&json!({ "brokers": found.brokers().len(), "topics": topics }))
}

fn admin(arguments: &Arguments) -> Result<AdminClient<Callbacks>> {
    Ok(configuration(arguments)?.create_with_context(Callbacks::new()?)?)
}

/// The result for the request's only item.
fn only<T, N: std::fmt::Debug>(outcomes: Vec<std::result::Result<T, (N, RDKafkaErrorCode)>>) -> Result<()> {
    match outcomes.into_iter().next().context("an outcome")? {
        Ok(_) => Ok(()),
        Err((name, code)) => bail!("{name:?}: {code}"),
    }
}

async fn create(arguments: &Arguments) -> Result<()> {
    let topic =
        NewTopic::new(arguments.get("topic")?, arguments.number("partitions")?, TopicReplication::Fixed(-1));
    only(admin(arguments)?.create_topics([&topic], &AdminOptions::new()).await?)
}

async fn delete_topic(arguments: &Arguments) -> Result<()> {
    only(admin(arguments)?.delete_topics(&[arguments.get("topic")?], &AdminOptions::new()).await?)
}

async fn delete_group(arguments: &Arguments) -> Result<()> {
    only(admin(arguments)?.delete_groups(&[arguments.get("group")?], &AdminOptions::new()).await?)
}

fn groups(arguments: &Arguments) -> Result<()> {
    let consumer = metadata_client(arguments)?;
    let found = consumer.fetch_group_list(None, TIMEOUT)?;
    let names: Vec<_> = found.groups().iter().map(|group| group.name()).collect();
    say(&json!({ "groups": names }))
}

async fn produce(arguments: &Arguments) -> Result<()> {
    let producer: FutureProducer<Callbacks> = configuration(arguments)?
        .set("compression.type", arguments.get("codec")?)
        .set("enable.idempotence", arguments.get("idempotent")?)
        .set("linger.ms", "50")
        .create_with_context(Callbacks::new()?)?;
    let records = records_to_produce()?;
    let mut deliveries = Vec::new();
    for record in &records {
        let mut headers = OwnedHeaders::new();
        for (key, value) in &record.headers {
            headers = headers.insert(Header { key, value: value.as_deref() });
        }
        let mut sent = FutureRecord::<[u8], [u8]>::to(arguments.get("topic")?)
            .partition(record.partition)
            .headers(headers);
        sent.key = record.key.as_deref();
        sent.payload = record.value.as_deref();
        deliveries.push(producer.send_result(sent).map_err(|(error, _)| error)?);
    }
    for delivery in deliveries {
        delivery.await?.map_err(|(error, _)| error)?;
    }
    Ok(())
}

fn record(message: &BorrowedMessage<'_>) -> Record {
    let headers = message.headers().map_or_else(Vec::new, |headers| {
        headers.iter().map(|header| (header.key.to_owned(), header.value.map(<[u8]>::to_vec))).collect()
    });
    Record {
        partition: message.partition(),
        offset: message.offset(),
        key: message.key().map(<[u8]>::to_vec),
        value: message.payload().map(<[u8]>::to_vec),
        headers,
    }
}

fn consume(arguments: &Arguments) -> Result<()> {
    let consumer: BaseConsumer<Callbacks> = configuration(arguments)?
        .set("group.id", "unused")
        .set("isolation.level", arguments.optional("isolation").unwrap_or("read_uncommitted"))
        .set("enable.auto.commit", "false")
        .create_with_context(Callbacks::new()?)?;
    let mut assignment = TopicPartitionList::new();
    for partition in 0..arguments.number("partitions")? {
        assignment.add_partition_offset(arguments.get("topic")?, partition, Offset::Beginning)?;
    }
    consumer.assign(&assignment)?;
    let mut left = arguments.count()?;
    while left > 0 {
        if let Some(message) = consumer.poll(POLL) {
            say_record(&record(&message?))?;
            left -= 1;
        }
    }
    Ok(())
}

/// Subscribes a new group member. With KIP-848, the broker sets the session timeout and the heartbeat interval.
fn member(arguments: &Arguments, subscription: &str) -> Result<BaseConsumer<Callbacks>> {
    let protocol = arguments.optional("protocol").unwrap_or("classic");
    let mut configuration = configuration(arguments)?;
    if protocol == "classic" {
        configuration
            .set("session.timeout.ms", SESSION_TIMEOUT_MS)
            .set("heartbeat.interval.ms", HEARTBEAT_INTERVAL_MS);
    }
    let consumer: BaseConsumer<Callbacks> = configuration
        .set("group.id", arguments.get("group")?)
        .set("group.protocol", protocol)
        .set("auto.offset.reset", "earliest")
        .set("enable.auto.commit", "false")
        .create_with_context(Callbacks::new()?)?;
    consumer.subscribe(&[subscription])?;
    Ok(consumer)
}

fn group(arguments: &Arguments) -> Result<()> {
    let ended = end_of_input();
    let consumer = member(arguments, arguments.optional("pattern").unwrap_or(arguments.get("topic")?))?;
    let mut left = arguments.count()?;
    while left > 0 && !ended.load(Ordering::Acquire) {
        let Some(message) = consumer.poll(Timeout::After(POLL)) else { continue };
        let message = message?;
        say_record(&record(&message))?;
        match consumer.commit_message(&message, CommitMode::Sync) {
            Err(KafkaError::ConsumerCommit(code)) if rebalances(code) => {}
            outcome => outcome?,
        }
        left -= 1;
    }
    Ok(())
}

/// Whether a commit failed because of a rebalance. The partition's next owner rereads the record.
fn rebalances(code: RDKafkaErrorCode) -> bool {
    use RDKafkaErrorCode::{
        AssignmentLost, IllegalGeneration, RebalanceInProgress, StaleMemberEpoch, UnknownMemberId,
    };
    matches!(
        code,
        IllegalGeneration | RebalanceInProgress | StaleMemberEpoch | UnknownMemberId | AssignmentLost
    )
}

/// Runs the step on each input line and prints its error, if any.
async fn transact(arguments: &Arguments) -> Result<()> {
    let steps = TransactionSteps {
        producer: configuration(arguments)?
            .set("transactional.id", arguments.get("transactional-id")?)
            .create_with_context(Callbacks::new()?)?,
        consumer: member(arguments, arguments.get("input")?)?,
        topic: arguments.get("topic")?,
    };
    for line in std::io::stdin().lines() {
        let error = steps.run(&line?).await.err().map(|error| format!("{error:#}"));
        say(&json!({ "error": error }))?;
    }
    Ok(())
}

struct TransactionSteps<'a> {
    producer: FutureProducer<Callbacks>,
    consumer: BaseConsumer<Callbacks>,
    topic: &'a str,
}

impl TransactionSteps<'_> {
    async fn run(&self, line: &str) -> Result<()> {
        match line.split(' ').collect::<Vec<_>>()[..] {
            ["init"] => self.producer.init_transactions(TIMEOUT)?,
            ["begin"] => self.producer.begin_transaction()?,
            ["send", partition, value] => {
                let record =
                    FutureRecord::<str, str>::to(self.topic).partition(partition.parse()?).payload(value);
                self.producer.send(record, TIMEOUT).await.map_err(|(error, _)| error)?;
            }
            ["offsets"] => {
                let message = self.consumer.iter().next().context("the consumer has ended")??;
                let mut offsets = TopicPartitionList::new();
                let next = Offset::Offset(message.offset() + 1);
                offsets.add_partition_offset(message.topic(), message.partition(), next)?;
                let group = self.consumer.group_metadata().context("the consumer has no group")?;
                self.producer.send_offsets_to_transaction(&offsets, &group, TIMEOUT)?;
            }
            ["commit"] => self.producer.commit_transaction(TIMEOUT)?,
            ["abort"] => self.producer.abort_transaction(TIMEOUT)?,
            _ => bail!("unknown step: {line}"),
        }
        Ok(())
    }
}

//! One of the two brokers under comparison, and the transcript of its responses.

use super::normalize::{Fields, Placeholders, api_name, fields};
use anyhow::{Context as _, Result, bail};
use bytes::{BufMut as _, Bytes, BytesMut};
use cairn_proto::{
    kafka::{
        Request, RequestBody, ResponseBody,
        create_topics::{CreatableTopic, CreatableTopicConfig, CreateTopicsRequest},
        list_offsets::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic},
    },
    record::Batch,
};
use cairn_tests::kafka::{KafkaConnection, metadata_request};
use std::time::{Duration, Instant};
use uuid::Uuid;

/// How long to wait for a completed change to become visible.
const VISIBLE_TIMEOUT: Duration = Duration::from_secs(20);

/// One response and the label of its request.
#[derive(Clone, Debug)]
pub(crate) struct Entry {
    /// API, version, scenario and case, such as `Metadata 12 / topics / a bad name`.
    pub(crate) label: String,
    pub(crate) fields: Fields,
}

pub(crate) struct Side {
    name: &'static str,
    address: String,
    pub(crate) kafka: KafkaConnection,
    scenario: String,
    ids: Placeholders,
    transcript: Vec<Entry>,
}

impl Side {
    pub(crate) async fn open(name: &'static str, address: &str) -> Result<Self> {
        let kafka = KafkaConnection::open(address).await?;
        let address = address.to_owned();
        Ok(Self {
            name,
            address,
            kafka,
            scenario: String::new(),
            ids: Placeholders::default(),
            transcript: Vec::new(),
        })
    }

    pub(crate) fn into_transcript(self) -> Vec<Entry> {
        self.transcript
    }

    /// Starts a scenario and forgets the ids seen so far.
    pub(crate) fn begin_scenario(&mut self, scenario: &str) {
        self.scenario = scenario.to_owned();
        self.ids = Placeholders::default();
    }

    /// Forgets the ids seen so far, so that a difference in one response does not affect later ones.
    pub(crate) fn forget_ids(&mut self) {
        self.ids = Placeholders::default();
    }

    pub(crate) fn register_producer(&mut self, id: i64, transactional_id: &str) {
        self.ids.register_producer(id, transactional_id);
    }

    /// Sends a request and records the response. Returns `None` if the broker closed the connection, which is also
    /// recorded.
    pub(crate) async fn call<R: Request>(
        &mut self,
        case: &str,
        version: i16,
        request: &R,
    ) -> Result<Option<R::Response>> {
        self.call_with(case, version, request, |_| {}).await
    }

    /// Like `call`, but `prepare` first removes the parts of the response that cannot be compared.
    pub(crate) async fn call_with<R: Request>(
        &mut self,
        case: &str,
        version: i16,
        request: &R,
        prepare: impl Fn(&mut R::Response),
    ) -> Result<Option<R::Response>> {
        let label = format!("{} {version} / {} / {case}", R::API, self.scenario);
        let mut result = self.kafka.call(version, request).await;
        if let Ok(response) = &mut result {
            prepare(response);
        }
        self.record_result(label, result).await
    }

    /// Like `call`, with the response as a `ResponseBody`.
    pub(crate) async fn call_any(
        &mut self,
        case: &str,
        version: i16,
        request: impl Into<RequestBody>,
    ) -> Result<Option<ResponseBody>> {
        self.call_any_with(case, version, request, |_| {}).await
    }

    /// Like `call_with`, with the response as a `ResponseBody`.
    pub(crate) async fn call_any_with(
        &mut self,
        case: &str,
        version: i16,
        request: impl Into<RequestBody>,
        prepare: impl Fn(&mut ResponseBody),
    ) -> Result<Option<ResponseBody>> {
        let request = request.into();
        let label = format!("{} {version} / {} / {case}", request.api(), self.scenario);
        let mut result = self.kafka.call_any(version, request).await;
        if let Ok(response) = &mut result {
            prepare(response);
        }
        self.record_result(label, result).await
    }

    /// Records the response to a request that was sent earlier on another connection.
    pub(crate) async fn receive<R: Request>(
        &mut self,
        case: &str,
        version: i16,
        connection: &mut KafkaConnection,
    ) -> Result<Option<R::Response>> {
        let label = format!("{} {version} / {} / {case}", R::API, self.scenario);
        let result = connection.receive::<R>(version).await.map(|(_, response)| response);
        self.record_result(label, result).await
    }

    async fn record_result<T: std::fmt::Debug>(
        &mut self,
        label: String,
        result: Result<T>,
    ) -> Result<Option<T>> {
        match result {
            Ok(response) => {
                let flattened = fields(&response, &mut self.ids);
                self.transcript.push(Entry { label, fields: flattened });
                Ok(Some(response))
            }
            Err(error) => {
                let is_closed = error.downcast_ref::<std::io::Error>().is_some();
                let outcome = if is_closed { "closed".into() } else { format!("{error:#}") };
                self.transcript.push(Entry { label, fields: connection_field(outcome) });
                self.kafka = self.connect().await.with_context(|| format!("{} is gone", self.name))?;
                Ok(None)
            }
        }
    }

    /// Records values to compare that are not a response.
    pub(crate) fn record(&mut self, case: &str, rows: impl IntoIterator<Item = (String, String)>) {
        let label = format!("- - / {} / {case}", self.scenario);
        self.transcript.push(Entry { label, fields: rows.into_iter().collect() });
    }

    /// Sends arbitrary bytes on a new connection, and records the response's length or that the connection closed.
    pub(crate) async fn send_bytes(&mut self, case: &str, bytes: &[u8]) -> Result<Option<Bytes>> {
        let mut connection = self.connect().await?;
        connection.send_bytes(bytes).await?;
        let response = connection.receive_bytes().await;
        let outcome = match &response {
            Ok(_) => "an answer".to_owned(),
            Err(error) if error.downcast_ref::<std::io::Error>().is_some() => "closed".to_owned(),
            Err(error) => format!("{error:#}"),
        };
        let label = format!("- - / {} / {case}", self.scenario);
        self.transcript.push(Entry { label, fields: connection_field(outcome) });
        Ok(response.ok())
    }

    /// A request with this header, no client id, and these bytes for a body.
    pub(crate) async fn send_body(
        &mut self,
        case: &str,
        api: i16,
        version: i16,
        body: &[u8],
    ) -> Result<Option<Bytes>> {
        let mut frame = BytesMut::new();
        frame.put_i32(i32::try_from(10 + body.len())?);
        frame.put_i16(api);
        frame.put_i16(version);
        frame.put_i32(7);
        frame.put_i16(-1);
        frame.put_slice(body);
        let api = api_name(api);
        self.send_bytes(&format!("{api} {version}: {case}"), &frame).await
    }

    /// Opens another connection.
    pub(crate) async fn connect(&self) -> Result<KafkaConnection> {
        KafkaConnection::open(&self.address).await
    }

    /// Creates a topic, waits until it is usable, and returns its id.
    pub(crate) async fn create_topic(
        &mut self,
        name: &str,
        partitions: i32,
        configs: &[(&str, &str)],
    ) -> Result<Uuid> {
        let config = |(name, value): &(&str, &str)| CreatableTopicConfig {
            name: (*name).into(),
            value: Some((*value).into()),
        };
        let topic = CreatableTopic {
            name: name.into(),
            num_partitions: partitions,
            replication_factor: 1,
            configs: configs.iter().map(config).collect(),
            ..Default::default()
        };
        let request = CreateTopicsRequest { topics: vec![topic], ..Default::default() };
        let response = self.kafka.call(7, &request).await?;
        let created = response.topics.first().context("a topic")?;
        if !created.error_code.is_none() {
            bail!("{created:?}");
        }
        self.wait_until_ready(name, partitions).await?;
        self.ids.register_topic(created.topic_id, name);
        Ok(created.topic_id)
    }

    /// Waits until every partition of a topic serves requests.
    pub(crate) async fn wait_until_ready(&mut self, name: &str, partitions: i32) -> Result<()> {
        let entry =
            |partition_index| ListOffsetsPartition { partition_index, timestamp: -1, ..Default::default() };
        let topic_query =
            ListOffsetsTopic { name: name.into(), partitions: (0..partitions).map(entry).collect() };
        let request = ListOffsetsRequest { replica_id: -1, topics: vec![topic_query], ..Default::default() };
        let deadline = Instant::now() + VISIBLE_TIMEOUT;
        loop {
            let metadata = self.kafka.call(12, &metadata_request(name, false)).await?;
            let offsets = self.kafka.call(9, &request).await?;
            let known = metadata.topics.iter().all(|topic| topic.error_code.is_none());
            let mut results = offsets.topics.iter().flat_map(|topic| &topic.partitions);
            if known && results.all(|response| response.error_code.is_none()) {
                return Ok(());
            }
            if Instant::now() > deadline {
                bail!("{}: topic {name} is not there: {metadata:?}", self.name);
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Waits until a deleted topic is no longer visible.
    pub(crate) async fn wait_until_deleted(&mut self, name: &str) -> Result<()> {
        let deadline = Instant::now() + VISIBLE_TIMEOUT;
        loop {
            let metadata = self.kafka.call(12, &metadata_request(name, false)).await?;
            if metadata.topics.iter().all(|topic| !topic.error_code.is_none()) {
                return Ok(());
            }
            if Instant::now() > deadline {
                bail!("{}: topic {name} is still there", self.name);
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Records batch headers for comparison, and whether they match the batches' contents.
    pub(crate) fn record_batches(&mut self, case: &str, records: Option<&Bytes>) {
        let mut rest = records.cloned().unwrap_or_default();
        let mut rows = Vec::new();
        while !rest.is_empty() {
            let Ok(Some(batch)) = Batch::split_first(&mut rest) else {
                rows.push(("and then".to_owned(), "a part of a batch".to_owned()));
                break;
            };
            let header = batch.header();
            let length = format!("length {}", header.batch_length);
            let kind = match batch.marker() {
                Some(marker) => {
                    rows.push((format!("marker at {}", header.base_offset), length));
                    format!("commits {}", marker.commits)
                }
                None => length,
            };
            let outcome = format!(
                "{kind} attributes {} epoch {} last delta {} count {} sequence {}@{} checksum {}",
                header.attributes,
                header.leader_epoch,
                header.last_offset_delta,
                header.record_count,
                header.base_sequence,
                header.producer_epoch,
                batch.crc_ok(),
            );
            rows.push((format!("batch at {}", header.base_offset), outcome));
        }
        self.record(case, rows);
    }
}

/// Repeats `attempt` until it returns a value.
pub(crate) async fn poll_until<T>(
    condition: &str,
    mut attempt: impl AsyncFnMut() -> Result<Option<T>>,
) -> Result<T> {
    let deadline = Instant::now() + VISIBLE_TIMEOUT;
    loop {
        if let Some(value) = attempt().await? {
            return Ok(value);
        }
        if Instant::now() > deadline {
            bail!("timed out waiting until {condition}");
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

fn connection_field(outcome: String) -> Fields {
    [("connection".to_owned(), outcome)].into()
}

/// Formats a transcript for reading.
pub(crate) fn format_transcript(transcript: &[Entry]) -> String {
    let mut text = String::new();
    for entry in transcript {
        text.push_str(&entry.label);
        text.push('\n');
        for (field, value) in &entry.fields {
            text.push_str(&format!("    {field} = {value}\n"));
        }
    }
    text
}

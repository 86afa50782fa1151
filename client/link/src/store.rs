//! Reads and writes the state topic. The state in memory changes only by reading, so all processes see changes in one order.

use crate::error::{LinkError, OnSide as _, only};
use cairn_client::{
    AdminError, AppendError, Client, Consumer, NewTopic, OffsetAt, Producer, Record, StartAt,
    single_record::next_run,
};
use cairn_link_state::{Change, State, state_topic};
use cairn_mirror::Side;
use parking_lot::Mutex;
use std::time::Duration;
use tokio::{
    sync::{Mutex as AsyncMutex, OnceCell},
    time::Instant,
};

/// Small segments let compaction keep the topic short, because every command reads all of it.
const SETTINGS: [(&str, &str); 7] = [
    ("cleanup.policy", "compact"),
    ("deletion.protection", "true"),
    ("durability", "fsync"),
    ("max.message.bytes", "8388608"),
    ("min.compaction.lag.ms", "0"),
    ("segment.bytes", "1048576"),
    ("unclean.leader.election.enable", "false"),
];
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);
const READ_BUFFER_BYTES: usize = 1 << 20;

pub(crate) struct Store {
    link: String,
    topic: String,
    client: Client,
    /// The cluster that errors name. A revert keeps a state of its own on the source.
    side: Side,
    state: Mutex<State>,
    /// Is at the end of `state`. Without a consumer, the next refresh reads the whole topic.
    reader: AsyncMutex<Option<Consumer>>,
    producer: OnceCell<Producer>,
    /// Keeps this process's updates from conflicting with each other.
    updating: AsyncMutex<()>,
}

impl Store {
    pub(crate) fn new(link: &str, client: Client, side: Side) -> Self {
        Self {
            link: link.to_owned(),
            topic: state_topic(link),
            client,
            side,
            state: Mutex::default(),
            reader: AsyncMutex::new(None),
            producer: OnceCell::new(),
            updating: AsyncMutex::new(()),
        }
    }

    /// Looks at the state as of the last refresh.
    pub(crate) fn with<T>(&self, look: impl FnOnce(&State) -> T) -> T {
        look(&self.state.lock())
    }

    /// Creates the state topic, unless it exists.
    pub(crate) async fn create(&self) -> Result<(), LinkError> {
        self.create_as(NewTopic::named(&self.topic)).await
    }

    /// Fails if [`create`](Self::create) would fail. Changes nothing.
    pub(crate) async fn check_creation(&self) -> Result<(), LinkError> {
        self.create_as(NewTopic::named(&self.topic).validate_only()).await
    }

    async fn create_as(&self, new: NewTopic) -> Result<(), LinkError> {
        let new = new.partitions(1);
        let new = SETTINGS.iter().fold(new, |new, (key, value)| new.config(*key, *value));
        match Box::pin(self.client.admin().create_topic(new)).await {
            Ok(_) | Err(AdminError::TopicExists { .. }) => Ok(()),
            Err(error) => Err(error).on(self.side),
        }
    }

    /// Reads every change that was acknowledged before this call.
    pub(crate) async fn refresh(&self) -> Result<(), LinkError> {
        let end = self.end().await?;
        Box::pin(self.read_to(end)).await
    }

    async fn end(&self) -> Result<i64, LinkError> {
        let admin = self.client.admin();
        let ends = match Box::pin(admin.list_offsets(&self.topic, &[0], OffsetAt::Latest)).await {
            Err(AdminError::UnknownTopic { .. }) => return Err(LinkError::UnknownLink(self.link.clone())),
            ends => ends.on(self.side)?,
        };
        Ok(only(ends, self.side)?.offset.unwrap_or(0))
    }

    async fn read_to(&self, end: i64) -> Result<(), LinkError> {
        let mut reader = self.reader.lock().await;
        let Some(consumer) = reader.as_mut() else {
            let builder = self.client.consumer().assign(&self.topic, [0]).from(StartAt::Beginning);
            let mut consumer = builder.buffer_bytes(READ_BUFFER_BYTES).build().await.on(self.side)?;
            let loaded = Mutex::default();
            self.read(&mut consumer, end, &loaded).await?;
            *self.state.lock() = loaded.into_inner();
            *reader = Some(consumer);
            return Ok(());
        };
        let result = self.read(consumer, end, &self.state).await;
        if result.is_err() {
            *reader = None;
        }
        result
    }

    async fn read(&self, consumer: &mut Consumer, end: i64, state: &Mutex<State>) -> Result<(), LinkError> {
        while consumer.position(&self.topic, 0) < Some(end) {
            for record in next_run(consumer).await.on(self.side)? {
                let record = record.on(self.side)?;
                let key = record.key.as_deref().unwrap_or_default();
                let applied = state.lock().apply_record(key, record.value.as_deref());
                applied.map_err(|error| {
                    let reason = format!("cannot read offset {} of {}: {error}", record.offset, self.topic);
                    LinkError::rejected(self.side, reason)
                })?;
            }
        }
        Ok(())
    }

    /// Stores changes in their order, and reads them back. After a failure, some of them may be stored.
    pub(crate) async fn write(&self, changes: Vec<Change>) -> Result<(), LinkError> {
        if changes.is_empty() {
            return Ok(());
        }
        let end = Box::pin(self.send(changes)).await?;
        Box::pin(self.read_to(end)).await
    }

    /// Stores all changes that `decide` returns for the current state, or none, and reads them back. The append is conditional,
    /// so `decide` runs again if another process has written meanwhile.
    pub(crate) async fn update(
        &self,
        decide: impl Fn(&State) -> Result<Vec<Change>, LinkError>,
    ) -> Result<(), LinkError> {
        let _updating = self.updating.lock().await;
        let deadline = Instant::now() + WRITE_TIMEOUT;
        loop {
            let end = self.end().await?;
            Box::pin(self.read_to(end)).await?;
            let changes = self.with(&decide)?;
            if changes.is_empty() {
                return Ok(());
            }
            let records = changes.into_iter().map(|change| self.record(change));
            let mut append = self.client.append_at(end, records).timeout(WRITE_TIMEOUT);
            match Box::pin(append.send()).await {
                Ok(delivered) => return Box::pin(self.read_to(only(delivered, self.side)?.offset + 1)).await,
                Err(AppendError::Conflict { .. }) if Instant::now() < deadline => {}
                Err(AppendError::Failed(error)) => return Err(error).on(self.side),
                Err(error) => {
                    return Err(LinkError::unavailable(self.side, format!("{}: {error}", self.topic)));
                }
            }
        }
    }

    fn record(&self, change: Change) -> Record {
        let record = Record::to(self.topic.as_str()).partition(0);
        let record = match change.value() {
            Some(value) => record.value(value),
            None => record.null_value(),
        };
        record.key(change.key)
    }

    /// Returns the offset after the last change.
    async fn send(&self, changes: Vec<Change>) -> Result<i64, LinkError> {
        let build = || self.client.producer().delivery_timeout(WRITE_TIMEOUT).build();
        let producer = self.producer.get_or_try_init(build).await.on(self.side)?;
        let mut deliveries = Vec::new();
        for change in changes {
            deliveries.push(producer.send(self.record(change)).await.on(self.side)?);
        }
        let mut end = 0;
        for delivery in deliveries {
            end = delivery.await.on(self.side)?.offset + 1;
        }
        Ok(end)
    }
}

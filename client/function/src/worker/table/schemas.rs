//! Looks up the registered schema that a record names, and decides whether a failure belongs to the record or to the table.

use super::{input::Input, task::Task};
use crate::worker::failure::Failure;
use cairn_client::{AdminError, OffsetAt, SchemaError, SchemaRegistry, SchemaVersion};
use cairn_proto::{
    record::schema_id::{Part, SchemaId},
    schemas::code,
};
use cairn_sandbox::schemas::{fetch, parse};
use cairn_schema::Schema;
use std::{sync::Arc, time::Duration};
use tokio::{
    task::block_in_place,
    time::{Instant, sleep},
};

/// How long a link may take to import the schema of a record that it has copied. By default, it imports every 30 s.
const IMPORT_WAIT: Duration = Duration::from_secs(60);
const IMPORT_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The inner error becomes the row's `_error`. An outage, or a missing permission for a value's schema, is the outer error,
/// and the table retries.
type Lookup = Result<Result<Arc<Schema>, String>, Failure>;

/// Waits for the schemas of a link's copy, which can arrive after their records.
#[derive(Debug, Default)]
pub(super) struct Imports {
    /// The ends of the partitions before the last wait that failed. The records before them get no further wait, so unknown ids
    /// cannot stop the table.
    waited_ends: Vec<i64>,
}

impl Imports {
    /// Looks up the schema of a part of the record at `offset`.
    pub(super) async fn look_up(
        &mut self,
        task: &Task<'_>,
        input: &Input,
        partition: u32,
        offset: i64,
        part: Part,
        id: SchemaId,
    ) -> Lookup {
        let registry = task.shared.client.schemas();
        let mut schema = Box::pin(look_up(&registry, task.input(), part, id)).await?;
        let has_waited = self.waited_ends.get(partition as usize).is_some_and(|end| offset < *end);
        // A binary key can start like an id by chance, and a key that stays bytes is no error.
        if schema.is_ok() || part == Part::Key || has_waited || !Box::pin(is_copy(task, input)).await? {
            return Ok(schema);
        }
        let ends = input.offsets(task, OffsetAt::Latest).await?;
        let deadline = Instant::now() + IMPORT_WAIT;
        while schema.is_err() && Instant::now() < deadline {
            sleep(IMPORT_POLL_INTERVAL).await;
            schema = Box::pin(look_up(&registry, task.input(), part, id)).await?;
        }
        if schema.is_err() {
            self.waited_ends = ends;
        }
        Ok(schema)
    }
}

/// Whether a link still writes the input.
async fn is_copy(task: &Task<'_>, input: &Input) -> Result<bool, Failure> {
    match task.shared.client.admin().linked_topics().await {
        Ok(topics) => Ok(topics.iter().any(|topic| topic.topic_id == input.topic_id && !topic.is_promoted)),
        Err(AdminError::Rejected { retryable: false, .. }) => Ok(false),
        Err(error) => Err(Failure::cannot("list the linked topics", &error)),
    }
}

async fn look_up(registry: &SchemaRegistry, topic: &str, part: Part, id: SchemaId) -> Lookup {
    let subject = part.subject(topic);
    let found = async {
        // A key from Kafka's `LongSerializer` starts like an id, and another topic's schema could give two such keys the same JSON.
        if part == Part::Key && matches!(id, SchemaId::Number(_)) {
            Box::pin(registry.resolve(&subject, None)).await?;
        }
        fetch(registry, id, &subject).await
    };
    let error = match found.await {
        Ok(resolved) => return Ok(block_in_place(|| parse(resolved)).map(Arc::new)),
        // These codes mean not found, and an invalid schema, version or subject.
        Err(SchemaError::Rejected { code: 40400..40500 | 42201 | 42202 | 42208, message }) => {
            return Ok(Err(message));
        }
        Err(error) => error,
    };
    if error.code() == Some(code::DENIED) && (part == Part::Key || is_foreign(registry, &subject, id).await) {
        return Ok(Err(error.to_string()));
    }
    Err(Failure::cannot("use the schema registry", &error))
}

/// Whether the topic has its own subject, and `id` is not among that subject's versions. Any producer can name a schema that the
/// worker may not read, and that must not stop the table.
async fn is_foreign(registry: &SchemaRegistry, subject: &str, id: SchemaId) -> bool {
    let is_named = |version: &SchemaVersion| match id {
        SchemaId::Number(id) => version.id == id,
        SchemaId::Guid(guid) => version.guid == Some(guid.to_string()),
    };
    Box::pin(registry.versions(subject, true)).await.is_ok_and(|versions| !versions.iter().any(is_named))
}

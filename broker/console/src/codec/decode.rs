//! Decodes a page of records within a budget of time and memory.

use super::{Source, run};
use crate::{
    Backend,
    body::RECORDS_BYTES_MAX,
    caller::{Caller, GATHER_TIMEOUT},
    problem::{Problem, Result},
};
use bytes::Bytes;
use cairn_proto::{
    record::schema_id::{Framed, Part, SchemaId},
    v1::StoredRecord,
};
use cairn_schema::{Format, Schema};
use parking_lot::Mutex;
use std::{borrow::Cow, collections::BTreeMap, sync::Arc, time::Duration};

/// The JSON of a page may have this many times the page's size limit.
const EXPANSION_MAX: usize = 4;
const PAGE_TIMEOUT: Duration = Duration::from_secs(4);
/// Long enough for a schema that this broker has cached.
const OUTAGE_TIMEOUT: Duration = Duration::from_millis(100);

/// A schema as a key or a value names it. The part's subject selects the context of an id.
type Named = (Part, SchemaId);

/// The outcome for a key or value that names a schema.
#[derive(Clone)]
pub(crate) struct Decoded {
    pub(crate) id: SchemaId,
    /// The error is the reason to show.
    pub(crate) result: Result<Document, String>,
}

#[derive(Clone)]
pub(crate) struct Document {
    pub(crate) format: Format,
    /// The Protobuf message type.
    pub(crate) message: Option<String>,
    pub(crate) json: String,
}

/// The outcomes for a record's key and value.
pub(crate) type DecodedRecord = [Option<Decoded>; 2];

/// Decodes for one response. It remembers failed lookups, so a stream needs a new one for each event.
pub(crate) struct Decoder {
    caller: Caller,
    topic: String,
    failures: Mutex<BTreeMap<Named, Problem>>,
}

/// The state of one call of [`Decoder::decode`].
struct Page {
    records: Vec<DecodedRecord>,
    bytes_left: usize,
    deadline: Duration,
    backend: Arc<dyn Backend>,
}

impl Decoder {
    pub(crate) fn new(caller: Caller, topic: &str) -> Self {
        Self { caller, topic: topic.into(), failures: Mutex::default() }
    }

    /// Returns a failure to fetch a schema that a later request may not have.
    pub(crate) fn outage(&self) -> Option<Problem> {
        self.failures.lock().values().find(|problem| problem.retryable).cloned()
    }

    /// Decodes a page that was read with the size limit `page_bytes`. Returns `None` if the page exceeds its budget, and the
    /// caller must then read fewer records. A single record always fits.
    pub(crate) async fn decode(
        &self,
        records: Vec<&StoredRecord>,
        page_bytes: usize,
    ) -> Result<Option<Vec<DecodedRecord>>> {
        let mut page = Page {
            records: records.iter().map(|_| DecodedRecord::default()).collect(),
            bytes_left: page_bytes * EXPANSION_MAX,
            deadline: self.caller.backend.elapsed() + PAGE_TIMEOUT,
            backend: Arc::clone(&self.caller.backend),
        };
        for ((part, id), bodies) in group_by_id(&records) {
            let source = self.fetch(part, id).await;
            let fill = move || page.fill(id, &source.and_then(|source| source.parse()), bodies);
            let Some(filled) = run(&self.caller, fill).await? else { return Ok(None) };
            page = filled;
        }
        Ok(Some(page.records))
    }

    async fn fetch(&self, part: Part, id: SchemaId) -> Result<Source> {
        if let Some(problem) = self.failures.lock().get(&(part, id)) {
            return Err(problem.clone());
        }
        let timeout = if self.outage().is_some() { OUTAGE_TIMEOUT } else { GATHER_TIMEOUT };
        let source = Source::fetch(&self.caller, id, part.subject(&self.topic), timeout).await;
        source.inspect_err(|problem| drop(self.failures.lock().insert((part, id), problem.clone())))
    }
}

/// Lists the bodies for each schema id, with their indexes among all keys and values. No schema has the id 0, which every
/// small 64-bit integer seems to start with.
fn group_by_id(records: &[&StoredRecord]) -> BTreeMap<Named, Vec<(usize, Bytes)>> {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    let parts = records.iter().flat_map(|record| {
        [(Part::Key, &record.key, &record.headers), (Part::Value, &record.value, &record.headers)]
    });
    for (index, (part, payload, headers)) in parts.enumerate() {
        let header = headers
            .iter()
            .rfind(|header| header.key == part.header())
            .and_then(|header| header.value.as_deref());
        if let Some(payload) = payload
            && let Some(framed) = Framed::parse(header, payload)
            && !matches!(framed.id, SchemaId::Number(..=0))
        {
            let body = match framed.body() {
                Cow::Borrowed(body) => payload.slice_ref(body),
                Cow::Owned(body) => Bytes::from(body),
            };
            groups.entry((part, framed.id)).or_default().push((index, body));
        }
    }
    groups
}

impl Page {
    fn fill(mut self, id: SchemaId, schema: &Result<Schema>, bodies: Vec<(usize, Bytes)>) -> Option<Self> {
        for (index, body) in bodies {
            if self.records.len() > 1 && (self.bytes_left == 0 || self.backend.elapsed() > self.deadline) {
                return None;
            }
            let result = schema.as_ref().map_err(|problem| problem.detail.clone()).and_then(|schema| {
                let json = schema.decode(&body, RECORDS_BYTES_MAX).map_err(|error| error.to_string())?;
                Ok(Document { format: schema.format(), message: schema.message_name(&body), json })
            });
            let size =
                |document: &Document| document.json.len() + document.message.as_ref().map_or(0, String::len);
            self.bytes_left = self.bytes_left.saturating_sub(result.as_ref().map_or_else(String::len, size));
            if let Some(slot) = self.records.as_flattened_mut().get_mut(index) {
                *slot = Some(Decoded { id, result });
            }
        }
        Some(self)
    }
}

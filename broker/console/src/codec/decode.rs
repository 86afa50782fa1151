//! Decodes a page of records within a budget of time and memory.

use super::{Source, run};
use crate::{
    Backend,
    body::RECORDS_BYTES_MAX,
    caller::{Caller, GATHER_TIMEOUT},
    problem::{Problem, Result},
};
use bytes::Bytes;
use cairn_proto::v1::StoredRecord;
use cairn_schema::{Format, Schema, wire};
use parking_lot::Mutex;
use std::{collections::BTreeMap, sync::Arc, time::Duration};

/// The JSON of a page may have this many times the page's size limit.
const EXPANSION_MAX: usize = 4;
const PAGE_TIMEOUT: Duration = Duration::from_secs(4);
/// Long enough for a schema that this broker has cached.
const OUTAGE_TIMEOUT: Duration = Duration::from_millis(100);

/// The outcome for a key or value that starts with a schema id.
pub(crate) struct Decoded {
    pub(crate) id: i32,
    /// The error is the reason to show.
    pub(crate) result: Result<Document, String>,
}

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
    failures: Mutex<BTreeMap<i32, Problem>>,
}

/// The state of one call of [`Decoder::decode`].
struct Page {
    records: Vec<DecodedRecord>,
    bytes_left: usize,
    deadline: Duration,
    backend: Arc<dyn Backend>,
}

impl Decoder {
    pub(crate) fn new(caller: Caller) -> Self {
        Self { caller, failures: Mutex::default() }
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
        for (id, bodies) in group_by_id(&records) {
            let source = self.fetch(id).await;
            let fill = move || page.fill(id, &source.and_then(|source| source.parse()), bodies);
            let Some(filled) = run(&self.caller, fill).await? else { return Ok(None) };
            page = filled;
        }
        Ok(Some(page.records))
    }

    async fn fetch(&self, id: i32) -> Result<Source> {
        if let Some(problem) = self.failures.lock().get(&id) {
            return Err(problem.clone());
        }
        let timeout = if self.outage().is_some() { OUTAGE_TIMEOUT } else { GATHER_TIMEOUT };
        let source = Source::fetch(&self.caller, id, timeout).await;
        source.inspect_err(|problem| drop(self.failures.lock().insert(id, problem.clone())))
    }
}

/// Lists the bodies for each schema id, with their indexes among all keys and values. No schema has the id 0, which every
/// small 64-bit integer seems to start with.
fn group_by_id(records: &[&StoredRecord]) -> BTreeMap<i32, Vec<(usize, Bytes)>> {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for (index, payload) in records.iter().flat_map(|record| [&record.key, &record.value]).enumerate() {
        if let Some(payload) = payload
            && let Ok((id @ 1.., body)) = wire::split(payload)
        {
            groups.entry(id).or_default().push((index, payload.slice_ref(body)));
        }
    }
    groups
}

impl Page {
    fn fill(mut self, id: i32, schema: &Result<Schema>, bodies: Vec<(usize, Bytes)>) -> Option<Self> {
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

//! Caches the schemas that records name, for deserializers and `cairn consume`. Concurrent lookups of one id share a request.

use super::{error::TypedError, resolver};
use crate::{ResolvedSchema, SchemaError, SchemaRegistry, clock};
use cairn_proto::record::schema_id::{Part, SchemaId};
use cairn_schema::{Format, Schema};
use parking_lot::Mutex;
use std::{
    collections::HashMap,
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::sync::OnceCell;

/// Binary data without a schema can appear to name any number of ids.
pub(super) const ENTRIES_MAX: usize = 1024;
/// How long a rejected lookup is cached. A mirror can deliver a schema after its records.
pub(super) const FAILURE_LIFETIME: Duration = Duration::from_secs(1);

/// A registered schema that can convert records.
#[derive(Debug)]
pub struct Parsed {
    /// The id that records carry.
    pub id: i32,
    /// The schema with its references.
    pub schema: Schema,
}

impl Parsed {
    pub(super) fn new(resolved: ResolvedSchema) -> Result<Self, TypedError> {
        let id = resolved.id;
        let schema = resolver::parse(resolved).map_err(|reason| TypedError::UnusableSchema { id, reason })?;
        Ok(Self { id, schema })
    }

    /// Fails if the schema has another format.
    pub fn check_format(&self, expected: Format) -> Result<(), TypedError> {
        let found = self.schema.format();
        if found == expected {
            return Ok(());
        }
        Err(TypedError::UnusableSchema {
            id: self.id,
            reason: format!("its type is {found}, not {expected}"),
        })
    }
}

type Lookup = Result<Arc<Parsed>, TypedError>;
/// Empty until the registry has responded. Then it has the result and the time of the response.
type Entry = OnceCell<(Lookup, Instant)>;
/// The topic's subject selects the context of an id.
type Key = (Arc<str>, Part, SchemaId);

/// The results of recent lookups.
#[derive(Debug, Default)]
pub struct SchemaCache(Mutex<HashMap<Key, Arc<Entry>>>);

impl SchemaCache {
    /// Returns the schema that a key or value in `topic` names.
    pub async fn get(&self, registry: &SchemaRegistry, topic: &Arc<str>, part: Part, id: SchemaId) -> Lookup {
        let fetch = async move { resolver::fetch(registry, id, &part.subject(topic)).await };
        self.get_or_fetch((Arc::clone(topic), part, id), fetch).await
    }

    pub(super) async fn get_or_fetch(
        &self,
        key: Key,
        fetch: impl Future<Output = Result<ResolvedSchema, SchemaError>>,
    ) -> Lookup {
        let id = key.2;
        let entry = self.entry(key);
        let lookup = entry.get_or_init(|| async move {
            let lookup = match fetch.await {
                Ok(resolved) => Parsed::new(resolved).map(Arc::new),
                Err(error) if error.is_not_found() => {
                    Err(TypedError::UnknownSchema { id: id.to_string(), reason: error.to_string() })
                }
                Err(error) => Err(error.into()),
            };
            (lookup, clock::now())
        });
        lookup.await.0.clone()
    }

    fn entry(&self, key: Key) -> Arc<Entry> {
        let mut entries = self.0.lock();
        if let Some(entry) = entries.get(&key).filter(|entry| is_current(entry)) {
            return Arc::clone(entry);
        }
        if entries.len() >= ENTRIES_MAX {
            // Failures go first, so that records with random ids do not evict the schemas in use.
            entries.retain(|_, entry| entry.get().is_none_or(|(lookup, _)| lookup.is_ok()));
        }
        if entries.len() >= ENTRIES_MAX {
            entries.extract_if(|_, _| true).next();
        }
        let entry = Arc::default();
        entries.insert(key, Arc::clone(&entry));
        entry
    }

    #[cfg(test)]
    #[cfg(all(feature = "avro", feature = "json-schema", feature = "protobuf"))]
    pub(super) fn len(&self) -> usize {
        self.0.lock().len()
    }
}

fn is_current(entry: &Entry) -> bool {
    match entry.get() {
        // An id's schema never changes.
        None | Some((Ok(_) | Err(TypedError::UnusableSchema { .. }), _)) => true,
        // Only the callers that waited for the request get this error.
        Some((Err(TypedError::Registry(SchemaError::Request(_))), _)) => false,
        Some((Err(_), time)) => clock::now().duration_since(*time) < FAILURE_LIFETIME,
    }
}

//! Checks the schema ids in one batch against the ids that are registered for its topic. Does no I/O.

use crate::SchemaViolation;
use std::sync::Arc;

/// Maximum number of records listed in a violation.
const RECORDS_LISTED_MAX: usize = 1000;

/// Which parts of a topic's records need a registered schema.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SchemaRules {
    pub(crate) topic: Arc<str>,
    pub(crate) keys: bool,
    pub(crate) values: bool,
}

/// The ids of a topic's two subjects, each in ascending order.
#[derive(Debug, Default)]
pub(crate) struct RegisteredIds {
    pub(crate) keys: Vec<i32>,
    pub(crate) values: Vec<i32>,
    /// The number of the lookup that returned them. Lookups count from 1.
    pub(crate) lookup: u64,
}

/// The check of one batch. Call [`Self::record`] for each record, in order.
pub(crate) struct SchemaCheck<'a> {
    rules: &'a SchemaRules,
    ids: &'a RegisteredIds,
    pub(crate) violation: Option<SchemaViolation>,
    /// Whether newer ids could change the result.
    pub(crate) has_unknown_id: bool,
}

impl<'a> SchemaCheck<'a> {
    pub(crate) fn new(rules: &'a SchemaRules, ids: &'a RegisteredIds) -> Self {
        Self { rules, ids, violation: None, has_unknown_id: false }
    }

    /// Checks one record. A null key or value passes.
    #[inline]
    pub(crate) fn record(&mut self, index: i32, key: Option<&[u8]>, value: Option<&[u8]>) {
        if let Some(key) = key.filter(|key| self.rules.keys && !is_registered(key, &self.ids.keys)) {
            self.add_violation(index, "key", key);
        } else if let Some(value) =
            value.filter(|value| self.rules.values && !is_registered(value, &self.ids.values))
        {
            self.add_violation(index, "value", value);
        }
    }

    #[cold]
    fn add_violation(&mut self, index: i32, part: &'static str, payload: &[u8]) {
        let id = schema_id(payload);
        let topic = &self.rules.topic;
        self.has_unknown_id |= id.is_some();
        let first = || SchemaViolation { topic: Arc::clone(topic), records: Vec::new(), part, id };
        let records = &mut self.violation.get_or_insert_with(first).records;
        if records.len() < RECORDS_LISTED_MAX {
            records.push(index);
        }
    }
}

#[inline]
fn is_registered(payload: &[u8], ids: &[i32]) -> bool {
    schema_id(payload).is_some_and(|id| ids.binary_search(&id).is_ok())
}

#[inline]
fn schema_id(payload: &[u8]) -> Option<i32> {
    let [0, id @ ..] = *payload.first_chunk::<5>()? else { return None };
    Some(i32::from_be_bytes(id))
}

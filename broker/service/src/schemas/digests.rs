//! Caches the digests of stored schemas, so that a request parses only the versions that may match it. Does no I/O.
//!
//! Snapshots share their schemas and never modify one, so a schema's address identifies it. Ids and version numbers do not: an
//! external registry or a new topic can reuse them. Each entry holds weak references, which prevent the reuse of its addresses.
//! Entries of dropped schemas are removed whenever the cache has doubled, so the registry's size bounds it.

use cairn_coordinator::schemas::Schema;
use cairn_schema::{Digest, Form};
use parking_lot::Mutex;
use std::{
    collections::HashMap,
    sync::{Arc, Weak},
};

/// The digests that this broker has computed as the registry's leader.
#[derive(Default)]
pub(super) struct Digests(Mutex<Entries>);

#[derive(Default)]
struct Entries {
    by_address: HashMap<(usize, Form), Entry>,
    /// The number of entries after the last removal of unused ones.
    live_count: usize,
}

struct Entry {
    schema: Weak<Schema>,
    /// The direct and indirect references that the schema was parsed with.
    referenced: Vec<Weak<Schema>>,
    /// `None` if the schema is invalid.
    digest: Option<Digest>,
}

impl Digests {
    /// Returns the digest of `schema` with these references, or `None` if it is invalid. `compute` runs without the lock.
    pub(super) fn get_or_compute(
        &self,
        schema: &Arc<Schema>,
        referenced: &[&Arc<Schema>],
        form: Form,
        compute: impl FnOnce() -> Option<Digest>,
    ) -> Option<Digest> {
        let key = (Arc::as_ptr(schema).addr(), form);
        if let Some(entry) = self.0.lock().by_address.get(&key)
            && entry.referenced.iter().map(Weak::as_ptr).eq(referenced.iter().copied().map(Arc::as_ptr))
        {
            return entry.digest;
        }
        let digest = compute();
        let referenced = referenced.iter().copied().map(Arc::downgrade).collect();
        let mut entries = self.0.lock();
        entries.by_address.insert(key, Entry { schema: Arc::downgrade(schema), referenced, digest });
        if entries.by_address.len() > 2 * entries.live_count {
            entries.by_address.retain(|_, entry| entry.schema.strong_count() > 0);
            entries.live_count = entries.by_address.len();
        }
        digest
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cairn_coordinator::schemas::Contract;

    fn schema() -> Arc<Schema> {
        let text = r#""int""#.into();
        Arc::new(Schema {
            format: "AVRO".into(),
            text,
            references: Vec::new(),
            contract: Contract::default(),
        })
    }

    #[test]
    fn schema_is_parsed_again_only_for_another_form_or_a_replaced_reference() {
        let digests = Digests::default();
        let stored = schema();
        let parses = |reference: &Arc<Schema>, form| {
            let mut count = 0;
            digests.get_or_compute(&stored, &[reference], form, || {
                count += 1;
                None
            });
            count
        };
        let reference = schema();
        let forms = [Form::Canonical, Form::Canonical, Form::Sorted, Form::Canonical];
        assert_eq!(forms.map(|form| parses(&reference, form)), [1, 0, 1, 0]);
        drop(reference);
        assert_eq!(parses(&schema(), Form::Canonical), 1);
    }

    #[test]
    fn entries_of_dropped_schemas_are_neither_used_nor_kept() {
        let digests = Digests::default();
        let mut parses = 0;
        for _ in 0..100 {
            digests.get_or_compute(&schema(), &[], Form::Canonical, || {
                parses += 1;
                None
            });
        }
        assert_eq!(parses, 100);
        assert!(digests.0.lock().by_address.len() <= 2);
    }
}

//! Stops a topic before it copies a record whose schema id names another schema in the target's registry.
//!
//! Any bytes that start with a zero look like an id. The mirror takes them for one if the topic's own subject has that id on the
//! source, or if the source's schema decodes the rest. Once a topic's keys or values have proved to be raw, only the first rule
//! applies to them, which also bounds the number of lookups. A GUID needs no check, because it is a hash of its schema.

use crate::{
    MirrorError,
    Side::{self, Source, Target},
    context::Context,
    error::{ClientError as _, Interruption},
};
use cairn_client::{ConsumedRecord, ResolvedSchema, SchemaError};
use cairn_proto::{
    record::schema_id::{Framed, Part, SchemaId},
    schemas::code,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use tokio::time::{Instant, timeout};

/// A slower registry fails only the topic, so that the others continue.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);
/// Decoding stops, and counts as a success, after this much JSON.
const DECODED_BYTES_MAX: usize = 64 << 10;

/// What is known about the keys or the values of one topic.
#[derive(Debug, Default)]
struct Known {
    /// One of them has started with a zero, but with no id.
    is_raw: bool,
    /// The ids of the topic's subject on the source, once they were needed.
    own_ids: Option<BTreeSet<i32>>,
    /// Ids of the source that the target lacks, or has for the same schema.
    harmless_ids: BTreeSet<i32>,
}

impl Known {
    fn is_settled(&self, id: i32) -> bool {
        let is_foreign = || self.own_ids.as_ref().is_some_and(|own| !own.contains(&id));
        self.harmless_ids.contains(&id) || (self.is_raw && is_foreign())
    }
}

/// Compares the two registries for the ids that records carry.
#[derive(Debug)]
pub(crate) struct SchemaCheck {
    is_enabled: bool,
    known: BTreeMap<(Arc<str>, Part), Known>,
    lifetime: Duration,
    expired_at: Instant,
}

impl SchemaCheck {
    pub(crate) fn new(context: &Context) -> Self {
        Self {
            is_enabled: !context.options.ignore_schema_ids,
            known: BTreeMap::new(),
            lifetime: context.options.refresh_interval,
            expired_at: Instant::now(),
        }
    }

    /// Forgets the registries' responses once per refresh interval, because either may have assigned more ids.
    pub(crate) fn expire(&mut self, now: Instant) {
        if now.duration_since(self.expired_at) >= self.lifetime {
            self.expired_at = now;
            self.known
                .values_mut()
                .for_each(|known| *known = Known { is_raw: known.is_raw, ..Known::default() });
        }
    }

    /// Returns the record if it needs a [`check`](Self::check). Sends no request.
    pub(crate) fn select(&self, record: &ConsumedRecord) -> Option<ConsumedRecord> {
        let needs_check = |part| self.unsettled_id(record, part).is_some();
        (self.is_enabled && (needs_check(Part::Key) || needs_check(Part::Value))).then(|| record.clone())
    }

    fn unsettled_id(&self, record: &ConsumedRecord, part: Part) -> Option<i32> {
        let SchemaId::Number(id) = with_frame(record, part, |framed| framed.id)? else { return None };
        let known = self.known.get(&(Arc::clone(&record.topic), part));
        known.is_none_or(|known| !known.is_settled(id)).then_some(id)
    }

    /// Fails if a consumer of `target_topic` could decode the record's key or value with another schema than on the source.
    pub(crate) async fn check(
        &mut self,
        context: &Context,
        record: &ConsumedRecord,
        target_topic: &str,
    ) -> Result<(), Interruption> {
        for part in [Part::Key, Part::Value] {
            let Some(id) = self.unsettled_id(record, part) else { continue };
            let known = self.known.entry((Arc::clone(&record.topic), part)).or_default();
            let subject = part.subject(&record.topic);
            let source = context.source.schemas();
            if known.own_ids.is_none() {
                let versions = look_up(Source, source.versions(&subject, true)).await?.unwrap_or_default();
                known.own_ids = Some(versions.iter().map(|version| version.id).collect());
            }
            if known.is_settled(id) {
                continue;
            }
            let Ok(original) = look_up(Source, source.schema_for(id, &subject)).await? else {
                known.is_raw = true;
                continue;
            };
            let target_subject = part.subject(target_topic);
            let target = context.target.schemas();
            let found = look_up(Target, target.schema_for(id, &target_subject)).await?;
            let is_denied = matches!(found, Err(code::DENIED));
            if !is_denied && found.ok().is_none_or(|found| definition(&found) == definition(&original)) {
                known.harmless_ids.insert(id);
            } else if known.own_ids.as_ref().is_some_and(|own| own.contains(&id))
                || decodes(original, record, part)
            {
                return Err(conflict(record, id, &target_subject, is_denied));
            } else {
                known.is_raw = true;
            }
        }
        Ok(())
    }
}

fn with_frame<T>(record: &ConsumedRecord, part: Part, read: impl FnOnce(Framed<'_>) -> T) -> Option<T> {
    let payload = if part == Part::Key { &record.key } else { &record.value };
    let payload = payload.as_deref()?;
    let header = record.headers.last(part.header()).and_then(|header| header.value);
    Framed::parse(header.as_deref(), payload).map(read)
}

/// Returns the result of a lookup, or the code with which the registry has rejected it.
async fn look_up<T>(
    side: Side,
    request: impl Future<Output = Result<T, SchemaError>>,
) -> Result<Result<T, u32>, Interruption> {
    let unavailable =
        |reason: &str| Interruption::Retry(format!("{side}: cannot look up a schema id: {reason}"));
    match timeout(LOOKUP_TIMEOUT, Box::pin(request)).await {
        Ok(Ok(found)) => Ok(Ok(found)),
        Ok(Err(SchemaError::Request(error))) => Err(error.on(side)),
        Ok(Err(error)) => match error.code() {
            Some(code) if code < code::STORE_FAILED => Ok(Err(code)),
            _ => Err(unavailable(&error.to_string())),
        },
        Err(_elapsed) => Err(unavailable("the registry does not respond")),
    }
}

/// Returns the formats and texts of a schema and of its dependencies. Subjects and version numbers do not affect decoding.
fn definition(resolved: &ResolvedSchema) -> (&str, &str, BTreeSet<&str>) {
    let dependencies = resolved.dependencies.iter().map(|version| &*version.schema.text);
    (&resolved.schema.format, &resolved.schema.text, dependencies.collect())
}

/// Returns true also if only a serializer could tell.
fn decodes(schema: ResolvedSchema, record: &ConsumedRecord, part: Part) -> bool {
    let Ok(schema) = cairn_sandbox::schemas::parse(schema) else { return true };
    with_frame(record, part, |framed| schema.decode_within(&framed.body(), DECODED_BYTES_MAX).is_ok())
        == Some(true)
}

fn conflict(record: &ConsumedRecord, id: i32, subject: &str, is_denied: bool) -> Interruption {
    let meaning = match is_denied {
        true => {
            "a schema that the mirror may not read; if that is the source's schema, allow the mirror to read its subject's topic, and otherwise"
        }
        false => "another schema, so consumers would misread the copy;",
    };
    let reason = format!(
        "partition {}, source offset {}: the record's schema id {id} names {meaning} import the source's schemas with their ids into a \
         context, and run `cairn schema config {subject} --alias :.CONTEXT:SUBJECT`; if consumers use the source's registry, add \
         --ignore-schema-ids",
        record.partition, record.offset
    );
    MirrorError::Rejected { side: Target, reason }.into()
}

//! Stops a topic before it copies a record whose schema id names another schema in the target's registry, or can later.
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
/// Responses are kept this many times as long as their lookups took. The copy waits for lookups, and a source may be distant and
/// have thousands of topics.
const LIFETIME_PER_LOOKUP_TIME: u32 = 20;
/// Decoding stops, and counts as a success, after this much JSON.
const DECODED_BYTES_MAX: usize = 64 << 10;

/// What is known about the keys or the values of one topic.
#[derive(Debug, Default)]
struct Known {
    /// One of them has started with a zero, but with no id.
    is_raw: bool,
    /// The ids of the topic's subject on the source, once they were needed.
    own_ids: Option<BTreeSet<i32>>,
    /// Ids of the source that the target has for the same schema, or neither has nor assigns.
    harmless_ids: BTreeSet<i32>,
}

impl Known {
    fn is_settled(&self, id: i32) -> bool {
        let is_foreign = || self.own_ids.as_ref().is_some_and(|own| !own.contains(&id));
        self.harmless_ids.contains(&id) || (self.is_raw && is_foreign())
    }
}

/// What an id of the source means on the target, if not the same schema.
#[derive(Clone, Copy, Debug)]
enum Conflict {
    OtherSchema,
    Denied,
    /// The target lacks the id, and would assign it to one of its own schemas.
    Unassigned,
}

/// Compares the two registries for the ids that records carry.
#[derive(Debug)]
pub(crate) struct SchemaCheck {
    is_enabled: bool,
    known: BTreeMap<(Arc<str>, Part), Known>,
    /// Whether the target's registry assigns ids, once that was needed.
    target_assigns_ids: Option<bool>,
    lifetime_min: Duration,
    /// The time spent on lookups since `expired_at`.
    lookup_time: Duration,
    expired_at: Instant,
}

impl SchemaCheck {
    pub(crate) fn new(context: &Context) -> Self {
        Self {
            is_enabled: !context.options.ignore_schema_ids,
            known: BTreeMap::new(),
            target_assigns_ids: None,
            lifetime_min: context.options.refresh_interval,
            lookup_time: Duration::ZERO,
            expired_at: Instant::now(),
        }
    }

    /// Forgets the registries' responses at most once per refresh interval, because either may have assigned more ids.
    pub(crate) fn expire(&mut self, now: Instant) {
        let lifetime = self.lifetime_min.max(self.lookup_time.saturating_mul(LIFETIME_PER_LOOKUP_TIME));
        if now.duration_since(self.expired_at) >= lifetime {
            self.expired_at = now;
            self.lookup_time = Duration::ZERO;
            self.target_assigns_ids = None;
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
            let started = Instant::now();
            self.check_part(context, record, part, target_topic).await?;
            self.lookup_time += started.elapsed();
        }
        Ok(())
    }

    async fn check_part(
        &mut self,
        context: &Context,
        record: &ConsumedRecord,
        part: Part,
        target_topic: &str,
    ) -> Result<(), Interruption> {
        let Some(id) = self.unsettled_id(record, part) else { return Ok(()) };
        let known = self.known.entry((Arc::clone(&record.topic), part)).or_default();
        let subject = part.subject(&record.topic);
        let source = context.source.schemas();
        if known.own_ids.is_none() {
            let versions = look_up(Source, source.versions(&subject, true)).await?.unwrap_or_default();
            known.own_ids = Some(versions.iter().map(|version| version.id).collect());
        }
        if known.is_settled(id) {
            return Ok(());
        }
        let Ok(original) = look_up(Source, source.schema_for(id, &subject)).await? else {
            known.is_raw = true;
            return Ok(());
        };
        let target_subject = part.subject(target_topic);
        let conflict = match look_up(Target, context.target.schemas().schema_for(id, &target_subject)).await?
        {
            Ok(found) => (definition(&found) != definition(&original)).then_some(Conflict::OtherSchema),
            Err(code::DENIED) => Some(Conflict::Denied),
            Err(_) => {
                if self.target_assigns_ids.is_none() {
                    self.target_assigns_ids = Some(target_assigns_ids(context).await?);
                }
                (self.target_assigns_ids == Some(true)).then_some(Conflict::Unassigned)
            }
        };
        let Some(conflict) = conflict else {
            known.harmless_ids.insert(id);
            return Ok(());
        };
        if known.own_ids.as_ref().is_some_and(|own| own.contains(&id)) || decodes(original, record, part) {
            return Err(rejection(record, id, &target_subject, conflict));
        }
        known.is_raw = true;
        Ok(())
    }
}

/// Returns whether the target has a registry of its own with any schema. A copy of another registry assigns no ids, and a record
/// may arrive there before its schema.
async fn target_assigns_ids(context: &Context) -> Result<bool, Interruption> {
    let target = context.target.schemas();
    if look_up(Target, target.settings(None)).await?.is_ok_and(|settings| settings.external) {
        return Ok(false);
    }
    // The list omits the subjects that the mirror may not read, but a denial shows that an id exists.
    Ok(matches!(look_up(Target, target.schema(1)).await?, Ok(_) | Err(code::DENIED))
        || look_up(Target, target.subjects(true)).await?.is_ok_and(|subjects| !subjects.is_empty()))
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

fn rejection(record: &ConsumedRecord, id: i32, subject: &str, conflict: Conflict) -> Interruption {
    let meaning = match conflict {
        Conflict::OtherSchema => "names another schema, so consumers would misread the copy;",
        Conflict::Denied => {
            "names a schema that the mirror may not read; if that is the source's schema, allow the mirror to describe its \
             subject's topic, and otherwise"
        }
        Conflict::Unassigned => {
            "is unknown, and consumers would misread the copy once the registry assigns it to another schema;"
        }
    };
    let reason = format!(
        "partition {}, source offset {}: the record's schema id {id} {meaning} import the source's schemas with their ids into a \
         context, and run `cairn schema config {subject} --alias :.CONTEXT:SUBJECT`; if consumers use the source's registry, add \
         --ignore-schema-ids",
        record.partition, record.offset
    );
    MirrorError::Rejected { side: Target, reason }.into()
}

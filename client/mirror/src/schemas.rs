//! Stops a topic before it copies a record whose schema id names another schema in the target's registry, or can later.
//!
//! Any bytes that start with a zero look like an id. The mirror takes them for one if the topic's own subject has that id on the
//! source, if either registry's schema decodes the rest, or if a denial keeps it from trying. A GUID needs no check, because it is
//! a hash of its schema.
//!
//! A record may precede its schema only if this mirror also copies the registry. Any other registry, even an empty one or a copy,
//! can get an unrelated schema with that id.

use crate::{
    MirrorError,
    Side::{self, Source, Target},
    context::Context,
    error::{ClientError as _, Interruption},
    options::SCHEMAS_TOPIC,
    target::Routes,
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
/// After this many ids that neither registry has, a topic's keys or values need a lookup only for ids that a registry lists. Random
/// bytes would otherwise need one each. The lists come second, because they are large and omit what the mirror may not read.
const UNKNOWN_IDS_MAX: usize = 16;
/// Decoding stops, and counts as a success, after this much JSON.
const DECODED_BYTES_MAX: usize = 64 << 10;

/// Why an id may mean something else on the target than to the record's producer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Conflict {
    OtherSchema,
    /// The mirror may not read this side's schema.
    Denied(Side),
    /// Only the source has the id.
    MissingOnTarget,
    /// Only the target has the id, so the producer may have used a third registry.
    MissingOnSource,
}

impl Conflict {
    /// Compares what each registry has for an id: a definition, or the code of its rejection.
    fn find<T: PartialEq>(
        source: Result<T, u32>,
        target: Result<T, u32>,
        copies_registry: bool,
    ) -> Option<Self> {
        match (source, target) {
            (Ok(original), Ok(found)) => (original != found).then_some(Self::OtherSchema),
            _ if copies_registry => None,
            (Err(code::DENIED), _) => Some(Self::Denied(Source)),
            (_, Err(code::DENIED)) => Some(Self::Denied(Target)),
            (Ok(_), Err(_)) => Some(Self::MissingOnTarget),
            (Err(_), Ok(_)) => Some(Self::MissingOnSource),
            (Err(_), Err(_)) => None,
        }
    }
}

/// Returns whether a schema decodes the bytes after an id.
type Decoder = Box<dyn Fn(&[u8]) -> bool + Send + Sync>;

/// An id with a conflict. Only raw bytes that resemble it may be copied.
struct Suspect {
    conflict: Conflict,
    /// Empty if no bytes can prove to be raw.
    decoders: Vec<Decoder>,
}

/// The result of looking up an id in both registries.
enum Comparison {
    /// Neither registry has the id.
    Unknown,
    Harmless,
    Suspect(Suspect),
}

/// What is known about the keys or the values of one topic.
#[derive(Default)]
struct Known {
    /// Ids without a conflict.
    harmless_ids: BTreeSet<i32>,
    /// How many of those neither registry has.
    unknown_ids: usize,
    suspects: BTreeMap<i32, Suspect>,
    /// For each suspect, the length of the last bytes that proved to be raw. Bytes of the same length are not decoded, because
    /// some in a series of fixed-width numbers would decode by chance. This describes the topic, so it does not expire.
    raw_lengths: BTreeMap<i32, usize>,
}

impl Known {
    fn record(&mut self, id: i32, comparison: Comparison) {
        self.unknown_ids += usize::from(matches!(comparison, Comparison::Unknown));
        if let Comparison::Suspect(suspect) = comparison {
            self.suspects.insert(id, suspect);
        } else {
            self.harmless_ids.insert(id);
        }
    }

    fn needs_listing(&self) -> bool {
        self.unknown_ids >= UNKNOWN_IDS_MAX
    }

    /// Returns whether this many bytes after `id` may be copied without a lookup and without decoding.
    fn is_settled(&self, id: i32, length: usize, listed_ids: Option<&BTreeSet<i32>>) -> bool {
        match self.suspects.get(&id) {
            Some(suspect) => !suspect.decoders.is_empty() && self.raw_lengths.get(&id) == Some(&length),
            None => {
                self.harmless_ids.contains(&id)
                    || (self.needs_listing() && listed_ids.is_some_and(|listed| !listed.contains(&id)))
            }
        }
    }

    /// Fails unless `id` is harmless or `body` is raw. A failure drops the suspect, so that a retry asks the registries again.
    fn admit(&mut self, id: i32, body: &[u8]) -> Result<(), Conflict> {
        let Some(Suspect { conflict, decoders }) = self.suspects.get(&id) else { return Ok(()) };
        let conflict = *conflict;
        let is_raw = !decoders.is_empty()
            && (self.raw_lengths.get(&id) == Some(&body.len())
                || !decoders.iter().any(|decodes| decodes(body)));
        if !is_raw {
            self.suspects.remove(&id);
            return Err(conflict);
        }
        self.raw_lengths.insert(id, body.len());
        Ok(())
    }

    fn expire(&mut self) {
        self.harmless_ids.clear();
        self.unknown_ids = 0;
        self.suspects.clear();
    }
}

/// Compares the two registries for the ids that records carry.
pub(crate) struct SchemaCheck {
    is_enabled: bool,
    known: BTreeMap<(Arc<str>, Part), Known>,
    /// The ids that either registry lists, once they were needed.
    listed_ids: Option<BTreeSet<i32>>,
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
            listed_ids: None,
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
            self.listed_ids = None;
            self.known.values_mut().for_each(Known::expire);
        }
    }

    /// Returns the record if it needs a [`check`](Self::check). Sends no request.
    pub(crate) fn select(&self, record: &ConsumedRecord) -> Option<ConsumedRecord> {
        let needs_check = |part| self.unsettled_id(record, part).is_some();
        (self.is_enabled && (needs_check(Part::Key) || needs_check(Part::Value))).then(|| record.clone())
    }

    fn unsettled_id(&self, record: &ConsumedRecord, part: Part) -> Option<i32> {
        with_frame(record, part, |framed| {
            let SchemaId::Number(id) = framed.id else { return None };
            let known = self.known.get(&(Arc::clone(&record.topic), part));
            let length = framed.header_indexes.map_or(0, <[u8]>::len) + framed.data.len();
            known.is_none_or(|known| !known.is_settled(id, length, self.listed_ids.as_ref())).then_some(id)
        })?
    }

    /// Fails if a consumer of `target_topic` could decode the record's key or value with another schema than its producer's.
    pub(crate) async fn check(
        &mut self,
        context: &Context,
        routes: &Routes,
        record: &ConsumedRecord,
        target_topic: &str,
    ) -> Result<(), Interruption> {
        // A target with its own registry rejects the topic, which then has no route. It does not serve a copy with a prefix.
        let copies_registry =
            routes.get(SCHEMAS_TOPIC).is_some_and(|route| &*route.target_topic == SCHEMAS_TOPIC);
        for part in [Part::Key, Part::Value] {
            let Some(id) = self.unsettled_id(record, part) else { continue };
            let target_subject = part.subject(target_topic);
            let known = self.known.entry((Arc::clone(&record.topic), part)).or_default();
            if !known.suspects.contains_key(&id) {
                let started = Instant::now();
                let subject = part.subject(&record.topic);
                known.record(id, compare(context, id, &subject, &target_subject, copies_registry).await?);
                if known.needs_listing() && self.listed_ids.is_none() {
                    self.listed_ids = Some(list_ids(context).await?);
                }
                self.lookup_time += started.elapsed();
            }
            if let Some(Err(conflict)) = with_frame(record, part, |framed| known.admit(id, &framed.body())) {
                return Err(rejection(record, id, &target_subject, conflict));
            }
        }
        Ok(())
    }
}

/// Looks up an id in both registries.
async fn compare(
    context: &Context,
    id: i32,
    subject: &str,
    target_subject: &str,
    copies_registry: bool,
) -> Result<Comparison, Interruption> {
    let source = context.source.schemas();
    let original = look_up(Source, source.schema_for(id, subject)).await?;
    let found = look_up(Target, context.target.schemas().schema_for(id, target_subject)).await?;
    let [on_source, on_target] =
        [&original, &found].map(|result| result.as_ref().map(definition).map_err(|code| *code));
    let Some(conflict) = Conflict::find(on_source, on_target, copies_registry) else {
        let exists = |result: &Result<ResolvedSchema, u32>| matches!(result, Ok(_) | Err(code::DENIED));
        return Ok(if exists(&original) || exists(&found) {
            Comparison::Harmless
        } else {
            Comparison::Unknown
        });
    };
    let own_versions = look_up(Source, source.versions(subject, true)).await?.unwrap_or_default();
    let may_be_raw =
        conflict != Conflict::Denied(Source) && own_versions.iter().all(|version| version.id != id);
    let decoders =
        if may_be_raw { original.into_iter().chain(found).map(decoder).collect() } else { Vec::new() };
    Ok(Comparison::Suspect(Suspect { conflict, decoders }))
}

/// Returns the ids that the mirror may read in either registry.
async fn list_ids(context: &Context) -> Result<BTreeSet<i32>, Interruption> {
    let mut ids = BTreeSet::new();
    for side in [Source, Target] {
        let versions = look_up(side, context.client(side).schemas().all_versions()).await?;
        ids.extend(versions.unwrap_or_default().iter().map(|version| version.id));
    }
    Ok(ids)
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

/// The decoder accepts all bytes if only a serializer could tell.
fn decoder(schema: ResolvedSchema) -> Decoder {
    let parsed = cairn_sandbox::schemas::parse(schema).ok();
    Box::new(move |body: &[u8]| {
        parsed.as_ref().is_none_or(|schema| schema.decode_within(body, DECODED_BYTES_MAX).is_ok())
    })
}

fn rejection(record: &ConsumedRecord, id: i32, subject: &str, conflict: Conflict) -> Interruption {
    let import = format!(
        "import the producers' schemas with their ids into a context, and run `cairn schema config {subject} --alias \
         :.CONTEXT:SUBJECT`, which takes effect within 30 s"
    );
    let problem = match conflict {
        Conflict::OtherSchema => {
            format!("names another schema, so consumers would misread the copy; {import}")
        }
        Conflict::Denied(side) => format!(
            "names a schema that the mirror may not read, so it cannot compare the registries; on the {side}, allow it the \
             operation describe on the topic of a subject that uses the schema (`T` for `T-key` and `T-value`, otherwise the \
             subject's name)"
        ),
        Conflict::MissingOnTarget => format!(
            "is unknown, and consumers would misread the copy if another schema got that id; if the target has no other \
             registry, also mirror the topic {SCHEMAS_TOPIC}, without a prefix; otherwise {import}"
        ),
        Conflict::MissingOnSource => format!(
            "names a schema that the source's registry lacks, so consumers could misread the copy; register the producers' \
             schemas with their ids on the source, and on the target, {import}"
        ),
    };
    let reason = format!(
        "partition {}, source offset {}: the record's schema id {id} {problem}; if consumers use the producers' registry, or the \
         bytes are no id, add --ignore-schema-ids",
        record.partition, record.offset
    );
    let side = if conflict == Conflict::Denied(Source) { Source } else { Target };
    MirrorError::Rejected { side, reason }.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    const MISSING: Result<&str, u32> = Err(code::SCHEMA_NOT_FOUND);
    const DENIED: Result<&str, u32> = Err(code::DENIED);

    /// Returns a suspect whose schema decodes the bytes that start with 42.
    fn suspect() -> Suspect {
        let decoder: Decoder = Box::new(|body: &[u8]| body.starts_with(&[42]));
        Suspect { conflict: Conflict::OtherSchema, decoders: vec![decoder] }
    }

    #[test]
    fn id_is_harmless_only_if_both_registries_agree() {
        for (source, target, expected) in [
            (Ok("a"), Ok("a"), None),
            (MISSING, MISSING, None),
            (Ok("a"), Ok("b"), Some(Conflict::OtherSchema)),
            (Ok("a"), MISSING, Some(Conflict::MissingOnTarget)),
            (MISSING, Ok("b"), Some(Conflict::MissingOnSource)),
            (DENIED, Ok("b"), Some(Conflict::Denied(Source))),
            (DENIED, MISSING, Some(Conflict::Denied(Source))),
            (Ok("a"), DENIED, Some(Conflict::Denied(Target))),
            (MISSING, DENIED, Some(Conflict::Denied(Target))),
        ] {
            assert_eq!(Conflict::find(source, target, false), expected, "{source:?}, {target:?}");
        }
    }

    #[test]
    fn copied_registry_conflicts_only_if_it_has_another_schema() {
        assert_eq!(Conflict::find(Ok("a"), MISSING, true), None);
        assert_eq!(Conflict::find(DENIED, DENIED, true), None);
        assert_eq!(Conflict::find(Ok("a"), Ok("b"), true), Some(Conflict::OtherSchema));
    }

    #[test]
    fn raw_bytes_exempt_only_their_own_id_and_length() {
        let mut known = Known::default();
        known.suspects.extend([(1, suspect()), (2, suspect())]);
        assert_eq!(known.admit(1, &[0, 0, 0]), Ok(()));
        assert!(known.is_settled(1, 3, None));
        assert!(!known.is_settled(1, 1, None) && !known.is_settled(2, 3, None));
        assert_eq!(known.admit(2, &[42, 0, 0]), Err(Conflict::OtherSchema));

        known.expire();
        assert!(!known.is_settled(1, 3, None));
        known.suspects.insert(1, suspect());
        assert_eq!(known.admit(1, &[42, 0, 0]), Ok(()));
        assert_eq!(known.admit(1, &[42]), Err(Conflict::OtherSchema));
        assert!(known.suspects.is_empty());
    }

    #[test]
    fn suspect_without_decoders_admits_nothing() {
        let mut known = Known::default();
        known.raw_lengths.insert(1, 3);
        known.suspects.insert(1, Suspect { conflict: Conflict::Denied(Source), decoders: Vec::new() });
        assert!(!known.is_settled(1, 3, None));
        assert_eq!(known.admit(1, &[0, 0, 0]), Err(Conflict::Denied(Source)));
    }

    #[test]
    fn after_many_unknown_ids_only_listed_ones_need_a_lookup() {
        let listed = BTreeSet::from([1]);
        let mut known = Known::default();
        (100..200).for_each(|id| known.record(id, Comparison::Harmless));
        assert!(!known.is_settled(2, 3, Some(&listed)));
        (200..300).take(UNKNOWN_IDS_MAX).for_each(|id| known.record(id, Comparison::Unknown));
        assert!(known.is_settled(2, 3, Some(&listed)));
        assert!(!known.is_settled(1, 3, Some(&listed)) && !known.is_settled(2, 3, None));
    }
}

//! Registers the schemas of a function's outputs in the subjects of their topics, as a serializer would. A user who may read only
//! an output topic can then decode its records.
//!
//! A registration reveals the schema to that topic's readers, and any producer of the input can put any id into a record. So a
//! schema is registered only if an output names it, and it is either a version of the input's subject or the one that the
//! function's definition selects.

use cairn_client::{Schema, SchemaError, SchemaRegistry, SchemaVersion};
use cairn_pool::{Code, Spec};
use cairn_proto::record::{
    schema_id::{Part, SchemaId},
    subject::{context_of, qualify},
};
use cairn_sandbox::{
    Output,
    schemas::{fetch, names},
};
use std::collections::{BTreeMap, BTreeSet, HashSet};

/// Bounds the memory for handled ids. A binary key that starts with a zero byte looks like an id.
const HANDLED_MAX: usize = 4096;

/// The schemas that one version of a function has written.
#[derive(Debug)]
pub(crate) struct OutputSchemas {
    registry: SchemaRegistry,
    input: String,
    outputs: Vec<String>,
    /// Whether the definition selects the schema of all values.
    selects_value_schema: bool,
    /// The index of the output topic, the part and the id of each use that needs no further request.
    handled: HashSet<(usize, Part, SchemaId)>,
}

/// A schema that an output's subject may get.
struct Candidate {
    id: i32,
    /// The qualifier of the id's context.
    context: String,
    schema: Schema,
}

impl OutputSchemas {
    pub(crate) fn new(registry: SchemaRegistry, spec: &Spec) -> Self {
        let selects_value_schema = matches!(&spec.code, Code::Jq(jq) if jq.schema.as_deref().is_some_and(|schema| schema != "input"));
        Self {
            registry,
            input: spec.input.clone(),
            outputs: spec.outputs.clone(),
            selects_value_schema,
            handled: HashSet::new(),
        }
    }

    /// Registers the new schemas of these outputs. Call it before writing them.
    ///
    /// Fails only if the registry is unavailable. A rejection goes to `warn`, because the records are still valid, and users who
    /// may read the schema's original subject can decode them.
    pub(crate) async fn register(
        &mut self,
        outputs: impl Iterator<Item = &Output>,
        warn: impl Fn(String),
    ) -> Result<(), SchemaError> {
        let mut new: BTreeMap<(usize, Part), BTreeSet<SchemaId>> = BTreeMap::new();
        for output in outputs {
            for part in [Part::Key, Part::Value] {
                if let Some(id) = output.schema_id(part)
                    && !self.handled.contains(&(output.topic, part, id))
                {
                    new.entry((output.topic, part)).or_default().insert(id);
                }
            }
        }
        for ((index, part), ids) in new {
            let Some(topic) = self.outputs.get(index) else { continue };
            let subject = part.subject(topic);
            for candidate in Box::pin(self.candidates(part, &subject, &ids)).await? {
                let id = candidate.id;
                if let Err(reason) = Box::pin(self.add(&subject, candidate)).await? {
                    warn(format!(
                        "users who may read only topic {topic} cannot decode schema {id}, because the function cannot register \
                         it in subject {subject}: {reason}; register it there, or let them describe its own subject"
                    ));
                }
            }
            if self.handled.len() >= HANDLED_MAX {
                self.handled.clear();
            }
            self.handled.extend(ids.into_iter().take(HANDLED_MAX).map(|id| (index, part, id)));
        }
        Ok(())
    }

    /// Returns those of the schemas that `subject` may get, in the order of their versions.
    async fn candidates(
        &self,
        part: Part,
        subject: &str,
        ids: &BTreeSet<SchemaId>,
    ) -> Result<Vec<Candidate>, SchemaError> {
        let mut candidates = Vec::new();
        if part == Part::Value && self.selects_value_schema {
            for id in ids {
                if let Ok(found) = rejection(fetch(&self.registry, *id, subject).await)? {
                    candidates.push(Candidate { id: found.id, context: found.context, schema: found.schema });
                }
            }
            return Ok(candidates);
        }
        let input_subject = part.subject(&self.input);
        let mut versions = self.versions(&input_subject).await?;
        // Like a serializer, this falls back to a subject of the same name in another context.
        if versions.is_empty()
            && let Ok(latest) = rejection(self.registry.resolve(&input_subject, None).await)?
        {
            versions = self.versions(&qualify(&latest.context, &input_subject)).await?;
        }
        for version in versions {
            if ids.iter().any(|id| names(*id, &version)) {
                let context = context_of(&version.subject).to_owned();
                candidates.push(Candidate { id: version.id, context, schema: version.schema });
            }
        }
        Ok(candidates)
    }

    /// Makes the schema a version of `subject` in the schema's context. The inner error says why the registry does not.
    async fn add(&self, subject: &str, candidate: Candidate) -> Result<Result<(), String>, SchemaError> {
        let Candidate { id, context, mut schema } = candidate;
        let subject = qualify(&context, subject);
        if self.versions(&subject).await?.iter().any(|version| version.id == id) {
            return Ok(Ok(()));
        }
        // A schema that inherited these from the subject's latest version would get another id.
        schema.metadata.get_or_insert_with(|| "{}".into());
        schema.rule_set.get_or_insert_with(|| "{}".into());
        Ok(match rejection(self.registry.register(&subject, &schema).await)? {
            Ok(registered) if registered.id != id => Err(format!("there it has the id {}", registered.id)),
            registered => registered.map(drop),
        })
    }

    /// Includes soft-deleted versions. Returns none for a subject that is missing or hidden.
    async fn versions(&self, subject: &str) -> Result<Vec<SchemaVersion>, SchemaError> {
        Ok(rejection(Box::pin(self.registry.versions(subject, true)).await)?.unwrap_or_default())
    }
}

/// Separates a rejection that a retry would repeat, which is the inner error, from an outage.
fn rejection<T>(result: Result<T, SchemaError>) -> Result<Result<T, String>, SchemaError> {
    match result {
        // The codes start with the HTTP status: denied, not found, incompatible, and invalid or not permitted.
        Err(SchemaError::Rejected { code: 40300..40500 | 40901 | 42200..42300, message }) => Ok(Err(message)),
        result => result.map(Ok),
    }
}

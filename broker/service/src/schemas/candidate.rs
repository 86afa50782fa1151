//! The schema in a request, and its comparison with stored versions. Everything here may block.

use super::{
    Result,
    leader::Leader,
    references::{Dependencies, invalid, parse_stored, too_many, unresolved},
    rejected, selected,
};
use cairn_coordinator::schemas::{Checker, Contract, Level, Mode, Reference, Schema, Snapshot, Version};
use cairn_proto::{record::subject::qualify, schemas::code, v1, v2};
use cairn_schema::{
    Conflict, Digest, Form, Format, Lookup, Match,
    limits::{MAX_REASONS, MAX_REFERENCES},
};
use std::collections::{BTreeSet, HashMap};

impl Leader {
    /// Converts a request's schema without parsing it. A reference to the latest version gets that version's number. A request
    /// that has only metadata or rules gets the rest from the subject's latest version.
    pub(super) fn submitted(
        &self,
        snapshot: &Snapshot,
        parent: &str,
        schema: Option<v2::Schema>,
    ) -> Result<Schema> {
        let v2::Schema { format, text, references, metadata, rule_set, .. } = schema.unwrap_or_default();
        let contract = Contract::parse(metadata.as_deref(), rule_set.as_deref())?;
        if text.trim().is_empty()
            && contract != Contract::default()
            && let Ok(latest) = snapshot.version(parent, None, false)
        {
            return Ok(Schema { contract, ..Schema::clone(&latest.schema) });
        }
        let format = if format.is_empty() { Format::default() } else { format.parse().map_err(invalid)? };
        if references.len() > MAX_REFERENCES {
            return Err(too_many());
        }
        let resolve = |v1::SchemaReference { name, subject, version }| {
            let target = qualify(parent, &subject);
            self.authorize_describe(&target)?;
            let version = match selected(version) {
                Some(version) => version,
                None => snapshot.version(&target, None, false).map_err(unresolved)?.version,
            };
            Ok(Reference { name, subject, version })
        };
        let references = references.into_iter().map(resolve).collect::<Result<_>>()?;
        Ok(Schema { format: format.as_str().into(), text, references, contract })
    }
}

/// Returns a schema's references with their qualified subjects.
fn targets<'a>(parent: &str, schema: &'a Schema) -> BTreeSet<(&'a str, String, i32)> {
    schema.references.iter().map(|to| (to.name.as_str(), qualify(parent, &to.subject), to.version)).collect()
}

/// A valid schema from a request.
pub(super) struct Candidate<'a> {
    leader: &'a Leader,
    snapshot: &'a Snapshot,
    lookup: Lookup,
    /// The form in which the registry stores it.
    pub(super) schema: Schema,
}

impl<'a> Candidate<'a> {
    pub(super) fn parse(
        leader: &'a Leader,
        snapshot: &'a Snapshot,
        subject: &str,
        mut schema: Schema,
        normalize: bool,
    ) -> Result<Self> {
        let normalizes = normalize || snapshot.normalizes(Some(subject));
        if normalizes {
            schema.references.sort_unstable();
            schema.references.dedup();
        }
        let authorize = |subject: &str| leader.authorize_describe(subject);
        let parsed = Dependencies::authorized(snapshot, subject, &schema, &authorize)?.parse(&schema)?;
        let form = match (normalize, normalizes) {
            (true, _) => Form::Normalized,
            (false, true) => Form::Sorted,
            (false, false) => Form::Canonical,
        };
        let lookup = Lookup::new(parsed, form);
        schema.text = lookup.text().to_owned();
        Ok(Self { leader, snapshot, lookup, schema })
    }

    /// Returns the version that matches best, and at least as well as `worst`. `search` finds the newest version of one
    /// subject that satisfies a test. The caller must check the deadline before relying on the result.
    pub(super) fn find<'v>(
        &self,
        worst: Match,
        search: impl Fn(&mut dyn FnMut(&Version) -> bool) -> Result<&'v Version>,
    ) -> Result<&'v Version> {
        let mut known = HashMap::new();
        let mut at_least = |wanted: Match| {
            search(&mut |stored| {
                *known.entry(stored.version).or_insert_with(|| self.compare(stored)) >= wanted
            })
        };
        at_least(Match::Equal).or_else(|_| at_least(Match::Equivalent)).or_else(|_| at_least(worst))
    }

    /// Compares this schema with a version of the same context, apart from metadata and rules. After the deadline, every
    /// version is different.
    fn compare(&self, stored: &Version) -> Match {
        let own = &self.schema;
        // A generated Avro class has its references written out, and sends none.
        let best = if targets(&stored.subject, own) == targets(&stored.subject, &stored.schema) {
            Match::Equal
        } else if own.references.is_empty() {
            Match::Equivalent
        } else {
            return Match::Different;
        };
        if own.format != stored.schema.format || self.leader.check_deadline().is_err() {
            return Match::Different;
        }
        let Some(parsed) = self.parse_if_similar(stored) else { return Match::Different };
        let found = match stored.may_lack_contract() {
            true => self.lookup.compare_released(&parsed),
            false => self.lookup.compare(&parsed),
        };
        // A Protobuf key omits imported types, and a reference can replace a built-in file with other fields.
        let imports_differ = found != Match::Different
            && best != Match::Equal
            && parsed.format() == Format::Protobuf
            && !self.lookup.schema().check(&parsed, cairn_schema::Level::Full).is_empty();
        if imports_differ { Match::Different } else { found.min(best) }
    }

    /// Parses a version, unless it is invalid or its digest shows that it is another schema.
    fn parse_if_similar(&self, stored: &Version) -> Option<cairn_schema::Schema> {
        let dependencies = Dependencies::of(self.snapshot, stored).ok()?;
        let referenced: Vec<_> = dependencies.versions().map(|version| &version.schema).collect();
        let form = self.lookup.form();
        let parse = || dependencies.parse(&stored.schema).ok();
        let compute = || parse().map(|parsed| Digest::of(&parsed, form));
        let digest =
            self.leader.schemas.digests.get_or_compute(&stored.schema, &referenced, form, compute)?;
        if self.lookup.may_match(digest) { parse() } else { None }
    }

    /// Describes the first conflicts with `earlier`.
    pub(super) fn conflicts(&self, level: Level, earlier: &[&Version]) -> Result<Vec<String>> {
        let level = match level {
            Level::Full => cairn_schema::Level::Full,
            Level::FullTransitive => cairn_schema::Level::FullTransitive,
            Level::Backward => cairn_schema::Level::Backward,
            Level::BackwardTransitive => cairn_schema::Level::BackwardTransitive,
            Level::Forward => cairn_schema::Level::Forward,
            Level::ForwardTransitive => cairn_schema::Level::ForwardTransitive,
            Level::None => return Ok(Vec::new()),
        };
        let mut conflicts = Vec::new();
        for stored in earlier {
            self.leader.check_deadline()?;
            let version = stored.version;
            let before = conflicts.len();
            match parse_stored(self.snapshot, stored) {
                Ok(old) => {
                    let reasons = self.lookup.schema().check(&old, level).into_iter();
                    conflicts.extend(reasons.map(|reason| Conflict { version, reason }.to_string()));
                }
                Err(error) => conflicts.push(format!(
                    "version {version} cannot be compared ({error}); delete it, or set the subject's compatibility level to NONE"
                )),
            }
            if conflicts.len() > before && self.has_hidden_reference(stored) {
                conflicts.truncate(before);
                conflicts.push(format!(
                    "the new schema conflicts with version {version}; the details need the operation describe on each subject that this version references"
                ));
            }
            if conflicts.len() >= MAX_REASONS {
                break;
            }
        }
        Ok(conflicts)
    }

    /// Whether a conflict with `stored` could quote a schema that the caller may not read.
    fn has_hidden_reference(&self, stored: &Version) -> bool {
        let authorize = |subject: &str| self.leader.authorize_describe(subject);
        Dependencies::authorized(self.snapshot, &stored.subject, &stored.schema, &authorize)
            .is_err_and(|error| error.code() == code::DENIED)
    }
}

impl Checker for Candidate<'_> {
    fn is_same(&mut self, stored: &Version) -> bool {
        // If no version can be added, a serializer keeps the one that it has used so far.
        match self.snapshot.mode(Some(&*stored.subject)) {
            Mode::ReadOnly => self.compare(stored) >= Match::Shifted,
            _ => self.compare(stored) >= Match::Equivalent,
        }
    }

    fn check(&mut self, level: Level, earlier: &[&Version]) -> Result<()> {
        let conflicts = self.conflicts(level, earlier)?;
        let Some(Version { subject, .. }) = earlier.first().filter(|_| !conflicts.is_empty()) else {
            return Ok(());
        };
        let level = level.name();
        let conflicts = conflicts.join(". Also, ");
        Err(rejected(
            code::INCOMPATIBLE,
            format!("the schema is incompatible with subject {subject:?} at level {level}: {conflicts}"),
        ))
    }
}

/// The checker of a verbatim import, whose schema may be valid only for the registry that it comes from.
pub(super) struct Verbatim<'a>(pub(super) Option<Candidate<'a>>);

impl Checker for Verbatim<'_> {
    fn is_same(&mut self, stored: &Version) -> bool {
        self.0.as_ref().is_some_and(|candidate| candidate.compare(stored) >= Match::Equivalent)
    }

    fn check(&mut self, _: Level, _: &[&Version]) -> Result<()> {
        Ok(())
    }
}

//! Turns deletions and changes of settings into records. Pure.

use super::{
    config::Config,
    error::{Code, RegistryError},
    record::Entry,
    replay::ENTRY_BYTES,
    settings::scopes,
    snapshot::Snapshot,
    values::{GLOBAL_CONTEXT, Mode, Schema, Version},
};
use crate::batch::Record;
use aws_lc_rs::digest::{SHA256, digest};
use bytes::Bytes;
use cairn_metadata::{Command, SCHEMAS_TOPIC};
use cairn_record::subject::{context_of, qualify, split};
use data_encoding::HEXLOWER;
use std::{collections::BTreeMap, sync::Arc};

/// The size above which the registry accepts no further versions or settings.
pub(super) const REGISTRY_BYTES_MAX: usize = 256 << 20;
/// The limit of a subject's name, which fits the longest topic name followed by `-value`, and of its qualifier.
const SUBJECT_BYTES_MAX: usize = 255;

/// A change that is valid directly after the snapshot that produced it. Its records form one batch.
#[derive(Debug, Default)]
pub struct Plan {
    pub(super) entries: Vec<Entry>,
    pub(super) versions: Vec<Version>,
    /// Must be committed before the records are written, and returns the new version's id.
    pub(super) id_command: Option<Command>,
}

impl Plan {
    /// Whether the plan writes anything.
    pub fn is_change(&self) -> bool {
        !self.entries.is_empty()
    }

    /// Returns the versions that the plan registers or deletes. An id of 0 is not allocated yet.
    pub fn versions(&self) -> &[Version] {
        &self.versions
    }

    pub(super) fn set_id(&mut self, id: i32) {
        if let ([Entry::Version(stored)], [returned]) = (&mut *self.entries, &mut *self.versions) {
            stored.id = id;
            returned.id = id;
        }
    }

    pub(super) fn records(&self, snapshot: &Snapshot) -> Vec<Record> {
        let mut records = Vec::new();
        for entry in &self.entries {
            let key = entry.key();
            let value = entry.value();
            if value.is_none() {
                let pairs = snapshot.foreign_keys.range((key.clone(), Bytes::new())..);
                let foreign = pairs.take_while(|(own, _)| *own == key);
                records.extend(foreign.map(|(_, key)| Record { key: key.clone(), value: None }));
            }
            records.push(Record { key, value });
        }
        records
    }

    fn of(entry: Option<Entry>) -> Self {
        Self { entries: Vec::from_iter(entry), ..Self::default() }
    }
}

impl Snapshot {
    /// Plans the deletion of a version. Only a soft-deleted version can be deleted permanently.
    ///
    /// # Errors
    /// The version is missing, referenced or in the wrong state, or the subject is read-only.
    pub fn delete_version(
        &self,
        subject: &str,
        version: Option<i32>,
        permanent: bool,
    ) -> Result<Plan, RegistryError> {
        self.check_writable(Some(subject))?;
        let found = self.version(subject, version, permanent || version.is_some())?;
        let name = format!("version {} of subject {subject:?}", found.version);
        match (found.deleted, permanent) {
            (true, false) => Err(Code::VersionSoftDeleted.error(already_soft_deleted(&name))),
            (false, true) => Err(Code::VersionNotSoftDeleted.error(not_soft_deleted(&name))),
            (true, true) => self.delete(&[found], true),
            (false, false) => {
                let entries = vec![Entry::Version(Version { deleted: true, ..found.clone() })];
                Ok(Plan { entries, ..self.delete(&[found], false)? })
            }
        }
    }

    /// Plans the deletion of a subject's versions. A permanent deletion also removes its settings.
    ///
    /// # Errors
    /// As for [`Snapshot::delete_version`].
    pub fn delete_subject(&self, subject: &str, permanent: bool) -> Result<Plan, RegistryError> {
        self.check_writable(Some(subject))?;
        // This includes soft-deleted versions, because compaction drops the subject's previous deletion.
        let last = self.version(subject, None, true)?.version;
        let name = format!("subject {subject:?}");
        let mut plan = match (self.visible(subject, false).next(), permanent) {
            (None, false) => return Err(Code::SubjectSoftDeleted.error(already_soft_deleted(&name))),
            (Some(_), true) => return Err(Code::SubjectNotSoftDeleted.error(not_soft_deleted(&name))),
            _ => self.delete(&self.versions(subject, permanent)?, permanent)?,
        };
        plan.entries.push(Entry::DeleteSubject(subject.into(), (!permanent).then_some(last)));
        if permanent {
            let scope = || Some(subject.to_owned());
            plan.entries.extend(self.stored_config(Some(subject)).map(|_| Entry::Config(scope(), None)));
            plan.entries.extend(self.stored_mode(Some(subject)).map(|_| Entry::Mode(scope(), None)));
        }
        Ok(plan)
    }

    /// Checks that ascending versions of one subject can be deleted together. The caller adds a soft deletion's record.
    fn delete(&self, versions: &[&Version], permanent: bool) -> Result<Plan, RegistryError> {
        let remains = |other: &Version| {
            let key = (&other.subject, other.version);
            versions.binary_search_by_key(&key, |version| (&version.subject, version.version)).is_err()
        };
        for Version { subject, version, .. } in versions {
            // A soft-deleted schema is still served by id, so its references must still resolve.
            let referrers = self.referenced_by(subject, *version).into_iter();
            let mut blocking = referrers.filter(|other| remains(other) && (permanent || !other.deleted));
            if let Some(Version { id, .. }) = blocking.next() {
                let manner = if permanent { " permanently" } else { "" };
                return Err(Code::Referenced.error(format!(
                    "version {version} of subject {subject:?} is referenced by schema {id}: first delete the versions with that id{manner}"
                )));
            }
        }
        let mut entries = Vec::new();
        if permanent {
            let mut unused: BTreeMap<_, _> = versions.iter().map(|version| (version.id, *version)).collect();
            unused.retain(|_, version| !self.sharing_id(version).into_iter().any(remains));
            entries.extend(unused.into_values().map(|Version { subject, id, schema, .. }| {
                Entry::DeletedId((*id, context_of(subject).into()), self.digest(subject, schema))
            }));
            entries.extend(
                versions.iter().map(|old| Entry::RemoveVersion(Arc::clone(&old.subject), old.version)),
            );
        }
        let versions = versions.iter().map(|version| Version { deleted: true, ..Version::clone(version) });
        Ok(Plan { entries, versions: versions.collect(), id_command: None })
    }

    /// Plans a change of the settings that `config` has, or with `None` the removal of all.
    ///
    /// # Errors
    /// The subject is invalid or read-only, or the registry is full.
    pub fn set_config(&self, subject: Option<&str>, config: Option<Config>) -> Result<Plan, RegistryError> {
        self.check_writable(subject)?;
        let scope = subject.map(str::to_owned);
        let stored = self.configs.get(&scope);
        let Some(change) = config else {
            return Ok(Plan::of(stored.map(|_| Entry::Config(scope, None))));
        };
        let (old, unknown) = stored.cloned().unwrap_or_default();
        let new = old.changed(&change);
        if let (Some(subject), None) = (subject, stored) {
            self.check_addition(subject, ENTRY_BYTES)?;
        }
        if new.extended.bytes() > old.extended.bytes() {
            self.check_room(new.extended.bytes())?;
        }
        if let Some(alias) = change.extended.alias.as_deref().filter(|alias| !alias.is_empty()) {
            let Some(subject) = subject.filter(|subject| !split(subject).1.is_empty()) else {
                return Err(
                    Code::NotPermitted.error("only a subject can be an alias: name one in the request")
                );
            };
            self.check_subject(&qualify(subject, alias))?;
        }
        Ok(Plan::of((new != old).then_some(Entry::Config(scope, Some((new, unknown))))))
    }

    /// Plans a change of the mode, or with `None` its removal.
    ///
    /// # Errors
    /// The subject is invalid, the registry is external or full, or an import would begin among live versions without `force`.
    pub fn set_mode(
        &self,
        subject: Option<&str>,
        mode: Option<Mode>,
        force: bool,
    ) -> Result<Plan, RegistryError> {
        self.check_adopted()?;
        let stored = self.stored_mode(subject);
        if let (Some(subject), None, Some(_)) = (subject, stored, mode) {
            self.check_addition(subject, ENTRY_BYTES)?;
        }
        let has_versions = self.subjects(false).any(|other| scopes(Some(other)).contains(&subject));
        if mode == Some(Mode::Import) && self.mode(subject) != Mode::Import && has_versions && !force {
            return Err(Code::NotPermitted.error(format!(
                "{} already has schemas, and IMPORT mode does not check compatibility with them: use force to set it anyway",
                describe(subject)
            )));
        }
        Ok(Plan::of((mode != stored).then(|| Entry::Mode(subject.map(str::to_owned), mode))))
    }

    /// Returns a hash of a subject's schema and of the ids that it references. It is stored, so it must never change. It omits the
    /// metadata and rules, as release 0.1.1 did.
    pub(super) fn digest(&self, subject: &str, schema: &Schema) -> String {
        let references: Vec<_> = (schema.references.iter())
            .map(|to| {
                (
                    &to.name,
                    &to.subject,
                    to.version,
                    self.stored(&qualify(subject, &to.subject), to.version).map(|found| found.id),
                )
            })
            .collect();
        let json = serde_json::json!([schema.format, schema.text, references]).to_string();
        HEXLOWER.encode(digest(&SHA256, json.as_bytes()).as_ref())
    }

    fn check_adopted(&self) -> Result<(), RegistryError> {
        if self.is_external {
            return Err(Code::NotPermitted.error(format!(
                "the registry is read-only, because a client created the topic {SCHEMAS_TOPIC}: \
                 stop any other registry or mirror that writes it, then run cairn schema adopt"
            )));
        }
        Ok(())
    }

    pub(super) fn check_writable(&self, subject: Option<&str>) -> Result<(), RegistryError> {
        self.check_adopted()?;
        if self.mode(subject) == Mode::ReadOnly {
            let scope = describe(
                scopes(subject).into_iter().find(|scope| self.stored_mode(*scope).is_some()).flatten(),
            );
            return Err(Code::NotPermitted
                .error(format!("{scope} is in READONLY mode: set its mode to READWRITE first")));
        }
        Ok(())
    }

    /// Checks that a subject can have versions. An adopted subject keeps working whatever its name.
    pub(super) fn check_subject(&self, subject: &str) -> Result<(), RegistryError> {
        let (context, name) = split(subject);
        let is_valid = (1..=SUBJECT_BYTES_MAX).contains(&name.len())
            && is_valid_text(subject)
            && context != GLOBAL_CONTEXT;
        if !is_valid && !self.subjects.contains_key(subject) {
            return Err(invalid_subject());
        }
        Ok(())
    }

    /// Checks that `bytes` may be added to the settings of this subject or context.
    fn check_addition(&self, scope: &str, bytes: usize) -> Result<(), RegistryError> {
        let is_context = !scope.is_empty() && split(scope).1.is_empty() && is_valid_text(scope);
        if !is_context {
            self.check_subject(scope)?;
        }
        self.check_room(bytes)
    }

    pub(super) fn check_room(&self, bytes: usize) -> Result<(), RegistryError> {
        if self.bytes + bytes > REGISTRY_BYTES_MAX {
            return Err(Code::NotPermitted.error(format!(
                "the registry has reached its limit of {} MiB: permanently delete unused subjects",
                REGISTRY_BYTES_MAX >> 20
            )));
        }
        Ok(())
    }
}

fn is_valid_text(subject: &str) -> bool {
    context_of(subject).len() <= SUBJECT_BYTES_MAX && !subject.contains(char::is_control)
}

fn invalid_subject() -> RegistryError {
    Code::InvalidSubject.error(format!(
        "a subject's name must have 1 to {SUBJECT_BYTES_MAX} bytes, and its context at most as many, without control characters; \
         the context {GLOBAL_CONTEXT} has only settings"
    ))
}

fn describe(scope: Option<&str>) -> String {
    match scope {
        None => "the registry".into(),
        Some(context) if split(context).1.is_empty() => format!("context {context:?}"),
        Some(subject) => format!("subject {subject:?}"),
    }
}

fn already_soft_deleted(name: &str) -> String {
    format!("{name} is already soft-deleted: request a permanent deletion to remove it")
}

fn not_soft_deleted(name: &str) -> String {
    format!("{name} must be soft-deleted before it can be deleted permanently")
}

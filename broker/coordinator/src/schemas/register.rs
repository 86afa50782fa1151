//! The rules for registering and importing a version. Pure.

use super::{
    error::{Code, RegistryError},
    plan::Plan,
    record::Entry,
    replay::version_bytes,
    snapshot::Snapshot,
    values::{Level, Mode, Reference, Schema, Version},
};
use cairn_metadata::Command;
use std::sync::Arc;

/// Keeps the permanent deletion of a subject within one batch.
const VERSIONS_MAX: usize = 10_000;
/// Allocation continues above the highest imported id, so an import must leave room.
const IMPORTED_ID_MAX: i32 = 1 << 30;

/// A request to register a schema.
#[derive(Clone, Debug)]
pub struct NewVersion {
    /// The subject, which need not exist.
    pub subject: String,
    /// The schema, in the form to store.
    pub schema: Schema,
    /// The id to import. Clients also send 0 or -1 for none.
    pub id: Option<i32>,
    /// The version to import, or the one that the caller expects to create. Clients also send 0 or -1 for none.
    pub version: Option<i32>,
}

/// Compares the schema of a [`NewVersion`] with stored ones.
pub trait Checker {
    /// Whether a stored schema that is not equal means the same, including its references.
    fn is_same(&mut self, stored: &Version) -> bool;

    /// Checks compatibility with at least one earlier version. The newest comes first.
    ///
    /// # Errors
    /// The schema is incompatible.
    fn check(&mut self, level: Level, earlier: &[&Version]) -> Result<(), RegistryError>;
}

impl Snapshot {
    /// Plans a registration. If the subject has the schema already, the plan changes nothing, in any mode.
    ///
    /// # Errors
    /// The schema is incompatible, a reference is missing, a limit is reached, or the mode forbids the request.
    pub fn register(&self, mut new: NewVersion, checker: &mut impl Checker) -> Result<Plan, RegistryError> {
        new.id = new.id.filter(|id| *id > 0);
        new.version = new.version.filter(|number| *number > 0);
        if let Some(existing) = self.existing(&new, checker) {
            return Ok(Plan { versions: vec![existing.clone()], ..Plan::default() });
        }
        let subject = new.subject.as_str();
        self.check_writable(Some(subject))?;
        new.schema.references.iter().try_for_each(|reference| self.check_reference(reference))?;
        let next = self.next_version(subject)?;
        let mut version = Version {
            subject: subject.into(),
            version: new.version.unwrap_or(next),
            id: new.id.unwrap_or(0),
            deleted: false,
            schema: Arc::new(new.schema),
            unknown: None,
        };
        self.check_addition(subject, version_bytes(&version))?;
        let id_command = match (self.mode(Some(subject)), new.id) {
            (Mode::Import, Some(_)) => self.import(&mut version, checker)?,
            (Mode::Import, None) => {
                return Err(Code::NotPermitted.error(format!(
                    "subject {subject:?} is in IMPORT mode: give the schema's id, or set the mode to READWRITE"
                )));
            }
            (_, Some(_)) => {
                return Err(Code::NotPermitted.error(format!(
                    "subject {subject:?} is not in IMPORT mode: omit the schema's id, or set that mode"
                )));
            }
            (_, None) if version.version != next => {
                return Err(Code::InvalidSchema.error(format!(
                    "the next version of subject {subject:?} is {next}: omit the version, or set the mode to IMPORT"
                )));
            }
            (_, None) => self.evolve(&mut version, checker)?,
        };
        Ok(Plan { entries: vec![Entry::Version(version.clone())], versions: vec![version], id_command })
    }

    /// Returns the live version that already satisfies the request.
    fn existing(&self, new: &NewVersion, checker: &mut impl Checker) -> Option<&Version> {
        if new.id.is_none() && new.version.is_none() {
            return self.find(&new.subject, &new.schema, false, |stored| checker.is_same(stored)).ok();
        }
        self.visible(&new.subject, false).rfind(|stored| {
            new.id.is_none_or(|id| id == stored.id)
                && new.version.is_none_or(|number| number == stored.version)
                && has_schema(stored, &new.schema, checker)
        })
    }

    fn check_reference(&self, Reference { name, subject, version }: &Reference) -> Result<(), RegistryError> {
        if self.stored(subject, *version).is_none_or(|found| found.deleted) {
            return Err(Code::InvalidSchema.error(format!(
                "the reference {name:?} needs version {version} of subject {subject:?}, which is missing or deleted: register it first"
            )));
        }
        Ok(())
    }

    fn next_version(&self, subject: &str) -> Result<i32, RegistryError> {
        let versions = self.all_versions(subject);
        let next = versions.last().map_or(0, |last| last.version).checked_add(1);
        next.filter(|_| versions.len() < VERSIONS_MAX).ok_or_else(|| {
            Code::NotPermitted.error(format!(
                "subject {subject:?} has {VERSIONS_MAX} versions or the highest version number: permanently delete unused versions"
            ))
        })
    }

    /// Checks compatibility. Sets the id of an equal schema, or returns the command that allocates one.
    fn evolve(
        &self,
        new: &mut Version,
        checker: &mut impl Checker,
    ) -> Result<Option<Command>, RegistryError> {
        let earlier = self.versions_to_check(&new.subject);
        if !earlier.is_empty() {
            checker.check(self.level(Some(&new.subject)), &earlier)?;
        }
        match self.ids.get_next(&(Arc::clone(&new.schema), 1)) {
            Some((schema, id)) if *schema == new.schema => new.id = *id,
            _ => return Ok(Some(Command::AllocateSchemaId { above: self.highest_id })),
        }
        Ok(None)
    }

    /// Checks that the id and the version name nothing else. Returns the command that reserves an unknown id.
    fn import(
        &self,
        new: &mut Version,
        checker: &mut impl Checker,
    ) -> Result<Option<Command>, RegistryError> {
        let id = new.id;
        let subject = &new.subject;
        let number = new.version;
        let problem = if let Some(other) = self.stored(subject, number).filter(|other| other.id != id) {
            format!(
                "version {number} of subject {subject:?} already has id {}: import it as another version",
                other.id
            )
        } else if let Some(holder) = self.uses_of(id).next() {
            if has_schema(holder, &new.schema, checker) {
                new.schema = Arc::clone(&holder.schema);
                return Ok(None);
            }
            format!("id {id} already names a different schema: use another id")
        } else if self.deleted_ids.get(&id).is_some_and(|digest| *digest != self.digest(&new.schema)) {
            format!(
                "id {id} named a different schema before its deletion, and records may still carry it: use another id"
            )
        } else if id > IMPORTED_ID_MAX {
            format!("id {id} is too high: import ids up to {IMPORTED_ID_MAX}")
        } else {
            return Ok(Some(Command::ReserveSchemaId { id }));
        };
        Err(Code::NotPermitted.error(problem))
    }
}

fn has_schema(stored: &Version, schema: &Schema, checker: &mut impl Checker) -> bool {
    *stored.schema == *schema || (stored.schema.format == schema.format && checker.is_same(stored))
}

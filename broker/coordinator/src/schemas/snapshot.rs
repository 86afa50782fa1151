//! The registry's state at one offset of its topic, and the reads that it serves.

use super::{
    error::{Code, RegistryError},
    record::Scope,
    values::{Config, Level, Mode, Schema, UnknownFields, Version},
};
use bytes::Bytes;
use imbl::{OrdMap, OrdSet};
use std::sync::Arc;

/// The state of the registry. Clones share their data.
///
/// In all methods, `deleted` includes soft-deleted versions, a version of `None` is the latest one, and a subject of `None`
/// is the whole registry.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Snapshot {
    pub(super) is_external: bool,
    /// The versions of each subject, ascending and never empty.
    pub(super) subjects: OrdMap<Arc<str>, Arc<Vec<Version>>>,
    /// The schema of each id that a version has.
    pub(super) schemas: OrdMap<i32, Arc<Schema>>,
    /// The inverse of `schemas`. Imports can give one schema several ids.
    pub(super) ids: OrdSet<(Arc<Schema>, i32)>,
    /// The id, subject and number of each version.
    pub(super) uses: OrdSet<(i32, Arc<str>, i32)>,
    /// The subject and version of each reference, and the id of the schema that has it.
    pub(super) references: OrdSet<(String, i32, i32)>,
    pub(super) configs: OrdMap<Scope, (Config, UnknownFields)>,
    pub(super) modes: OrdMap<Scope, Mode>,
    /// The digest of each permanently deleted id.
    pub(super) deleted_ids: OrdMap<i32, String>,
    /// Our encoding of a key, and a different one that another registry stored. Each needs its own tombstone, or its record
    /// would take effect again once compaction has removed ours.
    pub(super) foreign_keys: OrdSet<(Bytes, Bytes)>,
    pub(super) highest_id: i32,
    /// See [`Counts::bytes`].
    pub(super) bytes: usize,
}

/// The size of the registry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Subjects that have a live version.
    pub subjects: usize,
    /// Versions, including soft-deleted ones.
    pub versions: usize,
    /// Ids that name a schema.
    pub schemas: usize,
    /// An estimate of the memory in use. A shared schema counts for each of its versions, as it does in the topic.
    pub bytes: usize,
}

impl Snapshot {
    /// Whether the topic belongs to an external registry, so that this one is read-only.
    pub fn is_external(&self) -> bool {
        self.is_external
    }

    /// Returns the size of the registry.
    pub fn counts(&self) -> Counts {
        let subjects = self.subjects(false).count();
        Counts { subjects, versions: self.uses.len(), schemas: self.schemas.len(), bytes: self.bytes }
    }

    /// Returns the subjects in order.
    pub fn subjects(&self, deleted: bool) -> impl Iterator<Item = &str> {
        self.subjects
            .iter()
            .filter(move |(_, versions)| deleted || versions.iter().any(|version| !version.deleted))
            .map(|(subject, _)| &**subject)
    }

    /// Returns a subject's versions in ascending order.
    ///
    /// # Errors
    /// The subject has none.
    pub fn versions(&self, subject: &str, deleted: bool) -> Result<Vec<&Version>, RegistryError> {
        self.version(subject, None, deleted)?;
        Ok(self.visible(subject, deleted).collect())
    }

    /// Returns one version.
    ///
    /// # Errors
    /// The number is invalid, or the subject or version does not exist.
    pub fn version(
        &self,
        subject: &str,
        version: Option<i32>,
        deleted: bool,
    ) -> Result<&Version, RegistryError> {
        if let Some(number @ ..1) = version {
            return Err(Code::InvalidVersion
                .error(format!("{number} is not a version: use a number from 1, or latest")));
        }
        let Some(latest) = self.visible(subject, deleted).next_back() else {
            return Err(Code::SubjectNotFound.error(format!("subject {subject:?} not found")));
        };
        let Some(number) = version else { return Ok(latest) };
        self.stored(subject, number).filter(|found| deleted || !found.deleted).ok_or_else(|| {
            let latest = latest.version;
            Code::VersionNotFound
                .error(format!("version {number} of subject {subject:?} not found: the latest is {latest}"))
        })
    }

    /// Returns the schema with this id, even if all of its versions are soft-deleted.
    ///
    /// # Errors
    /// No version has the id.
    pub fn schema(&self, id: i32) -> Result<&Arc<Schema>, RegistryError> {
        self.schemas.get(&id).ok_or_else(|| Code::SchemaNotFound.error(format!("schema {id} not found")))
    }

    /// Returns the versions that have this id, including soft-deleted ones.
    pub fn versions_of(&self, id: i32) -> Vec<&Version> {
        self.uses_of(id).collect()
    }

    /// Returns the versions that reference this one directly, including soft-deleted ones.
    pub fn referenced_by(&self, subject: &str, version: i32) -> Vec<&Version> {
        let bound = |id| (subject.to_owned(), version, id);
        let references = self.references.range(bound(i32::MIN)..=bound(i32::MAX));
        references.flat_map(|(.., id)| self.uses_of(*id)).collect()
    }

    /// Returns the subject's newest version with this schema. If none is equal, `is_same` decides whether a different text
    /// of the same format means the same.
    ///
    /// # Errors
    /// The subject does not exist, or does not have the schema.
    pub fn find(
        &self,
        subject: &str,
        schema: &Schema,
        deleted: bool,
        mut is_same: impl FnMut(&Version) -> bool,
    ) -> Result<&Version, RegistryError> {
        self.version(subject, None, deleted)?;
        let candidates =
            || self.visible(subject, deleted).filter(|stored| stored.schema.format == schema.format);
        candidates()
            .rfind(|stored| *stored.schema == *schema)
            .or_else(|| candidates().rfind(|stored| is_same(stored)))
            .ok_or_else(|| Code::SchemaNotFound.error(format!("schema not found in subject {subject:?}")))
    }

    /// Returns the versions that a new one must be compatible with, newest first.
    pub fn versions_to_check(&self, subject: &str) -> Vec<&Version> {
        let count = match self.level(Some(subject)) {
            Level::None => 0,
            Level::Backward | Level::Forward | Level::Full => 1,
            Level::BackwardTransitive | Level::ForwardTransitive | Level::FullTransitive => usize::MAX,
        };
        self.visible(subject, false).rev().take(count).collect()
    }

    /// Returns a subject's own settings, or those of the registry, which always include a level.
    ///
    /// # Errors
    /// The subject has none.
    pub fn config(&self, subject: Option<&str>) -> Result<Config, RegistryError> {
        let own = self.stored_config(subject);
        let Some(subject) = subject else {
            return Ok(Config { level: Some(self.level(None)), ..own.unwrap_or_default() });
        };
        own.ok_or_else(|| {
            Code::NoConfig.error(format!("subject {subject:?} has no configuration of its own"))
        })
    }

    /// Returns the compatibility level in force.
    pub fn level(&self, subject: Option<&str>) -> Level {
        [subject, None].into_iter().find_map(|scope| self.stored_config(scope)?.level).unwrap_or_default()
    }

    /// Whether the settings in force normalize every schema.
    pub fn normalizes(&self, subject: Option<&str>) -> bool {
        [subject, None].into_iter().find_map(|scope| self.stored_config(scope)?.normalize).unwrap_or(false)
    }

    /// Returns a subject's own mode, or that of the registry.
    ///
    /// # Errors
    /// The subject has none.
    pub fn own_mode(&self, subject: Option<&str>) -> Result<Mode, RegistryError> {
        match subject {
            Some(name) if self.stored_mode(subject).is_none() => {
                Err(Code::NoMode.error(format!("subject {name:?} has no mode of its own")))
            }
            _ => Ok(self.mode(subject)),
        }
    }

    /// Returns the mode in force.
    pub fn mode(&self, subject: Option<&str>) -> Mode {
        if self.is_external {
            return Mode::ReadOnly;
        }
        self.stored_mode(subject).or_else(|| self.stored_mode(None)).unwrap_or_default()
    }

    pub(super) fn all_versions(&self, subject: &str) -> &[Version] {
        self.subjects.get(subject).map_or(&[], |versions| versions.as_slice())
    }

    pub(super) fn visible<'a>(
        &'a self,
        subject: &str,
        deleted: bool,
    ) -> impl DoubleEndedIterator<Item = &'a Version> + use<'a> {
        self.all_versions(subject).iter().filter(move |version| deleted || !version.deleted)
    }

    pub(super) fn stored(&self, subject: &str, number: i32) -> Option<&Version> {
        let versions = self.all_versions(subject);
        versions.get(versions.binary_search_by_key(&number, |version| version.version).ok()?)
    }

    pub(super) fn uses_of(&self, id: i32) -> impl Iterator<Item = &Version> {
        let uses =
            self.uses.range((id, Arc::<str>::default(), 0)..).take_while(move |(used, ..)| *used == id);
        uses.filter_map(|(_, subject, number)| self.stored(subject, *number))
    }

    pub(super) fn stored_config(&self, subject: Option<&str>) -> Option<Config> {
        self.configs.get(&subject.map(str::to_owned)).map(|(config, _)| *config)
    }

    pub(super) fn stored_mode(&self, subject: Option<&str>) -> Option<Mode> {
        self.modes.get(&subject.map(str::to_owned)).copied()
    }
}

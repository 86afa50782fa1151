//! Schemas, versions and settings as values.

use super::error::{Code, RegistryError};
use serde::{Deserialize, Serialize};
use std::{str::FromStr, sync::Arc};

/// The prefix of subjects in another registry's contexts. Each context has its own ids.
pub(super) const CONTEXT_PREFIX: &str = ":.";

/// The fields of a stored record that only other registries know, as a JSON object. A rewrite of the record keeps them.
pub(super) type UnknownFields = Option<Arc<str>>;

/// A schema's dependency on a registered version.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Reference {
    /// The type name, import path or URL that the schema uses.
    pub name: String,
    /// The subject of the dependency.
    pub subject: String,
    /// The version of the dependency.
    pub version: i32,
}

/// What an id names. Equal values share an id across subjects.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Schema {
    /// `AVRO`, `PROTOBUF`, `JSON`, or any other name that an external registry stored.
    pub format: String,
    /// The definition.
    pub text: String,
    /// The direct dependencies.
    pub references: Vec<Reference>,
}

/// A schema in a subject.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Version {
    /// The subject's name.
    pub subject: Arc<str>,
    /// The number within the subject, from 1.
    pub version: i32,
    /// The schema's id.
    pub id: i32,
    /// Whether the version is soft-deleted.
    pub deleted: bool,
    /// The schema.
    pub schema: Arc<Schema>,
    pub(super) unknown: UnknownFields,
}

/// The settings of a subject or of the registry, apart from the mode.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Config {
    /// The compatibility level.
    pub level: Option<Level>,
    /// Whether schemas are normalized even if the request does not specify it.
    pub normalize: Option<bool>,
}

/// How a new version must relate to earlier ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Level {
    /// Any schema is accepted.
    None,
    /// The new version can read the latest version's records.
    #[default]
    Backward,
    /// The new version can read the records of all versions.
    BackwardTransitive,
    /// The latest version can read the new version's records.
    Forward,
    /// All versions can read the new version's records.
    ForwardTransitive,
    /// Both directions, with the latest version.
    Full,
    /// Both directions, with all versions.
    FullTransitive,
}

impl Level {
    pub(super) const ALL: [Self; 7] = [
        Self::None,
        Self::Backward,
        Self::BackwardTransitive,
        Self::Forward,
        Self::ForwardTransitive,
        Self::Full,
        Self::FullTransitive,
    ];

    /// Returns the name in the API and in records.
    pub fn name(self) -> &'static str {
        match self {
            Self::None => "NONE",
            Self::Backward => "BACKWARD",
            Self::BackwardTransitive => "BACKWARD_TRANSITIVE",
            Self::Forward => "FORWARD",
            Self::ForwardTransitive => "FORWARD_TRANSITIVE",
            Self::Full => "FULL",
            Self::FullTransitive => "FULL_TRANSITIVE",
        }
    }
}

impl FromStr for Level {
    type Err = RegistryError;

    fn from_str(name: &str) -> Result<Self, RegistryError> {
        Self::ALL.into_iter().find(|level| level.name().eq_ignore_ascii_case(name)).ok_or_else(|| {
            let names = Self::ALL.map(Self::name).join(", ");
            Code::InvalidLevel
                .error(format!("unknown compatibility level \"{name:.64}\": use one of {names}"))
        })
    }
}

/// Which changes a subject accepts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Mode {
    /// The registry assigns ids and checks compatibility.
    #[default]
    ReadWrite,
    /// Only the mode can change.
    ReadOnly,
    /// The caller chooses ids and versions, and compatibility is not checked.
    Import,
}

impl Mode {
    pub(super) const ALL: [Self; 3] = [Self::ReadWrite, Self::ReadOnly, Self::Import];

    /// Returns the name in the API and in records.
    pub fn name(self) -> &'static str {
        match self {
            Self::ReadWrite => "READWRITE",
            Self::ReadOnly => "READONLY",
            Self::Import => "IMPORT",
        }
    }
}

impl FromStr for Mode {
    type Err = RegistryError;

    fn from_str(name: &str) -> Result<Self, RegistryError> {
        Self::ALL.into_iter().find(|mode| mode.name().eq_ignore_ascii_case(name)).ok_or_else(|| {
            Code::InvalidMode.error(format!("unknown mode \"{name:.64}\": use READWRITE, READONLY or IMPORT"))
        })
    }
}

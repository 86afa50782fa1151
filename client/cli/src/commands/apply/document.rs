//! The layout of a declaration file, in TOML and JSON. Unknown keys are errors, so that a typo cannot cause a deletion.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use std::path::PathBuf;

/// The first and last lines of an exported TOML file. They reveal a truncation, after which TOML is often still valid.
pub(super) const EXPORT_START: &str = "# start of cairn export";
pub(super) const EXPORT_END: &str = "# end of cairn export";

/// An export omits empty sections: `topics = []` would prune everything, and TOML allows no `[[topics]]` after it.
#[derive(Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Document {
    #[serde(skip_serializing_if = "is_default")]
    pub(super) topics: Option<Vec<TopicEntry>>,
    #[serde(skip_serializing_if = "is_default")]
    pub(super) users: Option<Vec<UserEntry>>,
    #[serde(skip_serializing_if = "is_default")]
    pub(super) acls: Option<Vec<AclEntry>>,
    #[serde(skip_serializing_if = "is_default")]
    pub(super) quotas: Option<Vec<QuotaEntry>>,
}

#[derive(Debug, PartialEq, Deserialize, Serialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case", expecting = "a topic with a name")]
pub(super) struct TopicEntry {
    pub(super) name: String,
    pub(super) partitions: Option<u32>,
    pub(super) replication_factor: Option<u32>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) config: Map<String, Value>,
}

#[derive(Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case", expecting = "a user with a name")]
pub(super) struct UserEntry {
    pub(super) name: String,
    #[serde(skip_serializing)]
    pub(super) password_file: Option<PathBuf>,
    #[serde(skip_serializing)]
    pub(super) password_env: Option<String>,
}

/// One ACL for each combination of an operation and a resource.
#[derive(Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case", expecting = "an ACL with a principal")]
pub(super) struct AclEntry {
    pub(super) principal: String,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) allow: Vec<String>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) deny: Vec<String>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) topics: Vec<String>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) groups: Vec<String>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) transactional_ids: Vec<String>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) cluster: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) prefixed: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) host: Option<String>,
}

#[derive(Debug, PartialEq, Deserialize, Serialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case", expecting = "a quota with limits")]
pub(super) struct QuotaEntry {
    #[serde(skip_serializing_if = "is_default")]
    pub(super) user: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub(super) client_id: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub(super) ip: Option<String>,
    pub(super) limits: Map<String, Value>,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

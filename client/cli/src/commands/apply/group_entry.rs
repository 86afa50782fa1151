//! The settings of a queue or consumer group, as a declaration file has them.

use super::value::is_default;
use crate::commands::topic::config::with_exact_unit;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use std::collections::BTreeMap;

/// Each group's own settings, without units.
pub(super) type Groups = BTreeMap<String, BTreeMap<String, String>>;

#[derive(Debug, PartialEq, Deserialize, Serialize)]
#[serde(deny_unknown_fields, expecting = "a group with a name")]
pub(super) struct GroupEntry {
    pub(super) name: String,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) config: Map<String, Value>,
}

pub(super) fn entry(group: (String, BTreeMap<String, String>)) -> GroupEntry {
    let (name, config) = group;
    let config = config.iter().map(|(key, value)| (key.clone(), with_exact_unit(key, value).into()));
    GroupEntry { name, config: config.collect() }
}

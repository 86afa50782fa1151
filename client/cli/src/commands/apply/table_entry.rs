//! A table in a declaration file. Its keys are the options of `cairn table create`. Does no I/O.

use super::value::is_default;
use crate::{
    commands::{
        function::target::PoolArg,
        table::create::{CreateArgs, parse_format, parse_partition_by, parse_start},
    },
    support::values::DurationArg,
};
use cairn_function::{NewTable, parse_column};
use cairn_pool::{COMMIT_INTERVAL_DEFAULT, DEFAULT_POOL, TableSpec};
use cairn_values::setting::with_exact_unit;
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, time::Duration};

#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case", expecting = "a table with name, from, to and format")]
pub(super) struct TableEntry {
    pub(super) name: String,
    #[serde(skip_serializing_if = "is_default")]
    pool: Option<String>,
    from: String,
    to: String,
    #[serde(skip_serializing_if = "is_default")]
    catalog: Option<String>,
    format: String,
    /// Each is `NAME:TYPE`.
    #[serde(default, skip_serializing_if = "is_default")]
    columns: Vec<String>,
    #[serde(skip_serializing_if = "is_default")]
    partition_by: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    commit_interval: Option<String>,
    #[serde(skip_serializing)]
    start: Option<String>,
}

impl TableEntry {
    /// Returns the entry that declares an existing table, without any default.
    pub(super) fn of(pool: &str, name: &str, spec: &TableSpec) -> Self {
        let is_default_interval = Duration::from_millis(spec.commit_interval_ms) == COMMIT_INTERVAL_DEFAULT;
        let interval = with_exact_unit("ms", &spec.commit_interval_ms.to_string());
        let unit = if interval.ends_with(|last: char| last.is_ascii_digit()) { "ms" } else { "" };
        Self {
            name: name.to_owned(),
            pool: (pool != DEFAULT_POOL).then(|| pool.to_owned()),
            from: spec.input.clone(),
            to: spec.destination.clone(),
            catalog: spec.catalog.clone(),
            format: spec.format.name().to_owned(),
            columns: spec.columns.iter().map(|(name, kind)| format!("{name}:{kind}")).collect(),
            partition_by: spec.partition_by.map(|unit| unit.name().to_owned()),
            commit_interval: (!is_default_interval).then(|| format!("{interval}{unit}")),
            start: None,
        }
    }

    pub(super) fn pool(&self) -> &str {
        self.pool.as_deref().unwrap_or(DEFAULT_POOL)
    }

    /// Returns the keys that a difference compares, with their values as text.
    pub(super) fn into_fields(self) -> BTreeMap<&'static str, String> {
        let fields = [
            ("from", Some(self.from)),
            ("to", Some(self.to)),
            ("catalog", self.catalog),
            ("format", Some(self.format)),
            ("columns", Some(self.columns.join(", ")).filter(|columns| !columns.is_empty())),
            ("partition-by", self.partition_by),
            ("commit-interval", self.commit_interval),
        ];
        fields.into_iter().filter_map(|(key, value)| Some((key, value?))).collect()
    }

    /// Returns the valid table that the entry declares.
    pub(super) fn table(&self) -> Result<NewTable, String> {
        let in_key = |key: &'static str| move |problem: String| format!("{key}: {problem}");
        let columns = self.columns.iter().map(String::as_str).map(parse_column);
        let interval = self.commit_interval.as_deref().map(str::parse::<DurationArg>);
        let partition_by = self.partition_by.as_deref().map(parse_partition_by);
        let options = CreateArgs {
            name: self.name.clone(),
            from: self.from.clone(),
            to: self.to.clone(),
            catalog: self.catalog.clone(),
            format: parse_format(&self.format).map_err(in_key("format"))?,
            columns: columns.collect::<Result<_, String>>().map_err(in_key("columns"))?,
            partition_by: partition_by.transpose().map_err(in_key("partition-by"))?,
            commit_interval: interval.transpose().map_err(in_key("commit-interval"))?,
            start: self.start.as_deref().map(parse_start).transpose().map_err(in_key("start"))?,
            pool: PoolArg { pool: self.pool().to_owned() },
        };
        options.table()
    }
}

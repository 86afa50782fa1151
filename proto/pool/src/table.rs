//! An Iceberg table to which a pool's workers append a topic's records, and the record that defines it.
//!
//! A definition holds no secret, because every reader of the pool sees it.

use crate::{
    Hold, Invalid, Unreadable, format,
    validate::{check_topic_name, require},
};
use percent_encoding::percent_decode_str;
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, ops::RangeInclusive, time::Duration};

/// The time between two commits of a table that sets no other.
pub const COMMIT_INTERVAL_DEFAULT: Duration = Duration::from_secs(60);

const COMMIT_INTERVALS_MS: RangeInclusive<u64> = 100..=3_600_000;
const CATALOG_OPTIONS: [&str; 4] = ["warehouse", "prefix", "signing-name", "signing-region"];
const URL_BYTES_MAX: usize = 1024;
/// The limit for all declared columns together. With it, a definition fits into one record.
const COLUMNS_BYTES_MAX: usize = 64 << 10;

/// A table of a pool. The record's key is its [`table_key`](crate::table_key).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableDefinition {
    /// Tells this table from a deleted one of the same name. It is the time of its creation, in milliseconds since the Unix epoch.
    pub incarnation: i64,
    /// Rises with every write, including a pause and a resume. Workers restart the table when it changes.
    pub revision: u64,
    /// Whether the workers must leave the table's group.
    pub paused: bool,
    /// Set if a link's planned move has paused it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hold: Option<Hold>,
    /// When a paused table was paused, in milliseconds since the Unix epoch. A long pause outlasts the workers' statuses.
    pub paused_ms: Option<i64>,
    /// The last request to continue an Iceberg table that has the rows of another topic.
    pub start: Option<TableStart>,
    /// What the user declared.
    pub spec: TableSpec,
}

impl TableDefinition {
    /// Returns the first revision of a table.
    #[must_use]
    pub fn first(spec: TableSpec, now_ms: i64) -> Self {
        Self {
            incarnation: now_ms,
            revision: 1,
            paused: false,
            hold: None,
            paused_ms: None,
            start: None,
            spec,
        }
    }

    /// Returns a copy with the next revision.
    #[must_use]
    pub fn next_revision(&self) -> Self {
        Self { revision: self.revision.saturating_add(1), ..self.clone() }
    }

    /// Pauses or resumes the table. A repeated pause keeps the time of the first.
    pub fn set_paused(&mut self, paused: bool, now_ms: i64) {
        self.paused = paused;
        self.hold = self.hold.and_then(|hold| hold.after_user(paused));
        self.paused_ms = paused.then(|| self.paused_ms.unwrap_or(now_ms));
    }

    /// Returns the record's value.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        format::encode(self)
    }

    /// Parses and validates a record's value.
    ///
    /// # Errors
    /// See [`Unreadable`].
    pub fn decode(value: &[u8]) -> Result<Self, Unreadable> {
        let definition: Self = format::decode(value)?;
        definition.spec.validate_stored().map_err(|invalid| Unreadable::Invalid(invalid.0))?;
        Ok(definition)
    }
}

/// The part of a table's definition that the user declares.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableSpec {
    /// The input topic.
    pub input: String,
    /// The URL of the table's folder, or `NAMESPACE.NAME` if the table has a catalog.
    pub destination: String,
    /// The URL of a REST catalog.
    pub catalog: Option<String>,
    /// How values become columns.
    pub format: TableFormat,
    /// The Iceberg types that replace the inferred ones, by column.
    pub columns: BTreeMap<String, String>,
    /// The time between two commits of a busy table, in milliseconds.
    pub commit_interval_ms: u64,
    /// How to partition new rows. With `None`, a new Iceberg table is partitioned by day, and an existing one keeps its spec.
    ///
    /// The field needs no format number: a worker that ignores it writes the same rows into unpartitioned files.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub partition_by: Option<PartitionBy>,
}

impl TableSpec {
    /// Returns the spec of a table in a folder, with default settings.
    #[must_use]
    pub fn new(input: String, destination: String, format: TableFormat) -> Self {
        Self {
            input,
            destination,
            catalog: None,
            format,
            columns: BTreeMap::new(),
            commit_interval_ms: COMMIT_INTERVAL_DEFAULT.as_secs() * 1000,
            partition_by: None,
        }
    }

    /// Checks everything but the columns' types and the existence of the input.
    ///
    /// # Errors
    /// Returns the first rule that the spec breaks.
    pub fn validate(&self) -> Result<(), Invalid> {
        self.validate_stored()?;
        self.catalog.as_deref().map_or(Ok(()), check_catalog_options)
    }

    /// A stored catalog may have options that only another release accepts.
    fn validate_stored(&self) -> Result<(), Invalid> {
        check_topic_name(&self.input)?;
        match &self.catalog {
            Some(catalog) => {
                check_url("catalog", catalog, &["http", "https"])?;
                check_table_identifier(&self.destination)?;
            }
            None => {
                check_url("destination", &self.destination, &["file", "s3", "gs", "az"])?;
                require(!self.destination.contains(['?', '#']), || {
                    "the destination takes no options: put them into the workers' --warehouse".to_owned()
                })?;
                check_path(&self.decoded_destination())?;
            }
        }
        require(self.columns.is_empty() || self.format != TableFormat::Raw, || {
            "the format raw has no columns to declare".to_owned()
        })?;
        let bytes: usize = self.columns.iter().map(|(name, kind)| name.len() + kind.len() + 2).sum();
        require(bytes <= COLUMNS_BYTES_MAX, || {
            format!("the declared columns have {bytes} bytes, and the limit is {COLUMNS_BYTES_MAX}")
        })?;
        require(COMMIT_INTERVALS_MS.contains(&self.commit_interval_ms), || {
            "the commit interval must be between 100 ms and 1 h".to_owned()
        })
    }

    /// Whether both specs name the same Iceberg table.
    #[must_use]
    pub fn has_destination_of(&self, other: &Self) -> bool {
        self.catalog == other.catalog && self.decoded_destination() == other.decoded_destination()
    }

    /// Another engine would remove the inner table's files as orphans of the outer one.
    pub(crate) fn lies_below(&self, other: &Self) -> bool {
        self.decoded_destination().starts_with(&format!("{}/", other.decoded_destination()))
    }

    fn decoded_destination(&self) -> String {
        percent_decode_str(&self.destination).decode_utf8_lossy().trim_end_matches('/').to_owned()
    }
}

/// Allows one spelling of each folder, so that equal destinations compare equal.
fn check_path(url: &str) -> Result<(), Invalid> {
    let path = match url.strip_prefix("file://") {
        Some(rest) => rest.strip_prefix('/'),
        None => url.split_once("://").map(|(_, rest)| rest),
    };
    let is_plain = |part: &str| !matches!(part, "" | "." | "..") && !part.contains('\\');
    require(path.is_some_and(|path| path.split('/').all(is_plain)), || {
        "the destination needs an absolute path without '//', '.', '..' or a backslash, as in file:///lake/orders"
            .to_owned()
    })
}

/// The errors do not repeat the URL, which may have a password.
fn check_url(subject: &str, url: &str, schemes: &[&str]) -> Result<(), Invalid> {
    let rest =
        url.split_once("://").filter(|(scheme, _)| schemes.contains(scheme)).map_or("", |(_, rest)| rest);
    require(!rest.is_empty() && url.len() <= URL_BYTES_MAX && !url.contains(char::is_control), || {
        format!(
            "the {subject} must be a URL of at most {URL_BYTES_MAX} bytes that starts with one of {}://",
            schemes.join("://, ")
        )
    })?;
    require(!rest.split('/').next().is_some_and(|authority| authority.contains('@')), || {
        format!("every reader of the pool sees the {subject}: give the credentials to the workers instead")
    })
}

/// Rejects what no worker accepts, because it may be a secret.
fn check_catalog_options(url: &str) -> Result<(), Invalid> {
    let query = url.split_once('?').map_or("", |(_, query)| query);
    let is_known = |option: &str| {
        let name = option.split_once('=').map_or(option, |(name, _)| name);
        option.is_empty() || CATALOG_OPTIONS.contains(&&*percent_decode_str(name).decode_utf8_lossy())
    };
    require(!url.contains('#') && query.split('&').all(is_known), || {
        format!(
            "the catalog's URL takes only the options {}, and every reader of the pool sees it: put a token into the \
             workers' --catalog-credentials",
            CATALOG_OPTIONS.join(", ")
        )
    })
}

fn check_table_identifier(name: &str) -> Result<(), Invalid> {
    let is_level = |level: &str| !level.is_empty() && level.chars().all(crate::names::is_name_character);
    require(name.len() <= URL_BYTES_MAX && name.contains('.') && name.split('.').all(is_level), || {
        "with a catalog, the destination is NAMESPACE.NAME, with the characters a-z, A-Z, 0-9, '_' and '-'"
            .to_owned()
    })
}

/// How a table turns the values of records into columns.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum TableFormat {
    /// One column has the value's bytes.
    Raw,
    /// Each top-level field of a JSON object is a column.
    Json,
    /// Each field of the value's registered schema is a column.
    Registry,
}

impl TableFormat {
    /// Every format.
    pub const ALL: [Self; 3] = [Self::Raw, Self::Json, Self::Registry];

    /// Returns the value of `--format`.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Raw => "raw",
            Self::Json => "json",
            Self::Registry => "registry",
        }
    }
}

/// How a table partitions its rows by their `_timestamp`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum PartitionBy {
    /// One partition for each day in UTC.
    Day,
    /// One partition for each hour.
    Hour,
    /// No partitions.
    None,
}

impl PartitionBy {
    /// Every choice.
    pub const ALL: &[Self] = &[Self::Day, Self::Hour, Self::None];

    /// Returns the value of `--partition-by`.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Day => "day",
            Self::Hour => "hour",
            Self::None => "none",
        }
    }
}

/// Permits the workers to continue an Iceberg table whose positions belong to another topic. They use it at most once.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableStart {
    /// Where the table continues.
    pub from: StartFrom,
    /// The id of the input topic at the request. The request does not apply to a later topic of that name.
    pub topic_id: String,
    /// When the user made the request, in milliseconds since the Unix epoch. It tells this request from others.
    pub requested_ms: i64,
    /// The table's source as its status showed it at the request, if it had a status. The request does not apply once the table
    /// has another source.
    pub replaces: Option<TableSource>,
}

/// The topic to which a table's positions belong.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableSource {
    /// The id of the cluster, if its brokers report one.
    pub cluster_id: Option<String>,
    /// The id of the topic.
    pub topic_id: String,
}

/// Where a table continues in another topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum StartFrom {
    /// At the topic's first record, as suits a recreated topic.
    Beginning,
    /// At the table's offsets, as suits the copy that a link has made.
    Positions,
}

impl StartFrom {
    /// Both choices.
    pub const ALL: [Self; 2] = [Self::Beginning, Self::Positions];

    /// Returns the value of `--start`.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Beginning => "beginning",
            Self::Positions => "positions",
        }
    }
}

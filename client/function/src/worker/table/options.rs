//! The warehouse, catalog and memory with which a worker runs tables.
//!
//! A definition only selects among these. Otherwise its author could send the worker's token to another catalog, or overwrite the
//! worker's files.

use super::memory::Budget;
use cairn_pool::{PartitionBy, TableFormat, TableSpec};
use cairn_table::{
    iceberg::{RestCatalog, Warehouse},
    partitioning::{Requested, Transform},
    rows::{Column, Format, Options},
};
use std::{fmt, path::PathBuf, sync::Arc};
use tokio::sync::Semaphore;

/// The worker's command-line options for tables.
#[derive(Clone, Debug)]
pub struct TableSettings {
    /// The URL of the folder or bucket below which the worker writes.
    pub warehouse: String,
    /// A file with the store's credentials. It replaces those in the environment.
    pub warehouse_credentials: Option<PathBuf>,
    /// PEM certificates to trust for the store, instead of the system's.
    pub warehouse_ca: Option<PathBuf>,
    /// The URL of the only REST catalog that the worker uses.
    pub catalog: Option<String>,
    /// A file with the catalog's token or OAuth client credentials.
    pub catalog_credentials: Option<PathBuf>,
    /// PEM certificates to trust for the catalog, instead of the system's.
    pub catalog_ca: Option<PathBuf>,
    /// The memory for the uncommitted rows of all tables.
    pub memory_bytes: usize,
}

/// What a worker needs to run tables.
#[derive(Clone)]
pub struct TableOptions {
    pub(super) warehouse: Warehouse,
    pub(super) catalog: Option<RestCatalog>,
    pub(super) memory: Arc<Budget>,
    /// Admits one audit at a time, because each holds the names of all its table's files.
    pub(super) audits: Arc<Semaphore>,
}

impl fmt::Debug for TableOptions {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("TableOptions").finish_non_exhaustive()
    }
}

impl TableOptions {
    /// Checks the URLs and reads the credentials. Blocks, but sends no request.
    ///
    /// # Errors
    /// The message names the option that is wrong.
    pub fn open(settings: TableSettings) -> Result<Self, String> {
        let variables = std::env::vars_os();
        let store = cairn_objects::Settings {
            credentials_file: settings.warehouse_credentials,
            ca_file: settings.warehouse_ca,
            environment: variables
                .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
                .collect(),
        };
        let warehouse =
            Warehouse::open(&settings.warehouse, store).map_err(|reason| format!("--warehouse: {reason}"))?;
        let credentials = settings.catalog_credentials.as_deref();
        let ca_file = settings.catalog_ca.as_deref();
        let catalog =
            settings.catalog.as_deref().map(|url| RestCatalog::open(url, &warehouse, credentials, ca_file));
        let catalog = catalog.transpose().map_err(|reason| format!("--catalog: {reason}"))?;
        let memory = Arc::new(Budget::new(settings.memory_bytes));
        Ok(Self { warehouse, catalog, memory, audits: Arc::new(Semaphore::new(1)) })
    }

    /// Returns why this worker must not run the table.
    pub(super) fn check_eligible(&self, spec: &TableSpec) -> Result<(), String> {
        match &spec.catalog {
            Some(url) if self.catalog.as_ref().is_some_and(|catalog| catalog.is_at(url)) => Ok(()),
            Some(url) => Err(format!("the table needs a worker with --catalog {url}")),
            None if self.warehouse.contains(&spec.destination) => Ok(()),
            None => Err(format!("the table needs a worker whose --warehouse contains {}", spec.destination)),
        }
    }
}

/// Parses `NAME:TYPE`, and returns the name and the type in its standard spelling.
///
/// # Errors
/// The message lists the valid types.
pub fn parse_column(text: &str) -> Result<(String, String), String> {
    let column: Column = text.parse()?;
    let ty = column.type_text();
    Ok((column.name, ty))
}

pub(super) fn requested_partitioning(spec: &TableSpec) -> Requested {
    match spec.partition_by {
        Some(PartitionBy::Day) => Requested::By(Transform::Day),
        Some(PartitionBy::Hour) => Requested::By(Transform::Hour),
        Some(PartitionBy::None) => Requested::Unpartitioned,
        _ => Requested::Unspecified,
    }
}

/// Returns the column writer's options, or why the declared columns are invalid.
pub(crate) fn row_options(spec: &TableSpec) -> Result<Options, String> {
    let format = match spec.format {
        TableFormat::Raw => Format::Raw,
        TableFormat::Json => Format::Json,
        TableFormat::Registry => Format::Registry,
    };
    let columns = spec.columns.iter().map(|(name, kind)| format!("{name}:{kind}").parse::<Column>());
    let options = Options { format, columns: columns.collect::<Result<_, String>>()? };
    cairn_table::rows::initial_schema(&options).map_err(|error| error.to_string())?;
    Ok(options)
}

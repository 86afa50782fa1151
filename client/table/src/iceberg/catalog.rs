//! Loads, creates and replaces a table's metadata, with or without a catalog.

mod credentials;
mod files;
mod rest;
mod session;

pub use rest::RestCatalog;

use files::{FileCatalog, MetadataFile};
use rest::RestTable;

use super::change::Change;
use super::error::Error;
use super::metadata::Metadata;
use super::warehouse::Warehouse;
use crate::schema::Schema;

/// The metadata of a table at one time.
pub(super) struct Version {
    pub(super) metadata: Metadata,
    /// The metadata files in ascending order, of which the last was read. Empty with a REST catalog.
    files: Vec<MetadataFile>,
}

/// How much of the directory `metadata` a load without a catalog lists. Each snapshot has two files there.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Listing {
    /// Also shows whether the table was forked or partly deleted.
    Everything,
    /// Takes one request.
    Versions,
}

/// Where one table's metadata is kept.
pub(super) struct Catalog(Kind);

enum Kind {
    Files(FileCatalog),
    Rest(RestTable),
}

impl Catalog {
    pub(super) async fn open(
        warehouse: &Warehouse,
        catalog: Option<&RestCatalog>,
        target: &str,
    ) -> Result<Self, Error> {
        Ok(Self(match catalog {
            Some(catalog) => Kind::Rest(RestTable::open(catalog, target).await?),
            None => Kind::Files(FileCatalog::new(warehouse, target)?),
        }))
    }

    /// Whether this is Glue or S3 Tables, which limit the size of a table's metadata.
    pub(super) fn is_aws(&self) -> bool {
        matches!(&self.0, Kind::Rest(rest) if rest.is_signed)
    }

    /// Returns `None` if the table does not exist.
    pub(super) async fn load(&self, listing: Listing) -> Result<Option<Version>, Error> {
        match &self.0 {
            Kind::Files(files) => files.load(listing).await,
            Kind::Rest(rest) => {
                Ok(rest.load().await?.map(|metadata| Version { metadata, files: Vec::new() }))
            }
        }
    }

    /// Like [`load`](Self::load), but neither checks nor writes anything.
    pub(super) async fn peek(&self) -> Result<Option<Metadata>, Error> {
        match &self.0 {
            Kind::Files(files) => files.peek().await,
            Kind::Rest(rest) => rest.load().await,
        }
    }

    /// Succeeds also if the table exists.
    pub(super) async fn create(&self, schema: &Schema, now_ms: i64) -> Result<(), Error> {
        match &self.0 {
            Kind::Files(files) => files.create(schema, now_ms).await,
            Kind::Rest(rest) => rest.create(schema).await,
        }
    }

    /// Fails if the store is known to let two commits on the same version succeed.
    pub(super) async fn check_atomic(&self) -> Result<(), Error> {
        match &self.0 {
            Kind::Files(files) => files.check_atomic().await,
            Kind::Rest(_) => Ok(()),
        }
    }

    /// Applies `change` if the table has not changed since `base`. A conflict is no error: only the next load shows the
    /// outcome. After an error, the change may still be applied later.
    pub(super) async fn submit(&self, base: &Version, change: &Change) -> Result<(), Error> {
        match &self.0 {
            Kind::Files(files) => files.submit(base, change).await,
            Kind::Rest(rest) => rest.submit(&base.metadata, change).await,
        }
    }

    /// Deletes old metadata files, unless a catalog owns them.
    pub(super) async fn delete_old_versions(&self, version: &Version) -> Result<(), Error> {
        match &self.0 {
            Kind::Files(files) => files.delete_old_versions(version).await,
            Kind::Rest(_) => Ok(()),
        }
    }
}

//! The conditional commit, which enforces invariants L1 and L2.
//!
//! A response never decides the outcome. It can be lost, and a proxy that repeats a successful request returns a conflict. The
//! worker instead loads the table after each attempt, and compares it with the version from which it has read.

use std::fmt;

use super::append::Append;
use super::catalog::{Catalog, Listing, RestCatalog, Version};
use super::cleanup;
use super::error::Error;
use super::expiry;
use super::metadata::{COMMIT, Metadata, POSITIONS, Snapshot};
use super::policy::{SMALL_FILE_BYTES, SmallFiles};
use super::rollback;
use super::specs::Specs;
use super::staging;
use super::warehouse::Warehouse;
use crate::partitioning::{Partitioning, Requested};
use crate::schema::Schema;

/// How many attempts one call makes while other engines commit.
const ATTEMPTS_MAX: usize = 5;

/// The result of [`Table::commit`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub enum Outcome {
    /// The table has the rows and the positions.
    Committed,
    /// Another worker has committed, or another engine has changed the schema, or rolled back, replaced or dropped the table. The
    /// caller must discard all buffered rows, open the table again, and read from its positions.
    Superseded,
}

/// A version that a worker can append to.
struct State {
    version: Version,
    schema: Schema,
    /// The positions of the current snapshot, if another engine has rolled back the workers' last commit.
    rolled_back_to: Option<String>,
}

impl State {
    fn metadata(&self) -> &Metadata {
        &self.version.metadata
    }

    /// Whether rows that were read for `earlier` still belong at the end of this version.
    fn continues(&self, earlier: &Self) -> bool {
        let new = self.metadata();
        let old = earlier.metadata();
        new.table_uuid == old.table_uuid
            && self.rolled_back_to == earlier.rolled_back_to
            && new.location == old.location
            && [POSITIONS, COMMIT].iter().all(|key| new.property(key) == old.property(key))
            && new.last_column_id == old.last_column_id
            && self.schema == earlier.schema
    }
}

/// An Iceberg table, as it was when it was opened or when a commit last had an outcome.
pub struct Table {
    source: Source,
    state: State,
}

impl fmt::Debug for Table {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("Table").field(&self.location()).finish()
    }
}

impl Table {
    /// Loads a table, or creates it with the schema `initial`. `target` is a URL, or `NAMESPACE.NAME` with a catalog.
    ///
    /// # Errors
    /// The store or the catalog failed, or the table lies outside the warehouse, or it has only rows that no worker wrote.
    pub async fn open(
        warehouse: &Warehouse,
        catalog: Option<&RestCatalog>,
        target: &str,
        initial: &Schema,
        now_ms: i64,
    ) -> Result<Self, Error> {
        if let Some(table) = Box::pin(Self::open_existing(warehouse, catalog, target)).await? {
            return Ok(table);
        }
        let creator = Box::pin(Catalog::open(warehouse, catalog, target)).await?;
        Box::pin(creator.create(initial, now_ms)).await?;
        let created = Box::pin(Self::open_existing(warehouse, catalog, target)).await?;
        created.ok_or_else(|| Error::catalog("the table does not exist after its creation"))
    }

    /// Loads a table. Returns `None`, and writes nothing, if it does not exist.
    ///
    /// # Errors
    /// See [`open`](Self::open).
    pub async fn open_existing(
        warehouse: &Warehouse,
        catalog: Option<&RestCatalog>,
        target: &str,
    ) -> Result<Option<Self>, Error> {
        let catalog = Box::pin(Catalog::open(warehouse, catalog, target)).await?;
        let source = Source { warehouse: warehouse.clone(), catalog };
        let Some(state) = Box::pin(source.load(Listing::Everything)).await? else { return Ok(None) };
        source.catalog.check_atomic().await?;
        Ok(Some(Self { source, state }))
    }

    /// Tells this table from another one of the same name.
    pub fn uuid(&self) -> &str {
        &self.state.metadata().table_uuid
    }

    /// The positions that the table's rows reach, or `None` if it has had no commit.
    pub fn positions(&self) -> Option<&str> {
        self.state.rolled_back_to.as_deref().or(self.state.metadata().property(POSITIONS))
    }

    /// The positions of the last commit, if another engine has rolled it back.
    pub fn abandoned_positions(&self) -> Option<&str> {
        self.state.rolled_back_to.as_ref().and(self.state.metadata().property(POSITIONS))
    }

    /// Whether the caller should commit even without rows, because of a rollback or a gap in the table's history.
    pub fn needs_repair(&self) -> bool {
        let metadata = self.state.metadata();
        let expires = !expiry::is_left_to_service(metadata, self.source.warehouse.is_managed());
        self.state.rolled_back_to.is_some() || (expires && !expiry::detached(metadata).is_empty())
    }

    /// The schema that the next rows must extend. A catalog may have renumbered the initial one.
    pub fn schema(&self) -> &Schema {
        &self.state.schema
    }

    /// The highest field id that the table has ever had.
    pub fn last_column_id(&self) -> i32 {
        self.state.metadata().last_column_id
    }

    /// Returns how to split the rows of a commit with this request, or `None` if its files are unpartitioned.
    pub fn partitioning(&self, requested: Requested) -> Option<Partitioning> {
        Specs::plan(self.state.metadata(), self.schema(), requested).partitioning
    }

    /// The table's base location.
    pub fn location(&self) -> &str {
        &self.state.metadata().location
    }

    /// Returns how long after the previous commit a file of about `file_bytes` is due. Call it again as the file grows.
    ///
    /// The delay is `interval_ms` for a file of at least 8 MiB, and for a burst of 60 smaller ones. After that burst it is 15
    /// intervals. The allowance is stored in the table, so a restart does not renew it.
    pub fn commit_delay_ms(&self, file_bytes: u64, interval_ms: i64, now_ms: i64) -> i64 {
        if file_bytes >= SMALL_FILE_BYTES {
            return interval_ms;
        }
        SmallFiles::of(self.state.metadata(), interval_ms).delay_ms(now_ms)
    }

    /// Adds the rows and sets the positions atomically, if the table still has this value's positions and schema.
    ///
    /// # Errors
    /// After an error or a cancellation, the commit may have taken effect or may do so later, and this value is unchanged. Call
    /// it again with the same `append`, or open the table again.
    pub async fn commit(&mut self, append: &Append, now_ms: i64) -> Result<Outcome, Error> {
        let Some((outcome, state)) = Box::pin(self.attempt(append, now_ms)).await? else {
            return Ok(Outcome::Superseded);
        };
        self.state = state;
        Ok(outcome)
    }

    /// Returns `None` if the table no longer exists.
    async fn attempt(&self, append: &Append, now_ms: i64) -> Result<Option<(Outcome, State)>, Error> {
        let warehouse = &self.source.warehouse;
        let Some(mut base) = self.source.load(Listing::Everything).await? else { return Ok(None) };
        if let Some(outcome) = self.outcome(&base, append) {
            return Ok(Some((outcome, base)));
        }
        // Each call uploads the files, because another engine may have removed them as orphans during a long outage.
        staging::upload_data(warehouse, base.metadata(), append).await?;
        let is_aws = self.source.catalog.is_aws();
        for _ in 0..ATTEMPTS_MAX {
            let staged =
                staging::stage(warehouse, is_aws, base.metadata(), &base.schema, append, now_ms).await?;
            let submitted = self.source.catalog.submit(&base.version, &staged.change).await;
            let Some(loaded) = self.source.load(Listing::Versions).await? else { return Ok(None) };
            base = loaded;
            if let Some(outcome) = self.outcome(&base, append) {
                if outcome == Outcome::Committed {
                    self.source.clean_up(&base, &staged.change.expired).await;
                }
                return Ok(Some((outcome, base)));
            }
            // A request that failed may still arrive, and not every catalog checks its sequence number.
            submitted?;
            if base.metadata().has_overtaken(&staged.change.snapshot) {
                for location in &staged.files {
                    warehouse.delete(location).await.unwrap_or_else(warn_about_orphans);
                }
            }
        }
        Err(Error::catalog(format!(
            "{ATTEMPTS_MAX} attempts to commit conflicted with other changes of the table"
        )))
    }

    /// Loads the table, and returns whether it still exists with the same positions and schema.
    ///
    /// # Errors
    /// Fails if the store or the catalog is unavailable, or if the table's metadata is invalid.
    pub async fn is_current(&self) -> Result<bool, Error> {
        Ok(self.source.load(Listing::Everything).await?.is_some_and(|loaded| loaded.continues(&self.state)))
    }

    /// Returns `None` if `append` can still be committed on top of `loaded`.
    fn outcome(&self, loaded: &State, append: &Append) -> Option<Outcome> {
        let metadata = loaded.metadata();
        let has_commit = metadata.property(COMMIT) == Some(append.id.to_string().as_str())
            && metadata.property(POSITIONS) == Some(append.positions.as_str());
        // The caller may have continued with the schema that it committed.
        let schema = append.rows.as_ref().map_or(&self.state.schema, |rows| &rows.schema);
        let last_column_id = append.rows.as_ref().map_or(self.last_column_id(), |rows| rows.last_column_id);
        if has_commit
            && loaded.rolled_back_to.is_none()
            && loaded.schema.fields == schema.fields
            && metadata.last_column_id <= last_column_id
        {
            Some(Outcome::Committed)
        } else if !has_commit && loaded.continues(&self.state) {
            None
        } else {
            Some(Outcome::Superseded)
        }
    }
}

/// Where a table's versions come from.
struct Source {
    warehouse: Warehouse,
    catalog: Catalog,
}

impl Source {
    /// Returns the current version, or `None` if the table does not exist.
    async fn load(&self, listing: Listing) -> Result<Option<State>, Error> {
        let Some(version) = self.catalog.load(listing).await? else { return Ok(None) };
        self.warehouse.name_of(&version.metadata.location)?;
        let schema = version.metadata.check()?;
        let rolled_back_to = rollback::remaining_positions(&self.warehouse, &version.metadata).await?;
        Ok(Some(State { version, schema, rolled_back_to }))
    }

    /// The commit has succeeded, so a failure here only leaves orphans.
    async fn clean_up(&self, state: &State, expired: &[Snapshot]) {
        Box::pin(cleanup::delete_expired(&self.warehouse, state.metadata(), expired))
            .await
            .unwrap_or_else(warn_about_orphans);
        self.catalog.delete_old_versions(&state.version).await.unwrap_or_else(warn_about_orphans);
    }
}

fn warn_about_orphans(error: Error) {
    tracing::warn!("unused files of an Iceberg table remain until another engine removes orphans: {error}");
}

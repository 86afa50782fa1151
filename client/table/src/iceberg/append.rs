//! The content of one commit.

use uuid::Uuid;

use crate::data_file::DataFile;
use crate::partitioning::Requested;
use crate::rows::Finished;

/// New positions, and the rows between them and the table's. Its id stays the same in every attempt to commit it.
#[derive(Clone, Debug)]
pub struct Append {
    pub(super) id: Uuid,
    pub(super) positions: String,
    pub(super) rows: Option<Finished>,
    pub(super) interval_ms: i64,
    pub(super) partitioning: Requested,
    pub(super) may_expire: bool,
}

impl Append {
    /// `positions` becomes the property `cairn.positions`. `rows` is `None` if only the positions change. `interval_ms` is the
    /// table's commit interval, from which the commit computes the allowance for small files.
    pub fn new(positions: String, rows: Option<Finished>, interval_ms: i64) -> Self {
        Self {
            id: Uuid::new_v4(),
            positions,
            rows,
            interval_ms,
            partitioning: Requested::Unspecified,
            may_expire: true,
        }
    }

    /// Makes the commit also change the table's partition spec, unless an earlier commit has applied this request.
    #[must_use]
    pub fn with_partitioning(self, partitioning: Requested) -> Self {
        Self { partitioning, ..self }
    }

    /// With `false`, the commit expires no snapshot, and so deletes none of their files. Nor does it merge manifests.
    #[must_use]
    pub fn with_expiry(self, may_expire: bool) -> Self {
        Self { may_expire, ..self }
    }

    pub(super) fn files(&self) -> &[DataFile] {
        self.rows.as_ref().map(|rows| rows.files.as_slice()).unwrap_or_default()
    }
}

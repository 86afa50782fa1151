//! One table whose positions are a row count, and whose data files hold the number of their first row as text.

use std::path::Path;
use std::sync::Arc;

use cairn_objects::{MemoryStore, Settings};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tempfile::NamedTempFile;
use tokio::net::TcpListener;
use tokio::task::JoinSet;

use super::faults::{Faults, FaultyStore};
use super::mock_catalog::MockCatalog;
use crate::data_file::DataFile;
use crate::iceberg::avro::Container;
use crate::iceberg::manifest::{self, Added, Header, long};
use crate::iceberg::manifest_list::{self, ListedManifest};
use crate::iceberg::metadata::{Metadata, POSITIONS, Snapshot};
use crate::iceberg::specs::Spec;
use crate::iceberg::{Append, Audit, Error, RestCatalog, Table, Warehouse, staging};
use crate::rows::Finished;
use crate::schema::{Field, Primitive, Schema};

pub(super) const DAY_MS: i64 = 24 * 60 * 60 * 1000;
const HINT: &str = "t/metadata/version-hint.text";

pub(super) fn position(table: &Table) -> u64 {
    table.positions().map_or(0, |text| text.parse().unwrap())
}

/// Returns the table's next `rows` rows.
pub(super) fn append(table: &Table, rows: u64) -> Append {
    let first = position(table);
    let file =
        DataFile { bytes: first.to_string().into(), rows, split_offsets: vec![4], columns: Vec::new() };
    let finished = Finished {
        files: vec![file],
        schema: table.schema().clone(),
        last_column_id: table.last_column_id(),
        misfits: 0,
    };
    Append::new((first + rows).to_string(), Some(finished), 1000)
}

pub(super) fn append_with_column(table: &Table, rows: u64) -> Append {
    let mut append = append(table, rows);
    let finished = append.rows.as_mut().unwrap();
    finished.last_column_id += 1;
    let id = finished.last_column_id;
    finished.schema.fields.push(Field::optional(id, format!("c{id}"), Primitive::Long));
    append
}

/// A manifest of delete files.
pub(super) fn foreign_manifest() -> ListedManifest {
    ListedManifest {
        location: "file:///lake/t/metadata/other-m0.avro".to_owned(),
        content: 1,
        ..ListedManifest::default()
    }
}

pub(super) struct World {
    pub(super) warehouse: Warehouse,
    pub(super) faults: Arc<Faults>,
    pub(super) mock: Option<Arc<MockCatalog>>,
    catalog: Option<RestCatalog>,
    target: String,
    credentials: NamedTempFile,
    server: JoinSet<()>,
}

impl World {
    pub(super) async fn both() -> [Self; 2] {
        [Self::without_catalog(), Self::with_catalog().await]
    }

    pub(super) fn in_folder(path: &Path) -> Self {
        let url = format!("file://{}", path.display());
        Self {
            warehouse: Warehouse::open(&url, Settings::default()).unwrap(),
            faults: Arc::default(),
            mock: None,
            catalog: None,
            target: format!("{url}/t"),
            credentials: NamedTempFile::new().unwrap(),
            server: JoinSet::new(),
        }
    }

    pub(super) fn without_catalog() -> Self {
        let mut world = Self::in_folder(Path::new("/lake"));
        world.warehouse.store =
            Arc::new(FaultyStore { inner: MemoryStore::new(), faults: Arc::clone(&world.faults) });
        world
    }

    pub(super) async fn with_catalog() -> Self {
        let mut world = Self::without_catalog();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}?warehouse=main", listener.local_addr().unwrap());
        let mock = Arc::new(MockCatalog {
            table: Mutex::new(None),
            token: Mutex::new("first-token".to_owned()),
            faults: Arc::clone(&world.faults),
        });
        world.server.spawn(Arc::clone(&mock).serve(listener));
        world.write_credentials("credential=id:hunter2");
        world.catalog =
            Some(RestCatalog::open(&url, &world.warehouse, Some(world.credentials.path()), None).unwrap());
        world.mock = Some(mock);
        world.target = "shop.eu.t".to_owned();
        world
    }

    #[expect(clippy::disallowed_methods, reason = "a credentials file is not broker data")]
    pub(super) fn write_credentials(&self, text: &str) {
        std::fs::write(self.credentials.path(), text).unwrap();
    }

    /// Drops the table.
    pub(super) async fn reset(&self) {
        self.faults.disarm();
        for object in self.warehouse.store.list("").await.unwrap() {
            self.warehouse.store.delete(&object.name).await.unwrap();
        }
        if let Some(mock) = &self.mock {
            *mock.table.lock() = None;
        }
    }

    pub(super) async fn open(&self) -> Result<Table, Error> {
        let initial =
            Schema { fields: vec![Field::optional(1, "_offset", Primitive::Long)], ..Schema::default() };
        Table::open(&self.warehouse, self.catalog.as_ref(), &self.target, &initial, 0).await
    }

    pub(super) async fn audit(&self) -> Audit {
        Audit::run(&self.warehouse, self.catalog.as_ref(), &self.target).await
    }

    async fn latest_version(&self) -> u64 {
        let objects = self.warehouse.store.list("t/metadata").await.unwrap();
        let number = |name: &str| {
            name.strip_prefix("t/metadata/v")?.strip_suffix(".metadata.json")?.parse::<u64>().ok()
        };
        objects.iter().filter_map(|object| number(&object.name)).max().unwrap()
    }

    pub(super) async fn document(&self) -> Value {
        if let Some(mock) = &self.mock {
            return mock.table.lock().clone().unwrap();
        }
        let name = format!("t/metadata/v{}.metadata.json", self.latest_version().await);
        serde_json::from_slice(&self.warehouse.store.get(&name).await.unwrap()).unwrap()
    }

    pub(super) async fn metadata(&self) -> Metadata {
        let document = self.document().await;
        serde_json::from_str(&document.to_string()).unwrap()
    }

    /// Changes the metadata as another engine would.
    pub(super) async fn edit(&self, change: impl FnOnce(&mut Value)) {
        let mut document = self.document().await;
        change(&mut document);
        if let Some(mock) = &self.mock {
            *mock.table.lock() = Some(document);
            return;
        }
        let version = self.latest_version().await + 1;
        let name = format!("t/metadata/v{version}.metadata.json");
        self.warehouse.store.put(&name, vec![document.to_string().into()]).await.unwrap();
        self.warehouse.store.put(HINT, vec![version.to_string().into()]).await.unwrap();
    }

    /// Adds a snapshot with [`foreign_manifest`].
    pub(super) async fn commit_as_other_engine(&self) {
        let mut manifests = self.current_manifests().await;
        manifests.push(foreign_manifest());
        self.commit_manifests(&manifests).await;
    }

    /// Writes a data file at `location`, and returns a manifest with it.
    pub(super) async fn add_file(&self, location: &str) -> ListedManifest {
        let file = DataFile { bytes: "0".into(), rows: 1, split_offsets: vec![4], columns: Vec::new() };
        let header = Header { schema: "{}", schema_id: 0, spec: &Spec::default(), snapshot_id: 0 };
        let added = Added { location: location.to_owned(), partition: None, file: &file };
        let content = manifest::write(&header, &[added]).content;
        let listed = ListedManifest { content: 0, ..foreign_manifest() };
        self.warehouse.write(location, vec![file.bytes]).await.unwrap();
        self.warehouse.write(&listed.location, vec![content]).await.unwrap();
        listed
    }

    /// Adds a snapshot of another engine with only these manifests.
    pub(super) async fn commit_manifests(&self, manifests: &[ListedManifest]) {
        let metadata = self.metadata().await;
        let sequence_number = metadata.last_sequence_number + 1;
        let snapshot = Snapshot {
            snapshot_id: sequence_number,
            parent_snapshot_id: metadata.current_snapshot_id,
            sequence_number,
            manifest_list: format!("file:///lake/t/metadata/snap-{sequence_number}.avro"),
            ..Snapshot::default()
        };
        let list = manifest_list::write(
            manifests,
            sequence_number,
            snapshot.parent_snapshot_id,
            sequence_number,
            "",
        );
        self.warehouse.write(&snapshot.manifest_list, vec![list]).await.unwrap();
        let edit = |document: &mut Value| {
            document["snapshots"].as_array_mut().unwrap().push(json!(snapshot));
            document["last-sequence-number"] = json!(sequence_number);
            document["current-snapshot-id"] = json!(sequence_number);
            document["refs"]["main"]["snapshot-id"] = json!(sequence_number);
        };
        self.edit(edit).await;
    }

    pub(super) async fn manifests(&self, snapshot: &Snapshot) -> Vec<ListedManifest> {
        staging::read_list(&self.warehouse, snapshot).await.unwrap()
    }

    pub(super) async fn current_manifests(&self) -> Vec<ListedManifest> {
        let metadata = self.metadata().await;
        self.manifests(metadata.current_snapshot().unwrap()).await
    }

    /// Checks that every snapshot is readable, and that the current one has each row below the position once. Returns the position.
    pub(super) async fn check(&self) -> u64 {
        let metadata = self.metadata().await;
        for snapshot in &metadata.snapshots {
            self.count_rows(snapshot).await;
        }
        let rows = self.count_rows(metadata.current_snapshot().unwrap()).await;
        assert_eq!(metadata.property(POSITIONS), Some(rows.to_string().as_str()));
        assert!(metadata.total("total-records").is_none_or(|records| records == rows));
        if self.mock.is_none() {
            let hint = self.warehouse.store.get(HINT).await.unwrap();
            assert_eq!(hint, self.latest_version().await.to_string());
        }
        rows.cast_unsigned()
    }

    /// Also checks that the files follow each other in the order of their sequence numbers, without a gap or an overlap.
    async fn count_rows(&self, snapshot: &Snapshot) -> i64 {
        let mut files = Vec::new();
        for listed in self.manifests(snapshot).await.into_iter().filter(|listed| listed.content == 0) {
            let content = self.warehouse.read(&listed.location).await.unwrap();
            assert_eq!(long(content.len()), listed.length);
            let mut rows_left = listed.rows.added + listed.rows.existing;
            let visited = Container::parse(&content).unwrap().for_each(|entry| {
                let inherited = (entry.long(0) == Some(1)).then_some(listed.sequence_number);
                let sequence_number = entry.long(3).or(inherited).unwrap();
                assert!(sequence_number >= listed.min_sequence_number);
                let file = entry.field(2).unwrap();
                let location = String::from_utf8(file.bytes(100).unwrap().to_vec()).unwrap();
                let rows = file.long(103).unwrap();
                rows_left -= rows;
                files.push((sequence_number, location, rows));
                Ok(())
            });
            assert_eq!(visited, Ok(()));
            assert_eq!(rows_left, 0);
        }
        files.sort();
        let mut next = 0_i64;
        for (_, location, rows) in files {
            assert_eq!(self.warehouse.read(&location).await.unwrap(), next.to_string());
            next += rows;
        }
        next
    }
}

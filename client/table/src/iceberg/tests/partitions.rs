//! Commits to partitioned tables, beside an engine that changes their specs.

use serde_json::{Value, json};

use super::world::{DAY_MS, World, append};
use crate::data_file::ColumnMetrics;
use crate::iceberg::avro::Container;
use crate::iceberg::merge::MERGE_MANIFESTS;
use crate::iceberg::{Outcome, Table};
use crate::partitioning::Requested::{self, By, Unpartitioned, Unspecified};
use crate::partitioning::Transform::{Day, Hour};

const TIMESTAMP_ID: i32 = 9;

/// A manifest's spec id, and its lowest and highest partition.
type Range = (i64, Option<[i32; 2]>);

async fn with_timestamp(world: &World) -> Table {
    world.open().await.unwrap();
    let column = json!({"id": TIMESTAMP_ID, "name": "_timestamp", "required": false, "type": "timestamptz"});
    let edit = |metadata: &mut Value| {
        metadata["schemas"][0]["fields"].as_array_mut().unwrap().push(column);
        metadata["last-column-id"] = json!(TIMESTAMP_ID);
    };
    world.edit(edit).await;
    world.open().await.unwrap()
}

/// Commits a file whose first and last rows lie in these hours, on day 10.
async fn commit(table: &mut Table, requested: Requested, hours: [i64; 2]) {
    let [lower_bound, upper_bound] = hours.map(|hour| Some((hour * 3_600_000_000).to_le_bytes().to_vec()));
    let mut append = append(table, 1).with_partitioning(requested);
    append.rows.as_mut().unwrap().files[0].columns =
        vec![ColumnMetrics { field_id: TIMESTAMP_ID, lower_bound, upper_bound, ..ColumnMetrics::default() }];
    assert_eq!(table.commit(&append, 10 * DAY_MS).await, Ok(Outcome::Committed));
}

/// Also checks that each manifest is compressed, and that its summary matches its entries.
async fn ranges(world: &World) -> Vec<Range> {
    let specs = world.metadata().await.partition_specs;
    let mut ranges = Vec::new();
    for listed in world.current_manifests().await {
        let spec = specs.iter().find(|spec| spec["spec-id"] == listed.spec_id).unwrap();
        let field_id = spec["fields"][0]["field-id"].as_i64();
        let content = world.warehouse.read(&listed.location).await.unwrap();
        let container = Container::parse(&content).unwrap();
        assert_eq!(container.property("avro.codec").unwrap(), b"deflate");
        let mut values = Vec::new();
        let visited = container.for_each(|entry| {
            values.extend(field_id.map(|id| entry.field(2).unwrap().field(102).unwrap().long(id).unwrap()));
            Ok(())
        });
        assert_eq!(visited, Ok(()));
        let range = listed.partitions.unwrap().pop().map(|summary| {
            [summary.lower_bound, summary.upper_bound]
                .map(|bound| i32::from_le_bytes(bound.unwrap().try_into().unwrap()))
        });
        values.sort_unstable();
        assert_eq!(range.map(|range| range.map(i64::from)), values.last().map(|last| [values[0], *last]));
        ranges.push((listed.spec_id, range));
    }
    ranges
}

async fn replace_specs(world: &World, transform: &str) {
    let field = json!({"name": "1 a", "transform": transform, "source-id": TIMESTAMP_ID, "field-id": 1004});
    let edit = |metadata: &mut Value| {
        metadata["partition-specs"] = json!([{"spec-id": 5, "fields": [field]}]);
        metadata["default-spec-id"] = json!(5);
        metadata["last-partition-id"] = json!(1004);
    };
    world.edit(edit).await;
}

#[tokio::test]
async fn new_table_is_partitioned_by_day_until_its_definition_requests_otherwise() {
    for world in World::both().await {
        let mut table = with_timestamp(&world).await;
        for (requested, hours, expected) in [
            (Unspecified, [24, 47], (1, Some([1, 1]))),
            (Unspecified, [47, 48], (0, None)),
            (Unspecified, [-1, 1], (0, None)),
            (By(Hour), [50, 50], (2, Some([50, 50]))),
            (Unspecified, [51, 51], (2, Some([51, 51]))),
            (Unpartitioned, [51, 51], (0, None)),
            (Unspecified, [51, 51], (0, None)),
            (By(Day), [51, 51], (1, Some([2, 2]))),
        ] {
            commit(&mut table, requested, hours).await;
            assert_eq!(ranges(&world).await.pop(), Some(expected), "{requested:?} {hours:?}");
        }
        assert_eq!(world.check().await, 8);
    }
}

#[tokio::test]
async fn commit_follows_another_engines_spec_and_restores_the_unpartitioned_one() {
    for world in World::both().await {
        for (transform, expected) in [("hour", (5, Some([30, 30]))), ("bucket[4]", (6, None))] {
            world.reset().await;
            let mut table = with_timestamp(&world).await;
            commit(&mut table, Unpartitioned, [30, 30]).await;
            replace_specs(&world, transform).await;
            commit(&mut table, Unpartitioned, [30, 30]).await;
            assert_eq!(ranges(&world).await, [(6, None), expected]);
            assert_eq!(world.document().await["default-spec-id"], 5);
        }
    }
}

#[tokio::test]
async fn merge_keeps_unpartitioned_files_and_future_partitions_apart() {
    let world = World::without_catalog();
    let mut table = with_timestamp(&world).await;
    commit(&mut table, Unspecified, [0, 99]).await;
    commit(&mut table, Unspecified, [24_000; 2]).await;
    for hour in (24..).take(MERGE_MANIFESTS + 1) {
        commit(&mut table, Unspecified, [hour; 2]).await;
    }
    assert_eq!(ranges(&world).await, [(0, None), (1, Some([1000; 2])), (1, Some([5, 5])), (1, Some([1, 5]))]);
}

//! Random nested schemas and mutated records.

use super::{Table, beside_misfit};
use crate::rows::{Format, fuzz};
use cairn_schema::Format as Language;
use proptest::{collection::vec, prelude::*, sample::Index};
use serde_json::{Value, json};

/// An Avro type in which every value is optional.
#[derive(Clone, Debug)]
enum Tree {
    Long,
    Text,
    List(Box<Tree>),
    Map(Box<Tree>),
    Record(Vec<Tree>),
}

fn tree() -> impl Strategy<Value = Tree> {
    prop_oneof![Just(Tree::Long), Just(Tree::Text)].prop_recursive(5, 20, 3, |inner| {
        prop_oneof![
            inner.clone().prop_map(|item| Tree::List(Box::new(item))),
            inner.clone().prop_map(|value| Tree::Map(Box::new(value))),
            vec(inner, 1..4).prop_map(Tree::Record),
        ]
    })
}

impl Tree {
    /// `path` makes the names of records unique.
    fn avro(&self, path: &str) -> Value {
        let ty = match self {
            Self::Long => json!("long"),
            Self::Text => json!("string"),
            Self::List(item) => json!({"type": "array", "items": item.avro(path)}),
            Self::Map(value) => json!({"type": "map", "values": value.avro(path)}),
            Self::Record(members) => {
                let mut fields = Vec::new();
                for (index, member) in members.iter().enumerate() {
                    let ty = member.avro(&format!("{path}_{index}"));
                    fields.push(json!({"name": format!("f{index}"), "type": ty}));
                }
                json!({"type": "record", "name": path, "fields": fields})
            }
        };
        json!(["null", ty])
    }

    fn value(&self, choices: &mut dyn Iterator<Item = u8>) -> Value {
        let choice = choices.next().unwrap_or(0);
        match self {
            _ if choice < 40 => Value::Null,
            Self::Long => json!(i64::from(choice) << 50),
            Self::Text => json!("é\"".repeat(usize::from(choice % 3))),
            Self::List(item) => Value::Array((0..choice % 4).map(|_| item.value(choices)).collect()),
            Self::Map(value) => {
                Value::Object((0..choice % 4).map(|key| (format!("k{key}"), value.value(choices))).collect())
            }
            Self::Record(members) => {
                let members = members.iter().enumerate();
                Value::Object(
                    members.map(|(index, member)| (format!("f{index}"), member.value(choices))).collect(),
                )
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]

    #[test]
    fn nested_values_are_read_back_around_misfits(tree in tree(), records in vec(vec(any::<u8>(), 0..60), 1..8)) {
        let mut table = Table::new(Format::Registry, &[]);
        let fields = json!([{"name": "v", "type": tree.avro("R")}, {"name": "day", "type": {"type": "int", "logicalType": "date"}}]);
        let id = table.register(Language::Avro, &json!({"type": "record", "name": "Root", "fields": fields}).to_string());
        let mut values = Vec::new();
        let mut expected = Vec::new();
        for choices in records {
            let value = tree.value(&mut choices.into_iter());
            // The date is out of range, which must not affect `v`.
            values.push(table.encode(id, &json!({"v": value, "day": i32::MAX})));
            values.push(table.encode(id, &json!({"v": value, "day": 1})));
            expected.push(if value.is_null() { json!({"day": 1}) } else { json!({"v": value, "day": 1}) });
        }
        let rows = table.commit(&values);
        for (row, expected) in rows.iter().step_by(2).zip(&expected) {
            prop_assert_eq!(&beside_misfit(row, "field `day`")["v"], &expected["v"]);
        }
        prop_assert_eq!(rows.into_iter().skip(1).step_by(2).collect::<Vec<_>>(), expected);
    }

    #[test]
    fn mutated_records_keep_the_invariants(seed in 0..2_usize, mutations in vec((any::<Index>(), any::<u8>()), 0..4)) {
        let mut input = fuzz::seeds().swap_remove(seed);
        let is_intact = mutations.is_empty();
        for (index, byte) in mutations {
            let position = index.index(input.len());
            input[position] = byte;
        }
        prop_assert!(fuzz::values(&input) || !is_intact);
    }
}

//! The names of Avro's and Debezium's types for dates and times.

use crate::connect::ZONED_TIMESTAMP;
use crate::document::{Node, Value};
use crate::shape::{Temporal, Unit};

/// Each logical type, after the primitive type that it annotates.
const LOGICAL_TYPES: [(&str, &str, Temporal); 9] = [
    ("int", "date", Temporal::Date),
    ("int", "time-millis", Temporal::Time(Unit::Millis)),
    ("long", "time-micros", Temporal::Time(Unit::Micros)),
    ("long", "timestamp-millis", Temporal::Timestamp(Unit::Millis)),
    ("long", "timestamp-micros", Temporal::Timestamp(Unit::Micros)),
    ("long", "timestamp-nanos", Temporal::Timestamp(Unit::Nanos)),
    ("long", "local-timestamp-millis", Temporal::LocalTimestamp(Unit::Millis)),
    ("long", "local-timestamp-micros", Temporal::LocalTimestamp(Unit::Micros)),
    ("long", "local-timestamp-nanos", Temporal::LocalTimestamp(Unit::Nanos)),
];

/// By default, Debezium states a unit only in `connect.name`.
const DEBEZIUM_TYPES: [(&str, &str, Temporal); 7] = [
    ("int", "io.debezium.time.Date", Temporal::Date),
    ("int", "io.debezium.time.Time", Temporal::Time(Unit::Millis)),
    ("long", "io.debezium.time.MicroTime", Temporal::Time(Unit::Micros)),
    ("long", "io.debezium.time.NanoTime", Temporal::Time(Unit::Nanos)),
    ("long", "io.debezium.time.Timestamp", Temporal::Timestamp(Unit::Millis)),
    ("long", "io.debezium.time.MicroTimestamp", Temporal::Timestamp(Unit::Micros)),
    ("long", "io.debezium.time.NanoTimestamp", Temporal::Timestamp(Unit::Nanos)),
];

/// The date or time that an `int` or a `long` stands for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Annotation {
    pub(super) name: &'static str,
    pub(super) temporal: Temporal,
    is_logical_type: bool,
}

impl Annotation {
    /// Reads the annotation of a primitive type. As the specification requires, it ignores one of the other primitive.
    pub(super) fn from_attributes(node: &Node, primitive: &str) -> Option<Self> {
        let find = |attribute: &str, types: &[(&str, &'static str, Temporal)]| {
            let stated = node.get(attribute)?.as_str()?;
            let &(_, name, temporal) =
                types.iter().find(|&&(base, name, _)| base == primitive && name == stated)?;
            Some(Self { name, temporal, is_logical_type: attribute == "logicalType" })
        };
        find("logicalType", &LOGICAL_TYPES).or_else(|| find("connect.name", &DEBEZIUM_TYPES))
    }

    /// Returns the type for a typed column.
    pub(super) fn meaning(self) -> Temporal {
        if self.is_logical_type { self.temporal } else { without_zone(self.temporal) }
    }
}

/// Returns Debezium's type with this name, if it annotates `primitive`, which is `int` or `long`.
pub(crate) fn debezium_temporal(primitive: &str, name: &str) -> Option<Temporal> {
    let found = DEBEZIUM_TYPES.iter().find(|&&(base, known, _)| base == primitive && known == name);
    found.map(|&(_, _, temporal)| without_zone(temporal))
}

/// Debezium's numeric timestamps come from columns without a time zone.
fn without_zone(temporal: Temporal) -> Temporal {
    match temporal {
        Temporal::Timestamp(unit) => Temporal::LocalTimestamp(unit),
        other => other,
    }
}

/// Returns whether a type is Debezium's `ZonedTimestamp`, also inside unions, arrays and maps.
pub(super) fn is_zoned_timestamp(ty: &Node) -> bool {
    if let Value::Array(branches) = &ty.value {
        return branches.iter().any(is_zoned_timestamp);
    }
    match ty.get("items").or_else(|| ty.get("values")) {
        Some(inner) => is_zoned_timestamp(inner),
        None => ty.get("connect.name").and_then(Node::as_str) == Some(ZONED_TIMESTAMP),
    }
}

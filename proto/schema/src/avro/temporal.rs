//! The names of Avro's logical types for dates and times.

use crate::document::Node;
use crate::shape::{Temporal, Unit};

/// Each logical type, after the primitive type that it annotates.
const ALL: [(&str, &str, Temporal); 9] = [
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

/// Returns the logical type of an `int` or a `long`. As the specification requires, it ignores one of the other primitive.
pub(super) fn from_attributes(node: &Node, primitive: &str) -> Option<Temporal> {
    let logical_type = node.get("logicalType")?.as_str()?;
    ALL.into_iter().find(|&(base, name, _)| base == primitive && name == logical_type).map(|entry| entry.2)
}

pub(super) fn name(temporal: Temporal) -> &'static str {
    ALL.into_iter().find(|entry| entry.2 == temporal).map_or("", |entry| entry.1)
}

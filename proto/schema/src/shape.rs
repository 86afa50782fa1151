//! The types in a record's JSON form, for programs that store its fields in typed columns.

/// Describes the text that [`Schema::decode`](crate::Schema::decode) returns. Its size is linear in the schema's.
///
/// Any value can be `null`, and any member can be absent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Shape {
    /// The type of the whole record.
    pub root: Kind,
    /// The members of each [`Kind::Record`], in the order of the JSON text. A record can contain itself.
    pub records: Vec<Vec<Member>>,
}

/// A field of a record or a message, a property of an object, or a branch of a union.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// The key in JSON.
    pub name: String,
    /// The former names of an Avro field.
    pub aliases: Vec<String>,
    /// The type.
    pub kind: Kind,
}

/// A type, and how JSON writes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Kind {
    /// `true` or `false`.
    Boolean,
    /// A signed 32-bit integer.
    Int,
    /// A signed 64-bit integer, as a number or a string.
    Long,
    /// An unsigned 64-bit integer, as a string.
    UnsignedLong,
    /// A 32-bit floating-point number. NaN and the infinities are strings.
    Float,
    /// A 64-bit floating-point number. NaN and the infinities are strings.
    Double,
    /// A fixed-point number, as a string.
    Decimal {
        /// The number of digits.
        precision: u32,
        /// The number of digits after the point.
        scale: u8,
    },
    /// Kafka Connect's decimal: a number, or its unscaled value in base64.
    Base64Decimal {
        /// The number of digits.
        precision: u32,
        /// The number of digits after the point. A negative one appends zeros.
        scale: i32,
    },
    /// Debezium's decimal without a fixed scale: an object with the `scale` and the unscaled `value`.
    VariableDecimal {
        /// The index of those members in [`Shape::records`].
        record: usize,
        /// Whether `value` is in base64, instead of one character for each byte.
        is_base64: bool,
    },
    /// Text, or an enum's symbol. An unknown value of a Protobuf enum is a number.
    String,
    /// Bytes, as a string with one character for each byte.
    Latin1Bytes,
    /// Bytes, as a string in base64.
    Base64Bytes,
    /// A date or time, as an integer.
    Temporal(Temporal),
    /// An instant, as a string in the format of RFC 3339. An invalid one is an object.
    Rfc3339,
    /// An array.
    List(Box<Kind>),
    /// An object with any keys. An Avro map can repeat a key.
    Map(Box<Kind>),
    /// An object whose members are in [`Shape::records`] at this index.
    Record(usize),
    /// An Avro union of several types besides `null`: an object with exactly one of these members.
    Union(Vec<Member>),
    /// Any JSON.
    Json,
}

/// A logical type for dates and times.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Temporal {
    /// Days since 1970-01-01.
    Date,
    /// The time since midnight.
    Time(Unit),
    /// The time since 1970-01-01T00:00 UTC.
    Timestamp(Unit),
    /// The time since 1970-01-01T00:00, without a time zone.
    LocalTimestamp(Unit),
}

/// The unit of a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unit {
    /// Milliseconds.
    Millis,
    /// Microseconds.
    Micros,
    /// Nanoseconds.
    Nanos,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Format, Schema};

    fn kinds(shape: &Shape, record: usize) -> Vec<Kind> {
        shape.records[record].iter().map(|member| member.kind.clone()).collect()
    }

    #[test]
    fn avro_shape_has_logical_types_and_unwraps_optional_unions() {
        let text = r#"{"type":"record","name":"R","fields":[
            {"name":"a","type":["null",{"type":"array","items":{"type":"int","logicalType":"date"}}]},
            {"name":"b","type":{"type":"map","values":{"type":"long","logicalType":"timestamp-nanos"}}},
            {"name":"c","type":{"type":"int","logicalType":"timestamp-millis"}},
            {"name":"d","type":["int","string"]},
            {"name":"e","type":["R","null"]},
            {"name":"f","type":{"type":"fixed","name":"F","size":4,"logicalType":"decimal","precision":5}},
            {"name":"g","type":"bytes"}]}"#;
        let shape = Schema::parse(Format::Avro, text, &[]).unwrap().shape(&[]).unwrap();
        assert_eq!(shape.root, Kind::Record(0));
        let branch = |name: &str, kind| Member { name: name.to_owned(), aliases: Vec::new(), kind };
        let expected = [
            Kind::List(Box::new(Kind::Temporal(Temporal::Date))),
            Kind::Map(Box::new(Kind::Temporal(Temporal::Timestamp(Unit::Nanos)))),
            Kind::Int,
            Kind::Union(vec![branch("int", Kind::Int), branch("string", Kind::String)]),
            Kind::Record(0),
            Kind::Decimal { precision: 5, scale: 0 },
            Kind::Latin1Bytes,
        ];
        assert_eq!(kinds(&shape, 0), expected);
    }

    #[test]
    fn protobuf_shape_is_that_of_the_selected_message() {
        let text = r#"syntax = "proto3"; import "google/protobuf/timestamp.proto";
            import "google/protobuf/wrappers.proto"; import "google/protobuf/struct.proto";
            message First { bool flag = 1; }
            message Second { uint64 a = 9; repeated First b = 2; map<int32, Second> c = 3; uint32 d = 4;
              google.protobuf.Timestamp e = 5; google.protobuf.BytesValue f = 6; google.protobuf.Struct g = 7; }"#;
        let schema = Schema::parse(Format::Protobuf, text, &[]).unwrap();
        assert_eq!(kinds(&schema.shape(&[0]).unwrap(), 0), [Kind::Boolean]);
        let shape = schema.shape(&[2, 2]).unwrap();
        let expected = [
            Kind::UnsignedLong,
            Kind::List(Box::new(Kind::Record(1))),
            Kind::Map(Box::new(Kind::Record(0))),
            Kind::Long,
            Kind::Rfc3339,
            Kind::Base64Bytes,
            Kind::Json,
        ];
        assert_eq!(kinds(&shape, 0), expected);
        assert_eq!(kinds(&shape, 1), [Kind::Boolean]);
    }
}

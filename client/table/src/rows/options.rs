//! The parts of a table's definition that determine its columns.

use crate::schema::Primitive;
use cairn_schema::shape::Unit;
use std::{fmt, str::FromStr};

const ENCODINGS: [(&str, Encoding); 4] = [
    ("(ms)", Encoding::Count(Unit::Millis)),
    ("(us)", Encoding::Count(Unit::Micros)),
    ("(ns)", Encoding::Count(Unit::Nanos)),
    ("(base64)", Encoding::Base64),
];

/// How the values of records become columns.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Options {
    /// The encoding of the values.
    pub format: Format,
    /// Top-level columns with a declared type.
    pub columns: Vec<Column>,
}

/// The encoding of a topic's values.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Format {
    /// Any bytes, which `_value` stores.
    #[default]
    Raw,
    /// A JSON object. Each top-level field is a column.
    Json,
    /// A value that names its Avro, Protobuf or JSON schema in the registry.
    Registry,
}

/// The declared type of a top-level field. Its text is `NAME:TYPE`, such as `amount:decimal(9,2)`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Column {
    /// The field's name in the records.
    pub name: String,
    /// The column's type.
    pub ty: Primitive,
    /// Ends the type's text, as in `timestamp(us)`.
    pub encoding: Option<Encoding>,
}

/// How to read a value whose record has no schema that states it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Encoding {
    /// A time or timestamp is a number of this unit.
    Count(Unit),
    /// A decimal is in one of the forms of Connect and Debezium.
    Base64,
}

impl Encoding {
    fn suits(self, ty: Primitive) -> bool {
        match self {
            Self::Count(_) => matches!(ty, Primitive::Time | Primitive::Timestamp | Primitive::Timestamptz),
            Self::Base64 => matches!(ty, Primitive::Decimal { .. }),
        }
    }
}

impl Column {
    /// Returns the type in its standard spelling.
    pub fn type_text(&self) -> String {
        let encoding = ENCODINGS.iter().find(|(_, encoding)| Some(*encoding) == self.encoding);
        format!("{}{}", self.ty, encoding.map_or("", |(suffix, _)| suffix))
    }
}

impl FromStr for Column {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (name, ty) = text.rsplit_once(':').ok_or("expected NAME:TYPE, such as amount:double")?;
        for (suffix, encoding) in ENCODINGS {
            if let Some(Ok(ty)) = ty.strip_suffix(suffix).map(str::parse::<Primitive>)
                && encoding.suits(ty)
            {
                return Ok(Self { name: name.to_owned(), ty, encoding: Some(encoding) });
            }
        }
        match ty.parse::<Primitive>() {
            Ok(Primitive::Uuid | Primitive::Fixed(_)) | Err(_) => Err(format!(
                "`{ty}` is not a column type: use boolean, int, long, float, double, decimal(P,S), date, time, timestamp, \
                 timestamptz, string or binary; a time or timestamp may end in (ms), (us) or (ns), and a \
                 decimal in (base64)"
            )),
            Ok(ty) => Ok(Self { name: name.to_owned(), ty, encoding: None }),
        }
    }
}

impl fmt::Display for Column {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.name, self.type_text())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn column_name_may_contain_a_colon_and_its_type_must_be_writable() {
        let column: Column = "dc:price:decimal(9,2)".parse().unwrap();
        assert_eq!(column.name, "dc:price");
        assert_eq!(column.to_string().parse::<Column>(), Ok(column));
        assert_eq!("at:timestamp(ms)".parse::<Column>().unwrap().to_string(), "at:timestamp(ms)");
        for text in ["amount", "amount:real", "id:uuid", "id:long(ms)"] {
            assert!(text.parse::<Column>().is_err(), "{text}");
        }
    }
}

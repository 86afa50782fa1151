//! The parts of a table's definition that determine its columns.

use crate::schema::Primitive;
use std::{fmt, str::FromStr};

const MILLIS: &str = "(ms)";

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
    /// Whether a timestamp's numbers are milliseconds even if they look like seconds. Its type then ends in `(ms)`.
    pub is_millis: bool,
}

impl Column {
    /// Returns the type in its standard spelling.
    pub fn type_text(&self) -> String {
        format!("{}{}", self.ty, if self.is_millis { MILLIS } else { "" })
    }
}

impl FromStr for Column {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (name, ty) = text.rsplit_once(':').ok_or("expected NAME:TYPE, such as amount:double")?;
        if let Some(Ok(ty @ (Primitive::Timestamp | Primitive::Timestamptz))) =
            ty.strip_suffix(MILLIS).map(str::parse::<Primitive>)
        {
            return Ok(Self { name: name.to_owned(), ty, is_millis: true });
        }
        match ty.parse::<Primitive>() {
            Ok(Primitive::Uuid | Primitive::Fixed(_)) | Err(_) => Err(format!(
                "`{ty}` is not a column type: use boolean, int, long, float, double, decimal(P,S), date, time, timestamp, \
                 timestamptz, timestamp(ms), timestamptz(ms), string or binary"
            )),
            Ok(ty) => Ok(Self { name: name.to_owned(), ty, is_millis: false }),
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

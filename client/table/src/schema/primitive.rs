//! Iceberg's primitive types, their names and their promotions.

use std::{fmt, str::FromStr};

/// A primitive type of Iceberg's format version 2.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Primitive {
    /// True or false.
    Boolean,
    /// A signed 32-bit integer.
    Int,
    /// A signed 64-bit integer.
    Long,
    /// A 32-bit floating-point number.
    Float,
    /// A 64-bit floating-point number.
    Double,
    /// A fixed-point number.
    Decimal {
        /// The number of digits, from 1 to 38.
        precision: u8,
        /// The number of digits after the point, at most `precision`.
        scale: u8,
    },
    /// Days since 1970-01-01.
    Date,
    /// Microseconds since midnight.
    Time,
    /// Microseconds since 1970-01-01T00:00, without a time zone.
    Timestamp,
    /// Microseconds since 1970-01-01T00:00 UTC.
    Timestamptz,
    /// UTF-8 text.
    String,
    /// 16 bytes.
    Uuid,
    /// This number of bytes.
    Fixed(u32),
    /// Any number of bytes.
    Binary,
}

const NAMED: [Primitive; 12] = [
    Primitive::Boolean,
    Primitive::Int,
    Primitive::Long,
    Primitive::Float,
    Primitive::Double,
    Primitive::Date,
    Primitive::Time,
    Primitive::Timestamp,
    Primitive::Timestamptz,
    Primitive::String,
    Primitive::Uuid,
    Primitive::Binary,
];

impl Primitive {
    /// Returns a decimal type, or `None` if Iceberg has no such type.
    #[must_use]
    pub fn decimal(precision: u32, scale: u32) -> Option<Self> {
        let precision = u8::try_from(precision).ok().filter(|precision| (1..=38).contains(precision))?;
        let scale = u8::try_from(scale).ok().filter(|scale| *scale <= precision)?;
        Some(Self::Decimal { precision, scale })
    }

    /// Returns whether this type is `other`, or a promotion of it.
    pub(crate) fn includes(self, other: Self) -> bool {
        self == other || other.promotes_to(self)
    }

    /// Returns whether a column of this type may change to the different type `wider` without rewriting its files.
    #[must_use]
    pub fn promotes_to(self, wider: Self) -> bool {
        match (self, wider) {
            (Self::Int, Self::Long) | (Self::Float, Self::Double) => true,
            (Self::Decimal { precision, scale }, Self::Decimal { precision: more, scale: same }) => {
                precision < more && scale == same
            }
            _ => false,
        }
    }
}

impl fmt::Display for Primitive {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Boolean => "boolean",
            Self::Int => "int",
            Self::Long => "long",
            Self::Float => "float",
            Self::Double => "double",
            Self::Decimal { precision, scale } => return write!(f, "decimal({precision}, {scale})"),
            Self::Date => "date",
            Self::Time => "time",
            Self::Timestamp => "timestamp",
            Self::Timestamptz => "timestamptz",
            Self::String => "string",
            Self::Uuid => "uuid",
            Self::Fixed(length) => return write!(f, "fixed[{length}]"),
            Self::Binary => "binary",
        })
    }
}

/// A name is not that of a [`Primitive`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` is not a type of Iceberg's format version 2")]
pub struct UnknownType(String);

impl FromStr for Primitive {
    type Err = UnknownType;

    /// Ignores case, and spaces around the parameters.
    fn from_str(text: &str) -> Result<Self, UnknownType> {
        let name = text.trim().to_ascii_lowercase();
        let decimal = || {
            let (precision, scale) = name.strip_prefix("decimal(")?.strip_suffix(')')?.split_once(',')?;
            Self::decimal(precision.trim().parse().ok()?, scale.trim().parse().ok()?)
        };
        let fixed = || name.strip_prefix("fixed[")?.strip_suffix(']')?.trim().parse().ok().map(Self::Fixed);
        let named = NAMED.into_iter().find(|primitive| primitive.to_string() == name);
        named.or_else(decimal).or_else(fixed).ok_or_else(|| UnknownType(text.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Primitive {
        text.parse().unwrap()
    }

    #[test]
    fn names_round_trip_and_invalid_ones_are_rejected() {
        for primitive in NAMED.into_iter().chain([Primitive::Fixed(7), parse("Decimal(38,38)")]) {
            assert_eq!(parse(&primitive.to_string()), primitive);
        }
        for text in ["", "timestamp_ns", "decimal(39, 0)", "decimal(0, 0)", "decimal(2, 3)", "fixed[-1]"] {
            assert!(text.parse::<Primitive>().is_err(), "{text}");
        }
    }

    #[test]
    fn only_the_promotions_of_the_specification_are_allowed() {
        for (from, to) in [("int", "long"), ("float", "double"), ("decimal(9,2)", "decimal(20,2)")] {
            assert!(parse(from).promotes_to(parse(to)), "{from}");
            assert!(!parse(to).promotes_to(parse(from)), "{from}");
        }
        for (from, to) in [("long", "double"), ("int", "int"), ("decimal(9,2)", "decimal(20,3)")] {
            assert!(!parse(from).promotes_to(parse(to)), "{from}");
        }
    }
}

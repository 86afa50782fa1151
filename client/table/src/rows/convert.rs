//! Converts one JSON value to the type of its column.
//!
//! An integer or a decimal is never rounded. A number with a fraction becomes the nearest float, which [`is_rounded`]
//! detects, and a time loses what is finer than a microsecond.

use super::{buffer::Value, connect, json_text, misfit::Misfit, options::Encoding};
use crate::schema::Primitive;
use base64::prelude::{BASE64_STANDARD, Engine};
use cairn_schema::shape::{Kind, Temporal, Unit};
use jiff::{
    SignedDuration,
    civil::{Date, Time},
    fmt::temporal::Pieces,
};
use std::{borrow::Cow, ops::Range};

const EPOCH: Date = Date::constant(1970, 1, 1);
const DAY_MICROS: i128 = 86_400_000_000;
/// The years 1 to 9999, in days since the epoch. Some readers fail a whole query for one date outside them.
const DAYS: Range<i128> = -719_162..2_932_897;
/// A double holds every integer up to this magnitude.
const EXACT_INTEGER_MAX: u64 = 1 << 53;
/// A smaller number without a unit is more likely seconds, up to the year 2286, than milliseconds within 116 days of 1970-01-01.
const EPOCH_MILLIS_MIN: u128 = 10_000_000_000;

/// Returns the column type for a field of a record's schema, or `None` if the field is a list, map or record.
pub(super) fn column_type(kind: &Kind) -> Option<Primitive> {
    Some(match kind {
        Kind::Boolean => Primitive::Boolean,
        Kind::Int => Primitive::Int,
        Kind::Long => Primitive::Long,
        Kind::UnsignedLong => Primitive::Decimal { precision: 20, scale: 0 },
        Kind::Float => Primitive::Float,
        Kind::Double => Primitive::Double,
        Kind::Decimal { precision, scale } => {
            Primitive::decimal(*precision, u32::from(*scale)).unwrap_or(Primitive::String)
        }
        Kind::Base64Decimal { precision, scale } => {
            let scale = u32::try_from(*scale).ok();
            scale.and_then(|scale| Primitive::decimal(*precision, scale)).unwrap_or(Primitive::String)
        }
        // No decimal column holds every scale.
        Kind::VariableDecimal { .. } => Primitive::String,
        // Spark cannot read a table that has a `time` column.
        Kind::String | Kind::Json | Kind::Union(_) | Kind::Temporal(Temporal::Time(_)) => Primitive::String,
        Kind::Latin1Bytes | Kind::Base64Bytes => Primitive::Binary,
        Kind::Temporal(Temporal::Date) => Primitive::Date,
        Kind::Temporal(Temporal::LocalTimestamp(_)) => Primitive::Timestamp,
        Kind::Temporal(Temporal::Timestamp(_)) | Kind::Rfc3339 => Primitive::Timestamptz,
        Kind::List(_) | Kind::Map(_) | Kind::Record(_) => return None,
    })
}

/// Returns the column type for a value without a schema. `text` is valid JSON other than `null`.
pub(super) fn infer_type(text: &str) -> Primitive {
    let is_exact = |integer: i64| integer.unsigned_abs() <= EXACT_INTEGER_MAX;
    match text.bytes().next() {
        Some(b't' | b'f') => Primitive::Boolean,
        Some(b'"' | b'{' | b'[') => Primitive::String,
        _ if is_float(text) || text.parse::<i64>().is_ok_and(is_exact) => Primitive::Double,
        _ if text.parse::<i64>().is_ok() => Primitive::Long,
        _ if text.trim_start_matches('-').len() <= 38 => Primitive::Decimal { precision: 38, scale: 0 },
        _ => Primitive::String,
    }
}

/// Returns whether valid JSON is a number with a fraction or an exponent.
fn is_float(text: &str) -> bool {
    is_number(text) && text.bytes().any(|byte| matches!(byte, b'.' | b'e' | b'E'))
}

pub(super) fn is_number(text: &str) -> bool {
    matches!(text.bytes().next(), Some(b'-' | b'0'..=b'9'))
}

/// Returns whether `value`, the nearest float of a JSON number, differs from it in one of its digits.
///
/// No float is exactly 0.1, but one has that text. Some programs print the same double as 0.10000000000000001, which is also correct.
pub(super) fn is_rounded(number: &str, value: f64, ty: Primitive) -> bool {
    /// No double has more significant digits.
    const DIGITS_MAX: usize = 767;
    let (safe_digits, smallest) =
        if ty == Primitive::Float { (6, f64::from(f32::MIN_POSITIVE)) } else { (15, f64::MIN_POSITIVE) };
    let count = significant_digits(number).count();
    if count == 0 || (count <= safe_digits && value.abs() >= smallest) {
        return false;
    }
    let is_same = |printed: String| significant_digits(&printed).eq(significant_digits(number));
    // Next to a power of two, the shortest text is not always the nearest one of its length.
    let is_printed = count <= DIGITS_MAX
        && (is_same(format!("{value:e}"))
            || is_same(format!("{value:.*e}", count - 1))
            || is_near_tie(number, count, value));
    !is_printed
}

/// Returns whether `value` is so close to the middle between `number`, which has `count` digits, and a neighbor that a printer may
/// choose either. Grisu2, which simdjson uses, computes with 64 bits: its error is up to 0.02 units of the 17th digit.
fn is_near_tie(number: &str, count: usize, value: f64) -> bool {
    /// Such printers need no more digits for a double.
    const DIGITS_MAX: usize = 17;
    /// In hundredths of the last digit.
    const DISTANCE_MAX: u64 = 52;
    if count > DIGITS_MAX {
        return false;
    }
    let hundredths = |text: &str| {
        let digits = significant_digits(text).chain(std::iter::repeat(b'0')).take(count + 2);
        digits.fold(0, |sum: u64, digit| 10 * sum + u64::from(digit - b'0'))
    };
    hundredths(number).abs_diff(hundredths(&format!("{value:.*e}", count + 1))) <= DISTANCE_MAX
}

fn significant_digits(number: &str) -> impl Iterator<Item = u8> {
    let mantissa = number.split(['e', 'E']).next().unwrap_or_default();
    mantissa.trim_matches(['-', '0', '.']).bytes().filter(u8::is_ascii_digit)
}

/// Returns microseconds since the epoch, if they are within the years 1 to 9999.
pub(super) fn valid_timestamp(micros: i128) -> Option<i128> {
    (DAYS.start * DAY_MICROS..DAYS.end * DAY_MICROS).contains(&micros).then_some(micros)
}

/// Converts valid JSON other than `null`. `kind` is the field's type in the record's schema, if it has one. `encoding` is the column's
/// declared one, which that type overrides.
pub(super) fn convert<'a>(
    text: &'a str,
    kind: Option<&Kind>,
    ty: Primitive,
    encoding: Option<Encoding>,
) -> Result<Value<'a>, Misfit> {
    if let Some(kind) = kind.filter(|kind| connect::is_encoded_decimal(kind)) {
        return convert_decimal(text, kind, ty);
    }
    if let (None, Some(Encoding::Base64), Primitive::Decimal { precision, scale }) = (kind, encoding, ty) {
        let fixed = Kind::Base64Decimal { precision: precision.into(), scale: scale.into() };
        let variable = Kind::VariableDecimal { record: 0, is_base64: true };
        return convert_decimal(text, if text.starts_with('{') { &variable } else { &fixed }, ty);
    }
    let unit = if let Some(Encoding::Count(unit)) = encoding { Some(unit) } else { None };
    let mut string = None;
    if text.starts_with('"') && !matches!((kind, ty), (Some(Kind::Json), Primitive::String)) {
        let content = json_text::string(text);
        string = Some(content.ok_or_else(|| Misfit::new("the string is not valid Unicode"))?);
    }
    let input = Input { text, string, kind, unit };
    if matches!(ty, Primitive::Timestamp | Primitive::Timestamptz)
        && unit.is_none()
        && input.looks_like_seconds()
    {
        return Err(Misfit::new(format_args!(
            "the number looks like seconds since 1970: declare the column as long, or as {ty}(ms) if it is milliseconds"
        )));
    }
    // The reason names no value, because statuses and logs repeat it for readers who may lack access to the topic.
    input.convert(ty).ok_or_else(|| {
        let found = match text.bytes().next() {
            Some(b't' | b'f') => "Boolean",
            Some(b'"') => "string",
            Some(b'{') => "object",
            Some(b'[') => "array",
            _ => "number",
        };
        Misfit::new(format_args!("the column's type {ty} cannot hold this {found}"))
    })
}

fn convert_decimal(text: &str, kind: &Kind, ty: Primitive) -> Result<Value<'static>, Misfit> {
    let number =
        connect::decimal(text, kind).ok_or_else(|| Misfit::new("the value is not a valid decimal"))?;
    Ok(match convert(&number, None, ty, None)? {
        Value::Integer(integer) => Value::Integer(integer),
        Value::Float(float) => Value::Float(float),
        Value::Bytes(_) | Value::Shared(_) => Value::Bytes(number.clone().into_bytes().into()),
    })
}

/// Decodes the content of a string that is in base64, or has one character for each byte.
pub(super) fn bytes_of(string: &str, is_base64: bool) -> Option<Vec<u8>> {
    if is_base64 {
        return BASE64_STANDARD.decode(string).ok();
    }
    string.chars().map(|c| u8::try_from(c).ok()).collect()
}

struct Input<'a, 'k> {
    text: &'a str,
    /// The content, if the value is a string.
    string: Option<Cow<'a, str>>,
    kind: Option<&'k Kind>,
    unit: Option<Unit>,
}

impl<'a> Input<'a, '_> {
    fn convert(self, ty: Primitive) -> Option<Value<'a>> {
        let is_bytes = matches!(self.kind, Some(Kind::Latin1Bytes | Kind::Base64Bytes));
        let integer = match ty {
            Primitive::Binary => return self.binary().map(Value::Bytes),
            Primitive::String if is_bytes => {
                return self.binary().filter(|bytes| str::from_utf8(bytes).is_ok()).map(Value::Bytes);
            }
            Primitive::String if matches!(self.temporal(), Some(Temporal::Time(_))) => {
                let since_midnight = SignedDuration::from_micros(self.time()?.try_into().ok()?);
                let time = Time::midnight().checked_add(since_midnight).ok()?;
                return Some(Value::Bytes(format!("{time:.6}").into_bytes().into()));
            }
            Primitive::String => {
                return Some(Value::Bytes(into_bytes(self.string.unwrap_or(Cow::Borrowed(self.text)))));
            }
            // The text of bytes can look like a number or a date.
            _ if is_bytes => return None,
            Primitive::Boolean => i128::from(self.text.parse::<bool>().ok()?),
            Primitive::Int => i128::from(i32::try_from(self.integer()?).ok()?),
            Primitive::Long => i128::from(i64::try_from(self.integer()?).ok()?),
            Primitive::Decimal { precision, scale } => {
                // JSON often carries an exact number in a string.
                let unscaled = scaled(self.string.as_deref().unwrap_or(self.text), scale)?;
                (unscaled.unsigned_abs() < 10_u128.pow(precision.into())).then_some(unscaled)?
            }
            Primitive::Date => self.days().filter(|days| DAYS.contains(days))?,
            Primitive::Time => self.time().filter(|micros| (0..DAY_MICROS).contains(micros))?,
            Primitive::Timestamp | Primitive::Timestamptz => valid_timestamp(self.timestamp(ty)?)?,
            Primitive::Float => return float(self.number()?, true).map(Value::Float),
            // A float has the same value here as in the files from before a promotion.
            Primitive::Double => {
                return float(self.number()?, matches!(self.kind, Some(Kind::Float))).map(Value::Float);
            }
            Primitive::Uuid | Primitive::Fixed(_) => return None,
        };
        Some(Value::Integer(integer))
    }

    /// Returns the digits of a number, which the decoder puts in a string for some types.
    fn number(&self) -> Option<&str> {
        match self.kind {
            _ if is_number(self.text) => Some(self.text),
            Some(Kind::Long | Kind::UnsignedLong | Kind::Decimal { .. } | Kind::Float | Kind::Double) => {
                self.string.as_deref()
            }
            _ => None,
        }
    }

    fn integer(&self) -> Option<i128> {
        let number = self.number()?;
        // The shortest text of a large float is another integer than its value.
        if let Some(kind @ (Kind::Float | Kind::Double)) = self.kind {
            let value = float(number, *kind == Kind::Float).filter(|value| value.fract() == 0.0)?;
            return format!("{value:.0}").parse().ok();
        }
        number.parse::<i64>().ok().map(i128::from).or_else(|| scaled(number, 0))
    }

    fn temporal(&self) -> Option<Temporal> {
        match self.kind {
            Some(Kind::Temporal(temporal)) => Some(*temporal),
            _ => None,
        }
    }

    /// Zero is the same instant in every unit.
    fn looks_like_seconds(&self) -> bool {
        self.temporal().is_none()
            && self.integer().is_some_and(|count| (1..EPOCH_MILLIS_MIN).contains(&count.unsigned_abs()))
    }

    fn days(&self) -> Option<i128> {
        if self.number().is_some() {
            return self.integer().filter(|_| matches!(self.temporal(), None | Some(Temporal::Date)));
        }
        let pieces = Pieces::parse(self.string.as_deref()?).ok().filter(|pieces| pieces.time().is_none())?;
        Some(pieces.date().duration_since(EPOCH).as_micros() / DAY_MICROS)
    }

    fn time(&self) -> Option<i128> {
        if self.number().is_some() {
            return match self.temporal() {
                None => micros(self.integer()?, self.unit.unwrap_or(Unit::Millis)),
                Some(Temporal::Time(unit)) => micros(self.integer()?, unit),
                Some(_) => None,
            };
        }
        // The parser would also accept a date and an offset, and drop them.
        let is_time = |text: &&str| text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b':' | b'.'));
        let time: Time = self.string.as_deref().filter(is_time)?.parse().ok()?;
        Some(time.duration_since(Time::midnight()).as_micros())
    }

    fn timestamp(&self, ty: Primitive) -> Option<i128> {
        if self.number().is_some() {
            return match self.temporal() {
                None => micros(self.integer()?, self.unit.unwrap_or(Unit::Millis)),
                Some(Temporal::Timestamp(unit) | Temporal::LocalTimestamp(unit)) => {
                    micros(self.integer()?, unit)
                }
                Some(_) => None,
            };
        }
        let pieces = Pieces::parse(self.string.as_deref()?).ok()?;
        let offset_seconds = match (pieces.to_numeric_offset(), ty) {
            (Some(offset), Primitive::Timestamptz) => offset.seconds(),
            (None, Primitive::Timestamp) => 0,
            _ => return None,
        };
        let date = pieces.date().duration_since(EPOCH).as_micros();
        let time = pieces.time().map_or(0, |time| time.duration_since(Time::midnight()).as_micros());
        Some(date + time - i128::from(offset_seconds) * 1_000_000)
    }

    fn binary(self) -> Option<Cow<'a, [u8]>> {
        let string = self.string?;
        match self.kind {
            Some(Kind::Latin1Bytes) => bytes_of(&string, false).map(Cow::Owned),
            None | Some(Kind::Base64Bytes) => bytes_of(&string, true).map(Cow::Owned),
            Some(Kind::String) => Some(into_bytes(string)),
            Some(_) => None,
        }
    }
}

fn into_bytes(text: Cow<'_, str>) -> Cow<'_, [u8]> {
    match text {
        Cow::Borrowed(text) => Cow::Borrowed(text.as_bytes()),
        Cow::Owned(text) => Cow::Owned(text.into_bytes()),
    }
}

fn micros(count: i128, unit: Unit) -> Option<i128> {
    match unit {
        Unit::Millis => count.checked_mul(1000),
        Unit::Micros => Some(count),
        Unit::Nanos => Some(count.div_euclid(1000)),
    }
}

/// Parses a number with 32 or 64 bits. Rejects an overflow, and an integer that would be rounded.
fn float(number: &str, is_single: bool) -> Option<f64> {
    let value =
        if is_single { f64::from(number.parse::<f32>().ok()?) } else { number.parse::<f64>().ok()? };
    if !value.is_finite() {
        return (number.ends_with("Infinity") || number == "NaN").then_some(value);
    }
    let all_exact_below = if is_single { 16_777_216.0 } else { 9_007_199_254_740_992.0 };
    (value.abs() < all_exact_below || is_float(number) || format!("{value:.0}") == number).then_some(value)
}

/// Returns a number times 10 to the power of `scale`, if that is an integer.
fn scaled(number: &str, scale: u8) -> Option<i128> {
    let (mantissa, exponent) = number.split_once(['e', 'E']).unwrap_or((number, "0"));
    let exponent = i64::from(exponent.parse::<i32>().ok()?);
    let unsigned = mantissa.strip_prefix('-').unwrap_or(mantissa);
    let (whole, fraction) = unsigned.split_once('.').unwrap_or((unsigned, ""));
    let fraction = fraction.trim_end_matches('0');
    if whole.is_empty() {
        return None;
    }
    let mut digits = 0_i128;
    for digit in whole.chars().chain(fraction.chars()) {
        digits = digits.checked_mul(10)?.checked_add(i128::from(digit.to_digit(10)?))?;
    }
    if digits == 0 {
        return Some(0);
    }
    let shift = exponent + i64::from(scale) - i64::try_from(fraction.len()).ok()?;
    let factor = 10_i128.checked_pow(u32::try_from(shift.unsigned_abs()).ok()?)?;
    let magnitude = if shift >= 0 {
        digits.checked_mul(factor)?
    } else {
        (digits % factor == 0).then_some(digits / factor)?
    };
    Some(if mantissa.starts_with('-') { -magnitude } else { magnitude })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn untyped<'a>(text: &'a str, ty: &str) -> Option<Value<'a>> {
        convert(text, None, ty.parse().unwrap(), None).ok()
    }

    #[test]
    fn exact_values_fit() {
        for (text, ty, expected) in [
            ("true", "boolean", 1),
            ("-2147483648", "int", -2_147_483_648),
            ("5.0", "long", 5),
            ("1200e-2", "long", 12),
            ("0e999", "long", 0),
            ("-1.5", "decimal(3,2)", -150),
            (r#""9.99""#, "decimal(3,2)", 999),
            ("1.5E+1", "decimal(38,1)", 150),
            (r#""1969-12-31""#, "date", -1),
            (r#""00:00:01.5""#, "time", 1_500_000),
            ("1900000000000", "timestamptz", 1_900_000_000_000_000),
            ("0", "timestamptz", 0),
            ("31536000000", "timestamptz", 31_536_000_000_000),
            ("-31536000000", "timestamp", -31_536_000_000_000),
            (r#""1970-01-01T01:00:00+01:00""#, "timestamptz", 0),
            (r#""1969-12-31T23:59:59.9999999Z""#, "timestamptz", -1),
            (r#""9999-12-31T23:59:59Z""#, "timestamptz", 253_402_300_799_000_000),
            (r#""0001-01-01 00:00:00""#, "timestamp", -62_135_596_800_000_000),
        ] {
            assert_eq!(untyped(text, ty), Some(Value::Integer(expected)), "{text}");
        }
        assert_eq!(untyped("9007199254740994", "double"), Some(Value::Float(9_007_199_254_740_994.0)));
        assert_eq!(untyped(r#""AP8=""#, "binary"), Some(Value::Bytes(vec![0, 255].into())));
    }

    #[test]
    fn rounded_out_of_range_and_mistyped_values_do_not_fit() {
        for (text, ty) in [
            (r#""true""#, "boolean"),
            ("2147483648", "int"),
            ("1.5", "long"),
            (r#""1""#, "long"),
            ("1e-2147483648", "long"),
            ("9007199254740993", "double"),
            ("16777217", "float"),
            ("1e999", "double"),
            ("10", "decimal(3,2)"),
            ("0.001", "decimal(3,2)"),
            ("true", "decimal(3,2)"),
            ("2932897", "date"),
            (r#""2030-01-01T10:00:00""#, "date"),
            ("86400000", "time"),
            ("1900000000", "timestamptz"),
            ("-1900000000", "timestamp"),
            (r#""10:00:00+01:00""#, "time"),
            (r#""2030-01-01T10:00:00""#, "timestamptz"),
            (r#""2030-01-01T10:00:00Z""#, "timestamp"),
            ("9223372036854775807", "timestamptz"),
            (r#""\ud800""#, "string"),
            (r#""not base64""#, "binary"),
        ] {
            assert_eq!(untyped(text, ty), None, "{text} as {ty}");
        }
    }

    #[test]
    fn number_is_rounded_only_if_its_double_has_other_digits() {
        let rounded = |number: &str| is_rounded(number, number.parse().unwrap(), Primitive::Double);
        for number in [
            "0.1",
            "-19.99",
            "0.0e5",
            "1.50000000000000000000",
            "1e300",
            "5e-324",
            "0.30000000000000004",
            "0.10000000000000001",
            "5.684341886080802e-14",
            // simdjson prints these, although another last digit is as near or slightly nearer.
            "95.60342407226563",
            "134962.83216734394",
            "-5.3690150009299296e-12",
            "60053868603.701386",
        ] {
            assert!(!rounded(number), "{number}");
        }
        let long = format!("0.{}", "1".repeat(70_000));
        for number in [
            "1.000000000000000001",
            "12345678901234567.89",
            "9007199254740993.0",
            "123456789012345.68",
            "1e-400",
            "3e-324",
            &long,
        ] {
            assert!(rounded(number), "{number}");
        }
        assert!(!is_rounded("19.99", 19.99_f32.into(), Primitive::Float));
        assert!(is_rounded("1234567.89", 1_234_567.9_f32.into(), Primitive::Float));
    }

    #[test]
    fn schema_type_determines_units_and_encodings() {
        let typed = |text: &'static str, kind: Kind, ty: Primitive| convert(text, Some(&kind), ty, None).ok();
        let nanos = Kind::Temporal(Temporal::Timestamp(Unit::Nanos));
        assert_eq!(typed("-1", nanos.clone(), Primitive::Timestamptz), Some(Value::Integer(-1)));
        assert_eq!(typed("1", nanos, Primitive::Date), None);
        assert_eq!(typed("0.1", Kind::Float, Primitive::Double), Some(Value::Float(f64::from(0.1_f32))));
        let exact = typed("1.0737418e9", Kind::Float, Primitive::Long);
        assert_eq!(exact, Some(Value::Integer(1 << 30)));
        let infinity = typed(r#""-Infinity""#, Kind::Double, Primitive::Double);
        assert_eq!(infinity, Some(Value::Float(f64::NEG_INFINITY)));
        assert_eq!(typed(r#""\u00ff""#, Kind::Latin1Bytes, Primitive::String), None);
        let json = typed(r#""a""#, Kind::Json, Primitive::String);
        assert_eq!(json, Some(Value::Bytes(br#""a""#.to_vec().into())));
    }
}

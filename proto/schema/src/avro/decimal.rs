//! Converts the logical types `decimal` and `big-decimal` between text and their unscaled big-endian two's complement form.

use std::{fmt, iter};

use crate::RecordError;
use crate::document::Node;
use crate::error::excerpt;

/// The conversion takes quadratic time, so it rejects longer values, whatever the declared precision.
const MAX_DIGITS: u8 = 200;

/// What a value of the type `bytes` or `fixed` means.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Content {
    Raw,
    Decimal(Decimal),
    /// The unscaled number as Avro's `bytes`, and then its scale as an `int`.
    BigDecimal,
}

impl Content {
    pub(super) fn from_attributes(node: &Node) -> Self {
        match node.get("logicalType").and_then(Node::as_str) {
            Some("big-decimal") => Self::BigDecimal,
            _ => Decimal::from_attributes(node).into(),
        }
    }

    pub(super) fn decimal(self) -> Option<Decimal> {
        match self {
            Self::Decimal(decimal) => Some(decimal),
            Self::Raw | Self::BigDecimal => None,
        }
    }
}

impl fmt::Display for Content {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Raw => f.write_str("plain bytes or text"),
            Self::Decimal(decimal) => decimal.fmt(f),
            Self::BigDecimal => f.write_str("big-decimal"),
        }
    }
}

impl From<Option<Decimal>> for Content {
    fn from(decimal: Option<Decimal>) -> Self {
        decimal.map_or(Self::Raw, Self::Decimal)
    }
}

/// Returns the text of a `big-decimal`. A negative scale appends zeros.
pub(crate) fn big_to_text(unscaled: &[u8], scale: i64) -> Result<String, RecordError> {
    let places = check_big_scale(scale.unsigned_abs())?;
    if scale >= 0 {
        return Decimal::widest(places).to_text(unscaled);
    }
    let digits = Decimal::widest(0).to_text(unscaled)?;
    let zeros = if digits == "0" { 0 } else { usize::from(places) };
    Ok(format!("{digits}{}", "0".repeat(zeros)))
}

/// Returns the unscaled number and the scale of a `big-decimal`. The scale counts trailing zeros too.
pub(super) fn big_from_text(text: &str) -> Result<(Vec<u8>, u8), RecordError> {
    let places = text.split_once('.').map_or(0, |(_, fraction)| fraction.len());
    let scale = check_big_scale(places as u64)?;
    Ok((Decimal::widest(scale).to_bytes(text)?, scale))
}

fn check_big_scale(places: u64) -> Result<u8, RecordError> {
    let places = u8::try_from(places).ok().filter(|&places| places <= MAX_DIGITS);
    places.ok_or_else(|| RecordError::new(format!("the scale of a big-decimal exceeds {MAX_DIGITS}")))
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Decimal {
    pub(super) precision: u32,
    pub(super) scale: u8,
}

impl fmt::Display for Decimal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "decimal({}, {})", self.precision, self.scale)
    }
}

impl Decimal {
    fn widest(scale: u8) -> Self {
        Self { precision: MAX_DIGITS.into(), scale }
    }

    /// Returns `None` also for invalid attributes: the specification then applies the underlying type.
    pub(super) fn from_attributes(node: &Node) -> Option<Self> {
        node.get("logicalType")?.as_str().filter(|&name| name == "decimal")?;
        let precision = node.get("precision")?.as_number()?;
        let scale: u8 = node.get("scale").map_or(Some(0), Node::as_number)?;
        (precision > 0 && u32::from(scale) <= precision).then_some(Self { precision, scale })
    }

    pub(super) fn to_text(self, bytes: &[u8]) -> Result<String, RecordError> {
        let mut magnitude = bytes.to_vec();
        if is_negative(bytes) {
            negate(&mut magnitude);
        }
        let mut digits = Vec::new();
        for byte in magnitude {
            multiply_add::<256, 10>(&mut digits, byte);
            self.check_digits(digits.len())?;
        }
        let scale = usize::from(self.scale);
        digits.resize(digits.len().max(scale + 1), 0);
        let mut text = String::from(if is_negative(bytes) { "-" } else { "" });
        text.extend(digits.iter().rev().map(|digit| char::from(b'0' + digit)));
        if scale > 0 {
            text.insert(text.len() - scale, '.');
        }
        Ok(text)
    }

    /// Returns the shortest encoding of a number. Never rounds.
    pub(super) fn to_bytes(self, text: &str) -> Result<Vec<u8>, RecordError> {
        let unsigned = text.strip_prefix('-').unwrap_or(text);
        let (whole, fraction) = unsigned.split_once('.').unwrap_or((unsigned, ""));
        let fraction = fraction.trim_end_matches('0');
        let digits = whole.bytes().chain(fraction.bytes());
        if whole.is_empty() || !digits.clone().all(|digit| digit.is_ascii_digit()) {
            return Err(RecordError::new(format!(
                "expected a decimal such as 12.5, found {:?}",
                excerpt(text)
            )));
        }
        let Some(padding) = usize::from(self.scale).checked_sub(fraction.len()) else {
            return Err(RecordError::new(format!(
                "{} has too many decimal places for {self}",
                excerpt(text)
            )));
        };
        let digits = digits.chain(iter::repeat_n(b'0', padding)).skip_while(|&digit| digit == b'0');
        self.check_digits(digits.clone().count())?;
        let mut bytes = Vec::new();
        digits.for_each(|digit| multiply_add::<10, 256>(&mut bytes, digit - b'0'));
        bytes.push(0);
        bytes.reverse();
        if text.starts_with('-') {
            negate(&mut bytes);
        }
        if matches!(*bytes, [0, 0..0x80, ..] | [0xff, 0x80..=0xff, ..]) {
            bytes.remove(0);
        }
        Ok(bytes)
    }

    fn check_digits(self, count: usize) -> Result<(), RecordError> {
        let limit = usize::from(MAX_DIGITS).min(self.precision as usize);
        if count > limit {
            return Err(RecordError::new(format!("the value of {self} has more than {limit} digits")));
        }
        Ok(())
    }
}

pub(super) fn is_negative(bytes: &[u8]) -> bool {
    matches!(bytes, [0x80..=0xff, ..])
}

fn negate(bytes: &mut [u8]) {
    let mut carry = true;
    for byte in bytes.iter_mut().rev() {
        (*byte, carry) = (!*byte).overflowing_add(u8::from(carry));
    }
}

/// Computes `number * FACTOR + addend` in place. `number` has digits in `BASE`, least significant first.
#[expect(clippy::cast_possible_truncation, reason = "BASE is at most 256")]
fn multiply_add<const FACTOR: u32, const BASE: u32>(number: &mut Vec<u8>, addend: u8) {
    let mut carry = u32::from(addend);
    for digit in number.iter_mut() {
        carry += u32::from(*digit) * FACTOR;
        *digit = (carry % BASE) as u8;
        carry /= BASE;
    }
    while carry > 0 {
        number.push((carry % BASE) as u8);
        carry /= BASE;
    }
}

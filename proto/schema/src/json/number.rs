//! Exact decimal numbers. With `f64`, large integers would collide, and 0.3 would not be a multiple of 0.1.

use std::cmp::Ordering;
use std::fmt;

/// The value `sign * digits * 10^exponent`. Each value has one representation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Number {
    sign: i8,
    /// Has no leading or trailing zeros, so it is empty for zero.
    digits: Box<str>,
    exponent: i64,
}

impl Number {
    /// Converts a valid JSON number. An exponent beyond 32 bits saturates.
    pub(super) fn new(text: &str) -> Self {
        let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
        let exponent =
            exponent.parse().unwrap_or(if exponent.starts_with('-') { i32::MIN } else { i32::MAX });
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let joined = [whole, fraction].concat();
        let trimmed = joined.trim_end_matches('0');
        match trimmed.trim_start_matches(['-', '0']) {
            "" => Self::default(),
            digits => Self {
                sign: if text.starts_with('-') { -1 } else { 1 },
                digits: digits.into(),
                exponent: i64::from(exponent) + whole.len() as i64 - trimmed.len() as i64,
            },
        }
    }

    pub(super) fn is_integer(&self) -> bool {
        self.exponent >= 0
    }

    /// Returns `None` if the divisor has too many digits.
    pub(super) fn is_multiple_of(&self, divisor: &Self) -> Option<bool> {
        let Ok(zeros) = usize::try_from(self.exponent - divisor.exponent) else {
            return Some(self.sign == 0);
        };
        let modulus = u128::from(divisor.digits.parse::<u64>().ok()?);
        // The modulus has fewer than 64 factors of 2 or 5, so further zeros cannot change the result.
        let digits = self.digits.bytes().chain(std::iter::repeat_n(b'0', zeros.min(64)));
        Some(digits.fold(0, |rest, digit| (rest * 10 + u128::from(digit - b'0')) % modulus) == 0)
    }

    /// Rounds down. Returns `None` above 30 digits.
    pub(super) fn floor(&self) -> Option<i128> {
        let length = usize::try_from(self.point().max(0)).ok().filter(|&length| length <= 30)?;
        let digits = self.digits.bytes().chain(std::iter::repeat(b'0')).take(length);
        let whole = digits.fold(0, |sum, digit| sum * 10 + i128::from(digit - b'0'));
        Some(whole * i128::from(self.sign) - i128::from(self.sign < 0 && !self.is_integer()))
    }

    /// Returns the position of the decimal point, counted from the first digit.
    fn point(&self) -> i64 {
        self.exponent + self.digits.len() as i64
    }
}

impl From<usize> for Number {
    fn from(count: usize) -> Self {
        Self::new(&count.to_string())
    }
}

impl Ord for Number {
    fn cmp(&self, other: &Self) -> Ordering {
        let magnitude = (self.point(), &self.digits).cmp(&(other.point(), &other.digits));
        self.sign.cmp(&other.sign).then(if self.sign < 0 { magnitude.reverse() } else { magnitude })
    }
}

impl PartialOrd for Number {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl fmt::Display for Number {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { digits, exponent, .. } = self;
        let sign = if self.sign < 0 { "-" } else { "" };
        match usize::try_from(exponent.unsigned_abs()) {
            Ok(zeros @ ..=20) if self.is_integer() => write!(f, "{sign}{digits:0>1}{:0>zeros$}", ""),
            Ok(places @ ..=20) => {
                let (whole, fraction) = digits.split_at(digits.len().saturating_sub(places));
                write!(f, "{sign}{whole:0>1}.{fraction:0>places$}")
            }
            _ => write!(f, "{sign}{digits}e{exponent}"),
        }
    }
}

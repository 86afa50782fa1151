//! jq's rules for numbers.
//!
//! An integer (`Int`, `BigInt`) and a decimal literal (`Dec`) keep all their digits, and compare exactly with each other.
//! A `Float` is the result of a computation.

use super::read::number_length;
use jaq_json::{Num, Val};
use jaq_std::ValT as _;
use std::cmp::Ordering;

/// Returns the nearest float.
pub(super) fn float(number: &Num) -> f64 {
    Val::Num(number.clone()).as_f64().unwrap_or(f64::NAN)
}

/// Drops the fraction. The result saturates, and NaN becomes 0.
#[expect(clippy::cast_possible_truncation, reason = "the purpose of this function")]
pub(super) fn truncate(number: f64) -> i64 {
    number as i64
}

/// Turns a whole float into an integer if it is small enough to be exact.
pub(super) fn whole(number: Num) -> Num {
    match number {
        Num::Float(value) if value.fract() == 0.0 && value.abs() < 9e15 => {
            Num::from_integral(truncate(value))
        }
        other => other,
    }
}

/// Changes the sign. Zero has none afterwards.
pub(super) fn negate(number: Num) -> Num {
    match &number {
        Num::Dec(text) if Decimal::of(&number).is_some_and(|exact| exact.digits.is_empty()) => {
            Num::Dec(text.trim_start_matches('-').to_owned().into())
        }
        _ => whole(-number),
    }
}

/// Returns the remainder after dropping both fractions, or `None` if the divisor is then zero.
pub(super) fn remainder(left: Num, right: Num) -> Option<Num> {
    let dividend = float(&left);
    let divisor = float(&right);
    match (&left, &right) {
        _ if dividend.is_nan() || divisor.is_nan() => Some(Num::Float(f64::NAN)),
        _ if truncate(divisor) == 0 => None,
        (Num::Int(_) | Num::BigInt(_), Num::Int(_) | Num::BigInt(_)) => Some(left % right),
        _ => Some(Num::Float(truncate(dividend).wrapping_rem(truncate(divisor)) as f64)),
    }
}

/// Orders two numbers. NaN is less than every number, including itself.
pub(super) fn compare(left: &Num, right: &Num) -> Ordering {
    if let (Num::Int(left), Num::Int(right)) = (left, right) {
        return left.cmp(right);
    }
    let rounded = float(left);
    match rounded.partial_cmp(&float(right)) {
        Some(Ordering::Equal) => {
            let exact = Decimal::of(left).zip(Decimal::of(right));
            exact.map_or(Ordering::Equal, |(left, right)| left.compare(&right))
        }
        Some(order) => order,
        None if rounded.is_nan() => Ordering::Less,
        None => Ordering::Greater,
    }
}

/// Parses exactly one number. Like jq, this also accepts `+1`, `01`, `.5`, `1.`, `nan` and `infinity`.
pub(super) fn parse(text: &str) -> Option<Num> {
    if let Some(integer) = Num::from_str_radix(text, 10) {
        let is_negative_zero = text.starts_with('-') && integer == Num::Int(0);
        return Some(if is_negative_zero { Num::Dec("-0".to_owned().into()) } else { integer });
    }
    if number_length(text.as_bytes()) == Some(text.len()) {
        return Some(Num::Dec(text.to_owned().into()));
    }
    let rounded = text.parse().ok()?;
    Some(Decimal::parse(text).map_or(Num::Float(rounded), |exact| Num::Dec(exact.text().into())))
}

/// Returns the text that `tostring` yields.
pub(super) fn text(number: &Num) -> String {
    match number {
        Num::Int(_) | Num::BigInt(_) => number.to_string(),
        _ => Decimal::of(number).map_or_else(|| float_text(float(number)), |exact| exact.text()),
    }
}

/// Returns the shortest text that identifies the float.
fn float_text(number: f64) -> String {
    let finite = number.clamp(f64::MIN, f64::MAX);
    let scientific = format!("{finite:e}");
    let Some((mantissa, exponent)) = scientific.split_once('e') else { return "null".into() };
    let exponent: isize = exponent.parse().unwrap_or_default();
    let digits = mantissa.bytes().filter(u8::is_ascii_digit).count().cast_signed();
    if (-4..digits + 15).contains(&exponent) {
        finite.to_string()
    } else {
        format!("{mantissa}e{exponent:+03}")
    }
}

/// An exact number: `digits` times ten to the power of `exponent`.
struct Decimal {
    is_negative: bool,
    /// Without leading zeros, so empty for zero.
    digits: String,
    exponent: i64,
}

impl Decimal {
    fn of(number: &Num) -> Option<Self> {
        match number {
            Num::Float(_) => None,
            Num::Dec(text) => Self::parse(text),
            integer => Self::parse(&integer.to_string()),
        }
    }

    /// `text` must be a valid float. Returns `None` if it has no digits, or an exponent beyond 32 bits.
    fn parse(text: &str) -> Option<Self> {
        let unsigned = text.trim_start_matches(['+', '-']);
        let (mantissa, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
        let (integer, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let exponent = i64::from(exponent.parse::<i32>().ok()?) - i64::try_from(fraction.len()).ok()?;
        let digits = [integer, fraction].concat().trim_start_matches('0').to_owned();
        let is_numeric = digits.bytes().all(|byte| byte.is_ascii_digit());
        is_numeric.then(|| Self { is_negative: text.starts_with('-'), digits, exponent })
    }

    /// Returns the power of ten of the first digit.
    fn magnitude(&self) -> i64 {
        self.exponent + i64::try_from(self.digits.len().saturating_sub(1)).unwrap_or_default()
    }

    fn sign(&self) -> i8 {
        match (self.digits.is_empty(), self.is_negative) {
            (true, _) => 0,
            (false, true) => -1,
            (false, false) => 1,
        }
    }

    fn compare(&self, other: &Self) -> Ordering {
        let digits = self.digits.trim_end_matches('0').cmp(other.digits.trim_end_matches('0'));
        let absolute = self.magnitude().cmp(&other.magnitude()).then(digits);
        match (self.sign(), other.sign()) {
            (1, 1) => absolute,
            (-1, -1) => absolute.reverse(),
            (left, right) => left.cmp(&right),
        }
    }

    /// Returns the scientific string of the General Decimal Arithmetic specification, which keeps trailing zeros.
    fn text(&self) -> String {
        let is_plain = self.exponent <= 0 && self.magnitude() >= -6;
        let (places, suffix) = match usize::try_from(-self.exponent) {
            Ok(places) if is_plain => (places, String::new()),
            _ => (self.digits.len().saturating_sub(1), format!("E{:+}", self.magnitude())),
        };
        let mut text = "0".repeat((places + 1).saturating_sub(self.digits.len())) + &self.digits;
        if places > 0 {
            text.insert(text.len() - places, '.');
        }
        format!("{}{text}{suffix}", if self.is_negative { "-" } else { "" })
    }
}

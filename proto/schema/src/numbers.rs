//! How a record's JSON form writes numbers, and exact conversions of their text.
//!
//! An encoder rejects a float of more than 15 digits for a decimal, because it has probably been rounded.

/// A double holds every decimal number of this many significant digits.
pub(crate) const DOUBLE_DIGITS: usize = 15;
/// A float holds every decimal number of this many significant digits.
pub(crate) const FLOAT_DIGITS: usize = 6;

/// The form of the numbers that many JSON parsers would round or reject: Protobuf's 64-bit integers, Avro's decimals,
/// NaN and the infinities. JSON Schema has none of them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Numbers {
    /// Strings, which every parser keeps intact. Avro's `big-decimal` stays a string of bytes.
    #[default]
    Quoted,
    /// Numbers with all their digits, and the words `NaN`, `Infinity` and `-Infinity`, which are not valid JSON.
    Bare,
}

/// Converts an integer unless that would round it.
#[expect(clippy::cast_possible_truncation, reason = "the cast back detects rounding")]
pub(crate) fn exact_f64(number: i64) -> Option<f64> {
    Some(number as f64).filter(|&float| float as i128 == i128::from(number))
}

/// Converts a double unless that would round it.
#[expect(clippy::cast_possible_truncation, reason = "the cast back detects rounding")]
pub(crate) fn exact_f32(number: f64) -> Option<f32> {
    Some(number as f32).filter(|&float| f64::from(float) == number || number.is_nan())
}

pub(crate) fn is_non_finite(text: &str) -> bool {
    matches!(text, "NaN" | "Infinity" | "-Infinity")
}

/// Returns the number of digits of a number, without its exponent and its leading and trailing zeros.
pub(crate) fn significant_digits(text: &str) -> usize {
    let mantissa = text.split(['e', 'E']).next().unwrap_or_default();
    mantissa.trim_matches(['-', '0', '.']).bytes().filter(u8::is_ascii_digit).count()
}

/// Rewrites a number that has an exponent, such as `1.5e-3`, as `0.0015`. Returns `None` for any other text.
/// So it does from 10^15 and above 15 significant digits, because a float has probably rounded such a number.
pub(crate) fn without_exponent(text: &str) -> Option<String> {
    let (sign, unsigned) = text.split_at(usize::from(text.starts_with(['-', '+'])));
    let (mantissa, exponent) = unsigned.split_once(['e', 'E'])?;
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let digits = [whole, fraction].concat();
    let is_number = !digits.is_empty() && digits.bytes().all(|digit| digit.is_ascii_digit());
    if !is_number || significant_digits(&digits) > DOUBLE_DIGITS {
        return None;
    }
    // The limit bounds the result's size, and leaves room for every double.
    let exponent = exponent.parse::<i16>().ok().filter(|exponent| exponent.unsigned_abs() <= 400)?;
    let digits = digits.trim_start_matches('0');
    if digits.is_empty() {
        return Some("0".to_owned());
    }
    // The position of the decimal point, counted from the first digit.
    let point = digits.len() as i64 - fraction.len() as i64 + i64::from(exponent);
    let distance = usize::try_from(point.unsigned_abs()).ok()?;
    if point <= 0 {
        return Some(format!("{sign}0.{}{digits}", "0".repeat(distance)));
    }
    if distance > DOUBLE_DIGITS {
        return None;
    }
    Some(match digits.split_at_checked(distance) {
        Some((whole, fraction)) if !fraction.is_empty() => format!("{sign}{whole}.{fraction}"),
        _ => format!("{sign}{digits:0<distance$}"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exponent_moves_the_point_and_keeps_every_digit() {
        for (text, expected) in [
            ("1e3", "1000"),
            ("-1.5E-3", "-0.0015"),
            ("0.05e1", "0.5"),
            ("1.250e+1", "12.50"),
            ("12e0", "12"),
            ("0.0e99", "0"),
            ("1.00000000000001e13", "10000000000000.1"),
        ] {
            assert_eq!(without_exponent(text).as_deref(), Some(expected), "{text}");
        }
        for text in ["12.5", "1e15", "3.0000000000000004e-1", "1e-99999", "e1", "1e", "1.2.3e1", "ée1", ""] {
            assert_eq!(without_exponent(text), None, "{text}");
        }
    }

    #[test]
    fn zeros_at_either_end_are_not_significant() {
        assert_eq!(["-0.01050", "1200", "0.0", "10.5e30"].map(significant_digits), [3, 2, 0, 3]);
    }
}

//! Writes a jq value as valid JSON. jaq's own writer can emit `NaN`, invalid UTF-8 and names that are not strings.

use super::read::number_length;
use crate::protocol::output_limit_reason;
use cairn_schema::Numbers;
use jaq_json::{Num, Val};
use std::io::{self, Write};

/// Appends compact JSON. It stops once `out` exceeds `bytes_max`, because shared values can expand exponentially.
pub(super) fn json(value: &Val, out: &mut Vec<u8>, bytes_max: usize) -> Result<(), String> {
    with_numbers(value, out, bytes_max, Numbers::Quoted)
}

/// Like [`json`]. With [`Numbers::Bare`], it writes floats for a schema's encoder.
pub(super) fn with_numbers(
    value: &Val,
    out: &mut Vec<u8>,
    bytes_max: usize,
    numbers: Numbers,
) -> Result<(), String> {
    write(value, out, bytes_max, numbers).map_err(|error| error.to_string())
}

fn write(value: &Val, out: &mut Vec<u8>, bytes_max: usize, numbers: Numbers) -> io::Result<()> {
    if out.len() > bytes_max {
        return Err(io::Error::other(output_limit_reason(bytes_max)));
    }
    match value {
        Val::Null => out.write_all(b"null"),
        Val::Bool(value) => write!(out, "{value}"),
        Val::Num(Num::Float(value)) if numbers == Numbers::Bare => bare_float(*value, out),
        Val::Num(value) => number(value, out),
        Val::TStr(text) | Val::BStr(text) => Ok(serde_json::to_writer(out, &String::from_utf8_lossy(text))?),
        Val::Arr(items) => {
            out.push(b'[');
            for (index, item) in items.iter().enumerate() {
                out.extend((index > 0).then_some(b','));
                write(item, out, bytes_max, numbers)?;
            }
            out.write_all(b"]")
        }
        Val::Obj(fields) => {
            out.push(b'{');
            for (index, (name, value)) in fields.iter().enumerate() {
                if !matches!(name, Val::TStr(_) | Val::BStr(_)) {
                    return Err(io::Error::other(format!("an object's key must be a string, not {name}")));
                }
                out.extend((index > 0).then_some(b','));
                write(name, out, bytes_max, numbers)?;
                out.push(b':');
                write(value, out, bytes_max, numbers)?;
            }
            out.write_all(b"}")
        }
    }
}

/// Like jq, this writes NaN as null, an infinity as the largest finite number, and a whole number without a fraction.
fn number(value: &Num, out: &mut Vec<u8>) -> io::Result<()> {
    match value {
        Num::Int(value) => Ok(serde_json::to_writer(out, value)?),
        Num::BigInt(value) => write!(out, "{value}"),
        Num::Dec(text) if number_length(text.as_bytes()) == Some(text.len()) => {
            out.write_all(text.as_bytes())
        }
        // An expression or `tonumber` can yield forms such as `01.5`.
        Num::Dec(text) => number(&Num::from_dec_str(text), out),
        Num::Float(value) if value.fract() == 0.0 && value.abs() < 1e17 => write!(out, "{value}"),
        Num::Float(value) => Ok(serde_json::to_writer(out, &value.clamp(f64::MIN, f64::MAX))?),
    }
}

/// A schema's encoder recognizes a float by its exponent, and rejects a rounded one for an integer or a decimal.
fn bare_float(value: f64, out: &mut Vec<u8>) -> io::Result<()> {
    /// 2^53. Below it, a float holds every integer.
    const EXACT_LIMIT: f64 = 9_007_199_254_740_992.0;
    match value {
        f64::INFINITY => out.write_all(b"Infinity"),
        f64::NEG_INFINITY => out.write_all(b"-Infinity"),
        _ if value.is_nan() => out.write_all(b"NaN"),
        _ if value.fract() == 0.0 && value.abs() < EXACT_LIMIT => write!(out, "{value}"),
        _ => write!(out, "{value:e}"),
    }
}

//! jq's filters for dates. They behave like those of the GNU C library in the C locale and in UTC.

mod calendar;
mod format;
mod scan;

use super::{
    number, strings,
    value::{Error, type_error},
};
use calendar::Time;
use jaq_json::{Num, Val};

/// `gmtime`
pub(super) fn gmtime(value: &Val) -> Result<Val, Error> {
    let Val::Num(seconds) = value else { return Err(type_error(value, "number")) };
    let seconds = number::float(seconds);
    Ok(array(&from_seconds(value, seconds)?, seconds - seconds.floor()).collect())
}

/// `mktime`
pub(super) fn mktime(value: &Val) -> Result<Val, Error> {
    // jq takes these two results for the error codes of the C library.
    let seconds = Some(from_array(value)?.seconds()).filter(|seconds| !matches!(seconds, -2 | -1));
    Ok(Val::Num(Num::from_integral(seconds.ok_or_else(|| type_error(value, "time"))?)))
}

/// `strftime`. Returns null if the format has an unknown directive.
pub(super) fn strftime(value: &Val, format: &Val, zone: &str) -> Result<Val, Error> {
    let time = match value {
        Val::Num(seconds) => from_seconds(value, number::float(seconds))?,
        _ => Time::at(from_array(value)?.seconds()),
    };
    Ok(format::format(&time, &strings::text(format)?, zone).map_or(Val::Null, Val::from))
}

/// `strptime`. Returns null if the format has an unknown directive. Text after a space at the end becomes a ninth item.
pub(super) fn strptime(value: &Val, format: &Val) -> Result<Val, Error> {
    match scan::scan(&strings::text(value)?, &strings::text(format)?) {
        Ok((time, rest)) => {
            Ok(array(&time, 0.0).chain((!rest.is_empty()).then(|| rest.to_owned().into())).collect())
        }
        Err(scan::Failure::UnknownDirective) => Ok(Val::Null),
        Err(scan::Failure::Mismatch) => {
            Err(Error::str(format_args!("the date {value} does not match the format {format}")))
        }
    }
}

/// The calendar's arithmetic cannot overflow within these years.
fn has_valid_year(time: &Time) -> bool {
    i32::try_from(time.year).is_ok()
}

fn from_seconds(value: &Val, seconds: f64) -> Result<Time, Error> {
    let time = (seconds.abs() < 1e17).then(|| Time::at(number::truncate(seconds)));
    time.filter(has_valid_year).ok_or_else(|| type_error(value, "time"))
}

/// A missing field has the value that it has in a zeroed `struct tm`.
fn from_array(value: &Val) -> Result<Time, Error> {
    let Val::Arr(items) = value else { return Err(type_error(value, "time")) };
    let mut fields = [1900, 0, 0, 0, 0, 0, 0, 0];
    for (field, item) in fields.iter_mut().zip(items.iter()) {
        let offset = *field;
        *field = match item {
            Val::Num(item) if !number::float(item).is_nan() => {
                offset
                    + number::truncate(number::float(item) - offset as f64)
                        .clamp(i32::MIN.into(), i32::MAX.into())
            }
            _ => return Err(type_error(value, "time")),
        };
    }
    let [year, month, day, hour, minute, second, weekday, year_day] = fields;
    let time = Time { year, month, day, hour, minute, second, weekday, year_day };
    Some(time).filter(has_valid_year).ok_or_else(|| type_error(value, "time"))
}

fn array(time: &Time, fraction: f64) -> impl Iterator<Item = Val> {
    let second = number::whole(Num::Float(time.second as f64 + fraction));
    let before = [time.year, time.month, time.day, time.hour, time.minute].map(Num::from_integral);
    let after = [time.weekday, time.year_day].map(Num::from_integral);
    before.into_iter().chain([second]).chain(after).map(Val::Num)
}

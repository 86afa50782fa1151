//! Reads, changes and deletes the parts of a value by jq's rules.
//!
//! A path is a list of keys. A key is a field name, an array index, or a slice in the form `{"start": 1, "end": null}`.

use super::{
    number,
    value::{self, Error, Value, type_error},
};
use jaq_core::ValT as _;
use jaq_json::{Map, Num, Rc, Val};
use std::{mem, ops::Range};

/// An assignment beyond this index fails instead of exhausting the memory.
const INDEX_MAX: usize = 1 << 24;

fn index_error(value: &Val, key: &Val) -> Error {
    Error::index(Value(value.clone()), Value(key.clone()))
}

/// Returns the position of an index, which counts from the end if it is negative. It may be past the end.
fn position(index: &Num, length: usize) -> Option<usize> {
    let index = Some(number::float(index)).filter(|index| !index.is_nan()).map(number::truncate)?;
    let distance = usize::try_from(index.unsigned_abs()).unwrap_or(usize::MAX);
    if index < 0 { length.checked_sub(distance) } else { Some(distance) }
}

/// Returns the positions that a slice covers. Fractional bounds are rounded outwards.
fn span(slice: &Map, length: usize) -> Result<Range<usize>, Error> {
    let last = length as f64;
    let bound = |name: &'static str, default: f64| match slice.get(&Val::utf8_str(name)) {
        Some(Val::Null) => Ok(default),
        Some(Val::Num(bound)) => Ok(match number::float(bound) {
            bound if bound.is_nan() => default,
            bound if bound < 0.0 => bound + last,
            bound => bound,
        }),
        _ => Err(Error::str("the start and the end of a slice must be numbers")),
    };
    let clamp = |bound: f64| usize::try_from(number::truncate(bound.min(last))).unwrap_or(0);
    let start = clamp(bound("start", 0.0)?);
    Ok(start..clamp(bound("end", last)?.ceil()).max(start))
}

/// Evaluates `.[key]`.
pub(super) fn get(value: &Val, key: &Val) -> Result<Val, Error> {
    match (value, key) {
        (Val::Obj(fields), Val::TStr(_) | Val::BStr(_)) => Ok(fields.get(key).cloned().unwrap_or_default()),
        (Val::Null, Val::TStr(_) | Val::BStr(_) | Val::Num(_) | Val::Obj(_)) => Ok(Val::Null),
        (Val::Arr(items), Val::Num(index)) => {
            Ok(position(index, items.len()).and_then(|index| items.get(index)).cloned().unwrap_or_default())
        }
        (Val::Arr(items), Val::Obj(slice)) => {
            Ok(items.get(span(slice, items.len())?).unwrap_or_default().iter().cloned().collect())
        }
        (Val::TStr(text), Val::Obj(slice)) => {
            let span = span(slice, String::from_utf8_lossy(text).chars().count())?;
            let part = value.clone().range(Some(&span.start.into())..Some(&span.end.into()));
            part.ok().ok_or_else(|| index_error(value, key))
        }
        (Val::Arr(_), Val::Arr(wanted)) if wanted.is_empty() => Ok(key.clone()),
        (Val::Arr(items), Val::Arr(wanted)) => {
            let windows = items.windows(wanted.len()).enumerate();
            Ok(windows
                .filter(|(_, window)| value::equal_lists(window, wanted))
                .map(|(at, _)| at.into())
                .collect())
        }
        // Only jaq's `tobytes` yields a byte string, so jaq's rules apply.
        (Val::BStr(_), _) => value.clone().index(key).ok().ok_or_else(|| index_error(value, key)),
        _ => Err(index_error(value, key)),
    }
}

/// Evaluates `has(key)`.
pub(super) fn has(value: &Val, key: &Val) -> Result<bool, Error> {
    match (value, key) {
        (Val::Null, _) => Ok(false),
        (Val::Obj(fields), Val::TStr(_) | Val::BStr(_)) => Ok(fields.contains_key(key)),
        (Val::Arr(items), Val::Num(index)) => Ok(position(index, 0).is_some_and(|index| index < items.len())),
        _ => Err(index_error(value, key)),
    }
}

/// Returns the keys of a path.
pub(super) fn keys(path: &Val) -> Result<&[Val], Error> {
    match path {
        Val::Arr(keys) => Ok(keys),
        other => Err(type_error(other, "path (array)")),
    }
}

/// Returns the value at a path.
pub(super) fn get_path(value: &Val, path: &[Val]) -> Result<Val, Error> {
    path.iter().try_fold(value.clone(), |value, key| get(&value, key))
}

/// Replaces the value at a path, and creates the objects and arrays that are missing on it.
pub(super) fn update<E: From<Error>>(
    mut value: Val,
    path: &[Val],
    change: impl FnOnce(Val) -> Result<Val, E>,
) -> Result<Val, E> {
    let Some((key, rest)) = path.split_first() else { return change(value) };
    let child = update(take(&mut value, key)?, rest, change)?;
    Ok(put(value, key, child)?)
}

/// Moves a child out of its parent, so that changing the child does not copy it.
fn take(value: &mut Val, key: &Val) -> Result<Val, Error> {
    let slot = match (&mut *value, key) {
        (Val::Obj(fields), Val::TStr(_)) => Rc::make_mut(fields).get_mut(key),
        (Val::Arr(items), Val::Num(index)) => {
            position(index, items.len()).and_then(|index| Rc::make_mut(items).get_mut(index))
        }
        _ => None,
    };
    slot.map(mem::take).map_or_else(|| get(value, key), Ok)
}

fn put(mut value: Val, key: &Val, child: Val) -> Result<Val, Error> {
    match (&mut value, key) {
        (Val::Null, Val::TStr(_) | Val::BStr(_)) => return put(Val::obj(Map::default()), key, child),
        (Val::Null, Val::Num(_) | Val::Obj(_)) => return put(Val::Arr(Rc::default()), key, child),
        (Val::Obj(fields), Val::TStr(_) | Val::BStr(_)) => {
            Rc::make_mut(fields).insert(key.clone(), child);
        }
        (Val::Arr(items), Val::Num(index)) => {
            let items = Rc::make_mut(items);
            let found = position(index, items.len()).filter(|&index| index < INDEX_MAX.max(items.len()));
            let index =
                found.ok_or_else(|| Error::str(format_args!("the array index {index} is out of range")))?;
            if let Some(slot) = items.get_mut(index) {
                *slot = child;
            } else {
                items.resize(index, Val::Null);
                items.push(child);
            }
        }
        (Val::Arr(items), Val::Obj(slice)) => {
            let Val::Arr(replacement) = &child else { return Err(type_error(&child, "array")) };
            let span = span(slice, items.len())?;
            Rc::make_mut(items).splice(span, replacement.iter().cloned());
        }
        // jq rejects this, but deployed functions may use it.
        (Val::TStr(text), Val::Obj(slice)) => {
            let Val::TStr(replacement) = &child else { return Err(type_error(&child, "string")) };
            let text = String::from_utf8_lossy(text);
            let span = span(slice, text.chars().count())?;
            let before: String = text.chars().take(span.start).collect();
            let after: String = text.chars().skip(span.end).collect();
            return Ok(Val::from(format!("{before}{}{after}", String::from_utf8_lossy(replacement))));
        }
        _ => return Err(Error::str(format_args!("cannot assign to the part {key} of {value}"))),
    }
    Ok(value)
}

/// Deletes all paths at once: each refers to the value as it was before any deletion.
pub(super) fn delete(value: Val, paths: &[Val]) -> Result<Val, Error> {
    let mut sorted: Vec<_> = paths.iter().collect();
    sorted.sort_by_cached_key(|&path| Value(path.clone()));
    let sorted = sorted.into_iter().map(keys).collect::<Result<Vec<_>, _>>()?;
    match sorted.first() {
        None => Ok(value),
        Some([]) => Ok(Val::Null),
        Some(_) => delete_sorted(value, &sorted),
    }
}

/// No path is empty.
fn delete_sorted(mut value: Val, paths: &[&[Val]]) -> Result<Val, Error> {
    let mut own_keys = Vec::new();
    let have_same_key = |left: &&[Val], right: &&[Val]| {
        left.first().zip(right.first()).is_some_and(|(left, right)| value::equal(left, right))
    };
    for group in paths.chunk_by(have_same_key) {
        match group {
            [[key], ..] => own_keys.push(key),
            [[key, ..], ..] => {
                let child = take(&mut value, key)?;
                if !matches!(child, Val::Null) {
                    let rests: Vec<_> = group.iter().filter_map(|path| path.get(1..)).collect();
                    value = put(value, key, delete_sorted(child, &rests)?)?;
                }
            }
            _ => {}
        }
    }
    delete_keys(value, &own_keys)
}

fn delete_keys(mut value: Val, keys: &[&Val]) -> Result<Val, Error> {
    let length = match &value {
        Val::Null => return Ok(value),
        _ if keys.is_empty() => return Ok(value),
        Val::Arr(items) => items.len(),
        Val::Obj(fields) => fields.len(),
        _ => 0,
    };
    let mut is_kept = vec![true; length];
    for key in keys {
        let single = |index: Option<usize>| index.map_or(0..0, |index| index..index.saturating_add(1));
        let deleted = match (&value, key) {
            (Val::Obj(fields), Val::TStr(_) | Val::BStr(_)) => single(fields.get_index_of(*key)),
            // Here jq counts a fraction between -1 and 0 from the end.
            (Val::Arr(_), Val::Num(index)) if number::float(index) < 0.0 && number::float(index) > -1.0 => {
                0..0
            }
            (Val::Arr(_), Val::Num(index)) => single(position(index, length)),
            (Val::Arr(_), Val::Obj(slice)) => span(slice, length)?,
            _ => return Err(index_error(&value, key)),
        };
        is_kept.get_mut(deleted).unwrap_or_default().fill(false);
    }
    let mut is_kept = is_kept.into_iter();
    match &mut value {
        Val::Arr(items) => Rc::make_mut(items).retain(|_| is_kept.next().unwrap_or(true)),
        Val::Obj(fields) => Rc::make_mut(fields).retain(|_, _| is_kept.next().unwrap_or(true)),
        _ => {}
    }
    Ok(value)
}

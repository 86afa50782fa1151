//! The built-in filters: jaq's, without those that reach outside the sandbox, and Cairn's additions.

use super::write;
use crate::outbox::Outbox;
use jaq_core::{
    Cv, DataT, Error, Lut, Native, ValXs,
    data::HasLut,
    load::{self, parse::Def},
    native::{Fun, bome, unary, v},
};
use jaq_json::{Num, Rc, Val};
use std::iter;

/// Names the types that filters work with.
pub(super) struct Data;

impl DataT for Data {
    type V<'a> = Val;
    type Data<'a> = Globals<'a>;
}

/// What a native filter can reach.
#[derive(Clone)]
pub(super) struct Globals<'a> {
    pub(super) lut: &'a Lut<Data>,
    pub(super) log: &'a Outbox,
}

impl<'a> HasLut<'a, Data> for Globals<'a> {
    fn lut(&self) -> &'a Lut<Data> {
        self.lut
    }
}

/// Returns the filters that are written in jq. A later one hides an earlier one of the same name.
pub(super) fn definitions() -> Vec<Def> {
    let own = load::parse(include_str!("builtins.jq"), |parser| parser.defs());
    jaq_core::defs().chain(jaq_std::defs()).chain(jaq_json::defs()).chain(own.into_iter().flatten()).collect()
}

/// Returns the filters that are written in Rust.
pub(super) fn natives() -> impl Iterator<Item = Fun<Data>> {
    let container = Native::<Data>::new(|cv| bome(Ok(cv.1))).with_update(|mut cv, update| {
        let index = cv.0.pop_var();
        match container(cv.1, &index) {
            Ok(value) => update(value),
            Err(error) => bome(Err(error)),
        }
    });
    let own: [Fun<Data>; 7] = [
        ("debug_empty", v(0), Native::new(|cv| log(&cv, &format!("[\"DEBUG:\",{}]", cv.1)))),
        ("stderr_empty", v(0), Native::new(|cv| log(&cv, &message(&cv.1)))),
        ("tojson", v(0), Native::new(|cv| bome(to_json(&cv.1)))),
        ("_whole", v(0), Native::new(|cv| bome(Ok(whole(cv.1))))),
        ("_divisor", v(0), Native::new(|cv| bome(divisor(cv.1)))),
        ("_without", v(1), Native::new(|cv| unary::<Data>(cv, without))),
        ("_container", v(1), container),
    ];
    let replaced = ["env", "debug_empty", "stderr_empty", "tojson"];
    let all = jaq_core::funs::<Data>().chain(jaq_std::funs::<Data>()).chain(jaq_json::funs::<Data>());
    all.filter(move |(name, ..)| !replaced.contains(name)).chain(own)
}

/// Returns a string without quotes, and any other value as JSON.
pub(super) fn message(value: &Val) -> String {
    match value {
        Val::TStr(text) => String::from_utf8_lossy(text).into_owned(),
        _ => value.to_string(),
    }
}

fn log<'a>(cv: &Cv<'a, Data>, line: &str) -> ValXs<'a, Val> {
    cv.0.data().log.log(line.as_bytes());
    Box::new(iter::empty())
}

fn to_json(value: &Val) -> Result<Val, Error<Val>> {
    let mut json = Vec::new();
    write::json(value, &mut json, usize::MAX).map_err(Error::str)?;
    Ok(Val::utf8_str(json))
}

#[expect(clippy::cast_possible_truncation, reason = "the number is whole and within range")]
fn whole(value: Val) -> Val {
    match value {
        Val::Num(Num::Float(number)) if number.fract() == 0.0 && number.abs() < 9e15 => {
            Val::Num(Num::from_integral(number as i64))
        }
        other => other,
    }
}

fn divisor(value: Val) -> Result<Val, Error<Val>> {
    match value {
        _ if value == Val::Num(Num::Int(0)) => Err(Error::str("cannot divide by zero")),
        other => Ok(other),
    }
}

/// Removes an object's key and, unlike jaq's deletion, keeps the order of the others.
fn without(mut value: Val, key: Val) -> Result<Val, Error<Val>> {
    match &mut value {
        Val::Obj(fields) => Rc::make_mut(fields).shift_remove(&key),
        _ => return Err(Error::index(value, key)),
    };
    Ok(value)
}

/// Prepares a value for an assignment at `index`: null becomes an object or array, and a short array grows.
fn container(value: Val, index: &Val) -> Result<Val, Error<Val>> {
    const INDEX_MAX: usize = 1 << 24;
    let position = if let Val::Num(number) = index {
        number.as_isize().and_then(|n| usize::try_from(n).ok())
    } else {
        None
    };
    match (value, position) {
        (Val::Null | Val::Arr(_), Some(INDEX_MAX..)) => Err(Error::str("the array index is too large")),
        (Val::Null, Some(position)) => Ok(iter::repeat_n(Val::Null, position + 1).collect()),
        (Val::Null, None) if matches!(index, Val::TStr(_)) => Ok(Val::obj(Default::default())),
        (Val::Arr(mut items), Some(position)) if position >= items.len() => {
            Rc::make_mut(&mut items).resize(position + 1, Val::Null);
            Ok(Val::Arr(items))
        }
        (other, _) => Ok(other),
    }
}

//! Cairn's built-in filters that are written in Rust. `builtins.jq` has those that are written in jq.

use super::{
    matches::{self, Cache},
    number, path,
    regex::{Problem, Regex},
    strings, time,
    value::{self, Error, Value, type_error},
};
use crate::outbox::Outbox;
use jaq_core::{
    Bind, Cv, DataT, Exn, Lut, Native, RunPtr, ValX, ValXs,
    box_iter::box_once,
    data::HasLut,
    native::{Fun, bome, v},
};
use jaq_json::{Num, Rc, Val};
use std::{cell::Cell, cmp::Ordering, iter};

/// The code with which [`fail`] halts the interpreter.
pub(super) const FAILED: i32 = i32::MIN;

/// Names the types that filters work with.
pub(super) struct Data;

impl DataT for Data {
    type V<'a> = Value;
    type Data<'a> = Globals<'a>;
}

/// What a native filter can reach.
#[derive(Clone)]
pub(super) struct Globals<'a> {
    pub(super) lut: &'a Lut<Data>,
    pub(super) log: &'a Outbox,
    pub(super) state: &'a State,
}

impl<'a> HasLut<'a, Data> for Globals<'a> {
    fn lut(&self) -> &'a Lut<Data> {
        self.lut
    }
}

/// What the native filters of one program keep between calls.
#[derive(Default)]
pub(super) struct State {
    /// The reason of the last call to [`fail`].
    pub(super) failure: Cell<String>,
    labels: Cell<usize>,
    regexes: Cache,
}

type Outputs<'a> = ValXs<'a, Value>;

/// Filters whose arguments are values, each with its number of arguments.
const FILTERS: &[(&str, usize, RunPtr<Data>)] = &[
    ("null", 0, |_| one(Val::Null)),
    ("true", 0, |_| one(true)),
    ("false", 0, |_| one(false)),
    ("nan", 0, |_| one(f64::NAN)),
    ("infinite", 0, |_| one(f64::INFINITY)),
    ("type", 0, |cv| one(Val::utf8_str(type_name(&cv.1.0)))),
    ("isboolean", 0, |cv| one(matches!(cv.1.0, Val::Bool(_)))),
    ("isnumber", 0, |cv| one(matches!(cv.1.0, Val::Num(_)))),
    ("isstring", 0, |cv| one(matches!(cv.1.0, Val::TStr(_) | Val::BStr(_)))),
    ("isarray", 0, |cv| one(matches!(cv.1.0, Val::Arr(_)))),
    ("isobject", 0, |cv| one(matches!(cv.1.0, Val::Obj(_)))),
    ("length", 0, |cv| result(length(cv.1.0))),
    ("has", 1, |cv| with_argument(cv, path::has)),
    ("contains", 1, |cv| with_argument(cv, contains)),
    ("bsearch", 1, |cv| with_argument(cv, binary_search)),
    ("delpaths", 1, |mut cv| {
        let paths = cv.0.pop_var().0;
        result(path::keys(&paths).and_then(|paths| path::delete(cv.1.0, paths)))
    }),
    ("_setpath", 2, |mut cv| {
        let new = cv.0.pop_var().0;
        let path = cv.0.pop_var().0;
        result(path::keys(&path).and_then(|path| path::update(cv.1.0, path, |_| Ok(new))))
    }),
    ("tojson", 0, |cv| one(value::to_json(&cv.1.0))),
    ("fromjson", 0, |cv| result(strings::from_json(&cv.1.0))),
    ("tonumber", 0, |cv| result(strings::to_number(cv.1.0))),
    ("tobytes", 0, |cv| result(strings::to_bytes(&cv.1.0).map(Val::byte_str))),
    ("explode", 0, |cv| result(strings::explode(&cv.1.0))),
    ("implode", 0, |cv| result(strings::implode(&cv.1.0))),
    ("_string_indices", 1, |cv| with_argument(cv, strings::indices)),
    ("_decode_base64", 0, |cv| result(strings::decode_base64(&cv.1.0))),
    ("_decode_uri", 0, |cv| result(strings::decode_uri(&cv.1.0))),
    ("_test", 2, |cv| with_regex(cv, |regex, text| regex.find_all(text).next().is_some().into())),
    ("_matches", 2, |cv| with_regex(cv, matches::objects)),
    ("_split", 2, |cv| with_regex(cv, matches::split)),
    // Like jq, these call the C library. The results of jaq's own implementations can differ in the last digit.
    ("acos", 0, |cv| result(float(&cv.1.0).map(f64::acos))),
    ("asin", 0, |cv| result(float(&cv.1.0).map(f64::asin))),
    ("atan", 0, |cv| result(float(&cv.1.0).map(f64::atan))),
    ("cos", 0, |cv| result(float(&cv.1.0).map(f64::cos))),
    ("cosh", 0, |cv| result(float(&cv.1.0).map(f64::cosh))),
    ("exp", 0, |cv| result(float(&cv.1.0).map(f64::exp))),
    ("exp2", 0, |cv| result(float(&cv.1.0).map(f64::exp2))),
    ("expm1", 0, |cv| result(float(&cv.1.0).map(f64::exp_m1))),
    ("log", 0, |cv| result(float(&cv.1.0).map(f64::ln))),
    ("log10", 0, |cv| result(float(&cv.1.0).map(f64::log10))),
    ("log1p", 0, |cv| result(float(&cv.1.0).map(f64::ln_1p))),
    ("log2", 0, |cv| result(float(&cv.1.0).map(f64::log2))),
    ("sin", 0, |cv| result(float(&cv.1.0).map(f64::sin))),
    ("sinh", 0, |cv| result(float(&cv.1.0).map(f64::sinh))),
    ("tan", 0, |cv| result(float(&cv.1.0).map(f64::tan))),
    ("tanh", 0, |cv| result(float(&cv.1.0).map(f64::tanh))),
    ("_atan2", 1, |cv| with_argument(cv, |x, y| Ok(float(x)?.atan2(float(y)?)))),
    ("_hypot", 1, |cv| with_argument(cv, |x, y| Ok(float(x)?.hypot(float(y)?)))),
    ("_pow", 1, |cv| with_argument(cv, |x, y| Ok(float(x)?.powf(float(y)?)))),
    ("gmtime", 0, |cv| result(time::gmtime(&cv.1.0))),
    ("mktime", 0, |cv| result(time::mktime(&cv.1.0))),
    ("_strftime", 2, |mut cv| {
        let zone = cv.0.pop_var().0;
        with_argument(cv, |time, format| time::strftime(time, format, &message(&zone)))
    }),
    ("_strptime", 1, |cv| with_argument(cv, time::strptime)),
    ("debug_empty", 0, |cv| log(&cv, &format!("[\"DEBUG:\",{}]", message(&value::to_json(&cv.1.0))))),
    ("stderr_empty", 0, |cv| log(&cv, &message(&cv.1.0))),
    ("_fail", 0, |cv| box_once(Err(fail(cv.0.data().state, message(&cv.1.0))))),
    ("!replay", 0, |cv| {
        let (results, error) = recorded(&cv.1.0);
        let outputs = results.iter().map(|result| Ok(Value(result.clone())));
        Box::new(
            outputs
                .chain(error.map(|error| Err(Error::new(Value(error.clone())).into())))
                .collect::<Vec<_>>()
                .into_iter(),
        )
    }),
    ("!last_recorded", 0, |cv| one(recorded(&cv.1.0).0.last().cloned().unwrap_or_default())),
    ("!label", 0, |cv| {
        let labels = &cv.0.data().state.labels;
        one(value::object([("__jq", labels.replace(labels.get().wrapping_add(1)).into())]))
    }),
];

/// Returns all of Cairn's native filters.
pub(super) fn natives() -> impl Iterator<Item = Fun<Data>> {
    let takes = |parameters: &[Bind]| Box::from(parameters);
    let filter = || Bind::Fun(());
    let empty = Native::<Data>::new(|_| Box::new(iter::empty())).with_paths(|_| Box::new(iter::empty()));
    let error = Native::<Data>::new(|mut cv| bome(Err(Error::new(cv.0.pop_var()))))
        .with_paths(|mut cv| box_once(Err(Error::new(cv.0.pop_var()).into())));
    let last_or_null = Native::<Data>::new(|mut cv| {
        let (source, context) = cv.0.pop_fun();
        box_once(source.run((context, cv.1)).try_fold(Value(Val::Null), |_, next| next))
    })
    .with_paths(|mut cv| {
        let (source, context) = cv.0.pop_fun();
        let last = source.paths((context, cv.1)).try_fold(None, |_, next| next.map(Some)).transpose();
        box_once(last.unwrap_or_else(|| Err(Error::path_expr(Value(Val::Null)).into())))
    });
    let others: [Fun<Data>; 8] = [
        ("empty", v(0), empty),
        ("!error", v(1), error),
        ("!last_or_null", takes(&[filter()]), last_or_null),
        ("!record", takes(&[filter()]), Native::new(|cv| box_once(record(cv)))),
        ("!assign", takes(&[filter(), Bind::Var(())]), Native::new(|cv| box_once(assign(cv)))),
        ("!modify", takes(&[filter(), filter()]), Native::new(|cv| box_once(modify(cv)))),
        ("!modify_single", takes(&[filter(), filter()]), Native::new(|cv| box_once(modify_single(cv)))),
        ("_sub", takes(&[filter(), Bind::Var(()), Bind::Var(())]), Native::new(|cv| substitute(cv))),
    ];
    FILTERS.iter().map(|&(name, arity, run)| (name, v(arity), Native::<Data>::new(run))).chain(others)
}

fn one<'a>(value: impl Into<Val>) -> Outputs<'a> {
    box_once(Ok(Value(value.into())))
}

fn result<'a>(result: Result<impl Into<Val>, Error>) -> Outputs<'a> {
    bome(result.map(|value| Value(value.into())))
}

fn with_argument<T: Into<Val>>(mut cv: Cv<Data>, run: impl Fn(&Val, &Val) -> Result<T, Error>) -> Outputs {
    let argument = cv.0.pop_var();
    result(run(&cv.1.0, &argument.0))
}

/// Fails the record with an error that `try` cannot catch. Otherwise `?` would turn what Cairn does not support into a missing output.
fn fail<'a>(state: &State, reason: String) -> Exn<'a, Value> {
    state.failure.set(reason);
    Exn::halt(FAILED)
}

/// Returns a string without quotes, and any other value as JSON.
pub(super) fn message(value: &Val) -> String {
    match value {
        Val::TStr(text) => String::from_utf8_lossy(text).into_owned(),
        _ => value.to_string(),
    }
}

fn log<'a>(cv: &Cv<'a, Data>, line: &str) -> Outputs<'a> {
    cv.0.data().log.log(line.as_bytes());
    Box::new(iter::empty())
}

fn float(value: &Val) -> Result<f64, Error> {
    match value {
        Val::Num(value) => Ok(number::float(value)),
        other => Err(type_error(other, "number")),
    }
}

fn type_name(value: &Val) -> &'static str {
    match value {
        Val::Null => "null",
        Val::Bool(_) => "boolean",
        Val::Num(_) => "number",
        Val::TStr(_) | Val::BStr(_) => "string",
        Val::Arr(_) => "array",
        Val::Obj(_) => "object",
    }
}

fn length(value: Val) -> Result<Val, Error> {
    Ok(match value {
        Val::Null => 0usize.into(),
        Val::Bool(_) => return Err(Error::str(format_args!("{value} has no length"))),
        Val::Num(signed) if number::float(&signed).is_sign_negative() => Val::Num(number::negate(signed)),
        Val::Num(_) => value,
        Val::TStr(text) => String::from_utf8_lossy(&text).chars().count().into(),
        Val::BStr(bytes) => bytes.len().into(),
        Val::Arr(items) => items.len().into(),
        Val::Obj(fields) => fields.len().into(),
    })
}

/// The two values must have the same type. jq counts true and false as two types here.
fn contains(whole: &Val, part: &Val) -> Result<bool, Error> {
    let is_other_boolean = matches!(whole, Val::Bool(_)) && whole != part;
    if is_other_boolean || type_name(whole) != type_name(part) {
        return Err(Error::str(format_args!("cannot check whether {whole} contains {part}")));
    }
    Ok(includes(whole, part))
}

fn includes(whole: &Val, part: &Val) -> bool {
    match (whole, part) {
        (Val::TStr(whole), Val::TStr(part)) => {
            String::from_utf8_lossy(whole).contains(&*String::from_utf8_lossy(part))
        }
        (Val::BStr(whole), Val::BStr(part)) => {
            part.is_empty() || whole.windows(part.len()).any(|window| window == **part)
        }
        (Val::Arr(whole), Val::Arr(part)) => {
            part.iter().all(|part| whole.iter().any(|item| includes(item, part)))
        }
        (Val::Obj(whole), Val::Obj(part)) => {
            part.iter().all(|(key, part)| whole.get(key).is_some_and(|field| includes(field, part)))
        }
        _ => value::equal(whole, part),
    }
}

/// Among equal items, the standard library's search would find another one than jq's.
fn binary_search(array: &Val, wanted: &Val) -> Result<Val, Error> {
    let Val::Arr(items) = array else { return Err(type_error(array, "array")) };
    let mut start = 0;
    let mut end = items.len();
    while start < end {
        let middle = start.midpoint(end);
        match items.get(middle).map(|item| value::compare(wanted, item)) {
            Some(Ordering::Less) => end = middle,
            Some(Ordering::Greater) => start = middle + 1,
            _ => return Ok(middle.into()),
        }
    }
    Ok(Val::Num(Num::Int(-1 - start.cast_signed())))
}

/// Returns `[results]` of the argument, or `[results, error]` if it fails after them.
fn record(mut cv: Cv<Data>) -> ValX<Value> {
    let (source, context) = cv.0.pop_fun();
    let mut results = Vec::new();
    let end = source.run((context, cv.1)).try_for_each(|result| result.map(|value| results.push(value.0)));
    let error = end.err().map(Exn::get_err).transpose()?.map(Error::into_val);
    Ok([Value(Val::Arr(results.into()))].into_iter().chain(error).collect())
}

/// Returns the two parts of what [`record`] yields.
fn recorded(record: &Val) -> (&[Val], Option<&Val>) {
    match path::keys(record) {
        Ok([Val::Arr(results), error @ ..]) => (results, error.first()),
        _ => (&[], None),
    }
}

/// Evaluates the last remaining argument as a path expression. Afterwards nothing shares the input, so it can change in place.
fn target_paths<'a>(cv: &mut Cv<'a, Data>) -> ValX<'a, Vec<Vec<Val>>, Value> {
    let (target, context) = cv.0.pop_fun();
    let paths = target.paths((context, (cv.1.clone(), Default::default()))).map(|found| {
        let mut keys: Vec<_> = found?.1.iter().map(|key| key.0.clone()).collect();
        keys.reverse();
        Ok(keys)
    });
    paths.collect()
}

/// `target = $new`
fn assign(mut cv: Cv<Data>) -> ValX<Value> {
    let new = cv.0.pop_var().0;
    let paths = target_paths(&mut cv)?;
    paths.iter().try_fold(cv.1.0, |value, path| path::update(value, path, |_| Ok(new.clone()))).map(Value)
}

/// `target |= change`. The first result of `change` counts. If it has none, the path is deleted after all other changes.
fn modify(mut cv: Cv<Data>) -> ValX<Value> {
    let (change, context) = cv.0.pop_fun();
    let paths = target_paths(&mut cv)?;
    let mut value = cv.1.0;
    let mut deleted = Vec::new();
    for path in paths {
        let old = Value(path::get_path(&value, &path)?);
        let first = change.run((context.clone(), old)).next();
        match first {
            Some(new) => value = path::update(value, &path, |_| new.map(|new| new.0))?,
            None => deleted.push(Val::Arr(path.into())),
        }
    }
    Ok(Value(path::delete(value, &deleted)?))
}

/// [`modify`] for a change with exactly one result. It hands over the old value, so that `.list += [1]` copies nothing.
fn modify_single(mut cv: Cv<Data>) -> ValX<Value> {
    let (change, context) = cv.0.pop_fun();
    let paths = target_paths(&mut cv)?;
    let apply =
        |old| change.run((context.clone(), Value(old))).next().map_or(Ok(Val::Null), |new| Ok(new?.0));
    paths.iter().try_fold(cv.1.0, |value, path| path::update(value, path, apply)).map(Value)
}

/// Compiles the last two arguments: a pattern and its flags.
fn regex<'a>(cv: &mut Cv<'a, Data>) -> ValX<'a, Rc<Regex>, Value> {
    let flags = cv.0.pop_var().0;
    let pattern = cv.0.pop_var().0;
    let flags = if matches!(flags, Val::Null) { "".into() } else { strings::text(&flags)? };
    let state = cv.0.data().state;
    state.regexes.get(&strings::text(&pattern)?, &flags).map_err(|problem| match problem {
        Problem::Invalid(reason) => Error::str(format_args!("invalid regex {pattern}: {reason}")).into(),
        Problem::Unsupported(what) => {
            fail(state, format!("the regex {pattern} uses {what}, which is not supported"))
        }
    })
}

fn with_regex(mut cv: Cv<Data>, run: fn(&Regex, &str) -> Val) -> Outputs {
    box_once(regex(&mut cv).and_then(|regex| Ok(Value(run(&regex, &strings::text(&cv.1.0)?)))))
}

/// `_sub(replacement; $pattern; $flags)`
fn substitute(mut cv: Cv<Data>) -> Outputs {
    let texts = regex(&mut cv).and_then(|regex| {
        let (replacement, context) = cv.0.pop_fun();
        matches::substitute(&regex, &strings::text(&cv.1.0)?, |captures| {
            replacement.run((context.clone(), Value(captures))).collect()
        })
    });
    match texts {
        Ok(texts) if texts.is_empty() => box_once(Ok(cv.1)),
        Ok(texts) => Box::new(texts.into_iter().map(|text| Ok(text.into()))),
        Err(exception) => box_once(Err(exception)),
    }
}

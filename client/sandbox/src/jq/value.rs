//! The value that jaq's interpreter computes with. It wraps jaq's JSON value to give it jq's operators and order.

use super::{number, path, write};
use jaq_core::{
    ValX,
    box_iter::BoxIter,
    ops::Math,
    path::Opt,
    val::{Range, ValR},
};
use jaq_json::{Map, Num, Rc, Val};
use std::{cmp::Ordering, collections::BTreeSet, fmt, ops};

/// A JSON value with jq's semantics.
#[derive(Clone, Debug)]
pub(super) struct Value(pub(super) Val);

/// An error that `try` can catch.
pub(super) type Error = jaq_core::Error<Value>;

/// Returns the error "cannot use `value` as `expected`".
pub(super) fn type_error(value: &Val, expected: &'static str) -> Error {
    Error::typ(Value(value.clone()), expected)
}

fn lift(result: ValR<Val>) -> ValR<Value> {
    result.map(Value).map_err(|error| Error::new(Value(error.into_val())))
}

/// Orders two values. It differs from jaq's order only for numbers.
pub(super) fn compare(left: &Val, right: &Val) -> Ordering {
    match (left, right) {
        (Val::Num(left), Val::Num(right)) => number::compare(left, right),
        (Val::Arr(left), Val::Arr(right)) => compare_lists(left.iter(), right.iter()),
        (Val::Obj(left), Val::Obj(right)) => {
            let left = sorted(left);
            let right = sorted(right);
            let keys = left.iter().map(|field| field.0).cmp(right.iter().map(|field| field.0));
            keys.then_with(|| {
                compare_lists(left.iter().map(|field| field.1), right.iter().map(|field| field.1))
            })
        }
        _ => left.cmp(right),
    }
}

fn compare_lists<'a>(
    left: impl ExactSizeIterator<Item = &'a Val>,
    right: impl ExactSizeIterator<Item = &'a Val>,
) -> Ordering {
    let lengths = left.len().cmp(&right.len());
    left.zip(right).map(|(left, right)| compare(left, right)).find(|order| order.is_ne()).unwrap_or(lengths)
}

fn sorted(fields: &Map) -> Vec<(&Val, &Val)> {
    let mut fields: Vec<_> = fields.iter().collect();
    fields.sort_unstable_by_key(|field| field.0);
    fields
}

/// Returns whether [`compare`] finds the values equal, without sorting keys.
pub(super) fn equal(left: &Val, right: &Val) -> bool {
    match (left, right) {
        (Val::Num(left), Val::Num(right)) => number::compare(left, right).is_eq(),
        (Val::Arr(left), Val::Arr(right)) => equal_lists(left, right),
        (Val::Obj(left), Val::Obj(right)) => {
            left.len() == right.len()
                && left.iter().all(|(key, left)| right.get(key).is_some_and(|right| equal(left, right)))
        }
        _ => left == right,
    }
}

/// Returns whether two arrays are [`equal`].
pub(super) fn equal_lists(left: &[Val], right: &[Val]) -> bool {
    left.len() == right.len() && left.iter().zip(right).all(|(left, right)| equal(left, right))
}

/// Returns a copy in which `change` has replaced each number.
pub(super) fn map_numbers(value: &Val, change: &impl Fn(&Num) -> Val) -> Val {
    match value {
        Val::Num(number) => change(number),
        Val::Arr(items) => items.iter().map(|item| map_numbers(item, change)).collect(),
        Val::Obj(fields) => {
            Val::obj(fields.iter().map(|(key, field)| (key.clone(), map_numbers(field, change))).collect())
        }
        other => other.clone(),
    }
}

/// Returns the string that `tojson` yields. jq spells some numbers differently from a function's outputs, and escapes DEL.
pub(super) fn to_json(value: &Val) -> Val {
    let spell = |number: &Num| match number {
        Num::Int(_) | Num::BigInt(_) => Val::Num(number.clone()),
        Num::Float(float) if float.is_nan() => Val::Null,
        _ => Val::Num(Num::Dec(number::text(number).into())),
    };
    let mut json = Vec::new();
    // This fails only on the size limit or a key that is not a string, and `from_map` rejects such keys.
    let _ = write::json(&map_numbers(value, &spell), &mut json, usize::MAX);
    String::from_utf8_lossy(&json).replace('\x7f', "\\u007f").into()
}

impl jaq_core::ValT for Value {
    fn from_num(text: &str) -> ValR<Self> {
        let parsed = number::parse(text).ok_or_else(|| Error::str(format_args!("{text} is not a number")))?;
        Ok(Self(Val::Num(parsed)))
    }

    fn from_map<I: IntoIterator<Item = (Self, Self)>>(fields: I) -> ValR<Self> {
        let checked = fields.into_iter().map(|(key, value)| match key.0 {
            Val::TStr(_) | Val::BStr(_) => Ok((key.0, value.0)),
            other => Err(Error::str(format_args!("an object's key must be a string, not {other}"))),
        });
        Ok(Self(Val::obj(checked.collect::<Result<_, _>>()?)))
    }

    fn key_values(self) -> BoxIter<'static, ValR<(Self, Self), Self>> {
        match self.0 {
            Val::Arr(items) => {
                let items = Rc::unwrap_or_clone(items).into_iter().enumerate();
                Box::new(items.map(|(index, item)| Ok((index.into(), Self(item)))))
            }
            Val::Obj(fields) => Box::new(
                Rc::unwrap_or_clone(fields).into_iter().map(|(key, field)| Ok((Self(key), Self(field)))),
            ),
            other => Box::new([Err(type_error(&other, "iterable (array or object)"))].into_iter()),
        }
    }

    fn values(self) -> Box<dyn Iterator<Item = ValR<Self>>> {
        match self.0 {
            Val::Arr(items) => Box::new(Rc::unwrap_or_clone(items).into_iter().map(|item| Ok(Self(item)))),
            _ => Box::new(self.key_values().map(|field| Ok(field?.1))),
        }
    }

    fn index(self, index: &Self) -> ValR<Self> {
        path::get(&self.0, &index.0).map(Self)
    }

    fn range(self, range: Range<&Self>) -> ValR<Self> {
        self.index(&Self::from(range.start.cloned()..range.end.cloned()))
    }

    fn map_values<'a, I: Iterator<Item = ValX<'a, Self>>>(
        self,
        _: Opt,
        _: impl Fn(Self) -> I,
    ) -> ValX<'a, Self> {
        self.reject_update()
    }

    fn map_index<'a, I: Iterator<Item = ValX<'a, Self>>>(
        self,
        _: &Self,
        _: Opt,
        _: impl Fn(Self) -> I,
    ) -> ValX<'a, Self> {
        self.reject_update()
    }

    fn map_range<'a, I: Iterator<Item = ValX<'a, Self>>>(
        self,
        _: Range<&Self>,
        _: Opt,
        _: impl Fn(Self) -> I,
    ) -> ValX<'a, Self> {
        self.reject_update()
    }

    fn as_bool(&self) -> bool {
        self.0.as_bool()
    }

    fn into_string(self) -> Self {
        match self.0 {
            Val::TStr(text) | Val::BStr(text) => Self(Val::TStr(text)),
            Val::Num(number) => number::text(&number).into(),
            other => Self(to_json(&other)),
        }
    }
}

impl Value {
    /// The interpreter calls its three update methods only for its own assignments, all of which `rewrite` replaces.
    fn reject_update<'a>(self) -> ValX<'a, Self> {
        Err(Error::path_expr(self).into())
    }

    fn number(number: Num) -> ValR<Self> {
        Ok(Self(Val::Num(number::whole(number))))
    }
}

impl jaq_std::ValT for Value {
    fn into_seq<S: FromIterator<Self>>(self) -> Result<S, Self> {
        match self.0 {
            Val::Arr(items) => Ok(Rc::unwrap_or_clone(items).into_iter().map(Self).collect()),
            _ => Err(self),
        }
    }

    fn is_int(&self) -> bool {
        self.0.is_int()
    }

    fn as_isize(&self) -> Option<isize> {
        self.0.as_isize()
    }

    fn as_f64(&self) -> Option<f64> {
        self.0.as_f64()
    }

    fn is_utf8_str(&self) -> bool {
        self.0.is_utf8_str()
    }

    fn as_bytes(&self) -> Option<&[u8]> {
        self.0.as_bytes()
    }

    fn as_sub_str(&self, part: &[u8]) -> Self {
        Self(self.0.as_sub_str(part))
    }

    fn from_utf8_bytes(bytes: impl AsRef<[u8]> + Send + 'static) -> Self {
        Self(Val::from_utf8_bytes(bytes))
    }
}

impl ops::Add for Value {
    type Output = ValR<Self>;

    fn add(self, other: Self) -> ValR<Self> {
        match (self.0, other.0) {
            (Val::Num(left), Val::Num(right)) => Self::number(left + right),
            (left, right) => lift(left + right),
        }
    }
}

impl ops::Sub for Value {
    type Output = ValR<Self>;

    fn sub(self, other: Self) -> ValR<Self> {
        match (self.0, other.0) {
            (Val::Num(left), Val::Num(right)) => Self::number(left - right),
            (Val::Arr(left), Val::Arr(right)) => {
                let removed: BTreeSet<_> = right.iter().cloned().map(Self).collect();
                Ok(left.iter().cloned().map(Self).filter(|item| !removed.contains(item)).collect())
            }
            (left, right) => lift(left - right),
        }
    }
}

impl ops::Mul for Value {
    type Output = ValR<Self>;

    fn mul(self, other: Self) -> ValR<Self> {
        match (self.0, other.0) {
            (Val::Num(left), Val::Num(right)) => Self::number(left * right),
            (Val::TStr(text), Val::Num(count)) | (Val::Num(count), Val::TStr(text)) => {
                repeat(&text, number::float(&count)).map(Self)
            }
            (left, right) => lift(left * right),
        }
    }
}

fn repeat(text: &[u8], count: f64) -> Result<Val, Error> {
    if count < 0.0 || count.is_nan() {
        return Ok(Val::Null);
    }
    let count = usize::try_from(number::truncate(count)).unwrap_or(usize::MAX);
    match i32::try_from(count.saturating_mul(text.len())) {
        Ok(_) => Ok(Val::utf8_str(text.repeat(count))),
        Err(_) => Err(Error::str("the repeated string is too long")),
    }
}

const DIVISION_BY_ZERO: &str = "cannot divide by zero";

impl ops::Div for Value {
    type Output = ValR<Self>;

    fn div(self, other: Self) -> ValR<Self> {
        match (self.0, other.0) {
            (Val::Num(_), Val::Num(right)) if number::float(&right) == 0.0 => {
                Err(Error::str(DIVISION_BY_ZERO))
            }
            (Val::Num(left), Val::Num(right)) => Self::number(left / right),
            (left, right) => lift(left / right),
        }
    }
}

impl ops::Rem for Value {
    type Output = ValR<Self>;

    fn rem(self, other: Self) -> ValR<Self> {
        match (self.0, other.0) {
            (Val::Num(left), Val::Num(right)) => {
                Self::number(number::remainder(left, right).ok_or_else(|| Error::str(DIVISION_BY_ZERO))?)
            }
            (left, right) => Err(Error::math(Self(left), Math::Rem, Self(right))),
        }
    }
}

impl ops::Neg for Value {
    type Output = ValR<Self>;

    fn neg(self) -> ValR<Self> {
        match self.0 {
            Val::Num(number) => Ok(Self(Val::Num(number::negate(number)))),
            other => Err(type_error(&other, "number")),
        }
    }
}

impl PartialEq for Value {
    fn eq(&self, other: &Self) -> bool {
        equal(&self.0, &other.0)
    }
}

impl Eq for Value {}

impl PartialOrd for Value {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }

    fn lt(&self, other: &Self) -> bool {
        compare(&self.0, &other.0).is_lt()
    }

    fn le(&self, other: &Self) -> bool {
        compare(&self.0, &other.0).is_le()
    }

    fn gt(&self, other: &Self) -> bool {
        compare(&self.0, &other.0).is_gt()
    }

    fn ge(&self, other: &Self) -> bool {
        compare(&self.0, &other.0).is_ge()
    }
}

/// The order for sorting. Unlike with the operator `<`, NaN is not less than itself, so a sort keeps NaNs in their order.
impl Ord for Value {
    fn cmp(&self, other: &Self) -> Ordering {
        compare(&other.0, &self.0).reverse()
    }
}

impl fmt::Display for Value {
    fn fmt(&self, formatter: &mut fmt::Formatter) -> fmt::Result {
        self.0.fmt(formatter)
    }
}

macro_rules! convert_from {
    ($($source:ty),*) => {$(
        impl From<$source> for Value {
            fn from(value: $source) -> Self {
                Self(value.into())
            }
        }
    )*};
}

convert_from!(bool, isize, usize, f64, String);

/// A slice as an element of a path.
impl From<Range<Self>> for Value {
    fn from(range: Range<Self>) -> Self {
        let bound = |bound: Option<Self>| bound.map_or(Val::Null, |bound| bound.0);
        Self(object([("start", bound(range.start)), ("end", bound(range.end))]))
    }
}

/// Builds an object with fixed keys.
pub(super) fn object<const N: usize>(fields: [(&'static str, Val); N]) -> Val {
    Val::obj(fields.into_iter().map(|(key, value)| (Val::utf8_str(key), value)).collect())
}

impl FromIterator<Self> for Value {
    fn from_iter<I: IntoIterator<Item = Self>>(items: I) -> Self {
        Self(items.into_iter().map(|item| item.0).collect())
    }
}

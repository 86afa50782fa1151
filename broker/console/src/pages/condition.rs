//! The condition of a search: comparisons of JSON fields, joined by `and` and `or`. Does no I/O.
//!
//! The syntax resembles jq, but this is no jq engine: brokers run no user code. A test takes time in proportion to the record.

use crate::body::check_shape;
use serde::de::IgnoredAny;
use serde_json::{Number, Value};
use std::cmp::Ordering;

const TEXT_BYTES_MAX: usize = 1024;
/// A symbol comes before any other that it starts with.
const OPERATORS: [(&str, Operator); 7] = [
    ("==", Operator::Equal),
    ("!=", Operator::NotEqual),
    ("<=", Operator::AtMost),
    (">=", Operator::AtLeast),
    ("<", Operator::Less),
    (">", Operator::Greater),
    ("contains", Operator::Contains),
];

/// Holds if all comparisons of any one list hold.
#[derive(Debug)]
pub(super) struct Condition(Vec<Vec<Comparison>>);

#[derive(Debug)]
struct Comparison {
    path: Vec<Step>,
    operator: Operator,
    literal: Value,
}

#[derive(Debug)]
enum Step {
    Field(String),
    Index(usize),
    /// Any element of an array.
    Any,
}

#[derive(Clone, Copy, Debug)]
enum Operator {
    Equal,
    NotEqual,
    Less,
    AtMost,
    Greater,
    AtLeast,
    Contains,
}

/// What the parser expected at its position.
type Expected = &'static str;

struct Parser<'a> {
    rest: &'a str,
}

impl Condition {
    /// Returns `None` for an empty text. The error says what was expected, and where.
    pub(super) fn parse(text: &str) -> Result<Option<Self>, String> {
        if text.len() > TEXT_BYTES_MAX {
            return Err(format!("a condition has at most {TEXT_BYTES_MAX} bytes"));
        }
        let mut parser = Parser { rest: text.trim() };
        if parser.rest.is_empty() {
            return Ok(None);
        }
        parser.condition().map(Some).map_err(|expected| match parser.rest {
            "" => format!("expected {expected} at the end"),
            rest => format!("expected {expected} before “{rest}”"),
        })
    }

    /// A value that is not JSON matches no condition. Returns `None` for JSON that is too large, too deep or otherwise beyond
    /// the parser.
    pub(super) fn matches(&self, json: &[u8]) -> Option<bool> {
        let Some(value) = check_shape(json).ok().and_then(|()| serde_json::from_slice::<Value>(json).ok())
        else {
            return serde_json::from_slice::<IgnoredAny>(json).is_err().then_some(false);
        };
        Some(
            self.0
                .iter()
                .any(|all| all.iter().all(|comparison| comparison.holds_at(&value, &comparison.path))),
        )
    }
}

impl Parser<'_> {
    fn condition(&mut self) -> Result<Condition, Expected> {
        let mut any = Vec::new();
        let mut all = Vec::new();
        loop {
            all.push(self.comparison()?);
            if self.skip("and") {
                continue;
            }
            any.push(std::mem::take(&mut all));
            if !self.skip("or") {
                return if self.rest.is_empty() { Ok(Condition(any)) } else { Err("“and” or “or”") };
            }
        }
    }

    fn comparison(&mut self) -> Result<Comparison, Expected> {
        let path = self.path()?;
        let found = OPERATORS.into_iter().find(|entry| self.skip(entry.0));
        let operator = found.ok_or("==, !=, <, <=, >, >= or contains")?.1;
        Ok(Comparison { path, operator, literal: self.literal()? })
    }

    /// Skips white space, and then `word` if it follows.
    fn skip(&mut self, word: &str) -> bool {
        self.rest = self.rest.trim_start();
        let Some(rest) = self.rest.strip_prefix(word) else { return false };
        self.rest = rest.trim_start();
        true
    }

    fn path(&mut self) -> Result<Vec<Step>, Expected> {
        if !self.rest.starts_with('.') {
            return Err("a field such as .amount");
        }
        let mut steps = Vec::new();
        loop {
            if let Some(rest) = self.rest.strip_prefix('.') {
                self.rest = rest;
                steps.extend(self.name()?.map(Step::Field));
            } else if let Some(rest) = self.rest.strip_prefix('[') {
                let (index, rest) = rest.split_once(']').ok_or("[] or an index such as [0]")?;
                steps.push(match index {
                    "" => Step::Any,
                    _ => Step::Index(index.parse::<usize>().ok().ok_or("[] or an index such as [0]")?),
                });
                self.rest = rest;
            } else {
                return Ok(steps);
            }
        }
    }

    /// Reads the name after a dot. A lone dot stands for the whole value.
    fn name(&mut self) -> Result<Option<String>, Expected> {
        if self.rest.starts_with('"') {
            return Ok(self.literal()?.as_str().map(str::to_owned));
        }
        let is_end = |character: char| !character.is_alphanumeric() && !matches!(character, '_' | '-');
        let (name, rest) = self.rest.split_at(self.rest.find(is_end).unwrap_or(self.rest.len()));
        self.rest = rest;
        Ok(Some(name.to_owned()).filter(|name| !name.is_empty()))
    }

    fn literal(&mut self) -> Result<Value, Expected> {
        let mut values = serde_json::Deserializer::from_str(self.rest).into_iter::<Value>();
        let value = values
            .next()
            .and_then(Result::ok)
            .ok_or("a number, a text in double quotes, true, false or null")?;
        self.rest = self.rest.get(values.byte_offset()..).unwrap_or_default();
        Ok(value)
    }
}

impl Comparison {
    /// An absent field is null.
    fn holds_at(&self, value: &Value, path: &[Step]) -> bool {
        match path.split_first() {
            None => self.holds(value),
            Some((Step::Field(name), rest)) => self.holds_at(value.get(name).unwrap_or(&Value::Null), rest),
            Some((Step::Index(index), rest)) => {
                self.holds_at(value.get(*index).unwrap_or(&Value::Null), rest)
            }
            Some((Step::Any, rest)) => {
                value.as_array().is_some_and(|items| items.iter().any(|item| self.holds_at(item, rest)))
            }
        }
    }

    fn holds(&self, value: &Value) -> bool {
        let order = compare(value, &self.literal);
        match self.operator {
            Operator::Equal => order.is_some_and(Ordering::is_eq),
            Operator::NotEqual => order.is_none_or(Ordering::is_ne),
            Operator::Less => order.is_some_and(Ordering::is_lt),
            Operator::AtMost => order.is_some_and(Ordering::is_le),
            Operator::Greater => order.is_some_and(Ordering::is_gt),
            Operator::AtLeast => order.is_some_and(Ordering::is_ge),
            Operator::Contains => match (value, &self.literal) {
                (Value::String(text), Value::String(part)) => {
                    text.to_lowercase().contains(&part.to_lowercase())
                }
                (Value::Array(items), literal) => {
                    items.iter().any(|item| compare(item, literal).is_some_and(Ordering::is_eq))
                }
                _ => false,
            },
        }
    }
}

/// Values of different types have no order.
fn compare(value: &Value, literal: &Value) -> Option<Ordering> {
    match (value, literal) {
        (Value::Number(left), Value::Number(right)) => compare_numbers(left, right),
        // Protobuf's 64-bit integers and Avro's decimals are decoded as strings.
        (Value::String(left), Value::Number(right)) => compare_numbers(&left.parse::<Number>().ok()?, right),
        (Value::String(left), Value::String(right)) => Some(left.cmp(right)),
        _ => (value == literal).then_some(Ordering::Equal),
    }
}

/// Compares 64-bit integers exactly, because ids differ in digits that a float lacks.
fn compare_numbers(left: &Number, right: &Number) -> Option<Ordering> {
    let integer = |number: &Number| number.as_i64().map(i128::from).or(number.as_u64().map(i128::from));
    match integer(left).zip(integer(right)) {
        Some((left, right)) => Some(left.cmp(&right)),
        None => left.as_f64()?.partial_cmp(&right.as_f64()?),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ORDER: &str = r#"{"id": 9007199254740993, "total": "19.5", "paid": true, "buyer": {"first name": "Ada"},
        "items": [{"sku": "box"}, {"sku": "lid"}], "tags": [1, 2]}"#;

    fn holds(text: &str, json: &str) -> bool {
        Condition::parse(text).unwrap().unwrap().matches(json.as_bytes()).unwrap()
    }

    #[test]
    fn json_beyond_the_parser_is_undecided() {
        let deep = ["[".repeat(5000), "]".repeat(5000)].concat();
        assert_eq!(Condition::parse(". != 1").unwrap().unwrap().matches(deep.as_bytes()), None);
    }

    #[test]
    fn comparisons_select_by_fields() {
        for text in [
            ".id == 9007199254740993",
            ".total>19 and .total <= 19.5",
            r#".buyer."first name" contains "AD""#,
            r#".items[].sku == "lid" and .items[0].sku < "lid""#,
            ".tags contains 2",
            ".absent.deeper == null and .absent != 1",
            ".paid == false and .id == 0 or .paid == true",
        ] {
            assert!(holds(text, ORDER), "{text}");
        }
        for text in [
            ".id == 9007199254740992",
            ".buyer > 1",
            ".absent < 1",
            r#".items[1].sku == "box""#,
            ".id[] == null",
        ] {
            assert!(!holds(text, ORDER), "{text}");
        }
        assert!(
            holds(". > 1", "2") && !holds(".a == null", "not JSON") && !holds(". != 1", &"[".repeat(10_000))
        );
    }

    #[test]
    fn mistake_is_explained_with_its_position() {
        assert!(Condition::parse(" ").unwrap().is_none());
        for (text, expected) in [
            ("amount > 1", "such as .amount before “amount > 1”"),
            (".a = 1", "or contains before “= 1”"),
            (".a == ada", "double quotes, true, false or null before “ada”"),
            (".a == 1 && .b == 2", "“or” before “&& .b == 2”"),
            (".a == 1 and", "such as .amount at the end"),
            (".a[x] == 1", "[0] before “[x] == 1”"),
        ] {
            let error = Condition::parse(text).unwrap_err();
            assert!(error.ends_with(expected), "{error}");
        }
    }
}

//! Single values of a declaration file.

use serde_json::Value;

/// Returns the value of the key `name` as a user would type it on the command line.
pub(super) fn text(name: &str, value: &Value) -> Result<String, String> {
    match value {
        Value::String(text) => Ok(text.trim().to_owned()),
        // Template engines write whole numbers as `2.0` or `6.048e8`.
        Value::Number(number) if number.is_f64() => Ok(number.as_f64().unwrap_or_default().to_string()),
        Value::Number(_) | Value::Bool(_) => Ok(value.to_string()),
        Value::Array(items) => {
            Ok(items.iter().map(|item| text(name, item)).collect::<Result<Vec<_>, _>>()?.join(","))
        }
        Value::Null | Value::Object(_) => {
            Err(format!("{name} needs a string, a number, a boolean or a list"))
        }
    }
}

pub(super) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

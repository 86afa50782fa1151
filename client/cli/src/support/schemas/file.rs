//! Reads a schema file, and infers its format.

use crate::support::{credentials, failure::Failure};
use cairn_client::Schema;
use cairn_schema::{Format, limits::MAX_SCHEMA_BYTES};
use cairn_values::text::syntax_problem;
use serde_json::Value;
use std::path::Path;

/// The fields that serializers read in metadata.
pub(crate) const METADATA_FIELDS: &[&str] = &["properties", "tags", "sensitive"];
/// The fields that serializers read in a rule set.
pub(crate) const RULE_SET_FIELDS: &[&str] = &["domainRules", "migrationRules", "encodingRules", "enableAt"];

/// Reads a file, or standard input for `-`. `option` names the flag or key that sets the format.
pub(crate) fn read(path: &Path, format: Option<Format>, option: &str) -> Result<Schema, Failure> {
    let invalid = |problem: String| Failure::usage(format!("invalid schema {}: {problem}", path.display()));
    let text = text(&credentials::read(path)?).map_err(invalid)?;
    let format = format.map_or_else(|| infer_format(path, &text, option), Ok).map_err(invalid)?;
    Ok(Schema::new(format.as_str(), text))
}

/// Reads a file with metadata or a rule set, in the JSON of the registry's API. Unless it is `{}`, it needs one of `fields`. The registry
/// keeps unknown fields, so it would store any other object, such as a request's body, and no serializer would act on it.
pub(crate) fn read_json(path: &Path, fields: &[&str]) -> Result<Value, Failure> {
    let invalid = |problem: String| Failure::usage(format!("invalid file {}: {problem}", path.display()));
    let text = text(&credentials::read(path)?).map_err(invalid)?;
    let json: Value = serde_json::from_str(&text).map_err(|error| invalid(not_json(&text, &error)))?;
    let object = json.as_object().ok_or_else(|| invalid("it must have a JSON object".into()))?;
    match object.keys().next() {
        Some(found) if !fields.iter().any(|field| object.contains_key(*field)) => Err(invalid(format!(
            "its outer object has the field {found:?}, but needs one of {}",
            fields.join(", ")
        ))),
        _ => Ok(json),
    }
}

/// Describes a syntax error in a file's JSON.
pub(crate) fn not_json(text: &str, error: &serde_json::Error) -> String {
    format!("it is not JSON: {}", syntax_problem(text, error.line(), error))
}

/// Adds the metadata and the rule set in these files to a schema.
pub(crate) fn add_contract(
    schema: &mut Schema,
    metadata: Option<&Path>,
    rules: Option<&Path>,
) -> Result<(), Failure> {
    let read = |path, fields| read_json(path, fields).map(|json| json.to_string());
    schema.metadata = metadata.map(|path| read(path, METADATA_FIELDS)).transpose()?;
    schema.rule_set = rules.map(|path| read(path, RULE_SET_FIELDS)).transpose()?;
    Ok(())
}

/// Returns the text with LF as its line end.
fn text(bytes: &[u8]) -> Result<String, String> {
    if bytes.len() > MAX_SCHEMA_BYTES {
        return Err(format!("it is larger than {MAX_SCHEMA_BYTES} bytes; move some types into references"));
    }
    match cairn_values::file::text(bytes).map_err(|error| error.to_string())? {
        text if text.trim().is_empty() => Err("it is empty".into()),
        // A Protobuf comment ends only at LF, so it would hide the lines after a lone CR.
        text => Ok(text.replace("\r\n", "\n").replace('\r', "\n")),
    }
}

/// Avro schemas are also saved as `.json`, and `{"type": "string"}` is valid in two formats, so only distinctive content counts.
fn infer_format(path: &Path, text: &str, option: &str) -> Result<Format, String> {
    let unknown = format!("set {option} to avro, protobuf or json");
    let is_protobuf =
        |line: &str| ["syntax", "message "].iter().any(|word| line.trim_start().starts_with(word));
    match path.extension().unwrap_or_default().to_ascii_lowercase().to_str() {
        Some("avsc") => return Ok(Format::Avro),
        Some("proto") => return Ok(Format::Protobuf),
        Some("avdl") => return Err("Avro IDL is not supported; convert it to an .avsc file".into()),
        _ if text.lines().any(is_protobuf) => return Ok(Format::Protobuf),
        _ => {}
    }
    let document: Value = serde_json::from_str(text)
        .map_err(|error| format!("{}; correct it, or {unknown}", not_json(text, &error)))?;
    let has_keyword = ["$schema", "$id", "$ref", "properties"].iter().any(|key| document.get(key).is_some());
    match document.get("type").and_then(Value::as_str) {
        Some("record" | "enum" | "fixed") => Ok(Format::Avro),
        kind if kind == Some("object") || has_keyword => Ok(Format::Json),
        _ if document.is_array() || document.is_string() || document.get("fields").is_some() => {
            Ok(Format::Avro)
        }
        _ if document.get("schema").is_some() => {
            Err("it looks like a message of the registry API; save only the value of its field `schema`"
                .into())
        }
        _ => Err(format!("its format is ambiguous; {unknown}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_has_lf_line_ends_and_a_limited_size() {
        assert_eq!(text(b"\xff\xfe\xe9\0\r\0").unwrap(), "é\n");
        assert!(text(b"{\n\xe9}").unwrap_err().starts_with("line 2 is not valid UTF-8"));
        assert!(text(&vec![b'a'; MAX_SCHEMA_BYTES + 1]).unwrap_err().contains("larger than"));
    }

    #[test]
    fn format_is_inferred_unless_ambiguous() {
        let infer = |name, text| infer_format(Path::new(name), text, "--type");
        assert_eq!(infer("A.AVSC", r#"{"type": "string"}"#), Ok(Format::Avro));
        assert_eq!(infer("a.json", r#"{"type": "record"}"#), Ok(Format::Avro));
        assert_eq!(infer("a.json", r#"{"type": "object"}"#), Ok(Format::Json));
        assert_eq!(infer("-", "// a\nmessage A {}"), Ok(Format::Protobuf));
        assert!(infer("a.json", r#"{"type": "string"}"#).unwrap_err().contains("ambiguous"));
        assert!(infer("a.json", "{\n,}").unwrap_err().contains("line 2"));
    }
}

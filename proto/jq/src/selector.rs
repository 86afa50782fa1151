//! Parses the text that selects a registered schema. The options of the command line use the same forms.

use std::str::FromStr;

/// Names the schema with which to encode records.
#[derive(Clone, Debug)]
pub enum Selector {
    /// The latest version of the topic's own subject.
    Latest,
    /// A version of a subject. `None` selects the latest.
    Version(String, Option<i32>),
    /// A schema id.
    Id(i32),
}

impl FromStr for Selector {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text.eq_ignore_ascii_case("latest") {
            Ok(Self::Latest)
        } else if let Some(id) = text.strip_prefix("id:") {
            id.parse().map(Self::Id).map_err(|error| format!("invalid id: {error}"))
        } else if text.parse::<i32>().is_ok() {
            Err(format!("write id:{text} for an id, or SUBJECT:{text} for a version"))
        } else {
            subject_version(text).map(|(subject, version)| Self::Version(subject, version))
        }
    }
}

/// Parses `SUBJECT`, `SUBJECT:latest` or `SUBJECT:VERSION`. A subject may contain colons.
pub fn subject_version(text: &str) -> Result<(String, Option<i32>), String> {
    match text.rsplit_once(':') {
        Some((subject, "latest")) => Ok((subject.into(), None)),
        Some((subject, number)) if number.bytes().all(|byte| byte.is_ascii_digit()) => {
            Ok((subject.into(), Some(version(number)?)))
        }
        _ => Ok((text.into(), None)),
    }
}

/// Parses a version number or `latest`.
pub fn version(text: &str) -> Result<i32, String> {
    match text.parse() {
        Ok(version @ 1..) => Ok(version),
        _ if text.eq_ignore_ascii_case("latest") => Ok(cairn_proto::schemas::LATEST),
        _ => Err("expected a version of 1 or more, or latest".into()),
    }
}

/// Returns the schema that a function looks up when it starts, if it names one.
pub fn of_outputs(code: &cairn_pool::Jq) -> Result<Option<Selector>, String> {
    match code.schema.as_deref() {
        None if code.message.is_some() => Err("a message type needs a schema for the outputs".into()),
        None | Some("input") => Ok(None),
        Some(text) => text.parse().map(Some).map_err(|error| format!("invalid schema `{text}`: {error}")),
    }
}

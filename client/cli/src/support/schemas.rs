//! Reads schemas from files and from the registry, for `schema`, `produce`, `consume` and `apply`.

pub(crate) mod file;
pub(crate) mod resolver;

/// Parses `SUBJECT`, `SUBJECT:latest` or `SUBJECT:VERSION`. A subject may contain colons.
pub(crate) fn subject_version(text: &str) -> Result<(String, Option<i32>), String> {
    match text.rsplit_once(':') {
        Some((subject, "latest")) => Ok((subject.into(), None)),
        Some((subject, number)) if number.bytes().all(|byte| byte.is_ascii_digit()) => {
            Ok((subject.into(), Some(version(number)?)))
        }
        _ => Ok((text.into(), None)),
    }
}

/// Parses a version number or `latest`.
pub(crate) fn version(text: &str) -> Result<i32, String> {
    match text.parse() {
        Ok(version @ 1..) => Ok(version),
        _ if text.eq_ignore_ascii_case("latest") => Ok(cairn_proto::schemas::LATEST),
        _ => Err("expected a version of 1 or more, or latest".into()),
    }
}

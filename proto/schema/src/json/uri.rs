//! Resolves URI references (RFC 3986, section 5) as text. A URI is only a name, and is never fetched.

/// Splits a URI at the start of its fragment.
pub(super) fn split_fragment(uri: &str) -> (&str, &str) {
    uri.split_once('#').unwrap_or((uri, ""))
}

/// Resolves `reference` against `base`, which may itself be relative. Neither has a fragment.
pub(super) fn join(base: &str, reference: &str) -> String {
    if !scheme(reference).is_empty() {
        return reference.to_owned();
    }
    if reference.starts_with("//") {
        return [scheme(base), reference].concat();
    }
    let (_, rest) = base.split_at(scheme(base).len());
    let authority = rest.strip_prefix("//").map_or(0, |rest| 2 + rest.find('/').unwrap_or(rest.len()));
    let (origin, path) = base.split_at(scheme(base).len() + authority);
    let mut segments = Vec::new();
    if !reference.starts_with('/') {
        segments.extend(if path.is_empty() && authority > 0 { "/" } else { path }.split('/'));
        segments.pop();
    }
    for segment in reference.split('/') {
        match (segment, segments.last().copied()) {
            (".", _) | ("..", Some("")) => {}
            ("..", Some(last)) if last != ".." => segments.truncate(segments.len() - 1),
            _ => segments.push(segment),
        }
    }
    [origin, &segments.join("/")].concat()
}

/// Returns the scheme with its colon, or nothing.
fn scheme(uri: &str) -> &str {
    uri.split_inclusive([':', '/', '?']).next().filter(|start| start.ends_with(':')).unwrap_or_default()
}

/// Decodes percent escapes, and keeps invalid ones.
pub(super) fn unescape(text: &str) -> String {
    let mut parts = text.split('%');
    let mut bytes = Vec::from(parts.next().unwrap_or_default());
    for part in parts {
        let escape =
            part.split_at_checked(2).and_then(|(hex, rest)| Some((u8::from_str_radix(hex, 16).ok()?, rest)));
        let (byte, rest) = escape.unwrap_or((b'%', part));
        bytes.push(byte);
        bytes.extend_from_slice(rest.as_bytes());
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

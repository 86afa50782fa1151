//! Serves the console below a path prefix. A reverse proxy removes the prefix from each request and names it in
//! `X-Forwarded-Prefix`. Handlers and templates use paths without it, and this module adds it to their responses.
//!
//! List each attribute that holds a URL here. Scripts must contain no absolute paths.

use axum::{
    body::to_bytes,
    http::{HeaderMap, HeaderValue, StatusCode, header},
    response::{IntoResponse as _, Response},
};

const PREFIX_BYTES_MAX: usize = 128;
/// The attributes in which the templates put absolute paths.
const URL_ATTRIBUTES: [&str; 7] =
    ["href", "src", "action", "data-api", "data-next", "data-source", "data-compare"];

/// Returns a request's prefix without a trailing slash, or an empty text. A valid prefix needs no escaping in HTML or in a
/// cookie, and cannot name another host.
pub(crate) fn of(request: &HeaderMap) -> &str {
    let text = request.get("x-forwarded-prefix").and_then(|value| value.to_str().ok()).unwrap_or_default();
    let prefix = text.trim_end_matches('/');
    let is_segment = |segment: &str| {
        !matches!(segment, "" | "." | "..")
            && segment.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._~".contains(&byte))
    };
    let is_valid = prefix.strip_prefix('/').is_some_and(|path| path.split('/').all(is_segment));
    if is_valid && prefix.len() <= PREFIX_BYTES_MAX { prefix } else { "" }
}

/// Adds the prefix to a response's redirect, cookie paths and links.
pub(crate) async fn add(prefix: &str, response: Response) -> Response {
    if prefix.is_empty() {
        return response;
    }
    let (mut parts, mut body) = response.into_parts();
    for (name, value) in &mut parts.headers {
        let text = match value.to_str() {
            Ok(path) if name == header::LOCATION && path.starts_with('/') => format!("{prefix}{path}"),
            Ok(cookie) if name == header::SET_COOKIE => {
                cookie.replace("; Path=/", &format!("; Path={prefix}/"))
            }
            _ => continue,
        };
        if let Ok(prefixed) = HeaderValue::try_from(text) {
            *value = prefixed;
        }
    }
    if parts.headers.get(header::CONTENT_TYPE).is_some_and(|kind| kind.as_bytes().starts_with(b"text/html")) {
        // A page is already in memory.
        let Ok(page) = to_bytes(body, usize::MAX).await else {
            return StatusCode::INTERNAL_SERVER_ERROR.into_response();
        };
        body = add_to_links(prefix, &String::from_utf8_lossy(&page)).into();
        parts.headers.remove(header::CONTENT_LENGTH);
    }
    Response::from_parts(parts, body)
}

/// The templates escape every quotation mark in text and values, so a record or a name never matches.
fn add_to_links(prefix: &str, page: &str) -> String {
    URL_ATTRIBUTES.iter().fold(page.to_owned(), |page, name| {
        page.replace(&format!(" {name}=\"/"), &format!(" {name}=\"{prefix}/"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use maud::html;

    #[test]
    fn only_a_plain_path_is_a_prefix() {
        let prefix = |text| {
            let mut request = HeaderMap::new();
            request.insert("x-forwarded-prefix", HeaderValue::from_static(text));
            of(&request).to_owned()
        };
        assert_eq!(prefix("/tools/cairn-1/"), "/tools/cairn-1");
        for text in ["/", "cairn", "//other.example", "/a/..", "/a;b", "/a\"b", "/\\a", "/{name}"] {
            assert_eq!(prefix(text), "", "{text}");
        }
    }

    #[test]
    fn links_change_and_content_does_not() {
        let page =
            |link: &str| html! { a href=(link) title="/console/" { " href=\"/console/" } }.into_string();
        assert_eq!(add_to_links("/a", &page("/console/")), page("/a/console/"));
    }
}

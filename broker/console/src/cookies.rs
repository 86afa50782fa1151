//! Reads and writes the cookies of a login. A ticket that is too large for one cookie is split over several.
//!
//! The crate `cookie` is not used, because it would compile 5,500 lines and a build script to replace the five lines of `get`.

use crate::Site;
use axum::http::{HeaderMap, HeaderName, header};

/// Browsers drop a cookie of more than 4,096 bytes. A shorter part than this is the ticket's last.
const PART_BYTES: usize = 4000;
/// Enough for the largest token.
const PARTS_MAX: usize = 16;

/// Whether the browser uses HTTPS, which a proxy may have terminated.
pub(crate) fn is_https(site: &Site, request: &HeaderMap) -> bool {
    let names_https = |name| request.get(name).is_some_and(|value| value.as_bytes().starts_with(b"https"));
    site.tls || names_https("origin") || names_https("x-forwarded-proto")
}

/// Returns the value of a request's cookie.
pub(crate) fn get<'a>(request: &'a HeaderMap, name: &str) -> Option<&'a str> {
    let cookies =
        request.get_all(header::COOKIE).iter().flat_map(|value| value.as_bytes().split(|byte| *byte == b';'));
    cookies
        .filter_map(|cookie| str::from_utf8(cookie).ok())
        .find_map(|cookie| cookie.trim().strip_prefix(name)?.strip_prefix('='))
}

/// Returns the header that sets a cookie, and adds `Secure` over HTTPS.
pub(crate) fn set(cookie: String, site: &Site, request: &HeaderMap) -> (HeaderName, String) {
    // A browser does not store a secure cookie from a plain connection.
    (header::SET_COOKIE, if is_https(site, request) { cookie + "; Secure" } else { cookie })
}

fn part_name(index: usize) -> String {
    if index == 0 { "cairn_session".into() } else { format!("cairn_session_{index}") }
}

/// Returns the ticket in a request's cookies.
pub(crate) fn ticket(request: &HeaderMap) -> Option<String> {
    let mut ticket = String::new();
    for part in (0..PARTS_MAX).map_while(|index| get(request, &part_name(index))) {
        ticket += part;
        if part.len() < PART_BYTES {
            break;
        }
    }
    (!ticket.is_empty()).then_some(ticket)
}

/// Returns the headers that store an ASCII ticket, and delete the rest of an earlier one. An empty ticket logs out.
pub(crate) fn set_ticket(
    ticket: &str,
    seconds: u64,
    site: &Site,
    request: &HeaderMap,
) -> Vec<(HeaderName, String)> {
    let parts = (0..PARTS_MAX).filter_map(|index| {
        let name = part_name(index);
        let start = index * PART_BYTES;
        let part = ticket.get(start..ticket.len().min(start + PART_BYTES));
        let part = part.or_else(|| get(request, &name).and(Some("")))?;
        let seconds = if part.is_empty() { 0 } else { seconds };
        Some(format!("{name}={part}; Path=/; Max-Age={seconds}; HttpOnly; SameSite=Strict"))
    });
    parts.map(|cookie| set(cookie, site, request)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    /// A browser that returns from the provider sends no strict cookies, so the broker cannot see the earlier parts.
    #[test]
    fn ticket_replaces_a_longer_one_that_the_request_did_not_show() {
        let mut jar = BTreeMap::new();
        for length in [(60 << 10) + 1, 2 * PART_BYTES, PART_BYTES + 1, PART_BYTES, 1] {
            for (_, cookie) in set_ticket(&"x".repeat(length), 1, &Site::default(), &HeaderMap::new()) {
                jar.insert(cookie.split('=').next().unwrap().to_owned(), cookie);
            }
            let kept = jar.values().filter(|cookie| !cookie.contains("Max-Age=0"));
            let request: HeaderMap = kept.map(|cookie| (header::COOKIE, cookie.parse().unwrap())).collect();
            assert_eq!(ticket(&request).unwrap().len(), length);
        }
    }
}

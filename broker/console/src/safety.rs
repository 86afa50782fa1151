//! Protects the listener from other web pages, any of which can make a browser send requests to loopback. Does no I/O.

use crate::{
    Site,
    problem::{Problem, Result},
};
use axum::{
    http::{HeaderMap, HeaderValue, StatusCode, header},
    response::{IntoResponse as _, Response},
};
use std::net::IpAddr;

const RESPONSE_HEADERS: [(&str, &str); 5] = [
    (
        "content-security-policy",
        "default-src 'self'; frame-ancestors 'none'; base-uri 'none'; form-action 'self'",
    ),
    ("x-content-type-options", "nosniff"),
    ("cross-origin-resource-policy", "same-origin"),
    ("referrer-policy", "same-origin"),
    ("cache-control", "no-store"),
];

/// Rejects a foreign `Host` or `Origin`. Returns the origin if it is foreign and allowed.
pub(crate) fn check(site: &Site, headers: &HeaderMap) -> Result<Option<HeaderValue>> {
    let text = |name| headers.get(name).map(|value| String::from_utf8_lossy(value.as_bytes()));
    let host = text(header::HOST);
    // With TLS, the browser has checked the name against the certificate. A request without a host is not from a browser.
    if let Some(host) = host.as_deref().filter(|host| !site.tls && !is_own_host(site, host)) {
        let detail = format!("this broker does not respond to the host {host:?}: add its name to http-hosts");
        return Err(Problem::of_status(StatusCode::FORBIDDEN, "FOREIGN_HOST", detail));
    }
    let Some(origin) = text(header::ORIGIN) else { return Ok(None) };
    // A proxy may have terminated TLS.
    let authority = origin.strip_prefix("https://").or(origin.strip_prefix("http://").filter(|_| !site.tls));
    if authority.zip(host).is_some_and(|(authority, host)| authority.eq_ignore_ascii_case(&host)) {
        return Ok(None);
    }
    if site.origins.iter().any(|allowed| allowed.trim_end_matches('/').eq_ignore_ascii_case(&origin)) {
        return Ok(headers.get(header::ORIGIN).cloned());
    }
    let detail = format!("pages from {origin:?} may not call this broker: add the origin to http-origins");
    Err(Problem::of_status(StatusCode::FORBIDDEN, "FOREIGN_ORIGIN", detail))
}

/// Whether an attacker cannot have pointed this name at the broker (DNS rebinding).
fn is_own_host(site: &Site, host: &str) -> bool {
    let name = without_port(host);
    name.eq_ignore_ascii_case("localhost")
        || name.parse::<IpAddr>().is_ok()
        || site.hosts.iter().any(|own| without_port(own).eq_ignore_ascii_case(name))
        || (is_single_label(name) && site.hosts.iter().any(|own| own == "*"))
}

/// Whether the name has no domain, as a container's has not. Only the local network can resolve it.
fn is_single_label(name: &str) -> bool {
    !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
}

fn without_port(address: &str) -> &str {
    let is_port = |(_, port): &(&str, &str)| port.parse::<u16>().is_ok();
    let host = address.rsplit_once(':').filter(is_port).map_or(address, |(host, _)| host);
    host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host)
}

/// The response header with a note on a change, such as one of users, ACLs or retention.
pub(crate) const NOTE_HEADER: &str = "cairn-note";

/// The response to a CORS preflight request from an allowed origin. It does not allow cookies.
pub(crate) fn preflight() -> Response {
    let headers = [
        (header::ACCESS_CONTROL_ALLOW_METHODS, "GET, POST, PUT, PATCH, DELETE"),
        (header::ACCESS_CONTROL_ALLOW_HEADERS, "authorization, content-type, last-event-id, cairn-client-id"),
        (header::ACCESS_CONTROL_MAX_AGE, "600"),
    ];
    (StatusCode::NO_CONTENT, headers).into_response()
}

/// Adds the headers that every response has. `partner` is a foreign origin that may read the response.
pub(crate) fn add_headers(headers: &mut HeaderMap, partner: Option<HeaderValue>) {
    for (name, value) in RESPONSE_HEADERS {
        headers.entry(name).or_insert(HeaderValue::from_static(value));
    }
    if let Some(origin) = partner {
        headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
        headers.insert(header::ACCESS_CONTROL_EXPOSE_HEADERS, HeaderValue::from_static(NOTE_HEADER));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decide(tls: bool, host: &str, origin: Option<&str>) -> &'static str {
        let hosts = vec!["Own.example:9092".into()];
        let origins = vec!["https://app.example/".into()];
        let mut headers = HeaderMap::new();
        headers.insert(header::HOST, host.parse().unwrap());
        headers.extend(origin.map(|origin| (header::ORIGIN, origin.parse().unwrap())));
        match check(&Site { tls, hosts, origins, ..Site::default() }, &headers) {
            Ok(partner) => partner.map_or("own", |_| "partner"),
            Err(problem) => problem.error,
        }
    }

    #[test]
    fn only_own_names_and_addresses_are_hosts_without_tls() {
        for host in ["localhost", "LOCALHOST:1", "10.0.0.1:9644", "[::1]:9644", "[::1]", "own.example:1"] {
            assert_eq!(decide(false, host, None), "own", "{host}");
        }
        for host in
            ["evil.example", "localhost.evil.example:1", "127.0.0.1.evil.example", "localhost:1@a", ""]
        {
            assert_eq!(decide(false, host, None), "FOREIGN_HOST", "{host}");
        }
        assert_eq!(decide(true, "any.example", None), "own");
    }

    #[test]
    fn asterisk_allows_only_names_without_a_domain() {
        let site = Site { hosts: vec!["*".into()], ..Site::default() };
        assert!(is_own_host(&site, "kafka:9644") && is_own_host(&site, "shop_kafka-1"));
        assert!(["evil.example", "evil.:1", ""].iter().all(|host| !is_own_host(&site, host)));
        assert!(!is_own_host(&Site::default(), "kafka:9644"));
    }

    #[test]
    fn another_port_scheme_or_name_is_a_foreign_origin() {
        assert_eq!(decide(false, "localhost:1", Some("http://localhost:1")), "own");
        assert_eq!(decide(false, "own.example", Some("https://own.example")), "own");
        assert_eq!(decide(false, "localhost:1", Some("https://app.example")), "partner");
        for origin in ["http://localhost:2", "http://localhost", "null", "http://app.example", "localhost:1"]
        {
            assert_eq!(decide(false, "localhost:1", Some(origin)), "FOREIGN_ORIGIN", "{origin}");
        }
        assert_eq!(decide(true, "a:1", Some("http://a:1")), "FOREIGN_ORIGIN");
    }
}

//! Network addresses.

use std::net::Ipv6Addr;

use crate::{ValueError, is_digits};

/// URL schemes and Kafka security protocols that promise encryption or authentication.
const SECURE_SCHEMES: [&str; 6] = ["https", "grpcs", "tls", "ssl", "sasl_ssl", "sasl_plaintext"];

/// Normalizes an address to `HOST:PORT`, without resolving the host.
///
/// Removes a scheme (`http://`, `PLAINTEXT://`) and a trailing slash. A missing port is `default_port`. A missing
/// host, as in `9095` or `:9095`, is `127.0.0.1`. An IPv6 address needs brackets only when it has a port.
///
/// # Errors
/// Rejects a scheme that asks for TLS or SASL, credentials, a path, and an invalid port.
pub fn address(text: &str, default_port: u16) -> Result<String, ValueError> {
    let text = text.trim();
    let (scheme, rest) = text.split_once("://").unwrap_or(("", text));
    if SECURE_SCHEMES.iter().any(|secure| scheme.eq_ignore_ascii_case(secure)) {
        return Err(ValueError::new(format!(
            "{scheme}:// asks for TLS or SASL, which Cairn does not support: write HOST:PORT to use plain text"
        )));
    }
    let rest = rest.strip_suffix('/').unwrap_or(rest);
    if rest.is_empty() || rest.contains(|c: char| c.is_whitespace() || "/@,?#".contains(c)) {
        return Err(ValueError::new("expected one address, such as HOST:PORT, HOST or PORT"));
    }
    let (host, port) = split_host_and_port(rest)?;
    let port = match port.map(str::parse) {
        None => default_port,
        Some(Ok(port)) => port,
        Some(Err(_)) => return Err(ValueError::new("the port must be a number from 0 to 65535")),
    };
    Ok(match host {
        "" => format!("127.0.0.1:{port}"),
        host if host.contains(':') => format!("[{host}]:{port}"),
        host => format!("{host}:{port}"),
    })
}

/// Returns the host without brackets, and the port if there is one.
fn split_host_and_port(text: &str) -> Result<(&str, Option<&str>), ValueError> {
    let is_ipv6 = |host: &str| host.split('%').next().is_some_and(|ip| ip.parse::<Ipv6Addr>().is_ok());
    let needs_brackets = || ValueError::new("write an IPv6 address with a port as [::1]:9095");
    if is_digits(text) {
        return Ok(("", Some(text)));
    }
    if let Some(bracketed) = text.strip_prefix('[') {
        return match bracketed.split_once(']') {
            Some((host, "")) if is_ipv6(host) => Ok((host, None)),
            Some((host, port)) if is_ipv6(host) && port.starts_with(':') => {
                Ok((host, port.strip_prefix(':')))
            }
            _ => Err(needs_brackets()),
        };
    }
    match text.rsplit_once(':') {
        None => Ok((text, None)),
        Some((host, port)) if !host.contains(':') => Ok((host, Some(port))),
        Some((host, port)) if is_ipv6(host) && is_digits(port) => Err(ValueError::new(format!(
            "{port} is ambiguous: write [{host}]:{port} if it is the port, or put the whole address in brackets"
        ))),
        Some(_) if is_ipv6(text) => Ok((text, None)),
        Some(_) => Err(needs_brackets()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_normalized() {
        for (text, expected) in [
            (" kafka-1:9092 ", "kafka-1:9092"),
            ("kafka-1", "kafka-1:9095"),
            ("http://127.0.0.1:1234/", "127.0.0.1:1234"),
            ("PLAINTEXT://host:9092", "host:9092"),
            ("1234", "127.0.0.1:1234"),
            (":1234", "127.0.0.1:1234"),
            ("::1", "[::1]:9095"),
            ("[::1]", "[::1]:9095"),
            ("[fe80::1%2]:0", "[fe80::1%2]:0"),
        ] {
            assert_eq!(address(text, 9095).as_deref(), Ok(expected), "{text}");
        }
    }

    #[test]
    fn rejections_give_the_reason() {
        for (text, reason) in [
            ("https://host", "TLS"),
            ("SASL_SSL://host:9093", "TLS"),
            ("::1:9095", "[::1]:9095 if it is the port"),
            ("[::1", "IPv6"),
            ("host:", "the port must be"),
            ("70000", "the port must be"),
            ("http://host/path", "expected one address"),
            ("a:1,b:2", "expected one address"),
            ("", "expected one address"),
        ] {
            let message = address(text, 9095).unwrap_err().to_string();
            assert!(message.contains(reason), "{text}: {message}");
        }
    }
}

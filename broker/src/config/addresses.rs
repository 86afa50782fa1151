//! Normalizes the addresses of listeners, advertised endpoints and voters to `HOST:PORT`. An address that already has
//! this form is left unchanged.

use super::{Listen, keys::Key, values::Rejection};
use std::collections::BTreeSet;

/// The port in the default address of a `listen-*` key.
pub(super) fn default_port(key: &str) -> u16 {
    Key::named(key).and_then(|key| split(key.default)).map_or(0, |(_, port)| port)
}

/// Parses a listener's address, or `off`.
pub(super) fn listener(text: &str, default_port: u16) -> Result<String, Rejection> {
    if ["off", "false", "no", "none", "disabled"].iter().any(|word| word.eq_ignore_ascii_case(text)) {
        return Ok("off".into());
    }
    let address = normalize(text, default_port)?;
    // As in Kafka's `PLAINTEXT://:9092`, an empty host before the colon means every interface. The broker binds `[::]` for
    // both IPv4 and IPv6.
    match without_scheme(text).strip_prefix(':').and_then(|port| port.parse::<u16>().ok()) {
        Some(port) => Ok(format!("[::]:{port}")),
        None => Ok(address),
    }
}

/// Checks an advertised address and returns it as typed. [`complete_advertised`] normalizes it once the listener is
/// known.
pub(super) fn advertised(text: &str) -> Result<&str, Rejection> {
    if !text.is_empty() {
        normalize(text, 0)?;
    }
    Ok(text)
}

/// Fills in the host or the port that an advertised address omits, from its listener.
pub(super) fn complete_advertised(advertised: &mut String, listener: &Listen) {
    let Listen::At(listener) = listener else { return };
    let Some((host, port)) = split(listener) else { return };
    let bare = without_scheme(advertised);
    if let Ok(own_port) = bare.strip_prefix(':').unwrap_or(bare).parse::<u16>() {
        *advertised = format!("{host}:{own_port}");
    } else if let Ok(address) = normalize(advertised, port) {
        *advertised = address;
    }
}

/// Parses the `quorum` key: empty, or one, three or five voters with different ids.
pub(super) fn quorum(text: &str) -> Result<String, Rejection> {
    if text.is_empty() {
        return Ok(String::new());
    }
    let voters: Vec<String> = voters(text)?.iter().map(|(id, address)| format!("{id}@{address}")).collect();
    Ok(voters.join(","))
}

/// Parses comma-separated `ID@ADDRESS` entries.
pub(super) fn voters(text: &str) -> Result<Vec<(u32, String)>, Rejection> {
    let parse_voter = |part: &str| {
        let (id, address) = part.trim().split_once('@').ok_or(Rejection::NotAllowed)?;
        let id =
            id.parse::<u32>().ok().filter(|id| i32::try_from(*id).is_ok()).ok_or(Rejection::NotAllowed)?;
        Ok((id, normalize(address, default_port("listen-internal"))?))
    };
    let voters: Vec<(u32, String)> = text.split(',').map(parse_voter).collect::<Result<_, Rejection>>()?;
    let distinct: BTreeSet<u32> = voters.iter().map(|(id, _)| *id).collect();
    if distinct.len() != voters.len() {
        return Err(Rejection::Because("two voters have the same id".into()));
    }
    matches!(voters.len(), 1 | 3 | 5).then_some(voters).ok_or(Rejection::NotAllowed)
}

fn normalize(text: &str, default_port: u16) -> Result<String, Rejection> {
    match split(text) {
        Some(_) => Ok(text.into()),
        None => Ok(cairn_values::address(text, default_port)?),
    }
}

fn without_scheme(text: &str) -> &str {
    text.split_once("://").map_or(text, |(_, rest)| rest).trim_end_matches('/')
}

/// Splits `HOST:PORT`, with an IPv6 host in brackets. The broker checks that the host exists when it binds.
fn split(text: &str) -> Option<(&str, u16)> {
    let (host, port) = text.rsplit_once(':')?;
    let bracketed = host.starts_with('[') && host.ends_with(']');
    let is_host =
        !host.is_empty() && (bracketed || !host.contains(':')) && !host.contains(char::is_whitespace);
    is_host.then_some((host, port.parse().ok()?))
}

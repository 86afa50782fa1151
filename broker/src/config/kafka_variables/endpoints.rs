//! Works out the listeners for clients from Kafka's four settings for listeners. Does no I/O.

use super::{ConfigError, Properties, Variable};
use crate::{
    config::{Config, Key, addresses},
    service::ListenerKind,
};
use cairn_metadata::DEFAULT_LISTENER;

const BOUND: &str = "listeners";
const ADVERTISED: &str = "advertised.listeners";
pub(super) const PROTOCOLS: &str = "listener.security.protocol.map";
pub(super) const CONTROLLERS: &str = "controller.listener.names";
pub(super) const NAMES: &[&str] = &[BOUND, ADVERTISED, PROTOCOLS, CONTROLLERS];

pub(super) const LOOPBACK: &str = "127.0.0.1";
const WILDCARDS: [&str; 3] = ["", "0.0.0.0", "[::]"];

const PLAINTEXT: &str = "PLAINTEXT";
const SECURE_PROTOCOLS: [&str; 3] = ["SSL", "SASL_PLAINTEXT", "SASL_SSL"];

/// A listener for clients, with its addresses as Cairn's keys take them.
#[derive(Debug)]
pub(super) struct Endpoint {
    pub(super) name: String,
    pub(super) address: String,
    pub(super) advertised: String,
}

/// The listeners for clients, and the variables that gave their addresses.
#[derive(Debug)]
pub(super) struct Endpoints<'a> {
    /// The listener on Kafka's usual port, or else the first.
    pub(super) default: Endpoint,
    pub(super) others: Vec<Endpoint>,
    /// The names of the listeners that are neither advertised nor a controller's.
    pub(super) unadvertised: Vec<String>,
    pub(super) bound_by: Variable<'a>,
    pub(super) advertised_by: Variable<'a>,
}

/// `NAME://HOST:PORT`. The host may be empty.
#[derive(Debug)]
struct Entry<'a> {
    /// In upper case.
    name: String,
    host: &'a str,
    port: u16,
}

/// Returns the advertised listeners, without the controllers'. Returns `None` if no variable lists any listeners.
/// Without Kafka's `listeners`, each one binds `default_host`.
pub(super) fn translate<'a>(
    properties: &Properties<'a>,
    host_name: &str,
    default_host: &str,
) -> Result<Option<Endpoints<'a>>, ConfigError> {
    let bound_by = properties.get(BOUND).copied();
    let Some(advertised_by) = properties.get(ADVERTISED).copied().or(bound_by) else {
        // The map also applies to the listener that Kafka has by default.
        if let Some(protocols) = properties.get(PROTOCOLS) {
            require_plain_text(PLAINTEXT, properties, *protocols)?;
        }
        return Ok(None);
    };
    let bound = bound_by.map(parse).transpose()?;
    let controllers = properties.get(CONTROLLERS).map_or("", |variable| variable.value);
    let is_controller =
        |name: &str| items(controllers).any(|controller| controller.eq_ignore_ascii_case(name));
    let mut endpoints: Vec<Endpoint> = Vec::new();
    for Entry { name, host, port } in parse(advertised_by)? {
        if is_controller(&name) {
            continue;
        }
        require_plain_text(&name, properties, advertised_by)?;
        let address = match &bound {
            Some(bound) => {
                let entry = bound.iter().find(|entry| entry.name == name).ok_or_else(|| {
                    advertised_by.error(&format!("the listener {name} is not in KAFKA_LISTENERS"))
                })?;
                format!("{}:{}", entry.host, entry.port)
            }
            None => format!("{default_host}:{port}"),
        };
        let host = if WILDCARDS.contains(&host) { host_name } else { host };
        endpoints.push(Endpoint { name: name.to_lowercase(), address, advertised: format!("{host}:{port}") });
    }
    if endpoints.is_empty() {
        return Err(advertised_by.error("no listener is for clients; Cairn needs no separate controller"));
    }
    let is_served = |name: &str| endpoints.iter().any(|endpoint| endpoint.name.eq_ignore_ascii_case(name));
    let unadvertised: Vec<String> = bound
        .unwrap_or_default()
        .into_iter()
        .map(|entry| entry.name)
        .filter(|name| !is_controller(name.as_str()) && !is_served(name.as_str()))
        .collect();
    let usual_port = format!(":{}", addresses::default_port("listen-kafka"));
    let default = endpoints
        .iter()
        .position(|endpoint| endpoint.name == DEFAULT_LISTENER)
        .or_else(|| endpoints.iter().position(|endpoint| endpoint.address.ends_with(&usual_port)));
    let default = endpoints.remove(default.unwrap_or(0));
    Ok(Some(Endpoints {
        default,
        others: endpoints,
        unadvertised,
        bound_by: bound_by.unwrap_or(advertised_by),
        advertised_by,
    }))
}

/// The key of the gRPC, HTTP or internal listener that also binds `address`, as its environment variable.
pub(super) fn colliding_variable(address: &str, config: &Config) -> Option<String> {
    let mut others = vec![("listen-internal", String::from(config.listen_internal.clone()))];
    for listener in config.client_listeners().unwrap_or_default() {
        if listener.policy.kind != ListenerKind::Kafka {
            others.push((listener.key, listener.policy.address));
        }
    }
    let (key, _) = others.into_iter().find(|(_, other)| overlap(address, other))?;
    Key::named(key).map(Key::variable)
}

/// Whether two `HOST:PORT` addresses cannot both be bound, as far as their text shows.
fn overlap(first: &str, second: &str) -> bool {
    let (Some((host, port)), Some((other_host, other_port))) =
        (first.rsplit_once(':'), second.rsplit_once(':'))
    else {
        return false;
    };
    let hosts = [host, other_host];
    let share_host = host == other_host
        || hosts.iter().any(|name| WILDCARDS.contains(name))
        || hosts.iter().all(|name| ["localhost", LOOPBACK].contains(name));
    share_host && port == other_port && port != "0"
}

/// Whether `host` is loopback, or the host of one of this node's listeners.
pub(super) fn is_own_host(properties: &Properties<'_>, host: &str) -> bool {
    let variables = [BOUND, ADVERTISED].into_iter().filter_map(|name| properties.get(name));
    let listeners = variables.flat_map(|variable| items(variable.value)).filter_map(parse_entry);
    let mut hosts = listeners.map(|entry| entry.host).chain(["localhost", LOOPBACK, "[::1]"]);
    hosts.any(|own| own.eq_ignore_ascii_case(host))
}

pub(super) fn items(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|item| !item.is_empty())
}

/// The errors omit the value, because a malformed address may contain a password.
fn parse(variable: Variable<'_>) -> Result<Vec<Entry<'_>>, ConfigError> {
    let mut entries: Vec<Entry<'_>> = Vec::new();
    for item in items(variable.value) {
        let entry = parse_entry(item)
            .ok_or_else(|| variable.error("expected NAME://HOST:PORT, with commas between them"))?;
        if entries.iter().any(|other| other.name == entry.name) {
            return Err(variable.error(&format!("two listeners have the name {}", entry.name)));
        }
        entries.push(entry);
    }
    Ok(entries)
}

fn parse_entry(text: &str) -> Option<Entry<'_>> {
    let (name, address) = text.split_once("://")?;
    let (host, port) = address.rsplit_once(':')?;
    let consists_of = |text: &str, signs: &str| {
        text.chars().all(|letter| letter.is_ascii_alphanumeric() || signs.contains(letter))
    };
    let is_valid = !name.is_empty() && consists_of(name, "-_") && consists_of(host, "-_.:[]%");
    is_valid.then_some(Entry { name: name.to_uppercase(), host, port: port.parse().ok()? })
}

/// Rejects a listener whose protocol is not known to be plain text. `source` is the variable to name in the error.
fn require_plain_text(
    name: &str,
    properties: &Properties<'_>,
    source: Variable<'_>,
) -> Result<(), ConfigError> {
    let map = properties.get(PROTOCOLS).map_or("", |variable| variable.value);
    let mut protocols: Vec<String> = items(map)
        .filter_map(|item| item.split_once(':'))
        .filter(|(listener, _)| listener.trim().eq_ignore_ascii_case(name))
        .map(|(_, protocol)| protocol.trim().to_uppercase())
        .collect();
    if protocols.is_empty() {
        protocols.push(name.to_owned());
    }
    match protocols.iter().find(|protocol| *protocol != PLAINTEXT) {
        None => Ok(()),
        Some(protocol) if SECURE_PROTOCOLS.contains(&protocol.as_str()) => Err(source.error(&format!(
            "the listener {name} needs {protocol}, and Cairn does not translate Kafka's TLS and SASL settings; \
             remove the listener, and define it in CAIRN_LISTENERS with the options tls and auth"
        ))),
        Some(_) => Err(source.error(&format!(
            "the listener {name} has no known security protocol; add {name}:{PLAINTEXT} to \
             KAFKA_LISTENER_SECURITY_PROTOCOL_MAP"
        ))),
    }
}

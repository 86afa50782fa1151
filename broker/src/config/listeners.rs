//! Parses the `listeners` key, and merges it with the `listen-*` keys into the broker's client listeners.

use super::{Config, Listen, addresses, values::Rejection};
use crate::service::{AuthMethods, ListenerKind, ListenerPolicy};
use cairn_metadata::DEFAULT_LISTENER;

pub(crate) const KEY: &str = "listeners";
const NAME_BYTES_MAX: usize = 64;

/// One client listener as configured.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ClientListener {
    pub(crate) policy: ListenerPolicy,
    /// Empty if the listener advertises its own address.
    pub(crate) advertised: String,
    /// The key that defines it.
    pub(crate) key: &'static str,
}

/// One entry of the key. The options that it omits depend on `security-dir`.
#[derive(Debug)]
struct Entry {
    kind: ListenerKind,
    name: String,
    address: String,
    advertised: String,
    tls: Option<bool>,
    auth: Option<AuthMethods>,
}

/// Checks the key's value, and returns its entries with one space between them.
pub(super) fn normalize(text: &str) -> Result<String, Rejection> {
    parse(text).map_err(Rejection::Because)?;
    Ok(split(text).join(" "))
}

/// Whether a valid value of the key defines the Kafka listener of this name.
pub(super) fn has_kafka_listener(text: &str, name: &str) -> bool {
    parse(text)
        .unwrap_or_default()
        .iter()
        .any(|entry| entry.kind == ListenerKind::Kafka && entry.name == name)
}

/// Splits at white space, at semicolons, and at a comma before another entry.
fn split(text: &str) -> Vec<String> {
    let mut entries: Vec<String> = Vec::new();
    let parts = text.split(|letter: char| letter.is_whitespace() || ",;".contains(letter));
    for part in parts.filter(|part| !part.is_empty()) {
        match entries.last_mut() {
            Some(entry) if entry.contains("auth=") && !part.contains("://") => entry.extend([",", part]),
            _ => entries.push(part.to_owned()),
        }
    }
    entries
}

fn parse(text: &str) -> Result<Vec<Entry>, String> {
    let mut entries: Vec<Entry> = Vec::new();
    for part in split(text) {
        let entry = parse_entry(&part)?;
        if entries.iter().any(|other| (other.kind, &other.name) == (entry.kind, &entry.name)) {
            return Err(format!(
                "two {} listeners have the name {}: add name=NAME to one",
                entry.kind.name(),
                entry.name
            ));
        }
        entries.push(entry);
    }
    Ok(entries)
}

fn parse_entry(text: &str) -> Result<Entry, String> {
    let (scheme, rest) = text.split_once("://").unwrap_or_default();
    let kinds = [ListenerKind::Kafka, ListenerKind::Grpc, ListenerKind::Http];
    let kind = kinds.into_iter().find(|kind| kind.name().eq_ignore_ascii_case(scheme));
    let kind =
        kind.ok_or("each listener starts with kafka://, grpc:// or http://, and TLS is the option tls=on")?;
    let (address, options) = rest.split_once('?').unwrap_or((rest, ""));
    let address =
        addresses::listener(address.trim_end_matches('/'), addresses::default_port(kind.listen_key()))
            .map_err(reason)?;
    let mut entry = Entry {
        kind,
        name: DEFAULT_LISTENER.into(),
        address,
        advertised: String::new(),
        tls: None,
        auth: None,
    };
    for option in options.split('&').filter(|option| !option.is_empty()) {
        match option.split_once('=').unwrap_or((option, "")) {
            ("name", name) => entry.name = parse_name(name)?,
            ("advertise", address) => {
                entry.advertised = addresses::advertised(address).map_err(reason)?.into()
            }
            ("tls", switch) => entry.tls = Some(cairn_values::boolean(switch).or(Err("tls is on or off"))?),
            ("auth", methods) => entry.auth = Some(parse_methods(methods, kind)?),
            (other, _) => {
                return Err(format!(
                    "unknown option {other:?}; the options are name, advertise, tls and auth"
                ));
            }
        }
    }
    addresses::complete_advertised(&mut entry.advertised, &Listen::from(entry.address.clone()));
    Ok(entry)
}

fn reason(rejection: Rejection) -> String {
    match rejection {
        Rejection::NotAllowed => "an address is HOST:PORT".into(),
        Rejection::Because(reason) => reason,
    }
}

fn parse_name(name: &str) -> Result<String, String> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    match (1..=NAME_BYTES_MAX).contains(&name.len()) && name.bytes().all(is_allowed) {
        true => Ok(name.to_ascii_lowercase()),
        false => Err(format!("a listener's name has 1 to {NAME_BYTES_MAX} letters, digits, - and _")),
    }
}

fn parse_methods(text: &str, kind: ListenerKind) -> Result<AuthMethods, String> {
    let mut methods = AuthMethods::default();
    if text.eq_ignore_ascii_case("none") {
        return Ok(methods);
    }
    for name in text.to_ascii_lowercase().split(',') {
        match name {
            "scram" if kind == ListenerKind::Kafka => methods.scram = true,
            "scram" => {
                return Err(
                    "only Kafka listeners have auth=scram; auth=plain accepts the same passwords".into()
                );
            }
            "plain" => methods.plain = true,
            "oauth" => methods.oauth = true,
            "mtls" => methods.mtls = true,
            _ => return Err("auth is none, or any of scram, plain, oauth and mtls".into()),
        }
    }
    Ok(methods)
}

impl Config {
    pub(crate) fn has_security_dir(&self) -> bool {
        !self.security_dir.as_os_str().is_empty()
    }

    /// The client listeners that are on.
    pub(crate) fn client_listeners(&self) -> Result<Vec<ClientListener>, String> {
        let given = parse(&self.listeners).map_err(|problem| format!("{KEY}: {problem}"))?;
        let defaults = [
            (ListenerKind::Grpc, &self.listen_grpc, self.advertise_grpc.as_str()),
            (ListenerKind::Kafka, &self.listen_kafka, &self.advertise_kafka),
            (ListenerKind::Http, &self.listen_http, ""),
        ];
        let is_replaced =
            |kind| given.iter().any(|entry| entry.kind == kind && entry.name == DEFAULT_LISTENER);
        let defaults = defaults.into_iter().filter(|(kind, ..)| !is_replaced(*kind)).map(
            |(kind, listen, advertised)| {
                let name = DEFAULT_LISTENER.into();
                let address = listen.clone().into();
                let advertised = advertised.into();
                (Entry { kind, name, address, advertised, tls: None, auth: None }, kind.listen_key())
            },
        );
        let entries =
            defaults.collect::<Vec<_>>().into_iter().chain(given.into_iter().map(|entry| (entry, KEY)));
        let is_on = |(entry, _): &(Entry, _)| Listen::from(entry.address.clone()) != Listen::Off;
        entries.filter(is_on).map(|(entry, key)| self.complete(entry, key)).collect()
    }

    fn complete(&self, entry: Entry, key: &'static str) -> Result<ClientListener, String> {
        let Entry { kind, name, address, advertised, tls, auth } = entry;
        let is_secure = self.has_security_dir();
        let auth = auth.unwrap_or_else(|| AuthMethods {
            scram: is_secure && kind == ListenerKind::Kafka,
            plain: is_secure,
            oauth: is_secure && !self.oauth_jwks.is_empty(),
            mtls: false,
        });
        let policy = ListenerPolicy::new(kind, name, address, tls.unwrap_or(is_secure), auth);
        if auth.mtls && !policy.tls {
            return Err(format!("the listener {policy} has auth=mtls, which needs tls=on"));
        }
        if auth.oauth && self.oauth_jwks.is_empty() {
            return Err(format!(
                "the listener {policy} has auth=oauth, which needs oauth-jwks, oauth-issuer and oauth-audience"
            ));
        }
        Ok(ClientListener { policy, advertised, key })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn listeners(text: &str, security_dir: &str) -> Result<Vec<String>, String> {
        let config =
            Config { listeners: text.into(), security_dir: security_dir.into(), ..Config::default() };
        let describe = |ClientListener { policy, advertised, .. }| {
            format!("{policy} {} {advertised} {} {}", policy.address, policy.tls, policy.auth)
        };
        Ok(config.client_listeners()?.into_iter().map(describe).collect())
    }

    #[test]
    fn entries_add_or_replace_listeners_and_inherit_the_security_defaults() {
        let expected = [
            "kafka/default 127.0.0.1:9092  true scram,plain",
            "grpc/default 127.0.0.1:1  false none",
            "kafka/outside [::]:2 host:2 true scram,mtls",
        ];
        for separator in [" ", ",", ";", ",\n  "] {
            let entries = [
                "grpc://1?tls=off&auth=none",
                "KAFKA://:2?auth=scram,mtls&name=Outside&advertise=host",
                "http://off",
            ];
            assert_eq!(listeners(&entries.join(separator), "folder").unwrap(), expected);
        }
        assert!(listeners("", "").unwrap().iter().all(|listener| listener.ends_with("false none")));
    }

    #[test]
    fn each_mistake_is_explained() {
        let cases = [
            ("SASL_SSL://:9093", "tls=on"),
            ("kafka://:1 kafka://:2", "name=NAME"),
            ("kafka://:1?ssl=on", "unknown option"),
            ("kafka://:1?name=a/b", "letters"),
            ("kafka://:1?auth=", "auth is none"),
            ("kafka://:1?auth=none,plain", "auth is none"),
            ("grpc://:1?auth=scram", "auth=plain"),
            ("grpc://:1?auth=mtls", "needs tls=on"),
            ("grpc://:1?auth=oauth", "oauth-jwks"),
        ];
        for (text, advice) in cases {
            assert!(listeners(text, "").unwrap_err().contains(advice), "{text}");
        }
    }
}

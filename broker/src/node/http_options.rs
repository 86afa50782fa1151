//! Decides what each HTTP listener serves.

use super::descriptors::FileBudget;
use crate::{config::Config, http::HttpOptions};
use cairn_console::Site;
use cairn_metadata::Endpoints;
use cairn_service::{Certificates, ListenerPolicy};
use std::{
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

/// A listener accepts one connection for this many bytes of `connection-memory-bytes-max`.
const BUDGET_BYTES_PER_CONNECTION: usize = 1 << 20;

/// Whether a listener serves the API and the console. A port that was opened for metrics must not start to accept anonymous
/// administration because of an upgrade.
fn serves_api(setting: &str, policy: &ListenerPolicy, address: SocketAddr) -> bool {
    match setting {
        "auto" => address.ip().is_loopback() || !policy.auth.is_none(),
        setting => setting == "on",
    }
}

/// The options of the listener that is bound to `address`.
pub(super) fn http_options(
    config: &Config,
    policy: Arc<ListenerPolicy>,
    address: SocketAddr,
    certificates: Certificates,
    budget: FileBudget,
) -> HttpOptions {
    let connections_max =
        budget.http_connections.min(config.connection_memory_bytes_max / BUDGET_BYTES_PER_CONNECTION);
    let handshake_timeout = Duration::from_millis(config.handshake_timeout_ms);
    let site = serves_api(&config.api, &policy, address).then(|| Site {
        tls: policy.tls,
        takes_passwords: policy.auth.plain,
        takes_tokens: policy.auth.oauth,
        has_single_sign_on: policy.auth.oauth && !config.oauth_client_id.is_empty(),
        hosts: list(&config.http_hosts).chain(own_addresses(config)).collect(),
        origins: list(&config.http_origins).collect(),
        connections_max,
        request_timeout: Duration::from_millis(config.request_timeout_ms),
    });
    HttpOptions { policy, certificates, connections_max, handshake_timeout, site }
}

/// The URL at which the broker's clients reach the console of a listener that is bound to `address`. Returns `None` if they are
/// on other machines and the listener is on loopback.
pub(super) fn advertised_console_url(
    tls: bool,
    address: SocketAddr,
    endpoints: &Endpoints,
) -> Option<String> {
    let (advertised, _port) = endpoints.grpc.as_ref().or(endpoints.kafka.as_ref())?.rsplit_once(':')?;
    let is_local = advertised == "localhost"
        || advertised.trim_matches(['[', ']']).parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
    let authority = match address.ip() {
        ip if ip.is_loopback() && !is_local => return None,
        ip if ip.is_loopback() || ip.is_unspecified() => format!("{advertised}:{}", address.port()),
        _ => address.to_string(),
    };
    Some(format!("{}://{authority}/console/", if tls { "https" } else { "http" }))
}

fn list(text: &str) -> impl Iterator<Item = String> {
    text.split([',', ' ']).filter(|item| !item.is_empty()).map(str::to_owned)
}

/// The addresses that this broker listens on or advertises.
fn own_addresses(config: &Config) -> impl Iterator<Item = String> {
    let listeners = config.client_listeners().into_iter().flatten();
    let addresses = listeners.flat_map(|listener| [listener.policy.address, listener.advertised]);
    addresses.chain([config.advertise_internal.clone()]).filter(|address| !address.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;
    use cairn_service::{AuthMethods, ListenerKind};

    #[test]
    fn console_is_advertised_where_the_clients_can_reach_it() {
        let url = |bound: &str, advertised: &str| {
            let endpoints = Endpoints { kafka: Some(advertised.into()), ..Endpoints::default() };
            advertised_console_url(true, bound.parse().unwrap(), &endpoints)
        };
        assert_eq!(url("0.0.0.0:9644", "b1.example:9092").unwrap(), "https://b1.example:9644/console/");
        assert_eq!(url("10.0.0.1:9644", "b1.example:9092").unwrap(), "https://10.0.0.1:9644/console/");
        assert_eq!(url("[::1]:9644", "[::1]:9092").unwrap(), "https://[::1]:9644/console/");
        assert_eq!(url("127.0.0.1:9644", "b1.example:9092"), None);
    }

    #[test]
    fn open_listener_serves_the_api_only_on_request() {
        let serves = |setting, address: &str, plain| {
            let auth = AuthMethods { plain, ..AuthMethods::default() };
            let policy = ListenerPolicy::new(ListenerKind::Http, "a".into(), String::new(), false, auth);
            serves_api(setting, &policy, address.parse().unwrap())
        };
        assert!(serves("auto", "127.0.0.1:1", false) && serves("auto", "[::1]:1", false));
        assert!(!serves("auto", "0.0.0.0:1", false) && !serves("auto", "10.0.0.1:1", false));
        assert!(serves("auto", "0.0.0.0:1", true) && serves("on", "0.0.0.0:1", false));
        assert!(!serves("off", "127.0.0.1:1", true));
    }
}

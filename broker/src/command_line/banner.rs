//! The startup banner: reports that the broker is ready, its addresses, and a command to try next. This is the only
//! module that writes to stdout.

use crate::{
    config::Relaxation,
    node::Node,
    service::{ListenerKind, ListenerPolicy},
    telemetry::tracing::{Format, Line, Printer},
};
use cairn_values::text::{printable_lines, shell_word};
use std::{fmt::Write as _, io::Write as _, net::SocketAddr};
use tracing::Level;

const READY: &str = "cairn-broker is ready";
const IS_DEVELOPMENT_BUILD: bool = cfg!(debug_assertions);

/// Prints to stdout, ignoring a closed pipe.
pub(super) fn print(text: &str) {
    let mut stdout = std::io::stdout().lock();
    let _ = stdout.write_all(printable_lines(text).as_bytes());
    let _ = stdout.flush();
}

/// Prints one line to stderr. Used before tracing is initialized.
pub(super) fn print_error(text: &str) {
    let _ = writeln!(std::io::stderr(), "cairn-broker: {}", printable_lines(text));
}

/// Prints the error that ends the process as a log line, whatever the log level.
pub(super) fn print_fatal(printer: Printer, problem: &str) {
    printer.print(&Line::new(Level::ERROR, problem));
}

/// Formats the banner of a broker that is ready. In JSON format it is one log line.
pub(super) fn ready(node: &Node, relaxations: &[&Relaxation], printer: Printer) -> String {
    if printer.format == Format::Text {
        return ready_text(node, relaxations);
    }
    let address = |address: Option<SocketAddr>| address.map(|address| address.to_string());
    let line = Line::new(Level::INFO, READY)
        .with("grpc", address(node.grpc_address()))
        .with("kafka", address(node.kafka_address()))
        .with("internal", address(node.internal_address()))
        .with("http", address(node.http_address()))
        .with("advertised_grpc", node.advertised().grpc.as_deref())
        .with("advertised_kafka", node.advertised().kafka.as_deref())
        .with("console", node.console_url())
        .with("data_dir", node.data_dir().to_string_lossy())
        .with("build", if IS_DEVELOPMENT_BUILD { "development" } else { "optimized" })
        .with("version", env!("CARGO_PKG_VERSION"));
    let relaxed: Vec<_> =
        relaxations.iter().map(|relaxation| format!("{}={}", relaxation.key, relaxation.value)).collect();
    let line = if relaxed.is_empty() { line } else { line.with("relaxed", relaxed.join(" ")) };
    let named = node.listeners().iter().filter(|(policy, _)| !policy.is_default());
    let named: Vec<_> = named.map(|(policy, address)| format!("{policy}={address}")).collect();
    printer.render(&if named.is_empty() { line } else { line.with("listeners", named.join(" ")) })
}

/// An address that a client can use: the bound one, unless that is a wildcard.
fn usable(bound: SocketAddr, advertised: Option<&str>) -> String {
    if !bound.ip().is_unspecified() {
        return bound.to_string();
    }
    advertised.map_or_else(|| format!("127.0.0.1:{}", bound.port()), str::to_owned)
}

fn ready_text(node: &Node, relaxations: &[&Relaxation]) -> String {
    let advertised = node.advertised();
    let grpc = node.grpc_address().map(|bound| usable(bound, advertised.grpc.as_deref()));
    let kafka = node.kafka_address().map(|bound| usable(bound, advertised.kafka.as_deref()));
    let mut text = format!("{READY}\n");
    if let Some(address) = &grpc {
        let _ = writeln!(text, "  grpc  {address}  (clients)");
    }
    if let Some(address) = &kafka {
        let _ = writeln!(text, "  kafka {address}  (Kafka clients)");
    }
    if let Some(address) = node.internal_address().map(|bound| usable(bound, advertised.internal.as_deref()))
    {
        let _ = writeln!(text, "  peers {address}  (other brokers)");
    }
    if let Some(address) = node.http_address().map(|bound| usable(bound, None)) {
        let _ = writeln!(text, "  http  {address}  (/livez, /readyz, /safe-to-stop, /metrics)");
    }
    if let Some(url) = node.console_url() {
        let _ = writeln!(text, "  console {url}");
    }
    let is_plain = |policy: &ListenerPolicy| !policy.tls && policy.auth.is_none();
    for (policy, address) in
        node.listeners().iter().filter(|(policy, _)| !(policy.is_default() && is_plain(policy)))
    {
        let endpoint = match policy.kind {
            ListenerKind::Grpc => advertised.grpc_at(&policy.name),
            ListenerKind::Kafka => advertised.kafka_at(&policy.name),
            _ => None,
        };
        let address = usable(*address, endpoint);
        let tls = if policy.tls { "on" } else { "off" };
        let _ = writeln!(text, "  listener {policy}={address}  (tls={tls}, auth={})", policy.auth);
    }
    let _ = writeln!(text, "  data  {}", node.data_dir().display());
    if !relaxations.is_empty() {
        text.push_str("development mode (--dev) is not for production:\n");
    }
    for Relaxation { key, value, effect } in relaxations {
        let _ = writeln!(text, "  {effect} ({key}={value})");
    }
    if IS_DEVELOPMENT_BUILD {
        text.push_str("this development build is several times slower than a build with --release\n");
    }
    let needs_credentials =
        node.listeners().iter().any(|(policy, _)| policy.is_default() && !is_plain(policy));
    if let Some(command) = next_command(grpc, kafka).filter(|_| !needs_credentials) {
        let _ = writeln!(text, "next, in another terminal:\n  {command}");
    }
    text
}

/// A command that creates a first topic through one of the enabled listeners.
fn next_command(grpc: Option<String>, kafka: Option<String>) -> Option<String> {
    match (grpc, kafka) {
        (Some(address), _) if address == "127.0.0.1:9095" => {
            Some(format!("{} topic create hello", command_line_tool()))
        }
        (Some(address), _) => {
            Some(format!("{} --broker {} topic create hello", command_line_tool(), shell_word(address)))
        }
        (None, Some(address)) => {
            Some(format!("kafka-topics.sh --bootstrap-server {} --create --topic hello", shell_word(address)))
        }
        (None, None) => None,
    }
}

/// How to run the CLI: the `cairn` binary next to this one if it exists, otherwise through cargo.
fn command_line_tool() -> String {
    let beside =
        std::env::current_exe().ok().map(|path| path.with_file_name("cairn")).filter(|path| path.exists());
    match beside {
        Some(path) => shell_word(path.display()),
        // Unlike `-p cairn-cli`, `--bin` keeps the features of the broker's build, and so reuses its crates.
        None if IS_DEVELOPMENT_BUILD => "cargo run --bin cairn --".into(),
        None => "cargo run --release --bin cairn --".into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wildcard_address_is_replaced() {
        let shown = |bound: &str, advertised| usable(bound.parse().unwrap(), advertised);
        assert_eq!(shown("[::]:1", Some("host:2")), "host:2");
        assert_eq!(shown("0.0.0.0:1", None), "127.0.0.1:1");
        assert_eq!(shown("10.0.0.1:1", Some("host:2")), "10.0.0.1:1");
    }

    #[test]
    fn suggested_command_uses_an_enabled_listener() {
        let at = |port: u16| Some(format!("127.0.0.1:{port}"));
        let next = |grpc, kafka| next_command(grpc, kafka).unwrap_or_default();
        assert!(next(at(9095), at(9092)).ends_with(" topic create hello"));
        assert!(next(at(1), at(9092)).ends_with(" --broker 127.0.0.1:1 topic create hello"));
        assert!(next(None, at(9092)).contains("--bootstrap-server 127.0.0.1:9092 --create"));
        assert_eq!(next(None, None), "");
    }
}

//! Sets up the OTLP exporter from the standard `OTEL_*` variables. The library reads most of them. This module decides whether
//! tracing is on, loads the certificates, and runs the exports on the broker's runtime.

use cairn_https::{TcpConnector, connector_with};
use cairn_security::{rustls::ClientConfig, tls};
use opentelemetry::KeyValue;
use opentelemetry_http::hyper::HyperClient;
use opentelemetry_otlp::{SpanExporter, WithHttpConfig as _, WithTonicConfig as _};
use opentelemetry_sdk::{
    Resource,
    error::{OTelSdkError, OTelSdkResult},
    trace::{self, SdkTracerProvider, SpanData},
};
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::runtime::Handle;
use tonic::transport::{Certificate, ClientTlsConfig, Identity};

const TIMEOUT_DEFAULT: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Protocol {
    Grpc,
    Http,
}

/// Returns the variable for traces, or else the one for all signals.
fn otlp_setting(variable: &impl Fn(&str) -> Option<String>, name: &str) -> Option<String> {
    variable(&format!("OTEL_EXPORTER_OTLP_TRACES_{name}"))
        .or_else(|| variable(&format!("OTEL_EXPORTER_OTLP_{name}")))
}

/// Returns `None` if tracing is off.
fn protocol(variable: &impl Fn(&str) -> Option<String>) -> Result<Option<Protocol>, String> {
    let is_on = match variable("OTEL_TRACES_EXPORTER") {
        _ if variable("OTEL_SDK_DISABLED").is_some_and(|value| value.eq_ignore_ascii_case("true")) => false,
        Some(exporters) => exporters.split(',').any(|name| name.trim().eq_ignore_ascii_case("otlp")),
        None => otlp_setting(variable, "ENDPOINT").is_some(),
    };
    match otlp_setting(variable, "PROTOCOL").as_deref() {
        _ if !is_on => Ok(None),
        None | Some("http/protobuf") => Ok(Some(Protocol::Http)),
        Some("grpc") => Ok(Some(Protocol::Grpc)),
        Some(other) => {
            Err(format!("OTEL_EXPORTER_OTLP_PROTOCOL is {other:?}; expected grpc or http/protobuf"))
        }
    }
}

/// An endpoint without a scheme uses TLS, unless `OTEL_EXPORTER_OTLP_INSECURE` is true.
fn uses_tls(variable: &impl Fn(&str) -> Option<String>) -> bool {
    otlp_setting(variable, "ENDPOINT").is_some_and(|endpoint| match endpoint.split_once("://") {
        Some((scheme, _)) => scheme.eq_ignore_ascii_case("https"),
        None => !otlp_setting(variable, "INSECURE").is_some_and(|value| value.eq_ignore_ascii_case("true")),
    })
}

/// The contents of the PEM files that the certificate variables name.
#[derive(Default)]
struct TlsFiles {
    /// Replaces the system's authorities.
    authorities: Option<Vec<u8>>,
    /// The client's chain and its key.
    identity: Option<(Vec<u8>, Vec<u8>)>,
}

impl TlsFiles {
    #[expect(clippy::disallowed_methods, reason = "a configured file is not broker data")]
    fn read(variable: &impl Fn(&str) -> Option<String>) -> Result<Self, String> {
        let read = |name: &str| {
            let Some(path) = otlp_setting(variable, name) else { return Ok(None) };
            std::fs::read(&path)
                .map(Some)
                .map_err(|error| format!("cannot read OTEL_EXPORTER_OTLP_{name} {path}: {error}"))
        };
        let chain = read("CLIENT_CERTIFICATE")?;
        let key = read("CLIENT_KEY")?;
        if chain.is_some() != key.is_some() {
            return Err("set both OTEL_EXPORTER_OTLP_CLIENT_CERTIFICATE and _CLIENT_KEY, or neither".into());
        }
        Ok(Self { authorities: read("CERTIFICATE")?, identity: chain.zip(key) })
    }

    fn for_http(&self) -> Result<ClientConfig, String> {
        let identity = self.identity.as_ref().map(|(chain, key)| (chain.as_slice(), key.as_slice()));
        tls::mutual_client_config(self.authorities.as_deref(), identity).map_err(|error| error.to_string())
    }

    fn for_grpc(&self) -> Result<ClientTlsConfig, String> {
        // tonic skips a certificate that it cannot parse, so check the files first, and pass them in the plainest form.
        self.for_http()?;
        let plain = |file: &[u8]| tls::plain_pem(file).map_err(|error| format!("a PEM file {error}"));
        let config = match &self.authorities {
            Some(file) => ClientTlsConfig::new().ca_certificate(Certificate::from_pem(plain(file)?)),
            None => ClientTlsConfig::new().with_native_roots(),
        };
        Ok(match &self.identity {
            Some((chain, key)) => config.identity(Identity::from_pem(plain(chain)?, plain(key)?)),
            None => config,
        })
    }
}

/// Must be called within the async runtime.
pub(super) fn provider(broker_id: u32) -> Result<Option<SdkTracerProvider>, String> {
    let variable = |name: &str| std::env::var(name).ok().filter(|value| !value.trim().is_empty());
    let Some(protocol) = protocol(&variable)? else { return Ok(None) };
    let is_secure = uses_tls(&variable);
    let files = if is_secure { TlsFiles::read(&variable)? } else { TlsFiles::default() };
    let exporter = match protocol {
        Protocol::Grpc if is_secure => {
            SpanExporter::builder().with_tonic().with_tls_config(files.for_grpc()?).build()
        }
        Protocol::Grpc => SpanExporter::builder().with_tonic().build(),
        Protocol::Http => {
            let timeout = otlp_setting(&variable, "TIMEOUT").and_then(|ms| ms.parse().ok());
            let timeout = timeout.map_or(TIMEOUT_DEFAULT, Duration::from_millis);
            let client =
                HyperClient::new(connector_with(files.for_http()?, TcpConnector::new()), timeout, None);
            SpanExporter::builder().with_http().with_http_client(client).build()
        }
    };
    let exporter = Arc::new(exporter.map_err(|error| error.to_string())?);
    let exporter = OnRuntime { exporter, runtime: Handle::current(), is_failing: AtomicBool::new(false) };
    let mut resource = Resource::builder().with_attributes([
        KeyValue::new("service.version", env!("CARGO_PKG_VERSION")),
        KeyValue::new("cairn.broker.id", i64::from(broker_id)),
    ]);
    let is_named = variable("OTEL_SERVICE_NAME").is_some()
        || variable("OTEL_RESOURCE_ATTRIBUTES")
            .is_some_and(|attributes| attributes.contains("service.name="));
    if !is_named {
        resource = resource.with_service_name("cairn-broker");
    }
    Ok(Some(
        SdkTracerProvider::builder().with_resource(resource.build()).with_batch_exporter(exporter).build(),
    ))
}

/// The library calls its exporter from a thread of its own, which has no runtime for sockets and timers.
#[derive(Debug)]
struct OnRuntime {
    exporter: Arc<SpanExporter>,
    runtime: Handle,
    is_failing: AtomicBool,
}

impl trace::SpanExporter for OnRuntime {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        let exporter = Arc::clone(&self.exporter);
        let task = self.runtime.spawn(async move { exporter.export(batch).await });
        let result = task.await.unwrap_or(Err(OTelSdkError::AlreadyShutdown));
        if !self.is_failing.swap(result.is_err(), Ordering::Relaxed)
            && let Err(error) = &result
        {
            tracing::warn!("cannot export traces, and drops spans until the collector accepts them: {error}");
        }
        result
    }

    fn set_resource(&mut self, resource: &Resource) {
        // The provider calls this before the first export.
        if let Some(exporter) = Arc::get_mut(&mut self.exporter) {
            exporter.set_resource(resource);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endpoint_without_a_scheme_uses_tls_unless_it_is_declared_insecure() {
        let with = |endpoint: &str, insecure: &str| {
            uses_tls(&|name| Some(if name.ends_with("ENDPOINT") { endpoint } else { insecure }.to_owned()))
        };
        assert!(with("collector:4317", "false") && with("https://collector", "true"));
        assert!(!with("collector:4317", "TRUE") && !with("http://collector", "false"));
        assert!(!uses_tls(&|_| None));
    }

    #[test]
    fn tracing_is_off_unless_an_endpoint_or_the_exporter_is_named() {
        let with = |pairs: &[(&str, &str)]| {
            protocol(&|name| {
                pairs.iter().find(|(known, _)| *known == name).map(|(_, value)| (*value).to_owned())
            })
        };
        let endpoint = ("OTEL_EXPORTER_OTLP_ENDPOINT", "http://collector:4318");
        assert_eq!(with(&[("OTEL_SERVICE_NAME", "a"), ("OTEL_EXPORTER_OTLP_PROTOCOL", "x")]), Ok(None));
        assert_eq!(with(&[endpoint]), Ok(Some(Protocol::Http)));
        assert_eq!(with(&[endpoint, ("OTEL_SDK_DISABLED", "TRUE")]), Ok(None));
        assert_eq!(with(&[endpoint, ("OTEL_TRACES_EXPORTER", "none")]), Ok(None));
        let grpc = [("OTEL_TRACES_EXPORTER", "otlp"), ("OTEL_EXPORTER_OTLP_TRACES_PROTOCOL", "grpc")];
        assert_eq!(with(&grpc), Ok(Some(Protocol::Grpc)));
        assert!(with(&[endpoint, ("OTEL_EXPORTER_OTLP_PROTOCOL", "http/json")]).is_err());
    }
}

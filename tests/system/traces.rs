//! A broker exports the spans of a produced record, in the producer's trace. `.ci/extended traces` checks real backends.

use anyhow::{Context as _, Result};
use cairn_client::{Client, NewTopic, Record, StartAt};
use cairn_security::{
    authority::{Authority, Purpose},
    tls::{ClientCertificates, Identity},
};
use opentelemetry::{
    Context,
    trace::{FutureExt as _, SpanContext, SpanId, TraceContextExt as _, TraceFlags, TraceId},
};
use opentelemetry_proto::tonic::{collector::trace::v1::ExportTraceServiceRequest, trace::v1::Span};
use opentelemetry_sdk::propagation::TraceContextPropagator;
use prost::Message as _;
use std::{sync::Arc, time::Duration};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader},
    net::TcpListener,
};
use tokio_rustls::TlsAcceptor;

/// Receives one OTLP request over HTTP.
async fn receive(collector: &TcpListener) -> Result<Vec<Span>> {
    let mut connection = BufReader::new(collector.accept().await?.0);
    let mut line = String::new();
    let mut length = 0;
    while connection.read_line(&mut line).await? > 2 {
        length = line
            .to_lowercase()
            .strip_prefix("content-length:")
            .map_or(Ok(length), |number| number.trim().parse())?;
        line.clear();
    }
    let mut body = vec![0; length];
    connection.read_exact(&mut body).await?;
    connection.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\nconnection: close\r\n\r\n").await?;
    let resources = ExportTraceServiceRequest::decode(body.as_slice())?.resource_spans.into_iter();
    Ok(resources.flat_map(|resource| resource.scope_spans).flat_map(|scope| scope.spans).collect())
}

#[tokio::test]
async fn trace_leads_from_the_producer_through_the_broker_to_the_consumer() -> Result<()> {
    let fixture = crate::fixture()?;
    let collector = TcpListener::bind("127.0.0.1:0").await?;
    let endpoint = format!("http://{}", collector.local_addr()?);
    let command = fixture
        .broker()
        .environment("OTEL_EXPORTER_OTLP_ENDPOINT", &endpoint)
        .environment("OTEL_BSP_SCHEDULE_DELAY", "100");
    let broker = command.start()?;
    let client = Client::connect(broker.grpc_address()).await?;
    client.admin().create_topic(NewTopic::named("orders")).await?;
    opentelemetry::global::set_text_map_propagator(TraceContextPropagator::new());
    let parent =
        SpanContext::new(TraceId::from(7), SpanId::from(8), TraceFlags::SAMPLED, true, Default::default());
    let producer = client.producer().build().await?;
    producer
        .send_and_wait(Record::to("orders").value("v"))
        .with_context(Context::new().with_remote_span_context(parent.clone()))
        .await?;
    let mut consumer = client.consumer().assign_all("orders").from(StartAt::Beginning).build().await?;
    assert_eq!(
        consumer.next_record().await.context("a record")??.trace_context().span().span_context(),
        &parent
    );

    let mut spans = Vec::new();
    while spans.len() < 5 {
        spans.extend(tokio::time::timeout(Duration::from_secs(30), receive(&collector)).await??);
    }
    let produce = spans.iter().find(|span| span.name == "produce").context("no span for the batch")?;
    assert_eq!(
        (&produce.trace_id[..], &produce.parent_span_id[..]),
        (&parent.trace_id().to_bytes()[..], &parent.span_id().to_bytes()[..])
    );
    let stages: Vec<&Span> = spans.iter().filter(|span| span.parent_span_id == produce.span_id).collect();
    assert_eq!(
        stages.iter().map(|span| &span.name).collect::<Vec<_>>(),
        ["queue", "append", "fsync", "replication"]
    );
    let is_within = |span: &&Span| {
        [
            produce.start_time_unix_nano,
            span.start_time_unix_nano,
            span.end_time_unix_nano,
            produce.end_time_unix_nano,
        ]
        .is_sorted()
    };
    assert!(stages.iter().all(is_within), "{spans:#?}");
    Ok(())
}

#[tokio::test]
async fn exporter_trusts_a_private_authority_and_presents_its_certificate() -> Result<()> {
    let fixture = crate::fixture()?;
    let validity = 0..u64::from(u32::MAX);
    let authority = Authority::new("private", validity.clone())?;
    let server = authority.issue("collector", Purpose::Server(&["127.0.0.1".into()]), validity.clone())?;
    let own = authority.issue("broker", Purpose::Client, validity)?;
    let root = authority.pem().certificate;
    let identity =
        Identity::parse(server.certificate.as_bytes(), server.key.as_bytes(), Some(root.as_bytes()), 0)?;
    // The collector only completes the handshake.
    let mut command =
        fixture.small_broker().expecting_warning("").environment("OTEL_BSP_SCHEDULE_DELAY", "10");
    for (name, pem) in
        [("CERTIFICATE", root), ("CLIENT_CERTIFICATE", own.certificate), ("CLIENT_KEY", own.key)]
    {
        let path = fixture.path().join(name);
        std::fs::write(&path, pem)?;
        command = command.environment(&format!("OTEL_EXPORTER_OTLP_{name}"), &path.to_string_lossy());
    }
    for (topic, protocol, scheme) in [("a", "grpc", ""), ("b", "http/protobuf", "https://")] {
        let collector = TcpListener::bind("127.0.0.1:0").await?;
        let endpoint = format!("{scheme}{}", collector.local_addr()?);
        let command = command.clone().environment("OTEL_EXPORTER_OTLP_PROTOCOL", protocol);
        let broker = command.environment("OTEL_EXPORTER_OTLP_ENDPOINT", &endpoint).start()?;
        let client = Client::connect(broker.grpc_address()).await?;
        client.admin().create_topic(NewTopic::named(topic)).await?;
        client.producer().build().await?.send_and_wait(Record::to(topic).value("v")).await?;
        let config = identity.server_config(ClientCertificates::Required, protocol == "grpc")?;
        let (stream, _) = tokio::time::timeout(Duration::from_secs(60), collector.accept()).await??;
        TlsAcceptor::from(Arc::new(config)).accept(stream).await.context(protocol)?;
    }
    Ok(())
}

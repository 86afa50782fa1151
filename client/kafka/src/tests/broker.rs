//! A scripted broker on a local port. It responds to ApiVersions itself, and passes every other request to a test's closure.

use crate::{Client, Config, Overrides, Uuid};
use bytes::{Buf as _, Bytes};
use cairn_proto::kafka::{
    Frame, Reader, RequestBody, RequestHeader, ResponseBody,
    api_versions::{ApiVersion, ApiVersionsResponse},
    metadata::{MetadataResponse, MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic},
};
use parking_lot::Mutex;
use rustls::ServerConfig;
use std::{sync::Arc, time::Duration};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _},
    net::TcpListener,
    task::JoinSet,
};
use tokio_rustls::TlsAcceptor;

/// The key, lowest version and highest version of each API that the client uses.
pub(super) type Versions = &'static [[i16; 3]];

#[rustfmt::skip]
pub(super) const KAFKA_2_8: Versions = &[
    [0, 0, 9], [1, 0, 12], [2, 0, 6], [3, 0, 11], [8, 0, 8], [9, 0, 7], [10, 0, 3], [15, 0, 5], [16, 0, 4], [17, 0, 1],
    [18, 0, 3], [22, 0, 4], [23, 0, 4], [29, 0, 2], [30, 0, 2], [31, 0, 2], [32, 0, 4], [35, 0, 2], [36, 0, 2], [48, 0, 1],
    [50, 0, 0], [61, 0, 0],
];

#[rustfmt::skip]
pub(super) const KAFKA_4_4: Versions = &[
    [0, 3, 13], [1, 4, 18], [2, 1, 11], [3, 0, 13], [8, 2, 10], [9, 1, 10], [10, 0, 6], [15, 0, 6], [16, 0, 5], [17, 0, 1],
    [18, 0, 5], [22, 0, 5], [23, 2, 4], [29, 1, 3], [30, 1, 3], [31, 1, 3], [32, 1, 4], [35, 1, 5], [36, 0, 2], [48, 0, 1],
    [50, 0, 0], [61, 0, 0], [69, 0, 1], [77, 1, 1],
];

pub(super) const TOPIC_ID: Uuid = Uuid::from_u128(7);

pub(super) enum Reply {
    Body(Box<ResponseBody>),
    /// Bytes to send as they are, before the connection closes.
    Raw(&'static [u8]),
    Silence,
}

pub(super) fn reply(body: impl Into<ResponseBody>) -> Reply {
    Reply::Body(Box::new(body.into()))
}

/// Takes the broker's port and a request.
type Script = Arc<Mutex<dyn FnMut(u16, RequestBody) -> Reply + Send>>;

pub(super) struct Broker {
    pub(super) port: u16,
    _tasks: JoinSet<()>,
}

impl Broker {
    pub(super) async fn start(
        versions: Versions,
        script: impl FnMut(u16, RequestBody) -> Reply + Send + 'static,
    ) -> Self {
        Self::start_with(versions, None, script).await
    }

    pub(super) async fn start_with(
        versions: Versions,
        tls: Option<ServerConfig>,
        script: impl FnMut(u16, RequestBody) -> Reply + Send + 'static,
    ) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let script: Script = Arc::new(Mutex::new(script));
        let acceptor = tls.map(|config| TlsAcceptor::from(Arc::new(config)));
        let mut tasks = JoinSet::new();
        tasks.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((socket, _)) = listener.accept().await {
                let script = Arc::clone(&script);
                let acceptor = acceptor.clone();
                connections.spawn(async move {
                    match acceptor {
                        Some(acceptor) => {
                            serve(acceptor.accept(socket).await.ok()?, port, versions, script).await
                        }
                        None => serve(socket, port, versions, script).await,
                    }
                });
            }
        });
        Self { port, _tasks: tasks }
    }

    /// Returns the settings of a client that does not retry.
    pub(super) fn config(&self, properties: &str, token_command: Option<&str>) -> Config {
        let overrides = Overrides {
            bootstrap: Some(format!("127.0.0.1:{}", self.port)),
            token_command: token_command.map(str::to_owned),
        };
        let mut config = Config::parse(properties.as_bytes(), &overrides).unwrap();
        config.retry_timeout = Duration::ZERO;
        config
    }

    pub(super) fn client(&self) -> Client {
        Client::new(self.config("", None))
    }

    pub(super) fn retrying_client(&self) -> Client {
        let mut config = self.config("", None);
        config.retry_timeout = Duration::from_secs(30);
        Client::new(config)
    }
}

async fn serve(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    port: u16,
    versions: Versions,
    script: Script,
) -> Option<()> {
    loop {
        let mut frame = vec![0; stream.read_u32().await.ok()? as usize];
        stream.read_exact(&mut frame).await.ok()?;
        let mut reader = Reader::new(frame.into(), usize::MAX);
        let header = RequestHeader::decode(&mut reader).unwrap();
        let version = header.api_version;
        let is_served =
            |[key, min, max]: &[i16; 3]| *key == header.api_key && (*min..=*max).contains(&version);
        assert!(versions.iter().any(is_served), "{header:?}");
        let request = RequestBody::decode(header.api().unwrap(), version, &mut reader).unwrap();
        let reply = match header.api_key {
            18 => reply(api_versions(versions)),
            _ => (*script.lock())(port, request),
        };
        let bytes = match reply {
            Reply::Body(body) => flatten(body.frame(header.correlation_id, version).unwrap()),
            Reply::Raw(bytes) => return stream.write_all(bytes).await.ok(),
            Reply::Silence => continue,
        };
        stream.write_all(&bytes).await.ok()?;
        stream.flush().await.ok()?;
    }
}

fn flatten(mut frame: Frame) -> Bytes {
    frame.copy_to_bytes(frame.remaining())
}

fn api_versions(versions: Versions) -> ApiVersionsResponse {
    let api_keys = versions.iter().map(|&[api_key, min_version, max_version]| ApiVersion {
        api_key,
        min_version,
        max_version,
    });
    ApiVersionsResponse { api_keys: api_keys.collect(), ..ApiVersionsResponse::default() }
}

/// Describes brokers with the ids 0, 1 and so on, and a topic `orders` whose partitions have these leaders, in epoch 5.
pub(super) fn metadata(ports: &[u16], leaders: &[i32], topic_id: Uuid) -> Reply {
    reply(metadata_response(ports, leaders, topic_id))
}

pub(super) fn metadata_response(ports: &[u16], leaders: &[i32], topic_id: Uuid) -> MetadataResponse {
    let brokers = ports.iter().zip(0..).map(|(port, node_id)| MetadataResponseBroker {
        node_id,
        host: "127.0.0.1".into(),
        port: i32::from(*port),
        rack: None,
    });
    let partitions = leaders.iter().zip(0..).map(|(&leader_id, partition_index)| MetadataResponsePartition {
        partition_index,
        leader_id,
        leader_epoch: 5,
        ..MetadataResponsePartition::default()
    });
    let topic = MetadataResponseTopic {
        name: Some("orders".into()),
        topic_id,
        partitions: partitions.collect(),
        ..MetadataResponseTopic::default()
    };
    MetadataResponse {
        brokers: brokers.collect(),
        controller_id: 0,
        topics: vec![topic],
        ..MetadataResponse::default()
    }
}

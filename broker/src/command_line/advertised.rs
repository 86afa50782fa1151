//! Implements `wait-for-advertised` and `--set-advertised`, which pass the advertised addresses to a broker that has not
//! started yet. The two processes exchange one JSON message each over an abstract Unix socket, which needs no writable
//! directory.
//!
//! Only the container engine knows a random host port. A broker that waits for it never advertises a wrong address.

use crate::config::{Origin, Resolved};
use serde::{Deserialize, Serialize};
use std::{
    hash::{DefaultHasher, Hash as _, Hasher as _},
    io,
    net::Shutdown,
    os::{linux::net::SocketAddrExt as _, unix::net},
    path::Path,
    time::Duration,
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{UnixListener, UnixStream},
};

/// `docker exec` may run before the broker has opened its socket.
const CONNECT_RETRIES: u32 = 500;
const RETRY_DELAY: Duration = Duration::from_millis(20);
const REQUEST_BYTES_MAX: u64 = 4096;

/// The request. An absent address keeps its configured value.
#[derive(Serialize, Deserialize)]
pub(super) struct Advertised {
    pub(super) kafka: Option<String>,
    pub(super) grpc: Option<String>,
}

/// The response: the banner, or why the broker did not start.
type Response = Result<String, String>;

/// Names the socket after the data directory. Its variable comes first, because `docker exec` has the container's variables,
/// but not the broker's flags.
fn socket_address(data_directory: &Path) -> io::Result<net::SocketAddr> {
    let variable = std::env::var_os("CAIRN_DATA_DIR").filter(|value| !value.is_empty());
    let mut hasher = DefaultHasher::new();
    std::path::absolute(variable.as_ref().map_or(data_directory, Path::new))?.hash(&mut hasher);
    net::SocketAddr::from_abstract_name(format!("cairn-broker-{:016x}", hasher.finish()))
}

/// Waits for the first valid request. Returns it with the connection for [`respond`].
pub(super) async fn receive(data_directory: &Path) -> io::Result<(Advertised, UnixStream)> {
    let listener = net::UnixListener::bind_addr(&socket_address(data_directory)?)?;
    listener.set_nonblocking(true)?;
    let listener = UnixListener::from_std(listener)?;
    tracing::info!(
        "waiting for the advertised addresses: run cairn-broker --set-advertised --advertise-kafka HOST:PORT --advertise-grpc HOST:PORT"
    );
    loop {
        let (mut stream, _) = listener.accept().await?;
        match read_request(&mut stream).await {
            Ok(advertised) => return Ok((advertised, stream)),
            Err(error) => tracing::warn!("rejected a request to set the advertised addresses: {error}"),
        }
    }
}

async fn read_request(stream: &mut UnixStream) -> io::Result<Advertised> {
    // An abstract socket has no file permissions.
    if ![0, rustix::process::geteuid().as_raw()].contains(&stream.peer_cred()?.uid()) {
        return Err(io::Error::other("run --set-advertised as the broker's user or as root"));
    }
    let mut request = Vec::new();
    stream.take(REQUEST_BYTES_MAX).read_to_end(&mut request).await?;
    Ok(serde_json::from_slice(&request)?)
}

/// Reports the result of the startup. The sender may have exited.
pub(super) async fn respond(mut stream: UnixStream, response: Response) {
    let _ = stream.write_all(&serde_json::to_vec(&response).unwrap_or_default()).await;
}

/// Sends the addresses that were given as flags, and waits for the result of the broker's startup.
pub(super) fn send(Resolved { config, origins }: &Resolved) -> Response {
    let flag =
        |key: &str, value: &str| matches!(origins.get(key), Some(Origin::Flag(_))).then(|| value.to_owned());
    let request = Advertised {
        kafka: flag("advertise-kafka", &config.advertise_kafka),
        grpc: flag("advertise-grpc", &config.advertise_grpc),
    };
    if request.kafka.is_none() && request.grpc.is_none() {
        return Err("--set-advertised needs --advertise-kafka, --advertise-grpc or both".into());
    }
    let stream = connect(&config.data_dir).map_err(|error| {
        format!(
            "no broker on {} is waiting for its addresses ({error}): start it with CAIRN_WAIT_FOR_ADVERTISED=true, \
             and set them once after each start",
            config.data_dir.display()
        )
    })?;
    exchange(&stream, &request)
        .map_err(|error| format!("the broker did not respond ({error}): see its log"))?
}

fn connect(data_directory: &Path) -> io::Result<net::UnixStream> {
    let address = socket_address(data_directory)?;
    for _ in 0..CONNECT_RETRIES {
        match net::UnixStream::connect_addr(&address) {
            Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => std::thread::sleep(RETRY_DELAY),
            result => return result,
        }
    }
    net::UnixStream::connect_addr(&address)
}

fn exchange(stream: &net::UnixStream, request: &Advertised) -> io::Result<Response> {
    serde_json::to_writer(stream, request)?;
    stream.shutdown(Shutdown::Write)?;
    Ok(serde_json::from_reader(io::BufReader::new(stream))?)
}

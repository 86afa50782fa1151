//! Locates the broker's executable, and starts one broker.

use super::{ports::Ports, process::Process};
use crate::support::failure::Failure;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use tokio::process::Command;

const NAME: &str = "cairn-broker";

/// The path of the broker executable.
#[derive(Clone, Debug)]
pub(crate) struct Program(pub(crate) PathBuf);

impl Program {
    /// Looks for the executable next to this program, then on the `PATH`.
    pub(crate) fn find() -> Result<Self, Failure> {
        let sibling = std::env::current_exe().ok().map(|path| path.with_file_name(NAME));
        let path = std::env::var_os("PATH").unwrap_or_default();
        let on_path = std::env::split_paths(&path).map(|directory| directory.join(NAME));
        let found = sibling.into_iter().chain(on_path).find(|program| program.is_file());
        found.map(Self).ok_or_else(|| {
            Failure::failed(format!("cannot find {NAME} next to this program or on the PATH"))
                .advise("build it with: cargo build --release -p cairn-broker")
        })
    }
}

/// A supervised broker.
#[derive(Debug)]
pub(crate) struct Broker {
    pub(crate) number: u16,
    /// The broker's data directory.
    pub(crate) directory: PathBuf,
    pub(crate) process: Process,
    addresses: Value,
}

impl Broker {
    /// Starts the broker with its own subdirectory of `data`. Its log file is next to that subdirectory.
    pub(crate) fn start(
        program: &Program,
        ports: &Ports,
        number: u16,
        data: &Path,
        extra_flags: &[&str],
    ) -> Result<Self, Failure> {
        let flags = [
            ("--broker-id", number.to_string()),
            ("--quorum", ports.quorum()),
            ("--listen-grpc", ports.grpc(number)),
            ("--listen-kafka", ports.kafka(number)),
            ("--listen-internal", ports.internal(number)),
            ("--advertise-internal", ports.advertised_internal(number)),
            ("--listen-http", ports.http(number)),
        ];
        let directory = data.join(format!("broker-{number}"));
        let mut command = Command::new(&program.0);
        command.args(["--stop-with-stdin", "--data-dir"]).arg(&directory).args(extra_flags);
        command.args(flags.iter().flat_map(|(name, value)| [*name, value.as_str()]));
        let addresses = json!({
            "broker_id": number,
            "grpc_address": ports.grpc(number),
            "kafka_address": ports.kafka(number),
            "http_address": ports.http(number),
        });
        let log = data.join(format!("broker-{number}.log"));
        let process = Process::start(format!("broker {number}"), command, log)?;
        Ok(Self { number, directory, process, addresses })
    }

    /// The broker's ID, addresses and process ID as JSON.
    pub(crate) fn json(&mut self) -> Value {
        let mut value = self.addresses.clone();
        if let Some(fields) = value.as_object_mut() {
            fields.insert("pid".into(), self.process.id().into());
        }
        value
    }
}

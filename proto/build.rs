//! Compiles the protobuf services with protox, so that no `protoc` is needed on any machine.

use prost::Message as _;
use std::{env, error::Error, fs, path::PathBuf};

/// `cairn doctor --bundle` writes these messages, and those of [`DIAGNOSTIC_FILES`], as JSON.
const STATUS_MESSAGES: [&str; 11] = [
    "StatusResponse",
    "BrokerStatus",
    "DirectoryStatus",
    "Quorum",
    "Voter",
    "QuorumLoss",
    "DegradedPartition",
    "StoreReport",
    "MetadataBackupReport",
    "LocalRetention",
    "BackupCondition",
];
const DIAGNOSTIC_FILES: [&str; 2] = ["cairn/v1/diagnostics.proto", "cairn/v1/disks.proto"];

#[expect(clippy::disallowed_methods, reason = "a build script has no Disk")]
fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo:rerun-if-changed=protobuf");
    let entries = fs::read_dir("protobuf/cairn/v1")?.chain(fs::read_dir("protobuf/cairn/v2")?);
    let mut files = entries.map(|entry| entry.map(|entry| entry.path())).collect::<Result<Vec<_>, _>>()?;
    files.sort();
    let descriptors = protox::compile(files, ["protobuf"])?;
    let out = PathBuf::from(env::var("OUT_DIR")?).join("cairn_descriptors.bin");
    fs::write(out, descriptors.encode_to_vec())?;
    let diagnostics = descriptors.file.iter().filter(|file| DIAGNOSTIC_FILES.contains(&file.name()));
    let serializable = diagnostics.flat_map(|file| &file.message_type).map(|message| message.name());
    let mut builder = tonic_prost_build::configure()
        .build_server(cfg!(feature = "server"))
        .bytes(".")
        .skip_debug([".cairn.v1.SetPasswordRequest"]);
    for name in serializable.chain(STATUS_MESSAGES) {
        builder = builder.message_attribute(format!(".cairn.v1.{name}"), "#[derive(serde::Serialize)]");
    }
    // The Rust client exports these.
    for name in ["ErrorCode", "StoreCondition", "PendingAdoption", "TierMode"] {
        builder = builder.enum_attribute(format!(".cairn.v1.{name}"), "#[non_exhaustive]");
    }
    builder.compile_fds(descriptors)?;
    if cfg!(feature = "server") {
        // Clients cannot call this service, so it is not among the descriptors.
        let internal = protox::compile(["cairn/internal/v1/peer.proto"], ["protobuf"])?;
        tonic_prost_build::configure().bytes(".").compile_fds(internal)?;
    }
    Ok(())
}

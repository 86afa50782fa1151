//! `cairn seal keygen`: creates a signing key.

use crate::support::{failure::Failure, output::Output};
use cairn_seal::SigningKey;
use serde_json::json;
use std::{
    fs::{self, File},
    io::{self, Write as _},
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
};

/// Arguments of `seal keygen`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Name of the key, such as a domain that you own. It begins the origin of every checkpoint
    name: String,
    /// File to create for the secret key. It must not exist
    #[arg(long, value_name = "FILE")]
    key: PathBuf,
}

pub(super) fn run(args: &Args, output: Output) -> Result<(), Failure> {
    let key = SigningKey::generate(&args.name).map_err(|error| Failure::usage(error.to_string()))?;
    let public_key = key.public_key().to_string();
    let file = args.key.display().to_string();
    let text = key.to_secret_text() + "\n";
    create_private(&args.key, &text).map_err(|error| match error.kind() {
        io::ErrorKind::AlreadyExists => {
            Failure::failed(format!("{file} exists, and may hold a key that is in use"))
                .advise("choose another file with --key")
        }
        _ => Failure::failed(format!("cannot create {file}: {error}")),
    })?;
    output.print(&json!({ "public_key": public_key, "key_file": file }), || format!("{public_key}\n"))?;
    output.print_note(&format!(
        "Keep {file} away from the brokers and their administrators. Give the public key to auditors."
    ));
    Ok(())
}

/// Durably creates a file that only its owner can read. Leaves no partial file after an error.
#[expect(clippy::disallowed_methods, reason = "the user's file is not broker data")]
fn create_private(path: &Path, text: &str) -> io::Result<()> {
    let path = std::path::absolute(path)?;
    let mut file = File::options().write(true).create_new(true).mode(0o600).open(&path)?;
    let written = file.write_all(text.as_bytes()).and_then(|()| file.sync_all());
    let written = written.and_then(|()| File::open(path.parent().unwrap_or(&path))?.sync_all());
    written.inspect_err(|_| drop(fs::remove_file(&path)))
}

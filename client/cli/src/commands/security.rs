//! `cairn security`: writes the certificates, the first user and the client settings of a new cluster, and renews the certificates.

mod files;
mod renew;
mod renewal;

use crate::support::{failure::Failure, output::Output, values::now_ms};
use cairn_client::AclMode;
use cairn_values::text::shell_word;
use clap::Subcommand;
pub(crate) use files::{ADMIN, Plan};
use serde_json::json;
use std::{
    fs::{self, DirBuilder, File},
    io::{self, Write as _},
    os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _},
    path::{Path, PathBuf},
};

/// Subcommands of `security`.
#[derive(Debug, Subcommand)]
pub(crate) enum SecurityCommand {
    /// Write certificates, an administrator and client settings: one folder for each broker, and one for clients
    Init {
        /// A new or empty directory
        directory: PathBuf,
        /// Comma-separated names or addresses at which clients reach the brokers, one for each broker; join several of one broker with +; a further name may be *.DOMAIN
        #[arg(long, required = true, value_delimiter = ',', value_name = "HOST", value_parser = hosts)]
        hosts: Vec<Vec<String>>,
        /// Write one folder for all brokers, whose certificate has every name
        #[arg(long)]
        shared: bool,
        /// The cluster's first ACL mode: enforce, or audit for a cluster that already has clients
        #[arg(long, value_name = "MODE", default_value = "enforce")]
        acl_mode: AclMode,
        /// Also issue a client certificate for the principal User:CN=NAME; may be repeated
        #[arg(long, value_name = "NAME", value_parser = client_name)]
        client: Vec<String>,
    },
    /// Renew the certificates that `init` wrote, for 820 days; keys stay the same, so old and new files work together
    Renew {
        /// The directory that `init` wrote, with its folder authorities/
        directory: PathBuf,
        /// Also extend both authorities to ten years; every client then needs the new clients/ca.pem before its old copy expires
        #[arg(long)]
        authorities: bool,
    },
}

fn hosts(text: &str) -> Result<Vec<String>, String> {
    let check = |host: &str| {
        let host = host.trim().trim_matches(['[', ']']);
        let name = host.strip_prefix("*.").map_or_else(|| host.to_owned(), |domain| format!("any.{domain}"));
        let is_valid = cairn_security::rustls::pki_types::ServerName::try_from(name).is_ok();
        is_valid
            .then(|| host.to_owned())
            .ok_or_else(|| "expected a host name or an IP address, without a port".to_owned())
    };
    if text.trim().starts_with('*') {
        return Err("clients connect to the first name, so put a wildcard after it: NAME+*.DOMAIN".into());
    }
    text.split('+').map(check).collect()
}

fn client_name(text: &str) -> Result<String, String> {
    let name = crate::commands::profile::name(text)?;
    if name.eq_ignore_ascii_case("ca") {
        Err("ca.pem is the authority's certificate; choose another name".into())
    } else {
        Ok(name)
    }
}

/// Runs the subcommand.
pub(crate) fn run(command: &SecurityCommand, output: Output) -> Result<(), Failure> {
    match command {
        SecurityCommand::Init { directory, hosts, shared, acl_mode, client } => {
            init(directory, hosts, *shared, *acl_mode, client, output)
        }
        SecurityCommand::Renew { directory, authorities } => renew::run(directory, *authorities, output),
    }
}

fn init(
    directory: &Path,
    hosts: &[Vec<String>],
    shared: bool,
    acl_mode: AclMode,
    clients: &[String],
    output: Output,
) -> Result<(), Failure> {
    let addresses = |port| {
        hosts.iter().filter_map(|names| names.first()).map(|host| files::address(host, port)).collect()
    };
    let plan = Plan {
        hosts: if shared { vec![hosts.concat()] } else { hosts.to_vec() },
        kafka: addresses(9092),
        grpc: addresses(9095),
        acl_mode,
        clients: clients.to_vec(),
    };
    let directory = write(directory, &plan)?;
    let root = directory.display();
    let count = plan.hosts.len();
    let copy = if shared {
        "broker-1/     copy to every broker".to_owned()
    } else {
        format!("broker-N/     copy to broker N (1 to {count})")
    };
    let brokers: Vec<_> = (1..=count).map(|number| format!("{root}/broker-{number}")).collect();
    let profiles = shell_word(format_args!("{root}/clients/profiles.toml"));
    output.print(&json!({ "brokers": brokers, "clients": format!("{root}/clients"), "user": ADMIN }), || {
        format!(
            "wrote {root}\n  \
             {copy}, and start it with --security-dir FOLDER\n  \
             clients/      ca.pem for every client; the other files have the password of the superuser '{ADMIN}'\n  \
             authorities/  the keys that `cairn security renew` needs; keep them, but off the brokers\n\
             next, once the brokers run:\n  export CAIRN_PROFILES_FILE={profiles}\n  cairn cluster status\n"
        )
    })
}

/// Writes the files of `plan`, which only their owner can read. Returns the absolute path of `directory`.
pub(crate) fn write(directory: &Path, plan: &Plan) -> Result<PathBuf, Failure> {
    let failed =
        |error: io::Error| Failure::failed(format!("cannot write to {}: {error}", directory.display()));
    let absolute = std::path::absolute(directory).map_err(failed)?;
    let root = absolute.to_str().filter(|root| !root.contains(char::is_control));
    let root =
        root.ok_or_else(|| Failure::usage("the directory's path must be UTF-8 without control characters"))?;
    let files = files::generate(plan, root.trim_end_matches('/'), now_ms().unsigned_abs() / 1000);
    let files = files.map_err(|error| Failure::failed(format!("cannot issue the certificates: {error}")))?;
    if !is_unused(&absolute).map_err(failed)? {
        let failure =
            Failure::failed(format!("{} is not empty, and its keys may be in use", directory.display()));
        return Err(
            failure.advise("choose a new directory, or renew its certificates with `cairn security renew`")
        );
    }
    files
        .iter()
        .try_for_each(|(name, contents)| write_private(&absolute.join(name), contents))
        .map_err(failed)?;
    Ok(absolute)
}

#[expect(clippy::disallowed_methods, reason = "the user's directory is not broker data")]
fn is_unused(directory: &Path) -> io::Result<bool> {
    Ok(!directory.try_exists()? || fs::read_dir(directory)?.next().is_none())
}

fn write_private(path: &Path, contents: &str) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path.parent().unwrap_or(path))?;
    File::options().write(true).create_new(true).mode(0o600).open(path)?.write_all(contents.as_bytes())
}

//! `cairn seal`: signs and verifies Merkle trees over a topic's partitions.

mod check;
mod keygen;
mod prove;
mod run;
mod trust;
mod verify;

use crate::{
    commands::profile,
    support::{
        exit::Exit,
        failure::Failure,
        global_args::{CommonOptions, GlobalArgs},
        interrupt::Interrupt,
        output::Output,
        session::Session,
        table::printable,
        warnings,
    },
};
use cairn_seal::SealError;
use tokio::task::JoinSet;

/// Printed at the end of `cairn seal --help`.
pub(crate) const EXAMPLES: &str = "\
Examples:
  cairn seal keygen example.com --key seal.key                   prints the public key
  cairn seal run audit --key seal.key --dir evidence
  cairn seal verify audit --dir evidence --public-key KEY
  cairn seal prove audit/0@4242 --dir evidence > r.tlog-proof
  cairn seal check r.tlog-proof --public-key KEY                 needs no cluster
";

/// The subcommands of `seal`.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum SealCommand {
    /// Create a signing key, and print its public key
    Keygen(keygen::Args),
    /// Seal a topic's records as they arrive
    Run(run::Args),
    /// Compare a topic's records with the sealed ones
    Verify(verify::Args),
    /// Print the proof that one record is sealed
    Prove(prove::Args),
    /// Check a proof without a cluster, and print its record
    Check(check::Args),
}

/// Runs a subcommand. Those that read a topic connect on their own.
pub(crate) async fn run(
    command: &SealCommand,
    options: &mut CommonOptions,
    output: Output,
) -> Result<(), Failure> {
    match command {
        SealCommand::Keygen(args) => keygen::run(args, output),
        SealCommand::Run(args) => Box::pin(run::run(args, connection(options)?, output)).await,
        SealCommand::Check(args) => check::run(args, output),
        SealCommand::Verify(args) => {
            let (session, _listener) = Box::pin(connect(options)).await?;
            session.unless_interrupted(Box::pin(verify::run(args, &session))).await
        }
        SealCommand::Prove(args) => {
            let (session, _listener) = Box::pin(connect(options)).await?;
            session.unless_interrupted(Box::pin(prove::run(args, &session))).await
        }
    }
}

/// Returns a session, and the task that listens for its Ctrl-C.
async fn connect(options: &mut CommonOptions) -> Result<(Session, JoinSet<()>), Failure> {
    let global = connection(options)?;
    let mut tasks = JoinSet::new();
    warnings::show(Output::new(global.output));
    Ok((Session::connect(global, Interrupt::listen(&mut tasks)).await?, tasks))
}

/// Completes the connection options from the environment and the profile.
fn connection(options: &mut CommonOptions) -> Result<&GlobalArgs, Failure> {
    options.global.credentials.fill_from_environment()?;
    profile::apply(options)?;
    options.global.load_credentials()?;
    Ok(&options.global)
}

impl From<SealError> for Failure {
    fn from(error: SealError) -> Self {
        let failure = Self::failed(printable(&error.to_string()));
        match error {
            SealError::Admin(error) => error.into(),
            SealError::Consume(error) => error.into(),
            SealError::Cluster(_) => Self { exit: Exit::Unreachable, ..failure },
            _ => failure,
        }
    }
}

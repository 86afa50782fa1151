//! Resolves the options of a link's two clusters, and connects to them. Each cluster gets only its own credentials.

use super::args::SourceArgs;
use crate::{
    commands::profile,
    support::{
        credentials::CredentialArgs,
        exit::Exit,
        failure::Failure,
        global_args::{CommonOptions, GlobalArgs},
        session, values,
    },
};
use cairn_client::Client;
use cairn_kafka_client::{Config, ConfigError, Overrides};
use cairn_link::Origin;

enum Source {
    Kafka(cairn_kafka_client::Client),
    Cairn(Box<GlobalArgs>),
}

pub(super) struct Clusters {
    pub(super) target: GlobalArgs,
    /// `None` if the options name none.
    source: Option<Source>,
}

impl Clusters {
    /// Reads the profiles and the credentials. `source` is `None` for a command that uses only the target.
    pub(super) fn resolve(line: &mut CommonOptions, source: Option<&SourceArgs>) -> Result<Self, Failure> {
        let source = source.map(|args| resolve_source(&line.global, args)).transpose()?.flatten();
        line.global.credentials.fill_from_environment()?;
        profile::apply(line)?;
        let uses_variable = |global: &GlobalArgs| {
            global.credentials.username.is_some() && global.credentials.password_file.is_none()
        };
        if matches!(&source, Some(Source::Cairn(global)) if uses_variable(global) && uses_variable(&line.global))
        {
            return Err(Failure::usage("CAIRN_PASSWORD would be sent to both clusters")
                .advise("unset it, and give each profile a --password-file"));
        }
        line.global.load_credentials()?;
        Ok(Self { target: line.global.clone(), source })
    }

    pub(super) async fn connect_source(&self) -> Result<Origin, Failure> {
        match &self.source {
            Some(Source::Kafka(client)) => Ok(Origin::kafka(client.clone())),
            Some(Source::Cairn(global)) => {
                let client = Box::pin(session::connect(global)).await.map_err(unreachable_source)?;
                Ok(Origin::cairn(client, global.credentials.username.clone()))
            }
            None => Err(Failure::usage("the command needs the link's source")
                .advise("add --source-kafka FILE or set CAIRN_SOURCE_KAFKA; for Cairn, add --source-profile NAME or --source HOST:PORT")),
        }
    }

    pub(super) async fn connect_target(&self) -> Result<Client, Failure> {
        Box::pin(session::connect(&self.target)).await.map_err(|failure| on_side("target", failure))
    }
}

fn on_side(side: &str, failure: Failure) -> Failure {
    Failure { message: format!("{side}: {}", failure.message), ..failure }
}

/// Replaces the advice about the global options, which select the target.
fn unreachable_source(failure: Failure) -> Failure {
    let failure = on_side("source", failure);
    if failure.exit != Exit::Unreachable {
        return failure;
    }
    failure.advise(
        "for Cairn, give --source a gRPC address, on port 9095 by default, and put TLS options in --source-profile; for Kafka, \
         use --source-kafka FILE, with the address either in its bootstrap.servers or in --source",
    )
}

/// A file with addresses describes another cluster than `--source`, which must not get its credentials.
fn kafka_config(args: &SourceArgs) -> Result<Option<Config>, ConfigError> {
    let Some(path) = &args.source_kafka else { return Ok(None) };
    let token_command = args.token_command.clone();
    if args.source.is_empty() {
        return Config::load(path, &Overrides { bootstrap: None, token_command }).map(Some);
    }
    Config::load_without_addresses(path, &Overrides { bootstrap: Some(args.source.join(",")), token_command })
}

/// `given` has the options of the command line. Only its timeouts apply to the source.
fn resolve_source(given: &GlobalArgs, args: &SourceArgs) -> Result<Option<Source>, Failure> {
    if args.source_profile.is_none() {
        if let Some(config) = kafka_config(args)? {
            return Ok(Some(Source::Kafka(cairn_kafka_client::Client::new(config))));
        }
        if args.source.is_empty() {
            return Ok(None);
        }
    }
    if args.token_command.is_some() {
        return Err(Failure::usage("--token-command applies only to --source-kafka")
            .advise("give the source's profile a --token-file"));
    }
    let global = GlobalArgs { broker: Vec::new(), credentials: CredentialArgs::default(), ..given.clone() };
    // An empty name selects no profile, instead of the current one.
    let profile = Some(args.source_profile.clone().unwrap_or_default());
    let mut line = CommonOptions { global, profile, broker_source: None };
    profile::apply(&mut line)?;
    let mut global = line.global;
    if !args.source.is_empty() {
        let addresses = args.source.iter().map(|text| values::address(text).map_err(Failure::usage));
        global.broker = addresses.collect::<Result<_, _>>()?;
    }
    if global.broker.is_empty() {
        return Err(Failure::usage("the source's profile has no broker").advise("add --source HOST:PORT"));
    }
    global.load_credentials().map_err(|failure| on_side("source", failure))?;
    Ok(Some(Source::Cairn(Box::new(global))))
}

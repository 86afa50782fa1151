//! `cairn function deploy`: creates a function, or replaces it with a new version.

use super::{
    code::{CodeArgs, Loaded},
    target::PoolArg,
};
use crate::support::{failure::Failure, position, session::Session, values};
use cairn_function::{Deployed, Deployment, Effect};
use cairn_pool::{OnError, Spec};
use cairn_values::Position;
use clap::Args;
use serde_json::json;
use std::collections::BTreeSet;

/// Arguments of `function deploy`.
#[derive(Debug, Args)]
pub(crate) struct DeployArgs {
    /// Function name
    pub(crate) name: String,
    /// Input topic; a new version cannot change it
    #[arg(long, value_name = "TOPIC")]
    pub(crate) from: String,
    /// Output topics, separated by commas
    #[arg(long, value_name = "TOPIC", value_delimiter = ',', required = true)]
    pub(crate) to: Vec<String>,
    /// Where a new function starts in each partition: beginning, end, an offset, -N for the last N offsets, an age such as 2h,
    /// or a time. A new version continues at the committed offsets [default: the offsets of the function's group; without
    /// those, the option is required if the input has records]
    #[arg(long, value_name = "POSITION", allow_hyphen_values = true, value_parser = position::parse)]
    pub(crate) start: Option<Position>,
    /// What happens to a record that fails: dead-letter, skip or stop [default: dead-letter]
    #[arg(long, value_name = "ACTION", value_parser = parse_on_error)]
    pub(crate) on_error: Option<OnError>,
    /// Topic for failed records, which is created if it is missing [default: NAME-dead-letters]
    #[arg(long, value_name = "TOPIC")]
    pub(crate) dead_letter_topic: Option<String>,
    /// After this many failed records in a row, keep the position and retry; 0 for no limit [default: 100]
    #[arg(long, value_name = "N")]
    pub(crate) max_consecutive_failures: Option<u32>,
    #[command(flatten)]
    pub(crate) pool: PoolArg,
    #[command(flatten)]
    pub(crate) code: CodeArgs,
}

/// Parses the value of `--on-error`.
pub(crate) fn parse_on_error(text: &str) -> Result<OnError, String> {
    let found = OnError::ALL.into_iter().find(|action| action.name().eq_ignore_ascii_case(text.trim()));
    found.ok_or_else(|| "expected dead-letter, skip or stop".to_owned())
}

impl DeployArgs {
    /// Returns the valid deployment that the options describe.
    pub(crate) fn deployment(&self, loaded: Loaded) -> Result<Deployment, Failure> {
        let outputs = self.to.iter().map(|topic| topic.trim().to_owned()).collect();
        let default = Spec::new(&self.name, self.from.clone(), outputs, loaded.code);
        let spec = Spec {
            env: loaded.env,
            limits: loaded.limits,
            on_error: self.on_error.unwrap_or(default.on_error),
            dead_letter_topic: self.dead_letter_topic.clone().unwrap_or(default.dead_letter_topic),
            max_consecutive_failures: self
                .max_consecutive_failures
                .unwrap_or(default.max_consecutive_failures),
            ..default
        };
        let pool = self.pool.pool.clone();
        let name = self.name.clone();
        let keeps_numbers = self.code.numbers.is_none();
        let keeps_unions = self.code.unions.is_none();
        let deployment = Deployment {
            pool,
            name,
            spec,
            keeps_numbers,
            keeps_unions,
            module: loaded.module,
            start: self.start,
        };
        deployment.validate().map_err(|invalid| Failure::usage(invalid.to_string()))?;
        Ok(deployment)
    }
}

/// Explains where a new function starts, if the user may expect another position.
pub(crate) fn position_note(deployment: &Deployment, deployed: &Deployed) -> Option<String> {
    let group = cairn_pool::group(&deployment.pool, &deployment.name);
    let position = match (deployed.kept_offsets, deployed.has_restored_input) {
        (true, true) => format!(
            "continues at the offsets of group {group}; if those come from a restore, outputs near them may be repeated"
        ),
        (true, false) => format!("continues at the offsets that group {group} already had"),
        (false, _) => return None,
    };
    Some(format!(
        "function '{}' {position}; to move it, pause it and run: cairn group reset-offsets {group} --all-topics --to POSITION",
        deployment.name
    ))
}

/// Explains the form of a jq function's numbers, if the user has not chosen it and may expect the other one.
pub(crate) fn numbers_note(deployment: &Deployment, deployed: &Deployed) -> Option<String> {
    match deployed.numbers_as_strings.filter(|_| deployment.keeps_numbers)? {
        true => Some(strings_note(&deployment.name)),
        // The group outlived its definition, as after a restore, so the earlier form is unknown.
        false => deployed.kept_offsets.then(|| {
            format!(
                "function '{}' reads Protobuf's 64-bit integers and Avro's decimals as numbers; if its code expects strings, or the \
                 precedence that // and % had in release 0.1.1, set the option numbers to strings",
                deployment.name
            )
        }),
    }
}

/// Explains the form of a changed jq function's unions, if the user has not chosen it and may expect the other one.
pub(crate) fn unions_note(deployment: &Deployment, deployed: &Deployed) -> Option<String> {
    let is_implicit = deployment.keeps_unions && deployed.effect != Effect::Unchanged;
    let name = &deployment.name;
    match deployed.wraps_unions.filter(|_| is_implicit)? {
        true => Some(format!(
            "function '{name}' reads an Avro union of several types as an object, which jq sorts above every number; set the \
             option unions to bare to change that, or to wrapped to keep it"
        )),
        false => deployed.kept_offsets.then(|| {
            format!(
                "function '{name}' reads the bare values of Avro unions; if its code expects the objects of release 0.3.0, set \
                 the option unions to wrapped"
            )
        }),
    }
}

/// Returns the note for a function that keeps reading numbers as strings.
pub(crate) fn strings_note(name: &str) -> String {
    format!(
        "function '{name}' reads Protobuf's 64-bit integers and Avro's decimals as strings, which jq sorts above every number; \
         set the option numbers to typed to change that, or to strings to keep it; typed also gives // and % jq's precedence, \
         so first add the parentheses in .a = (.b // 1) and .a * (.b % 10)"
    )
}

pub(super) async fn run(args: &DeployArgs, session: &Session) -> Result<(), Failure> {
    let deployment = args.deployment(args.code.load()?)?;
    let deployed = Box::pin(deployment.deploy(&session.client, values::now_ms())).await?;
    let name = &args.name;
    let pool = &args.pool;
    let workers = pool.count_workers_after(&deployed, session).await;
    let mut notes = BTreeSet::from_iter(pool.no_worker_note(workers));
    notes.extend(position_note(&deployment, &deployed));
    notes.extend(numbers_note(&deployment, &deployed));
    notes.extend(unions_note(&deployment, &deployed));
    let Deployed { effect, version, paused, created_topics, kept_offsets, .. } = deployed;
    if paused {
        notes.insert(format!("the function is paused; resume it with: {}", pool.command("resume", name)));
    }
    if args.start.is_some() && effect != Effect::Created {
        notes.insert(format!(
            "--start has no effect on an existing function; to move it, pause it and run: cairn group reset-offsets {} --all-topics --to POSITION",
            cairn_pool::group(&pool.pool, name)
        ));
    }
    let value = json!({
        "function": name,
        "pool": pool.pool,
        "version": version,
        "result": effect,
        "workers": workers,
        "created_topics": created_topics,
        "kept_offsets": kept_offsets,
    });
    session.output.print_with_notes(value, &notes, || {
        let topics: Vec<_> =
            created_topics.iter().map(|topic| format!("created topic '{topic}'\n")).collect();
        let route = format!("{} -> {}", args.from, deployment.spec.outputs.join(", "));
        topics.concat()
            + &match effect {
                Effect::Created => format!("deployed function '{name}': {route}\n"),
                Effect::Updated => format!("deployed version {version} of function '{name}': {route}\n"),
                Effect::Unchanged => format!("function '{name}' is unchanged at version {version}\n"),
            }
    })
}

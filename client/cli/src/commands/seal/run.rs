//! `cairn seal run`: connects to the cluster, runs a sealer, and prints its events.

use crate::support::{
    credentials::read_token,
    event_line::print,
    exit::Exit,
    failure::Failure,
    global_args::GlobalArgs,
    interrupt::Interrupt,
    output::Output,
    session,
    table::counted,
    values::{self, DurationArg},
    warnings,
};
use cairn_client::Client;
use cairn_seal::{Event, SealError, Sealer, SealerOptions, SigningKey, Witness};
use serde_json::json;
use std::{path::PathBuf, time::Duration};
use tokio::{
    signal::unix::{SignalKind, signal},
    sync::watch,
    task::JoinSet,
    time::sleep,
};

const CONNECT_INTERVAL: Duration = Duration::from_secs(1);
/// With a longer interval, the doctor would report a healthy sealer as lagging.
const INTERVAL_MAX: Duration = Duration::from_secs(20);

/// Arguments of `seal run`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Topic to seal
    topic: String,
    /// File with the secret key from `cairn seal keygen`
    #[arg(long, value_name = "FILE")]
    key: PathBuf,
    /// Directory for the evidence. Several topics can share one
    #[arg(long, value_name = "DIRECTORY")]
    dir: PathBuf,
    /// Have this witness cosign the checkpoints. Repeat for several
    #[arg(long, value_name = "URL=KEY")]
    witness: Vec<Witness>,
    /// Time between two checkpoints of a busy partition, at most 20s
    #[arg(long, value_name = "DURATION", default_value = "1s", value_parser = interval)]
    interval: Duration,
    /// Seal the records that the topic has now, then exit
    #[arg(long)]
    until_end: bool,
}

fn interval(text: &str) -> Result<Duration, String> {
    text.parse::<DurationArg>()?;
    values::duration(text, Duration::from_secs(1), Duration::from_millis(1)..=INTERVAL_MAX)
}

/// Seals until SIGINT or SIGTERM, or until the end with `--until-end`.
pub(super) async fn run(args: &Args, global: &GlobalArgs, output: Output) -> Result<(), Failure> {
    let key = read_token(&args.key)?.parse::<SigningKey>();
    let key = key.map_err(|error| Failure::usage(format!("{}: {error}", args.key.display())))?;
    let mut terminate = signal(SignalKind::terminate())
        .map_err(|error| Failure::failed(format!("cannot install a signal handler: {error}")))?;
    warnings::show(output);
    let mut tasks = JoinSet::new();
    let interrupt = Interrupt::listen(&mut tasks);
    let (request_stop, mut stop) = watch::channel(false);
    tasks.spawn(async move {
        tokio::select! {
            () = interrupt.pressed() => {}
            _ = terminate.recv() => {}
        }
        request_stop.send_replace(true);
    });
    let topic = args.topic.clone();
    let dir = args.dir.clone();
    let witnesses = args.witness.clone();
    let options =
        SealerOptions { topic, dir, key, witnesses, interval: args.interval, until_end: args.until_end };
    let sealer = Sealer::open(options, move |event| print_event(output, &event))?;
    let client = tokio::select! {
        client = Box::pin(connect(global, !args.until_end, output)) => Some(client?),
        _ = stop.wait_for(|stop| *stop) => None,
    };
    let records = match client {
        Some(client) => Box::pin(sealer.run(&client, stop.clone())).await.map_err(failure)?,
        None => 0,
    };
    let summary = format!("stopped after sealing {}", counted(records, "record"));
    print(output, json!({ "event": "stopped", "records": records }), false, &summary);
    // A script must not take an interrupted run for a complete one.
    if args.until_end && *stop.borrow() { Err(Failure::interrupted()) } else { Ok(()) }
}

fn failure(error: SealError) -> Failure {
    match error {
        SealError::Corrupt { .. } => Failure::from(error).advise(
            "restore the directory from a backup, or keep it for auditors and seal into an empty one",
        ),
        _ => error.into(),
    }
}

fn print_event(output: Output, event: &Event) {
    print(output, json!(event), event.is_warning(), &event.to_string());
}

/// With `waits`, an unreachable cluster is not an error.
async fn connect(global: &GlobalArgs, waits: bool, output: Output) -> Result<Client, Failure> {
    let mut last_reason = String::new();
    loop {
        match Box::pin(session::connect(global)).await {
            Err(failure) if waits && failure.exit == Exit::Unreachable => {
                if failure.message != last_reason {
                    last_reason = failure.message;
                    print_event(
                        output,
                        &Event::Problem { subject: "connecting".into(), reason: last_reason.clone() },
                    );
                }
                sleep(CONNECT_INTERVAL).await;
            }
            connected => return connected,
        }
    }
}

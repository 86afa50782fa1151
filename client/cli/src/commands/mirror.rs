//! `cairn mirror`: connects to two clusters, runs `cairn_mirror`, and prints its events.

mod args;
mod connection;
mod events;
mod metrics;
mod status;

pub(crate) use args::{EXAMPLES, MirrorArgs, allow_topic_named_status};

use crate::support::{
    event_line::print,
    exit::Exit,
    failure::Failure,
    global_args::CommonOptions,
    interrupt::Interrupt,
    metrics_server,
    output::Output,
    table::{bytes, counted, printable},
    warnings,
};
use args::{Clusters, MirrorCommand};
use cairn_mirror::{Mirror, MirrorError, Side, Status};
use connection::connect;
use events::print_event;
use serde_json::json;
use tokio::{
    signal::unix::{SignalKind, signal},
    sync::watch,
    task::JoinSet,
};

/// Runs the mirror or its subcommand.
pub(crate) async fn run(args: MirrorArgs, line: &mut CommonOptions, output: Output) -> Result<(), Failure> {
    match &args.command {
        Some(MirrorCommand::Status(args)) => Box::pin(status::run(args, line, output)).await,
        None => Box::pin(copy(&args, &args.clusters(line)?, output)).await,
    }
}

/// Copies until SIGINT or SIGTERM, or until the end with `--exit-at-end`.
async fn copy(args: &MirrorArgs, clusters: &Clusters, output: Output) -> Result<(), Failure> {
    let options = args.options()?;
    let status = Status::default();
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
    if let Some(address) = args.listen {
        tasks.spawn(metrics_server::listen(address, metrics::routes(status.clone()), output).await?);
    }
    let waits = !options.exit_at_end;
    let source = connect(&clusters.source, Side::Source, waits, output);
    let target = connect(&clusters.target, Side::Target, waits, output);
    let clients = tokio::select! {
        clients = Box::pin(async { tokio::try_join!(source, target) }) => Some(clients?),
        _ = stop.wait_for(|stop| *stop) => None,
    };
    if let Some((source, target)) = clients {
        let report = Box::new(move |event| print_event(output, &event));
        Box::pin(
            Mirror { source, target, options, status: status.clone(), report, stop: stop.clone() }.run(),
        )
        .await?;
    }
    let totals = status.snapshot().totals;
    let summary = format!(
        "stopped after copying {} ({}); losses: {}",
        counted(totals.records, "record"),
        bytes(totals.bytes),
        totals.losses
    );
    print(output, json!({ "event": "stopped", "totals": totals }), false, &summary);
    // A script must not take an interrupted copy for a complete one.
    if !waits && *stop.borrow() { Err(Failure::interrupted()) } else { Ok(()) }
}

impl From<MirrorError> for Failure {
    fn from(error: MirrorError) -> Self {
        let failure = Self::failed(printable(&error.to_string()));
        match error {
            MirrorError::Fenced => failure.detail("fenced", true).advise(
                "run one instance of each mirror, and give different mirrors of one source their own --name",
            ),
            MirrorError::UnknownTopic(topic) => {
                let advice = match topic.as_str() {
                    "status" => "to show a mirror's status, omit --source or replace it with --lag-from",
                    _ => "create it, or select topics that may not exist yet with --regex",
                };
                Self { exit: Exit::NotFound, ..failure }.detail("topic", topic).advise(advice)
            }
            MirrorError::Unavailable(_) => Self { exit: Exit::Unreachable, ..failure },
            MirrorError::OtherSource { .. } => Self { exit: Exit::NotFound, ..failure }
                .advise("point --lag-from or --lag-from-profile at the mirror's source"),
            MirrorError::SameCluster => {
                failure.advise("check both addresses, or rename the copies with --prefix")
            }
            MirrorError::NameInUse { .. } => failure
                .advise("correct the options, or choose another --name, which copies all records again"),
            MirrorError::SourceNotAdopted { .. } => failure.advise(
                "if the restored cluster replaces the original, run `cairn tier adopt` there; give a rehearsal its own --name and --prefix",
            ),
            MirrorError::PositionUnknown { .. } => failure.advise(
                "add --accept-repeats to continue from that position, or delete the topic on the target to get a new copy",
            ),
            MirrorError::SkippedAfterRestore { .. } => failure.advise(
                "delete the topic on the target to get a complete copy in order, or add --accept-repeats to copy again from the first of those offsets",
            ),
            MirrorError::Loss(loss) => failure
                .detail("loss", json!(loss))
                .advise("to accept this and continue, run the mirror without --stop-on-loss"),
            _ => {
                failure.advise("correct the cause and start the mirror again; it continues where it stopped")
            }
        }
    }
}

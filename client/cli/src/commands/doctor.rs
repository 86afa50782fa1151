//! `cairn doctor`: reports the root causes of problems in the cluster. `collect` queries every broker into a snapshot,
//! `cairn_doctor` derives the findings from it without I/O, and `render` prints them.

mod acls;
mod backups;
mod bundle;
mod collect;
mod errors;
mod fix;
mod links;
mod listeners;
mod pools;
mod probes;
mod registry;
mod render;

pub(crate) use cairn_doctor::{Coverage, Finding, FindingId, Severity, diagnose, summarize};
pub(crate) use collect::collect;
pub(crate) use render::{effect_text, headline};

use crate::support::{
    exit::Exit,
    failure::Failure,
    global_args::GlobalArgs,
    interrupt::Interrupt,
    output::{self, Output, OutputFormat},
};
use std::{path::PathBuf, process::ExitCode};

/// Printed at the end of `cairn doctor --help`.
const EXIT_CODES: &str = "\
Exit codes: 0 without a warning, 1 with a warning or worse, 3 if no broker responds.
With --output nagios: 0 OK, 1 WARNING, 2 CRITICAL, 3 UNKNOWN.
`cairn doctor explain ID` explains a finding.";
/// The field of a [`Failure`] that holds the severity of the worst finding.
const SEVERITY_DETAIL: &str = "severity";

/// Arguments of `doctor`.
#[derive(Debug, clap::Args)]
#[command(after_help = EXIT_CODES)]
pub(crate) struct DoctorArgs {
    /// Also write a support archive (.tar.gz) with the findings and each broker's settings, metrics and events; it has no records
    #[arg(long, value_name = "FILE")]
    bundle: Option<PathBuf>,
    /// Leave out findings with these comma-separated ids, such as single-replica
    #[arg(long, value_name = "ID", value_delimiter = ',', value_parser = FindingId::parse)]
    ignore: Vec<FindingId>,
    /// List every finding, instead of at most ten of each kind
    #[arg(long)]
    all: bool,
    /// After confirmation, run the remedies that cannot lose data, and then report the remaining findings
    #[arg(long)]
    fix: bool,
    /// With --fix: do not ask for confirmation
    #[arg(short, long, requires = "fix")]
    yes: bool,
    #[command(subcommand)]
    command: Option<DoctorCommand>,
}

#[derive(Debug, clap::Subcommand)]
enum DoctorCommand {
    /// Print the runbook's entry for a finding or an alert; needs no broker
    Explain {
        /// Id of the entry, such as disk-full
        id: String,
    },
}

/// Runs the command.
pub(crate) async fn run(args: &DoctorArgs, global: &GlobalArgs, interrupt: Interrupt) -> Result<(), Failure> {
    if global.output == OutputFormat::Nagios && (args.fix || args.command.is_some()) {
        return Err(Failure::usage("--fix and explain do not support --output nagios"));
    }
    if let Some(DoctorCommand::Explain { id }) = &args.command {
        if args.fix || args.bundle.is_some() {
            return Err(Failure::usage("explain cannot be used with --fix or --bundle"));
        }
        return explain(id, Output::new(global.output));
    }
    let fix_and_examine = async {
        let mut fixed = None;
        if args.fix {
            let snapshot = Box::pin(collect(global, Coverage::AllPairs)).await;
            let mut findings = diagnose(&snapshot);
            findings.retain(|finding| !args.ignore.contains(&finding.id));
            fixed =
                Some(Box::pin(fix::run(&snapshot, &findings, args.yes, global, interrupt.clone())).await?);
        }
        examine(args, global, fixed).await
    };
    tokio::select! {
        done = Box::pin(fix_and_examine) => done,
        () = interrupt.pressed() => Err(Failure::interrupted()),
    }
}

fn explain(id: &str, output: Output) -> Result<(), Failure> {
    let unknown = |advice| Failure::usage(format!("the runbook has no entry '{id}'")).advise(advice);
    let text = cairn_doctor::explain(id).map_err(unknown)?.join("\n\n");
    output.print(&serde_json::json!({ "id": id, "text": text }), || format!("{id}\n\n{text}\n"))
}

/// Reports the findings. `fixed` has the commands that `--fix` has run.
async fn examine(args: &DoctorArgs, global: &GlobalArgs, fixed: Option<Vec<String>>) -> Result<(), Failure> {
    let snapshot = collect::collect_with(global, Coverage::AllPairs, args.bundle.is_some()).await;
    // A broker that rejects the doctor's login is not an outage.
    if let Some(rejection) =
        snapshot.errors.values().find(|error| error.is_rejected_login).filter(|_| snapshot.view.is_none())
    {
        return Err(
            Failure::failed(&rejection.message).advise("log in as a principal that may describe the cluster")
        );
    }
    let mut findings = diagnose(&snapshot);
    let output = Output::new(global.output);
    if let Some(path) = &args.bundle {
        let events = bundle::recent_events(global, snapshot.time_ms).await;
        bundle::write(path, &snapshot, events)?;
        output.print_note(&format!("wrote {}", path.display()));
    }
    findings.retain(|finding| !args.ignore.contains(&finding.id));
    if !args.all {
        findings = summarize(&findings);
    }
    let mut report = render::json(&snapshot, &findings);
    if let Some((fields, fixed)) = report.as_object_mut().zip(fixed) {
        fields.insert("fixed".into(), fixed.into());
    }
    // During an outage, the request could delay the report by its whole timeout.
    let has_outage = snapshot.effect().is_some_and(|effect| effect.summary.is_some());
    let losses = if has_outage || global.output == OutputFormat::Nagios {
        Vec::new()
    } else {
        Box::pin(registry::losses(&snapshot, &global.security, collect::request_timeout(global))).await
    };
    if let Some(fields) = report.as_object_mut().filter(|_| !losses.is_empty()) {
        fields.insert("registry_losses".into(), losses.clone().into());
    }
    match global.output {
        OutputFormat::Nagios => output::print_bytes(render::nagios(&snapshot, &findings).as_bytes())?,
        _ => output.print(&report, || render::text(&snapshot, &findings) + &registry::note(&losses))?,
    }
    let (Some(severity), Some(first)) = (cairn_doctor::worst(&findings), findings.first()) else {
        return Ok(());
    };
    let failure = Failure::failed(headline(first)).detail(SEVERITY_DETAIL, severity.name());
    Err(match first.id {
        FindingId::ClusterUnreachable => Failure {
            exit: Exit::Unreachable,
            advice: crate::support::session::unreachable_advice(global).await,
            ..failure
        },
        _ if snapshot.is_empty() => Failure { exit: Exit::Unreachable, ..failure },
        _ => failure,
    })
}

/// Returns the exit code of a Nagios plugin. A failure other than a finding is printed as the status line, because Nagios
/// reads only standard output.
pub(crate) fn nagios_exit(result: Result<(), Failure>) -> ExitCode {
    let Err(failure) = result else { return ExitCode::SUCCESS };
    ExitCode::from(match failure.details.get(SEVERITY_DETAIL) {
        Some(severity) if severity == Severity::Warning.name() => 1,
        Some(_) => 2,
        None => {
            let message = render::nagios_safe(failure.message.lines().next().unwrap_or_default());
            // The exit code reports the failure even if this write fails.
            let _ = output::print_bytes(format!("CAIRN UNKNOWN - {message}\n").as_bytes());
            3
        }
    })
}

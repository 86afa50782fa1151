//! `cairn function redrive`: runs a function's current version on its dead letters, and reports the outcomes.

use super::target::Named;
use crate::support::{
    deleted_letters,
    failure::Failure,
    progress::Progress,
    prompt,
    session::Session,
    table::{counted, printable},
    values::now_ms,
};
use cairn_client::{TransactionError, dead_letter::TrustedCopies};
use cairn_function::{
    PoolError, Redrive, RedriveFailure, RedriveOptions, RedriveSummary, RedriveTrust, SupersededRecord,
};
use cairn_pool::{definitions_topic, group, redrive_id};
use serde::Serialize;
use serde_json::Value;

/// Arguments of `function redrive`.
#[derive(Debug, clap::Args)]
pub(crate) struct RedriveArgs {
    #[command(flatten)]
    function: Named,
    /// Run the code on the dead letters, and write nothing
    #[arg(long)]
    dry_run: bool,
    /// Also retry the dead letters of earlier redrives; this repeats their outputs
    #[arg(long)]
    all: bool,
    /// Of the dead letters that a mirror copied, retry those since this time, such as 3d or "2026-12-25 10:00" (UTC), and give up the older ones
    #[arg(long, value_name = "TIME", allow_hyphen_values = true, value_parser = parse_time)]
    mirrored_since: Option<i64>,
    /// Use a dead letter's copy if its original has expired; with =all, use every copy without a comparison, as after a mirror or a restore has changed the offsets
    #[arg(long, value_name = "expired|all", num_args = 0..=1, require_equals = true, default_missing_value = "expired")]
    trust_copies: Option<TrustedCopies>,
    /// Run the function with your permissions, even on topics that its pool's workers and deployers may not use
    #[arg(long)]
    trust_definition: bool,
}

fn parse_time(text: &str) -> Result<i64, cairn_values::ValueError> {
    cairn_values::strict_timestamp_ms(text, now_ms())
}

#[derive(Serialize)]
struct Report<'a> {
    function: &'a str,
    pool: &'a str,
    dry_run: bool,
    deleted: Value,
    #[serde(flatten)]
    summary: &'a RedriveSummary,
}

pub(super) async fn run(args: &RedriveArgs, session: &Session) -> Result<(), Failure> {
    let Named { name, pool } = &args.function;
    let options = RedriveOptions {
        pool: pool.pool.clone(),
        name: name.clone(),
        dry_run: args.dry_run,
        all: args.all,
        mirrored_since_ms: args.mirrored_since,
        trust: RedriveTrust {
            definition: args.trust_definition,
            copies: args.trust_copies.unwrap_or_default(),
        },
    };
    let mut opened = Box::pin(Redrive::open(&session.client, &options)).await;
    if let Err(error @ PoolError::MissingRedrivePosition { .. }) = &opened
        && prompt::is_interactive()
        && prompt::confirm(repeat_question(error)).await
    {
        let all = RedriveOptions { all: true, ..options.clone() };
        opened = Box::pin(Redrive::open(&session.client, &all)).await;
    }
    let mut redrive = opened.map_err(|error| explain(error, &options))?;
    let RedriveSummary { dead_letter_topic, deleted, .. } = redrive.summary();
    for range in deleted {
        deleted_letters::warn(session.output, dead_letter_topic, range);
    }
    let deleted = deleted_letters::to_json(deleted);
    let progress = Progress::steps();
    progress.message("offsets of the dead-letter topic");
    let on_progress = |summary: &RedriveSummary| {
        progress.set(summary.offsets_passed, summary.offsets_total);
        let retried = counted(summary.redriven + summary.failed + summary.missing, "dead letter");
        let percent = summary.offsets_passed * 100 / summary.offsets_total.max(1);
        session.output.print_progress(&format!("{percent} %: retried {retried}"));
    };
    let result = Box::pin(redrive.run(&on_progress)).await;
    drop(progress);
    let summary = redrive.summary();
    result.map_err(|error| {
        explain(error, &options).detail("redriven", summary.redriven).detail("deleted", deleted.clone())
    })?;
    let report = Report { function: name, pool: &pool.pool, dry_run: args.dry_run, deleted, summary };
    session.output.print(&report, || text(summary, args.dry_run))?;
    let remaining = summary.failed + summary.missing;
    if remaining == 0 || args.dry_run {
        return Ok(());
    }
    let advice = format!(
        "they are at the end of the dead-letter topic again; after a fix, retry them with: {}",
        pool.command("redrive", name)
    );
    Err(Failure::failed(format!("{} could not be processed", counted(remaining, "dead letter")))
        .advise(advice))
}

fn repeat_question(error: &PoolError) -> String {
    format!("{}\nRetry all dead letters, and so repeat those outputs? [y/N] ", printable(&error.to_string()))
}

fn text(summary: &RedriveSummary, is_dry_run: bool) -> String {
    let RedriveSummary { dead_letter_topic, version, redriven, outputs, failed, missing, .. } = summary;
    let mut text = format!(
        "version {version} {} {} from '{dead_letter_topic}' into {}\n",
        if is_dry_run { "would process" } else { "processed" },
        counted(*redriven, "dead letter"),
        counted(*outputs, "output")
    );
    if summary.superseded > 0 {
        text += &format!(
            "{} {} that a later record with the same key has superseded\n",
            if is_dry_run { "would drop" } else { "dropped" },
            counted(summary.superseded, "output")
        );
    }
    for SupersededRecord { partition, offset } in &summary.superseded_records {
        text += &format!("partition {partition}, offset {offset}: superseded\n");
    }
    if failed + missing > 0 {
        text += &format!("{failed} failed again, and {missing} cannot be retried\n");
    }
    if summary.skipped > 0 {
        text += &format!(
            "skipped {} from before --mirrored-since\n",
            counted(summary.skipped, "mirrored dead letter")
        );
    }
    for RedriveFailure { partition, offset, reason } in &summary.failures {
        text += &format!("partition {partition}, offset {offset}: {}\n", printable(reason));
    }
    text
}

/// Replaces the texts that are meant for a change of the pool.
fn explain(error: PoolError, options: &RedriveOptions) -> Failure {
    const CONTINUE: &str = "run the command again; it continues after the last commit, and repeats no output";
    let is_denial = error.is_denial();
    let failure = match error {
        PoolError::Transaction(TransactionError::Fenced { may_have_committed: false, .. }) => {
            Failure::failed("another redrive of the function has started, or a transaction has timed out")
                .advise(CONTINUE)
        }
        error @ PoolError::Transaction(TransactionError::Aborted { .. }) => {
            Failure::from(error).advise(CONTINUE)
        }
        error => Failure::from(error),
    };
    if !is_denial {
        return failure;
    }
    failure.advise(format!(
        "a redrive needs read on the topic {} and on the groups that start with {}+,\n\
         read and write on the dead-letter topic, write on the outputs and on the transactional id {},\n\
         describe-configs on the outputs, and read on the compacted ones and on the input; grant them with: cairn acl allow",
        definitions_topic(&options.pool),
        group(&options.pool, &options.name),
        redrive_id(&options.pool, &options.name)
    ))
}

//! `cairn queue redrive`: makes dead jobs available again in their own queue.

use super::{
    dead_jobs::{Outcome, SelectionArgs, calls, confirm},
    inspect::explain,
    letters,
};
use crate::support::{exit::Exit, failure::Failure, session::Session, table::counted, values::DurationArg};
use cairn_client::{DeadJobSelection, ErrorCode, GroupError, QueueDescription};
use cairn_values::text::{operand, operand_with, shell_word};

/// Arguments of `queue redrive`.
#[derive(Debug, clap::Args)]
pub(crate) struct RedriveArgs {
    #[command(flatten)]
    jobs: SelectionArgs,
    /// Count the jobs without redriving them
    #[arg(long)]
    dry_run: bool,
    /// Redrive the jobs that only the dead-letter topic names, because they died before feature level 6, in a linked cluster, or when the queue's list was full
    // The queue would afterwards ignore the letters before a selected offset.
    #[arg(long, conflicts_with = "offset")]
    from_letters: bool,
    /// With --from-letters: permanently skip the letters that are older than this, such as 3d
    #[arg(long, value_name = "DURATION", requires = "from_letters")]
    max_age: Option<DurationArg>,
    /// With --from-letters: do not ask for a confirmation
    #[arg(short, long, requires = "from_letters")]
    yes: bool,
}

pub(super) async fn run(args: &RedriveArgs, session: &Session) -> Result<(), Failure> {
    let name = &args.jobs.name;
    let admin = session.client.admin();
    let queue = admin.describe_queue(name).await.map_err(|error| not_a_queue(name, error))?;
    if args.from_letters {
        return Box::pin(redrive_letters(args, &queue, session)).await;
    }
    let mut outcome = Outcome::default();
    outcome.add(admin.redrive_dead_jobs(name, &args.jobs.selection().dry_run(args.dry_run)).await?);
    let value = outcome.json(name, "redriven", args.dry_run);
    session.output.print(&value, || outcome.text(verb(args), "dead job"))?;
    if queue.dead_letter_topic.is_some() && queue.partitions.iter().any(|state| !state.letters_closed) {
        session.output.print_note(&format!(
            "older jobs may have only their dead letters; count those with: cairn queue redrive {}",
            operand_with(name, "--from-letters --dry-run")
        ));
    }
    outcome.require_success()
}

fn verb(args: &RedriveArgs) -> &'static str {
    if args.dry_run { "would redrive" } else { "redrove" }
}

async fn redrive_letters(
    args: &RedriveArgs,
    queue: &QueueDescription,
    session: &Session,
) -> Result<(), Failure> {
    let name = &args.jobs.name;
    let topic = queue
        .dead_letter_topic
        .as_deref()
        .ok_or_else(|| Failure::new(Exit::NotFound, format!("queue '{name}' has no dead-letter topic")))?;
    let max_age = args.max_age.map(|age| age.0);
    let found = Box::pin(letters::read(&session.client, queue, topic, &args.jobs, max_age)).await?;
    let selections = calls(&found.offsets, |topic, partition, part| {
        DeadJobSelection::from_letters(topic, partition, part)
    });
    let asks = !args.yes && !args.dry_run;
    let mut outcome = send(name, &selections, args.dry_run || asks, session).await?;
    if asks && outcome.total() > 0 {
        session.output.print_note("warning: a letter does not show whether its job has run since");
        confirm(&found.offsets, "run again up to", "job", session).await?;
        outcome = send(name, &selections, false, session).await?;
    }
    let mut lost = Outcome::default();
    if !args.dry_run && !outcome.has_failed() {
        lost = send(name, &closings(queue, &args.jobs, &found), false, session).await?;
    }
    let mut value = outcome.json(name, "redriven", args.dry_run);
    if let Some(object) = value.as_object_mut() {
        object.insert("dead_letter_topic".into(), topic.into());
        object.insert("skipped".into(), found.skipped_json());
        object.insert("lost".into(), lost.total().into());
    }
    session.output.print(&value, || outcome.text(verb(args), "job") + &found.skipped_text())?;
    outcome.require_success()?;
    lost.require_success()?;
    require_nothing_left(found.skipped_count(), lost.total())
}

/// Returns the calls that make the queue ignore the handled letters, also those that only `NAME.redrive` marks as handled.
/// `queue` was described before the letters were read.
fn closings(
    queue: &QueueDescription,
    jobs: &SelectionArgs,
    found: &letters::Letters,
) -> Vec<DeadJobSelection> {
    let mut selections = Vec::new();
    for state in &queue.partitions {
        if let Some(version) = state.letters_version
            && !state.letters_closed
            && jobs.selects_partition(&state.topic, state.partition)
            && !found.unread.contains(&(state.topic.clone(), state.partition))
        {
            selections.push(DeadJobSelection::close_letters(&state.topic, state.partition, version));
        }
    }
    selections
}

fn require_nothing_left(skipped: u64, lost: u64) -> Result<(), Failure> {
    let mut problems = Vec::new();
    if skipped > 0 {
        problems.push(format!("skipped {} for the listed reasons", counted(skipped, "letter")));
    }
    if lost > 0 {
        problems.push(format!("counted {} without a usable letter as lost", counted(lost, "dead job")));
    }
    if problems.is_empty() {
        return Ok(());
    }
    Err(Failure::failed(format!("the redrive is incomplete: it {}", problems.join(", and ")))
        .advise("read the remaining letters or records with `cairn consume`"))
}

/// Stops at the first failure, because the queue ignores the offsets before the highest that it has reopened.
async fn send(
    queue: &str,
    selections: &[DeadJobSelection],
    is_dry_run: bool,
    session: &Session,
) -> Result<Outcome, Failure> {
    let mut outcome = Outcome::default();
    for selection in selections {
        outcome.add(
            session.client.admin().redrive_dead_jobs(queue, &selection.clone().dry_run(is_dry_run)).await?,
        );
        if outcome.has_failed() {
            break;
        }
    }
    Ok(outcome)
}

/// Points to the function's command if `group` has the name of a function's group.
fn not_a_queue(group: &str, error: GroupError) -> Failure {
    let exit = match error {
        GroupError::Rejected { code: ErrorCode::GroupOfOtherKind, .. } => Exit::Failed,
        GroupError::Unknown { .. } => Exit::NotFound,
        _ => return error.into(),
    };
    let Some(name) = group.strip_prefix(&cairn_pool::group(cairn_pool::DEFAULT_POOL, "")) else {
        return explain(group, error);
    };
    let operands = match name.split_once(':') {
        Some((pool, function)) => operand_with(function, &format!("--pool {}", shell_word(pool))),
        None => operand(name),
    };
    Failure::new(exit, format!("'{group}' names the group of a function, not a queue"))
        .advise(format!("retry the function's dead letters with: cairn function redrive {operands}"))
        .detail("group", group)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn consumer_group_gets_no_advice_to_delete_it() {
        let error = || GroupError::Rejected { code: ErrorCode::GroupOfOtherKind, reason: "delete it".into() };
        let text = |group| not_a_queue(group, error()).text();
        assert!(text("cairn-function-price").ends_with("cairn function redrive price\n"));
        let in_pool = text("cairn-function-eu:price");
        assert!(in_pool.contains("cairn function redrive ") && in_pool.contains("--pool eu"), "{in_pool}");
        for group in ["cairn-function-price", "billing"] {
            assert!(!text(group).contains("delete"), "{group}");
        }
    }
}

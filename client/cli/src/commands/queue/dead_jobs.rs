//! `cairn queue dead-jobs` and `cairn queue discard`, and what they share with `cairn queue redrive`.

use super::inspect::explain;
use crate::support::{
    failure::Failure,
    prompt,
    session::Session,
    table::{Align, Table, counted, printable},
};
use cairn_client::{DeadJob, DeadJobSelection, DeadJobsResult};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// The most jobs in a page of the broker's list, and the most offsets in one call.
pub(super) const JOBS_PER_CALL: u16 = 10_000;
/// A question names this many offsets of each partition.
const OFFSETS_SHOWN_MAX: usize = 10;

/// Ascending offsets by topic and partition.
pub(super) type Offsets = BTreeMap<(String, u32), Vec<i64>>;

/// Selects dead jobs of a queue.
#[derive(Debug, clap::Args)]
pub(crate) struct SelectionArgs {
    /// Group name of the queue
    pub(super) name: String,
    /// Only the jobs in this topic [default: all]
    #[arg(short, long, value_parser = clap::builder::NonEmptyStringValueParser::new())]
    topic: Option<String>,
    /// Only the jobs in this partition of the topic [default: all]
    #[arg(short, long, value_name = "P", requires = "topic")]
    partition: Option<u32>,
    /// Only the job at this offset of the partition; may be repeated
    #[arg(long, requires = "partition", value_delimiter = ',')]
    offset: Vec<i64>,
}

/// Arguments of `queue dead-jobs`.
#[derive(Debug, clap::Args)]
pub(crate) struct ListArgs {
    #[command(flatten)]
    jobs: SelectionArgs,
    /// List at most this many jobs
    #[arg(short = 'n', long, value_name = "N", default_value_t = 1000)]
    count: usize,
}

/// Arguments of `queue discard`.
#[derive(Debug, clap::Args)]
pub(crate) struct DiscardArgs {
    #[command(flatten)]
    jobs: SelectionArgs,
    /// Count the jobs without discarding them
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for a confirmation
    #[arg(short, long)]
    yes: bool,
}

impl SelectionArgs {
    pub(super) fn selection(&self) -> DeadJobSelection {
        match (&self.topic, self.partition) {
            (None, _) => DeadJobSelection::all(),
            (Some(topic), None) => DeadJobSelection::topic(topic),
            (Some(topic), Some(partition)) if self.offset.is_empty() => {
                DeadJobSelection::partition(topic, partition)
            }
            (Some(topic), Some(partition)) => {
                DeadJobSelection::offsets(topic, partition, self.offset.clone())
            }
        }
    }

    pub(super) fn selects_partition(&self, topic: &str, partition: u32) -> bool {
        self.topic.as_ref().is_none_or(|selected| selected == topic)
            && self.partition.is_none_or(|selected| selected == partition)
    }

    pub(super) fn selects(&self, topic: &str, partition: u32, offset: i64) -> bool {
        self.selects_partition(topic, partition) && (self.offset.is_empty() || self.offset.contains(&offset))
    }

    /// Counts the selected jobs that a full list has left to their dead letters.
    async fn count_unlisted(&self, session: &Session) -> Result<u64, Failure> {
        if !self.offset.is_empty() {
            return Ok(0);
        }
        let queue = session.client.admin().describe_queue(&self.name).await;
        let states = queue.map_err(|error| explain(&self.name, error))?.partitions;
        let selected = states.iter().filter(|state| self.selects_partition(&state.topic, state.partition));
        Ok(selected.map(|state| state.unlisted_jobs).sum())
    }

    /// Passes each selected job to `visit`, until that returns false.
    async fn visit(&self, session: &Session, mut visit: impl FnMut(DeadJob) -> bool) -> Result<(), Failure> {
        let admin = session.client.admin();
        let selection = self.selection();
        let mut from = None;
        loop {
            let page = admin.list_dead_jobs(&self.name, &selection, from, JOBS_PER_CALL.into()).await;
            let page = page.map_err(|error| explain(&self.name, error))?;
            let mut jobs =
                page.jobs.into_iter().filter(|job| self.selects(&job.topic, job.partition, job.offset));
            if !jobs.all(&mut visit) || page.next.is_none() {
                return Ok(());
            }
            from = page.next;
        }
    }
}

pub(super) async fn list(args: &ListArgs, session: &Session) -> Result<(), Failure> {
    let mut jobs = Vec::new();
    let collect = |job| {
        jobs.push(job);
        jobs.len() <= args.count
    };
    args.jobs.visit(session, collect).await?;
    let has_more = jobs.len() > args.count;
    jobs.truncate(args.count);
    let numbers = ["PARTITION", "OFFSET", "DELIVERIES"].map(|name| (name, Align::Right));
    let mut table =
        Table::new(&[&[("TOPIC", Align::Left)][..], &numbers, &[("CAUSE", Align::Left)]].concat());
    let mut rows = Vec::new();
    for DeadJob { topic, partition, offset, delivery_count, rejected, .. } in jobs {
        let cause = if rejected { "rejected" } else { "delivery-limit" };
        rows.push(json!({
            "topic": topic,
            "partition": partition,
            "offset": offset,
            "delivery_count": delivery_count,
            "cause": cause,
        }));
        table.row([
            topic,
            partition.to_string(),
            offset.to_string(),
            delivery_count.to_string(),
            cause.into(),
        ]);
    }
    let unlisted = Box::pin(args.jobs.count_unlisted(session)).await?;
    session.output.print_list(&rows, &table, if unlisted > 0 { "no listed jobs" } else { "no dead jobs" })?;
    if unlisted > 0 {
        session
            .output
            .print_note(&format!("only the dead letters name {}", counted(unlisted, "more dead job")));
    }
    if has_more {
        session.output.print_note("there are more dead jobs; raise --count to list them");
    }
    Ok(())
}

pub(super) async fn discard(args: &DiscardArgs, session: &Session) -> Result<(), Failure> {
    let name = &args.jobs.name;
    let mut selections = vec![args.jobs.selection().dry_run(args.dry_run)];
    let asks = !args.dry_run && !args.yes;
    if asks {
        // Discard only what the question shows: more jobs may die while it waits.
        let mut offsets = Offsets::new();
        let collect = |job: DeadJob| {
            offsets.entry((job.topic, job.partition)).or_default().push(job.offset);
            true
        };
        args.jobs.visit(session, collect).await?;
        confirm(&offsets, "permanently discard", "dead job", session).await?;
        selections =
            calls(&offsets, |topic, partition, part| DeadJobSelection::offsets(topic, partition, part));
    }
    let mut outcome = Outcome::default();
    for selection in &selections {
        let results = session.client.admin().discard_dead_jobs(name, selection).await;
        outcome.add(results.map_err(|error| explain(name, error))?);
    }
    let verb = if args.dry_run { "would discard" } else { "discarded" };
    let value = outcome.json(name, "discarded", args.dry_run);
    session.output.print(&value, || outcome.text(verb, "dead job"))?;
    outcome.require_success()?;
    let unlisted = if asks { Box::pin(args.jobs.count_unlisted(session)).await? } else { 0 };
    if unlisted > 0 {
        return Err(Failure::failed(format!(
            "left {} that only the dead letters name",
            counted(unlisted, "dead job")
        ))
        .advise("add --yes to discard them too"));
    }
    Ok(())
}

/// Divides the offsets into the selections of single calls, in ascending order.
pub(super) fn calls(
    offsets: &Offsets,
    select: impl Fn(&str, u32, Vec<i64>) -> DeadJobSelection,
) -> Vec<DeadJobSelection> {
    let mut selections = Vec::new();
    for ((topic, partition), all) in offsets {
        selections
            .extend(all.chunks(JOBS_PER_CALL.into()).map(|part| select(topic, *partition, part.to_vec())));
    }
    selections
}

/// Shows the jobs, and succeeds if there are none or the user confirms the `action`.
pub(super) async fn confirm(
    offsets: &Offsets,
    action: &str,
    noun: &str,
    session: &Session,
) -> Result<(), Failure> {
    let total: usize = offsets.values().map(Vec::len).sum();
    if total == 0 {
        return Ok(());
    }
    let jobs = counted(total as u64, noun);
    let lines: String =
        offsets.iter().map(|((topic, partition), all)| line(topic, *partition, all)).collect();
    let question = format!("{lines}This will {action} {jobs}. Continue? [y/N] ");
    if prompt::is_interactive() && !session.output.is_json() && prompt::confirm(question).await {
        return Ok(());
    }
    Err(Failure::failed(format!("the command would {action} {jobs}; nothing was changed"))
        .advise(format!("{lines}add --yes to confirm"))
        .detail("jobs", total))
}

fn line(topic: &str, partition: u32, offsets: &[i64]) -> String {
    let shown: Vec<String> = offsets.iter().take(OFFSETS_SHOWN_MAX).map(ToString::to_string).collect();
    let more = offsets.len() - shown.len();
    let rest = if more > 0 { format!(" and {more} more") } else { String::new() };
    format!("{}/{partition}: at {}{rest}\n", printable(topic), shown.join(", "))
}

/// What the calls of a redrive or a discard have done.
#[derive(Debug, Default)]
pub(super) struct Outcome {
    jobs: BTreeMap<(String, u32), u64>,
    errors: BTreeMap<(String, u32), String>,
}

impl Outcome {
    pub(super) fn add(&mut self, results: Vec<DeadJobsResult>) {
        for DeadJobsResult { topic, partition, jobs, error, .. } in results {
            self.errors.extend(error.map(|error| ((topic.clone(), partition), error)));
            *self.jobs.entry((topic, partition)).or_default() += jobs;
        }
    }

    pub(super) fn total(&self) -> u64 {
        self.jobs.values().sum()
    }

    pub(super) fn has_failed(&self) -> bool {
        !self.errors.is_empty()
    }

    /// `field` names the total.
    pub(super) fn json(&self, queue: &str, field: &str, is_dry_run: bool) -> Value {
        let partitions = self.jobs.iter().map(|(key, jobs)| {
            json!({ "topic": key.0, "partition": key.1, "jobs": jobs, "error": self.errors.get(key) })
        });
        json!({ "group": queue, field: self.total(), "partitions": partitions.collect::<Value>(), "dry_run": is_dry_run })
    }

    pub(super) fn text(&self, verb: &str, noun: &str) -> String {
        let lines =
            self.jobs.iter().map(|((topic, partition), jobs)| format!("  {topic}/{partition}: {jobs}\n"));
        format!("{verb} {}\n{}", counted(self.total(), noun), lines.collect::<String>())
    }

    pub(super) fn require_success(&self) -> Result<(), Failure> {
        let Some(((topic, partition), error)) = self.errors.first_key_value() else { return Ok(()) };
        let failed = counted(self.errors.len() as u64, "partition");
        Err(Failure::failed(format!("the command failed in {failed}, first in {topic}/{partition}: {error}"))
            .advise("repeat the command; it ignores the jobs that it has already handled"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_list_is_sent_in_ascending_parts_and_shown_in_brief() {
        let all = Vec::from_iter(0..10_001);
        assert_eq!(line("jobs", 2, &all), "jobs/2: at 0, 1, 2, 3, 4, 5, 6, 7, 8, 9 and 9991 more\n");
        let offsets = Offsets::from([(("jobs".to_owned(), 2), all)]);
        assert_eq!(
            calls(&offsets, |topic, partition, part| DeadJobSelection::offsets(topic, partition, part)),
            [DeadJobSelection::offsets("jobs", 2, 0..10_000), DeadJobSelection::offsets("jobs", 2, [10_000])]
        );
    }
}

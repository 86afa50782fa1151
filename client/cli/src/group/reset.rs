//! `cairn group reset-offsets`: sets a group's committed offsets to an absolute or relative offset, an end of the log, or
//! a time.

use crate::{
    exit::Exit,
    failure::Failure,
    position::{self, Position},
    session::Session,
    table::{self, Align, Table},
    values,
};
use cairn_client::{GroupError, OffsetAt};
use clap::Args;
use serde_json::json;
use std::{collections::BTreeMap, str::FromStr};

/// Arguments of `group reset-offsets`.
#[derive(Debug, Args)]
pub(crate) struct ResetArgs {
    /// Group name; the group must have no active members
    name: String,
    /// Topic whose offsets to reset; may be repeated
    #[arg(short, long, required_unless_present = "all_topics")]
    topic: Vec<String>,
    /// Reset every topic for which the group has a committed offset
    #[arg(long, conflicts_with_all = ["topic", "partition"])]
    all_topics: bool,
    /// Reset only this partition [default: all]
    #[arg(short, long, value_name = "P")]
    partition: Option<u32>,
    /// New position in each partition: beginning (earliest), end (latest), an offset, +N or -N from the committed offset,
    /// an age such as 2h, a date or time such as 2026-01-31T09:30 (UTC unless it has an offset), or @UNIX_MILLISECONDS.
    /// Positions outside the log are clamped to its start or end
    #[arg(long, value_name = "POSITION", allow_hyphen_values = true)]
    to: Target,
    /// Print the new offsets without committing them
    #[arg(long)]
    dry_run: bool,
}

/// The value of `--to`. It is resolved separately for each partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Target {
    Beginning,
    End,
    Offset(i64),
    /// Relative to the committed offset.
    Shift(i64),
    /// Milliseconds since the Unix epoch.
    Time(i64),
}

impl FromStr for Target {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if let Some(count) = text.strip_prefix('+').and_then(|count| count.parse::<u64>().ok()) {
            return Ok(Self::Shift(0_i64.saturating_add_unsigned(count)));
        }
        Ok(match text.parse()? {
            Position::Beginning => Self::Beginning,
            Position::End => Self::End,
            Position::Offset(offset) => Self::Offset(offset),
            Position::Last(count) => Self::Shift(0_i64.saturating_sub_unsigned(count)),
            Position::Time(timestamp_ms) => Self::Time(timestamp_ms),
        })
    }
}

/// Committed offsets by topic and partition.
type Committed = BTreeMap<String, BTreeMap<u32, i64>>;

/// The old and new committed offset of one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct OffsetChange {
    partition: u32,
    from: Option<i64>,
    to: i64,
    /// The requested offset, before it was clamped to the log.
    requested: i64,
}

pub(super) async fn run(args: &ResetArgs, session: &Session) -> Result<(), Failure> {
    let committed = committed(args, session).await?;
    let topics: Vec<&String> =
        if args.all_topics { committed.keys().collect() } else { args.topic.iter().collect() };
    if topics.is_empty() {
        return Err(Failure::new(Exit::NotFound, format!("group '{}' has no committed offsets", args.name))
            .advise("name the topics with --topic, or list groups with: cairn group list"));
    }
    let mut plan = BTreeMap::new();
    for topic in topics {
        plan.insert(topic.as_str(), changes(args, session, topic, committed.get(topic)).await?);
    }
    let entries = || plan.iter().flat_map(|(topic, changes)| changes.iter().map(|entry| (*topic, entry)));
    if let Target::Offset(offset) = args.to
        && entries().all(|(_, entry)| entry.to < offset)
        && let Some(time) = position::as_time(offset, values::now_ms())
    {
        return Err(position::time_as_offset("--to", offset, &time));
    }
    if !args.dry_run {
        let offsets = entries().map(|(topic, entry)| (topic.to_owned(), entry.partition, entry.to));
        session.client.admin().set_group_offsets(&args.name, offsets).await?;
    }
    if session.output.is_json() {
        for (topic, entry) in entries() {
            let value = json!({
                "group": args.name,
                "topic": topic,
                "partition": entry.partition,
                "from": entry.from,
                "to": entry.to,
                "clamped": entry.to != entry.requested,
                "dry_run": args.dry_run,
            });
            session.output.print(&value, String::new)?;
        }
        return Ok(());
    }
    for (topic, changes) in &plan {
        session.output.print(&(), || text(args, topic, changes))?;
    }
    let beyond = entries().filter(|(_, entry)| entry.requested > entry.to).count();
    if beyond > 0 {
        let partitions = table::counted(beyond as u64, "partition");
        session.output.print_note(&format!(
            "warning: the position is beyond the end of {partitions}; there the group skips all existing records"
        ));
    }
    Ok(())
}

/// Returns the group's committed offsets, or none if the group does not exist yet. Fails if the group has members, so
/// that a dry run fails in the same way as a real reset.
async fn committed(args: &ResetArgs, session: &Session) -> Result<Committed, Failure> {
    let mut committed = Committed::new();
    let group = match session.client.admin().describe_group(&args.name).await {
        Ok(group) => group,
        Err(GroupError::Unknown { .. }) => return Ok(committed),
        Err(error) => return Err(error.into()),
    };
    if group.summary.members > 0 {
        return Err(GroupError::NotEmpty { group: args.name.clone() }.into());
    }
    for entry in group.offsets {
        committed.entry(entry.topic).or_default().insert(entry.partition, entry.offset);
    }
    Ok(committed)
}

async fn changes(
    args: &ResetArgs,
    session: &Session,
    topic: &str,
    committed: Option<&BTreeMap<u32, i64>>,
) -> Result<Vec<OffsetChange>, Failure> {
    let count = session.describe(topic, args.partition).await?.summary.partitions;
    let partitions: Vec<u32> = args.partition.map_or_else(|| (0..count).collect(), |only| vec![only]);
    let lookup = async |at| {
        let results = session.client.admin().list_offsets(topic, &partitions, at).await?;
        Ok::<Vec<Option<i64>>, Failure>(results.into_iter().map(|result| result.offset).collect())
    };
    let (starts, ends) = (lookup(OffsetAt::Earliest).await?, lookup(OffsetAt::Latest).await?);
    let found = match args.to {
        Target::Time(timestamp_ms) => lookup(OffsetAt::Timestamp(timestamp_ms)).await?,
        // Stop before an open transaction, so that the group does not receive only its later records.
        Target::End => {
            let stable = session.client.admin().last_stable_offsets(topic, &partitions).await?;
            stable.into_iter().map(|stable| stable.offset).collect()
        }
        _ => vec![None; partitions.len()],
    };
    let mut changes = Vec::with_capacity(partitions.len());
    for (((partition, start), end), found) in partitions.iter().zip(starts).zip(ends).zip(found) {
        let (start, end) = (start.unwrap_or(0), end.unwrap_or(0));
        let from = committed.and_then(|offsets| offsets.get(partition)).copied();
        let requested = match (args.to, from) {
            (Target::Beginning, _) => start,
            (Target::Offset(offset), _) => offset,
            (Target::Shift(count), Some(from)) => from.saturating_add(count),
            (Target::Shift(_), None) => return Err(no_committed_offset(args, topic, *partition)),
            (Target::End | Target::Time(_), _) => found.unwrap_or(end),
        };
        changes.push(OffsetChange {
            partition: *partition,
            from,
            to: requested.clamp(start, end.max(start)),
            requested,
        });
    }
    Ok(changes)
}

fn no_committed_offset(args: &ResetArgs, topic: &str, partition: u32) -> Failure {
    let message =
        format!("group '{}' has no committed offset for partition {partition} of '{}'", args.name, topic);
    Failure::new(Exit::NotFound, message)
        .advise("+N and -N need a committed offset: use beginning, end, an offset or a time instead")
        .detail("partition", partition)
}

fn text(args: &ResetArgs, topic: &str, changes: &[OffsetChange]) -> String {
    let mut table = Table::new(&[("PARTITION", Align::Right), ("FROM", Align::Right), ("TO", Align::Right)]);
    for entry in changes {
        let from = entry.from.map_or_else(|| "-".to_owned(), |offset| offset.to_string());
        table.row([entry.partition.to_string(), from, entry.to.to_string()]);
    }
    let done = if args.dry_run { "would resume" } else { "will resume" };
    format!("group '{}' {done} in topic '{}' at:\n{}", args.name, topic, table.render())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_form_parses() {
        assert_eq!("beginning".parse(), Ok(Target::Beginning));
        assert_eq!("end".parse(), Ok(Target::End));
        assert_eq!("42".parse(), Ok(Target::Offset(42)));
        assert_eq!("+3".parse(), Ok(Target::Shift(3)));
        assert_eq!("-3".parse(), Ok(Target::Shift(-3)));
        assert_eq!("@1970-01-01T00:00:01Z".parse(), Ok(Target::Time(1000)));
        assert!(matches!("2h".parse(), Ok(Target::Time(_))));
    }

    #[test]
    fn parse_errors_list_the_valid_forms() {
        for text in ["", "-", "+", "--1", "1.5", "h", "é"] {
            assert!(text.parse::<Target>().unwrap_err().contains("beginning"), "{text}");
        }
        assert!("9999999999999999999".parse::<Target>().unwrap_err().contains("at most"));
        assert!("@yesterday".parse::<Target>().unwrap_err().contains("2026-01-31"));
    }
}

//! `cairn consume --key`: prints the records of one key, which the brokers search for.

use super::{
    args::{ConsumeArgs, Selection},
    buffer::flush,
    group_end::note_open_transaction,
    render::Renderer,
};
use crate::support::{
    failure::Failure, key_search::require_complete, last_records, position, progress::Progress,
    session::Session, values,
};
use cairn_client::{ConsumedRecord, Isolation, KeySearch, OffsetAt, SearchKey};
use cairn_values::{Position, ProbableTime};

/// Searches one topic after another, up to their present ends.
pub(super) async fn run(
    args: &ConsumeArgs,
    key: SearchKey,
    selection: &Selection,
    session: &Session,
) -> Result<(), Failure> {
    let mut printer = Printer { renderer: args.renderer(session), left: args.count.unwrap_or(u64::MAX) };
    // An incomplete search of one topic does not hide the records of the others.
    let mut outcome = Ok(());
    for (topic, partitions) in selection {
        if printer.left == 0 {
            break;
        }
        let mut search = open(args, key.clone(), topic, partitions, session).await?;
        let progress = Progress::records(search.progress().1);
        let mut is_found = false;
        let mut latest = Vec::new();
        while printer.left > 0
            && let Some(records) = search.next().await?
        {
            let (searched, total) = search.progress();
            progress.set(searched, total);
            is_found |= !records.is_empty();
            match args.latest {
                true => latest.extend(records),
                false => printer.print(&records, &progress).await?,
            }
        }
        latest.sort_by_key(|record| (record.timestamp_ms, record.partition));
        let newest = latest.pop();
        printer.print(newest.as_slice(), &progress).await?;
        drop(progress);
        if let Some(newest) = &newest {
            note_latest(newest, &latest, session);
        } else if !is_found && search.undecoded().is_none() {
            let total = search.progress().1;
            session
                .output
                .print_note(&format!("note: no record of '{topic}' has this key; searched {total} offsets"));
        }
        outcome = outcome.and(require_complete(topic, &search));
    }
    outcome
}

/// Prepares the search of one topic between `--from` and `--until`.
async fn open(
    args: &ConsumeArgs,
    key: SearchKey,
    topic: &str,
    partitions: &[u32],
    session: &Session,
) -> Result<KeySearch, Failure> {
    let admin = session.client.admin();
    let until = args.until.unwrap_or(Position::End);
    // Look these up before the search's ends. The other order would take a new record for one that is held back.
    let high_watermarks = match (until, args.isolation()) {
        (Position::End, Isolation::ReadCommitted) => {
            admin.list_offsets(topic, partitions, OffsetAt::Latest).await?
        }
        _ => Vec::new(),
    };
    let mut search = admin.find_key(topic, partitions, key, args.isolation()).await?;
    for ((partition, range), high_watermark) in search.ranges().iter().zip(high_watermarks) {
        if Some(range.end) < high_watermark.offset {
            note_open_transaction(session, topic, *partition, range.end);
        }
    }
    let starts = locate("--from", args.from, args.isolation(), topic, &search, session).await?;
    let ends = locate("--until", until, args.isolation(), topic, &search, session).await?;
    for ((partition, start), end) in partitions.iter().zip(starts).zip(ends) {
        search.narrow(*partition, start..end);
    }
    Ok(if args.latest { search.latest() } else { search })
}

/// Returns the offset of an option's position in each partition of a search.
async fn locate(
    option: &str,
    position: Position,
    isolation: Isolation,
    topic: &str,
    search: &KeySearch,
    session: &Session,
) -> Result<Vec<i64>, Failure> {
    let ends = search.ranges().values().map(|range| range.end);
    Ok(match position {
        Position::Beginning => ends.map(|_| 0).collect(),
        Position::End => ends.collect(),
        Position::Last(count) => {
            let partitions = search.ranges().keys().map(|partition| (topic.into(), *partition));
            last_records::offsets(count, &Vec::from_iter(partitions.zip(ends)), isolation, session).await?
        }
        Position::Offset(offset) => match ProbableTime::detect(offset, ends.clone(), values::now_ms()) {
            Some(probable) => return Err(position::time_as_offset(option, &probable)),
            None => ends.map(|_| offset).collect(),
        },
        Position::Time(time_ms) => {
            let partitions = Vec::from_iter(search.ranges().keys().copied());
            let found =
                session.client.admin().list_offsets(topic, &partitions, OffsetAt::Timestamp(time_ms)).await?;
            found.into_iter().zip(ends).map(|(found, end)| found.offset.unwrap_or(end)).collect()
        }
    })
}

/// Reports what the printed record does not show. `others` are the key's last records in other partitions.
fn note_latest(newest: &ConsumedRecord, others: &[ConsumedRecord], session: &Session) {
    let ConsumedRecord { topic, partition, offset, .. } = newest;
    if newest.value.is_none() {
        session.output.print_note(&format!(
            "note: the key's latest record, at offset {offset} of {topic}/{partition}, is a tombstone"
        ));
    }
    if !others.is_empty() {
        let others =
            Vec::from_iter(others.iter().map(|record| format!("{topic}/{}", record.partition))).join(", ");
        session.output.print_note(&format!(
            "warning: the key also has records in {others}, which this one does not replace; their timestamps are not later"
        ));
    }
}

struct Printer {
    renderer: Renderer,
    /// The records that `--count` still allows.
    left: u64,
}

impl Printer {
    async fn print(&mut self, records: &[ConsumedRecord], progress: &Progress) -> Result<(), Failure> {
        let mut buffer = Vec::new();
        let mut rendered = Ok(());
        for record in records.iter().take(usize::try_from(self.left).unwrap_or(usize::MAX)) {
            rendered = self.renderer.render(record, &mut buffer).await;
            if rendered.is_err() {
                break;
            }
            self.left -= 1;
        }
        if buffer.is_empty() { rendered } else { progress.suspend(|| flush(&mut buffer)).and(rendered) }
    }
}

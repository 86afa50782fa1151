//! `produce --expect-offset`: reads the whole input, and writes it as one batch if the partition ends at that offset.

use super::{
    args::ProduceArgs,
    input::{Framing, Input},
    offsets::OffsetPrinter,
    record::LineParser,
    text::TextFilter,
};
use crate::support::{
    exit::Exit, failure::Failure, lines::Lines, output::Output, session::Session, table, values::DurationArg,
};
use bytes::Bytes;
use cairn_checker::stopwatch::Stopwatch;
use cairn_client::{
    AppendError, ConsumedRecord, Record,
    single_record::{Stored, read_at},
};
use cairn_values::text::shell_word;
use std::fmt::Display;

/// The broker's limit for one request.
const RECORDS_MAX: usize = 10_000;
const APPEND_ID_HEADER: &str = "cairn-append-id";

/// Returns the first record of an earlier attempt, if the command needs it to encode its input with the same schemas again.
pub(super) async fn earlier_attempt(
    args: &ProduceArgs,
    session: &Session,
) -> Result<Option<ConsumedRecord>, Failure> {
    let attempt = args.expect_offset.zip(args.append_id.as_ref());
    let Some((offset, id)) = attempt.filter(|_| args.schemas.names_subject()) else { return Ok(None) };
    let has_id = |record: &ConsumedRecord| {
        record
            .headers
            .last(APPEND_ID_HEADER)
            .and_then(|header| header.value)
            .is_some_and(|stored| stored == id.as_bytes())
    };
    let stored = read_at(&session.client, &args.topic, args.partition.unwrap_or(0), offset).await;
    match stored.map_err(Failure::from) {
        Ok(Stored::Record(record)) if has_id(&record) => Ok(Some(record)),
        Err(failure) if failure.exit == Exit::Unreachable => Err(failure),
        // The writer may lack the permission to read, and `--create` may not have created the topic yet.
        _ => Ok(None),
    }
}

/// Collects the records of the input, with their line numbers.
pub(super) struct Reader {
    parser: LineParser,
    /// `None` with `--raw`.
    text: Option<TextFilter>,
    output: Output,
    records: Vec<(u64, Record)>,
    lines: u64,
    /// What remains of the limit for one batch.
    bytes_left: usize,
}

impl Reader {
    pub(super) fn new(args: &ProduceArgs, parser: LineParser, bytes_max: usize, output: Output) -> Self {
        let text = (!args.raw).then(TextFilter::default);
        Self { parser, text, output, records: Vec::new(), lines: 0, bytes_left: bytes_max }
    }

    /// Stops as soon as the input cannot fit in one batch.
    pub(super) async fn read(
        mut self,
        mut input: Input,
        framing: Framing,
    ) -> Result<Vec<(u64, Record)>, Failure> {
        while let Some(block) = input.next_block().await.map_err(|error| self.failure(error))? {
            let Framing::Lines(line_bytes_max) = framing else {
                self.push(block)?;
                continue;
            };
            let ends_in_newline = block.ends_with(b"\n");
            let mut lines = Lines::new(block, line_bytes_max);
            while let Some(line) = lines.next() {
                let line = line.map_err(|error| self.failure(error))?;
                self.push_line(line, ends_in_newline || !lines.is_finished())?;
            }
        }
        Ok(self.records)
    }

    fn push_line(&mut self, line: Bytes, has_newline: bool) -> Result<(), Failure> {
        let Some(text) = &mut self.text else { return self.push(line) };
        let line = match text.clean(line, has_newline) {
            Ok(line) => line,
            Err(error) => return Err(self.failure(error)),
        };
        if let Some(note) = text.note_on(self.lines + 1) {
            self.output.print_note(note);
        }
        if self.parser.is_blank(&line) || (line.is_empty() && !has_newline) {
            self.lines += 1;
            return Ok(());
        }
        self.push(line)
    }

    fn push(&mut self, line: Bytes) -> Result<(), Failure> {
        for record in self.parser.records(line).map_err(|error| self.failure(error))? {
            self.push_record(record)?;
        }
        self.lines += 1;
        Ok(())
    }

    fn push_record(&mut self, record: Record) -> Result<(), Failure> {
        let bytes_left =
            self.bytes_left.checked_sub(record.payload_bytes()).filter(|_| self.records.len() < RECORDS_MAX);
        self.bytes_left = bytes_left.ok_or_else(|| {
            self.failure(format!(
                "--expect-offset writes one batch, which is limited to {RECORDS_MAX} records and the topic's max.message.bytes"
            ))
        })?;
        self.records.push((self.lines + 1, record));
        Ok(())
    }

    fn failure(&self, error: impl Display) -> Failure {
        Failure::failed(format!("line {}: {error}", self.lines + 1)).advise("nothing was sent")
    }
}

/// Writes the records and reports the outcome.
pub(super) async fn append(
    args: &ProduceArgs,
    session: &Session,
    expected_offset: i64,
    records: Vec<(u64, Record)>,
    started: Stopwatch,
) -> Result<(), Failure> {
    if records.is_empty() {
        return Err(Failure::failed("the input is empty, and --expect-offset needs at least one record"));
    }
    let (lines, records): (Vec<u64>, Vec<Record>) = records.into_iter().unzip();
    let id = args.append_id.clone().unwrap_or_else(|| format!("{:032x}", rand::random::<u128>()));
    let mut append = session.client.append_at(expected_offset, records).id(&id);
    if let Some(DurationArg(timeout)) = args.batching.delivery_timeout {
        append = append.timeout(timeout);
    }
    let delivered = tokio::select! {
        result = append.send() => result.map_err(|error| failure(error, &id))?,
        () = session.interrupt.pressed() => return Err(advise_repeat(Failure::interrupted(), &id)),
    };
    if args.print_offsets {
        let mut printer = OffsetPrinter::new(session.output);
        lines.into_iter().zip(&delivered).for_each(|(line, delivered)| printer.print(line, delivered));
        return printer.failure.map_or(Ok(()), Err);
    }
    let (partition, end_offset) =
        delivered.last().map_or((0, expected_offset), |last| (last.partition, last.offset + 1));
    let count = u64::try_from(delivered.len()).unwrap_or(u64::MAX);
    let seconds = started.elapsed().as_secs_f64();
    let value = serde_json::json!({
        "topic": args.topic,
        "records": count,
        "acknowledged": count,
        "seconds": seconds,
        "partition": partition,
        "end_offset": end_offset,
        "append_id": id,
    });
    session.output.print(&value, || {
        format!(
            "{} acknowledged in {seconds:.2} s; the next offset is {end_offset}\n",
            table::counted(count, "record")
        )
    })
}

fn failure(error: AppendError, id: &str) -> Failure {
    match error {
        AppendError::Conflict { expected_offset, end_offset, is_final, .. } => {
            let advice = if end_offset < expected_offset {
                "check the topic, the partition and the offset".to_owned()
            } else {
                format!(
                    "read the records from offset {expected_offset} on, and then decide whether to write with --expect-offset {end_offset}"
                )
            };
            Failure::new(Exit::Conflict, error.to_string())
                .advise(advice)
                .detail("expected_offset", expected_offset)
                .detail("end_offset", end_offset)
                .detail("is_final", is_final)
        }
        AppendError::Failed(error) => error.into(),
        _ => advise_repeat(Failure::new(Exit::OutcomeUnknown, error.to_string()), id),
    }
}

fn advise_repeat(failure: Failure, id: &str) -> Failure {
    let option = shell_word(format!("--append-id={id}"));
    let advice = format!(
        "the records may have been written; repeat the command with {option}, which writes them at most once"
    );
    failure.advise(advice).detail("append_id", id)
}

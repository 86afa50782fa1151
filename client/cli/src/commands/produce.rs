//! `cairn produce`: sends each input line as a record. The command succeeds only if every line is acknowledged. Otherwise
//! it reports how many lines were acknowledged, failed or have an unknown outcome, and the first lines affected.

mod args;
mod conditional;
mod encode;
mod input;
mod json;
mod offsets;
mod record;
mod tally;
mod text;
mod window;

use crate::support::{
    failure::Failure,
    in_flight::InFlight,
    interrupt::Interrupt,
    lines::{InputError, Lines},
    output::Output,
    producer_args::AcksOption,
    progress::Progress,
    session::Session,
    table,
};
use args::InputFormat;
pub(crate) use args::ProduceArgs;
use bytes::Bytes;
use cairn_checker::stopwatch::Stopwatch;
use cairn_client::{AdminError, Delivery, NewTopic, Producer, Record, TopicDescription};
use input::{Framing, Input};
use offsets::OffsetPrinter;
use record::LineParser;
use std::{ops::ControlFlow, time::Duration};
use tally::{StopReason, Tally};
use text::TextFilter;
use window::Window;

/// The limit on pending deliveries, so that a stream of empty lines cannot exhaust memory.
const PENDING_DELIVERIES_MAX: usize = 256 * 1024;
/// The number of records between checks for acknowledgements.
const RECORDS_PER_ACK_CHECK: u64 = 256;
/// The approximate size of a record's framing in a batch.
const RECORD_FRAMING_BYTES: usize = 10;
/// How long to wait for outstanding acknowledgements after Ctrl-C.
const INTERRUPT_TIMEOUT: Duration = Duration::from_secs(5);

/// The most bytes of JSON input per byte of a record. An escape such as `\u0000` takes 6, and an empty header 11.
const JSON_EXPANSION_MAX: usize = 12;
/// The highest `max.message.bytes` that a topic can have.
const ANY_TOPIC_BYTES_MAX: usize = 56 << 20;

/// Sends the input's lines and reports the outcome.
pub(crate) async fn run(args: &ProduceArgs, session: &Session) -> Result<(), Failure> {
    let started = Stopwatch::start();
    let registry = session.client.schemas();
    let encoders = async {
        let earlier = conditional::earlier_attempt(args, session).await?;
        args.schemas.encoders(&args.topic, &registry, earlier.as_ref()).await
    };
    let encoders = session.unless_interrupted(Box::pin(encoders)).await?;
    let topic = session.unless_interrupted(Box::pin(describe_or_create(args, session))).await?;
    let expands = args.input == InputFormat::Json || encoders.value.is_some();
    // A repeated append may be stored from a time when the topic's limit was higher.
    let batch_bytes_max =
        if args.append_id.is_some() { ANY_TOPIC_BYTES_MAX } else { record_bytes_max(&topic) };
    let bytes_max = batch_bytes_max.saturating_mul(if expands { JSON_EXPANSION_MAX } else { 1 });
    let framing = match args.input {
        InputFormat::Lines | InputFormat::Json => Framing::Lines(bytes_max),
        InputFormat::Whole => Framing::Whole(bytes_max),
    };
    let input = Input::open(args.file.as_deref(), framing)?;
    if let Some(expected_offset) = args.expect_offset {
        let reader =
            conditional::Reader::new(args, args.parser().encoders(encoders), batch_bytes_max, session.output);
        let records = session.unless_interrupted(reader.read(input, framing)).await?;
        return Box::pin(conditional::append(args, session, expected_offset, records, started)).await;
    }
    let mut batching = args.batching;
    if input.is_interactive && batching.linger_ms.is_none() {
        batching.linger_ms = Some(Duration::ZERO);
    }
    let producer = args.sending.producer(&session.client, batching).await?;
    let progress = input.shows_progress.then(|| Progress::bytes(input.size_bytes));
    let header_bytes: usize = args.header.iter().map(|(name, value)| name.len() + value.len() + 2).sum();
    let mut tally = Tally::default();
    tally.offsets = args.print_offsets.then(|| OffsetPrinter::new(session.output));
    let mut run = Run {
        producer,
        parser: args.parser().encoders(encoders),
        text: (!args.raw).then(TextFilter::default),
        output: session.output,
        in_flight: InFlight::new(),
        // Waiting for acknowledgements would hold back the records that a lingering batch waits for.
        window: batching.linger_ms.unwrap_or_default().is_zero().then(Window::default),
        record_overhead_bytes: RECORD_FRAMING_BYTES + header_bytes,
        started,
        tally,
        framing,
        progress,
        has_warned_of_seconds: false,
    };
    let stop = tokio::select! {
        stop = run.send_all(input) => stop,
        () = session.interrupt.pressed() => StopReason::Interrupted,
    };
    let (stop, tally) = run.finish(stop, &session.interrupt).await;
    report(args, &stop, tally, started.elapsed(), session.output)
}

/// Describes the topic, after creating it if `--create` is set and it does not exist.
async fn describe_or_create(args: &ProduceArgs, session: &Session) -> Result<TopicDescription, Failure> {
    let admin = session.client.admin();
    if args.create && matches!(admin.describe_topic(&args.topic).await, Err(AdminError::UnknownTopic { .. }))
    {
        match admin.create_topic(NewTopic::named(&args.topic)).await {
            Ok(_) => session.output.print_note(&format!("note: created topic '{}'", args.topic)),
            Err(AdminError::TopicExists { .. }) => {}
            Err(error) => return Err(error.into()),
        }
    }
    match args.batching.delivery_timeout {
        // The user has chosen how long to retry an unreachable leader.
        Some(_) => session.describe(&args.topic, args.partition).await,
        None => session.describe_reachable(&args.topic, args.partition).await,
    }
}

/// The topic's limit bounds a whole batch, so a larger record can never be sent.
fn record_bytes_max(topic: &TopicDescription) -> usize {
    let configured = topic.configs.iter().find(|config| config.name == "max.message.bytes");
    configured.and_then(|config| config.value.parse().ok()).unwrap_or(16 * 1024 * 1024)
}

struct Run {
    producer: Producer,
    parser: LineParser,
    /// `None` with `--raw`.
    text: Option<TextFilter>,
    output: Output,
    /// Pending deliveries, tagged with their line numbers.
    in_flight: InFlight<u64, Delivery>,
    window: Option<Window>,
    /// What each record adds to its line on the wire.
    record_overhead_bytes: usize,
    started: Stopwatch,
    tally: Tally,
    framing: Framing,
    progress: Option<Progress>,
    has_warned_of_seconds: bool,
}

impl Run {
    /// Sends lines until the input ends or an error occurs.
    async fn send_all(&mut self, mut input: Input) -> StopReason {
        loop {
            let Self { in_flight, tally, .. } = self;
            // With slow or interactive input, report a failure immediately instead of at the next line.
            let next = in_flight.drive_until_break(input.next_block(), |line, outcome| {
                tally.record(line, outcome);
                if tally.is_all_acked() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
            });
            let block = match next.await {
                ControlFlow::Continue(Ok(Some(block))) => block,
                ControlFlow::Continue(Ok(None)) => return StopReason::End,
                ControlFlow::Continue(Err(error)) => return self.input_stop(error),
                ControlFlow::Break(()) => return StopReason::Undelivered,
            };
            let block_bytes = block.len();
            if let Err(stop) = self.send_block(block).await {
                return stop;
            }
            if let Some(progress) = &self.progress {
                progress.advance(u64::try_from(block_bytes).unwrap_or(u64::MAX));
            }
        }
    }

    async fn send_block(&mut self, block: Bytes) -> Result<(), StopReason> {
        let mut wire_bytes = block.len();
        if let Framing::Lines(line_bytes_max) = self.framing {
            let ends_in_newline = block.ends_with(b"\n");
            let mut lines = Lines::new(block, line_bytes_max);
            while let Some(line) = lines.next() {
                let line = line.map_err(|error| self.input_stop(error))?;
                if let Some(line) = self.clean(line, ends_in_newline || !lines.is_finished())? {
                    wire_bytes += self.record_overhead_bytes;
                    self.send(line).await?;
                }
            }
        } else {
            self.send(block).await?;
        }
        self.wait_for_window(wire_bytes).await;
        self.collect_outcomes().await
    }

    /// Applies the text filter to the next line. Returns `None` if the line is skipped.
    fn clean(&mut self, line: Bytes, has_newline: bool) -> Result<Option<Bytes>, StopReason> {
        let Some(text) = &mut self.text else { return Ok(Some(line)) };
        let number = self.tally.lines_sent + 1;
        let line = text.clean(line, has_newline).map_err(|error| StopReason::BadLine { number, error })?;
        if let Some(note) = text.note_on(number) {
            self.output.print_note(note);
        }
        if self.parser.is_blank(&line) || (line.is_empty() && !has_newline) {
            self.tally.lines_sent = number;
            return Ok(None);
        }
        Ok(Some(line))
    }

    /// Passes the next line to the producer.
    async fn send(&mut self, line: Bytes) -> Result<(), StopReason> {
        let number = self.tally.lines_sent + 1;
        let checks = self.tally.records / RECORDS_PER_ACK_CHECK;
        for record in self.parser.records(line).map_err(|error| StopReason::BadLine { number, error })? {
            self.send_record(number, record).await?;
        }
        self.tally.lines_sent = number;
        if self.tally.records / RECORDS_PER_ACK_CHECK > checks {
            self.collect_outcomes().await?;
        }
        Ok(())
    }

    async fn send_record(&mut self, number: u64, record: Record) -> Result<(), StopReason> {
        if !self.has_warned_of_seconds
            && let Some(warning) = record.explicit_timestamp_ms().and_then(cairn_values::seconds_warning)
        {
            self.has_warned_of_seconds = true;
            self.output.print_note(&format!("warning: line {number}: {warning}"));
        }
        let Self { in_flight, tally, producer, .. } = self;
        let sent = in_flight.drive(producer.send(record), |line, outcome| tally.record(line, outcome)).await;
        let delivery = sent.map_err(|error| StopReason::NotSent { number, error })?;
        self.tally.records += 1;
        self.tally.last_record_line = number;
        self.in_flight.push(number, delivery);
        Ok(())
    }

    /// Adds the block that was just sent to the window, and waits until there is room for another or a delivery has failed.
    async fn wait_for_window(&mut self, block_bytes: usize) {
        let Self { window: Some(window), in_flight, tally, started, .. } = self else { return };
        window.sent(tally.records, block_bytes);
        while tally.is_all_acked()
            && let Some(record) = window.record_to_await(started.elapsed())
        {
            let later_records = usize::try_from(tally.records - record).unwrap_or(usize::MAX);
            in_flight.complete_down_to(later_records, |line, outcome| tally.record(line, outcome)).await;
            window.acknowledged(started.elapsed());
        }
    }

    /// Counts the completed deliveries, and waits if too many are pending.
    async fn collect_outcomes(&mut self) -> Result<(), StopReason> {
        let Self { in_flight, tally, .. } = self;
        in_flight.complete_ready(|line, outcome| tally.record(line, outcome)).await;
        in_flight.complete_down_to(PENDING_DELIVERIES_MAX, |line, outcome| tally.record(line, outcome)).await;
        if tally.is_all_acked() { Ok(()) } else { Err(StopReason::Undelivered) }
    }

    fn input_stop(&self, error: InputError) -> StopReason {
        StopReason::Input { number: self.tally.lines_sent + 1, error }
    }

    /// Waits for all pending deliveries, or at most `INTERRUPT_TIMEOUT` after Ctrl-C.
    async fn finish(mut self, mut stop: StopReason, interrupt: &Interrupt) -> (StopReason, Tally) {
        let Self { in_flight, tally, producer, .. } = &mut self;
        let mut on_done = |line, outcome| tally.record(line, outcome);
        if !matches!(stop, StopReason::Interrupted) {
            tokio::select! {
                // The deliveries report each failure.
                _ = in_flight.drive(producer.flush(), &mut on_done) => {}
                () = interrupt.pressed() => stop = StopReason::Interrupted,
            }
        }
        if matches!(stop, StopReason::Interrupted) {
            // Deliveries that are still pending at the timeout resolve as unknown or as never sent.
            let _ = in_flight.drive(producer.close(INTERRUPT_TIMEOUT), &mut on_done).await;
        }
        in_flight.complete_down_to(0, &mut on_done).await;
        (stop, self.tally)
    }
}

fn report(
    args: &ProduceArgs,
    stop: &StopReason,
    tally: Tally,
    elapsed: Duration,
    output: Output,
) -> Result<(), Failure> {
    if let Some(failure) = tally.failure(&args.topic, stop) {
        return Err(failure);
    }
    assert_eq!(tally.acknowledged, tally.records, "every record sent has one outcome");
    if let Some(offsets) = tally.offsets {
        return offsets.failure.map_or(Ok(()), Err);
    }
    let seconds = elapsed.as_secs_f64();
    let acknowledges = args.sending.acks != AcksOption::None;
    let value = serde_json::json!({
        "topic": args.topic,
        "records": tally.records,
        "acknowledged": if acknowledges { tally.acknowledged } else { 0 },
        "seconds": seconds,
    });
    output.print(&value, || {
        let verb = if acknowledges { "acknowledged" } else { "sent, not acknowledged" };
        format!("{} {verb} in {seconds:.2} s\n", table::counted(tally.records, "record"))
    })
}

//! `cairn produce`: sends each input line as a record. The command succeeds only if every line is acknowledged. Otherwise
//! it reports how many lines were acknowledged, failed or have an unknown outcome, and the first lines affected.

mod input;
mod record;
mod tally;
mod window;

use crate::{
    command_line::key_value,
    escape,
    failure::Failure,
    in_flight::InFlight,
    interrupt::Interrupt,
    lines::{InputError, Lines},
    output::Output,
    producer_args::{AcksOption, BatchingArgs, SendingArgs},
    progress::Progress,
    session::Session,
    stopwatch::Stopwatch,
    table,
};
use bytes::Bytes;
use cairn_client::{Delivery, Producer, TopicDescription};
use clap::Args;
use input::Input;
use record::LineParser;
use std::{ops::ControlFlow, path::PathBuf, time::Duration};
use tally::{StopReason, Tally};
use window::Window;

/// The limit on pending deliveries, so that a stream of empty lines cannot exhaust memory.
const PENDING_DELIVERIES_MAX: usize = 256 * 1024;
/// The number of lines between checks for acknowledgements.
const LINES_PER_ACK_CHECK: u64 = 256;
/// The approximate size of a record's framing in a batch.
const RECORD_FRAMING_BYTES: usize = 10;
/// How long to wait for outstanding acknowledgements after Ctrl-C.
const INTERRUPT_TIMEOUT: Duration = Duration::from_secs(5);

/// Arguments of `produce`.
#[derive(Debug, Args)]
pub(crate) struct ProduceArgs {
    /// Topic to write to
    topic: String,
    /// File to read; omit it or use - for standard input
    file: Option<PathBuf>,
    /// Split each line into key and value at the first C; a line without C is an error
    #[arg(long, value_name = "C", value_parser = delimiter)]
    key_delimiter: Option<Bytes>,
    /// Add this header to every record; may be repeated
    #[arg(long, value_name = "K=V", value_parser = key_value)]
    header: Vec<(String, String)>,
    /// Send values equal to TEXT as null (a tombstone, which deletes the key in a compacted topic)
    #[arg(long, value_name = "TEXT")]
    null_value: Option<String>,
    /// Send all records to this partition [default: chosen by key hash, or spread evenly without a key]
    #[arg(long, value_name = "P")]
    partition: Option<u32>,
    #[command(flatten)]
    sending: SendingArgs,
    #[command(flatten)]
    batching: BatchingArgs,
}

fn delimiter(text: &str) -> Result<Bytes, String> {
    match escape::unescape(text) {
        Ok(bytes) if bytes.is_empty() => Err("the delimiter must not be empty".into()),
        Ok(bytes) => Ok(bytes.into()),
        Err(error) => Err(error.to_string()),
    }
}

/// Sends the input's lines and reports the outcome.
pub(crate) async fn run(args: &ProduceArgs, session: &Session) -> Result<(), Failure> {
    let started = Stopwatch::start();
    let topic = session.unless_interrupted(session.describe(&args.topic, args.partition)).await?;
    let line_bytes_max = line_bytes_max(&topic);
    let input = Input::open(args.file.as_deref(), line_bytes_max)?;
    let mut batching = args.batching;
    if input.is_interactive && batching.linger_ms.is_none() {
        batching.linger_ms = Some(0);
    }
    let producer = args.sending.producer(&session.client, batching).await?;
    let progress = input.shows_progress.then(|| Progress::bytes(input.size_bytes));
    let header_bytes: usize = args.header.iter().map(|(name, value)| name.len() + value.len() + 2).sum();
    let mut run = Run {
        producer,
        parser: LineParser::new(&args.topic)
            .key_delimiter(args.key_delimiter.clone())
            .null_value(args.null_value.as_deref())
            .headers(&args.header)
            .partition(args.partition),
        in_flight: InFlight::new(),
        // Waiting for acknowledgements would hold back the records that a lingering batch waits for.
        window: (batching.linger_ms.unwrap_or(0) == 0).then(Window::default),
        record_overhead_bytes: RECORD_FRAMING_BYTES + header_bytes,
        started,
        tally: Tally::default(),
        line_bytes_max,
        progress,
    };
    let stop = tokio::select! {
        stop = run.send_all(input) => stop,
        () = session.interrupt.pressed() => StopReason::Interrupted,
    };
    let (stop, tally) = run.finish(stop, &session.interrupt).await;
    report(args, &stop, &tally, started.elapsed(), session.output)
}

/// The topic's limit bounds a whole batch, so a longer line can never be sent.
fn line_bytes_max(topic: &TopicDescription) -> usize {
    let configured = topic.configs.iter().find(|config| config.name == "max.message.bytes");
    configured.and_then(|config| config.value.parse().ok()).unwrap_or(16 * 1024 * 1024)
}

struct Run {
    producer: Producer,
    parser: LineParser,
    /// Pending deliveries, tagged with their line numbers.
    in_flight: InFlight<u64, Delivery>,
    window: Option<Window>,
    /// What each record adds to its line on the wire.
    record_overhead_bytes: usize,
    started: Stopwatch,
    tally: Tally,
    line_bytes_max: usize,
    progress: Option<Progress>,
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
        for line in Lines::new(block, self.line_bytes_max) {
            wire_bytes += self.record_overhead_bytes;
            let line = line.map_err(|error| self.input_stop(error))?;
            let number = self.tally.lines_sent + 1;
            let record = self.parser.record(line).map_err(|error| StopReason::BadLine { number, error })?;
            let Self { in_flight, tally, producer, .. } = self;
            let sent =
                in_flight.drive(producer.send(record), |line, outcome| tally.record(line, outcome)).await;
            let delivery = sent.map_err(|error| StopReason::NotSent { number, error })?;
            self.tally.lines_sent = number;
            self.in_flight.push(number, delivery);
            if number.is_multiple_of(LINES_PER_ACK_CHECK) {
                self.collect_outcomes().await?;
            }
        }
        self.wait_for_window(wire_bytes).await;
        self.collect_outcomes().await
    }

    /// Adds the block that was just sent to the window, and waits until there is room for another or a delivery has failed.
    async fn wait_for_window(&mut self, block_bytes: usize) {
        let Self { window: Some(window), in_flight, tally, started, .. } = self else { return };
        window.sent(tally.lines_sent, block_bytes);
        while tally.is_all_acked()
            && let Some(line) = window.line_to_await(started.elapsed())
        {
            let later_lines = usize::try_from(tally.lines_sent - line).unwrap_or(usize::MAX);
            in_flight.complete_down_to(later_lines, |line, outcome| tally.record(line, outcome)).await;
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
                () = in_flight.drive(producer.flush(), &mut on_done) => {}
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
    tally: &Tally,
    elapsed: Duration,
    output: Output,
) -> Result<(), Failure> {
    if let Some(failure) = tally.failure(&args.topic, stop) {
        return Err(failure);
    }
    assert_eq!(tally.acknowledged, tally.lines_sent, "every line sent has one outcome");
    let (seconds, acknowledges) = (elapsed.as_secs_f64(), args.sending.acks != AcksOption::None);
    let value = serde_json::json!({
        "topic": args.topic,
        "records": tally.lines_sent,
        "acknowledged": if acknowledges { tally.acknowledged } else { 0 },
        "seconds": seconds,
    });
    output.print(&value, || {
        let verb = if acknowledges { "acknowledged" } else { "sent, not acknowledged" };
        format!("{} {verb} in {seconds:.2} s\n", table::counted(tally.lines_sent, "record"))
    })
}

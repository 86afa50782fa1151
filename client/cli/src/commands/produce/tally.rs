//! Counts the outcomes of records: acknowledged, failed or unknown. Every record that was sent ends up in exactly one count.
//! Lines after `lines_sent` were not sent.

use super::{offsets::OffsetPrinter, record::LineError};
use crate::support::{exit::Exit, failure::Failure, lines::InputError, table};
use cairn_client::{Delivered, ProduceError};
use cairn_values::text::operand_with;

/// Why sending stopped.
#[derive(Debug)]
pub(super) enum StopReason {
    /// The input ended.
    End,
    /// The user pressed Ctrl-C.
    Interrupted,
    /// The delivery of a line failed or has an unknown outcome.
    Undelivered,
    /// The next line cannot be read.
    Input { number: u64, error: InputError },
    /// The next line cannot be converted to a record.
    BadLine { number: u64, error: LineError },
    /// The producer rejected the next line before sending it.
    NotSent { number: u64, error: ProduceError },
}

/// The outcome counts of one `produce` command.
#[derive(Debug, Default)]
pub(super) struct Tally {
    /// The number of lines that were passed to the producer or skipped. They are always a prefix of the input.
    pub(super) lines_sent: u64,
    /// The number of records that were passed to the producer.
    pub(super) records: u64,
    /// The line of the last of those. It follows `lines_sent` while only some records of a line have been passed.
    pub(super) last_record_line: u64,
    /// Receives each acknowledgement, with `--print-offsets`.
    pub(super) offsets: Option<OffsetPrinter>,
    /// Sent records that were acknowledged.
    pub(super) acknowledged: u64,
    /// Sent records that are definitely not in the log.
    failed: u64,
    /// Sent records that may or may not be in the log.
    unknown: u64,
    first_failed: Option<(u64, ProduceError)>,
    first_unknown: Option<(u64, ProduceError)>,
}

impl Tally {
    /// Records the outcome of one record of a line.
    pub(super) fn record(&mut self, line: u64, outcome: Result<Delivered, ProduceError>) {
        let (count, first, error) = match outcome {
            Ok(delivered) => {
                if let Some(offsets) = &mut self.offsets {
                    offsets.print(line, &delivered);
                }
                self.acknowledged += 1;
                return;
            }
            Err(error) if error.nothing_appended() => (&mut self.failed, &mut self.first_failed, error),
            Err(error) => (&mut self.unknown, &mut self.first_unknown, error),
        };
        *count += 1;
        if first.as_ref().is_none_or(|(earlier, _)| line < *earlier) {
            *first = Some((line, error));
        }
    }

    /// Returns whether every outcome so far is an acknowledgement.
    pub(super) fn is_all_acked(&self) -> bool {
        self.failed == 0 && self.unknown == 0
    }

    /// Returns a failure unless every input line was acknowledged.
    pub(super) fn failure(&self, topic: &str, stop: &StopReason) -> Option<Failure> {
        if matches!(stop, StopReason::End) && self.is_all_acked() {
            return None;
        }
        let (cause, advice) = self.cause(topic, stop);
        let exit = match stop {
            StopReason::Interrupted => Exit::Interrupted,
            _ if self.unknown > 0 => Exit::OutcomeUnknown,
            _ => cause.exit,
        };
        let Self { acknowledged, failed, unknown, .. } = self;
        let counts = format!("records acknowledged {acknowledged}, failed {failed}, unknown {unknown}");
        let mut failure = Failure::new(exit, format!("{}; {counts}", cause.message)).advise(advice);
        failure.details = cause.details;
        let first_line = |first: &Option<(u64, ProduceError)>| first.as_ref().map(|(line, _)| *line);
        Some(
            failure
                .detail("acknowledged", *acknowledged)
                .detail("failed", *failed)
                .detail("unknown", *unknown)
                .detail("first_failed_line", first_line(&self.first_failed))
                .detail("first_unknown_line", first_line(&self.first_unknown))
                .detail("first_unsent_line", self.first_unsent(stop)),
        )
    }

    /// The number of the first unsent line, unless the input ended.
    fn first_unsent(&self, stop: &StopReason) -> Option<u64> {
        (!matches!(stop, StopReason::End)).then_some(self.lines_sent + 1)
    }

    /// Returns the earliest error and the advice for it.
    fn cause(&self, topic: &str, stop: &StopReason) -> (Failure, String) {
        let at_line = |line: u64, failure: Failure| {
            // The advice says this for all lines together.
            let cause = failure
                .message
                .trim_end_matches("; the record was not appended")
                .trim_end_matches("; the record may have been appended. Read the partition to find out");
            let message = format!("line {line}: {cause}");
            Failure { message, ..failure }
        };
        let failure = match (&self.first_failed, &self.first_unknown) {
            (Some((line, error)), None) => at_line(*line, error.clone().into()),
            (None, Some((line, error))) => at_line(*line, error.clone().into()),
            (Some((failed, error)), Some((unknown, _))) if failed < unknown => {
                at_line(*failed, error.clone().into())
            }
            (Some(_), Some((line, error))) => at_line(*line, error.clone().into()),
            (None, None) => match stop {
                StopReason::Input { number, error } => at_line(*number, Failure::failed(error.to_string())),
                StopReason::BadLine { number, error } => at_line(*number, Failure::failed(error.to_string())),
                StopReason::NotSent { number, error } => at_line(*number, error.clone().into()),
                StopReason::Interrupted | StopReason::End | StopReason::Undelivered => Failure::interrupted(),
            },
        };
        let advice = self.advice(topic, stop, failure.advice.as_deref());
        (failure, advice)
    }

    fn advice(&self, topic: &str, stop: &StopReason, first: Option<&str>) -> String {
        let option = "--set max.message.bytes=BYTES";
        let arguments = operand_with(topic, option);
        let mut advice: Vec<String> =
            first.map(|text| text.replace(&format!("TOPIC {option}"), &arguments)).into_iter().collect();
        if let StopReason::Input {
            error: InputError::LineTooLong { .. } | InputError::TooLarge { .. }, ..
        } = stop
        {
            advice.push(format!(
                "the limit is max.message.bytes; raise it with: cairn topic config {arguments}"
            ));
        }
        if let StopReason::Input { error: InputError::LineTooLong { .. }, .. } = stop {
            advice.push("a line ends at LF or CRLF, not at CR alone".into());
        }
        if let Some((line, _)) = &self.first_unknown {
            advice.push(format!(
                "starting at line {line}, {} may or may not be in the log: check the end of the topic before resending",
                table::counted(self.unknown, "record")
            ));
        }
        if let Some((line, _)) = &self.first_failed {
            advice.push(format!(
                "starting at line {line}, {} failed and will not appear in the log",
                table::counted(self.failed, "record")
            ));
        }
        if let Some(line) = self.first_unsent(stop) {
            let part = if self.last_record_line == line { "the last records of " } else { "" };
            advice.push(format!("{part}line {line} and all later lines were not sent"));
        }
        advice.join("\n")
    }
}

#[cfg(test)]
mod tests;

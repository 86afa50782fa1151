//! The table of exit codes. Scripts depend on them, so a code never changes its meaning.

use std::{fmt::Write, process::ExitCode};

/// How a command ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Exit {
    /// The command succeeded.
    Done,
    /// The operation was rejected or failed, or corruption was found.
    Failed,
    /// The command line is invalid, so nothing was attempted.
    Usage,
    /// No broker responded.
    Unreachable,
    /// The topic, partition, group, function, schema or transactional id does not exist.
    NotFound,
    /// Records may or may not have been written.
    OutcomeUnknown,
    /// The partition does not end at the expected offset.
    Conflict,
    /// A topic, its evidence or a proof failed its verification.
    Mismatch,
    /// The user pressed Ctrl-C.
    Interrupted,
    /// The reader of standard output closed it.
    ClosedPipe,
    /// SIGTERM stopped the command.
    Terminated,
}

/// One table row: the variant, its exit code, its name in JSON errors, and its description in `--help`.
type Row = (Exit, u8, &'static str, &'static str);

const TABLE: &[Row] = &[
    (Exit::Done, 0, "done", "success; for produce: every line was acknowledged"),
    (
        Exit::Failed,
        1,
        "failed",
        "rejected or failed; for verify: corruption or anomalies found; for cluster health: not healthy; for doctor: a warning or worse",
    ),
    (Exit::Usage, 2, "usage", "invalid command line; nothing was attempted"),
    (Exit::Unreachable, 3, "broker-unreachable", "no broker responded at the given addresses"),
    (
        Exit::NotFound,
        4,
        "not-found",
        "the topic, partition, group, function, schema or transactional id does not exist",
    ),
    (Exit::OutcomeUnknown, 5, "outcome-unknown", "some records may or may not have been written"),
    (Exit::Conflict, 6, "conflict", "for produce --expect-offset: the partition ends at another offset"),
    (
        Exit::Mismatch,
        7,
        "mismatch",
        "for seal: a record, the evidence or a proof failed its verification; for link: a copy differs from its source",
    ),
    (Exit::Interrupted, 130, "interrupted", "interrupted by Ctrl-C"),
    (Exit::ClosedPipe, 141, "closed-pipe", "standard output was closed by its reader (as in `| head -1`)"),
    (Exit::Terminated, 143, "terminated", "stopped by SIGTERM, as a shell reports it"),
];

impl Exit {
    fn row(self) -> Row {
        let found = TABLE.iter().find(|(case, ..)| *case == self);
        found.copied().unwrap_or((Exit::Failed, 1, "failed", ""))
    }

    /// The process exit code.
    pub(crate) fn number(self) -> u8 {
        self.row().1
    }

    /// The name in JSON errors.
    pub(crate) fn name(self) -> &'static str {
        self.row().2
    }
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> ExitCode {
        ExitCode::from(exit.number())
    }
}

/// The table as `cairn --help` prints it.
pub(crate) fn help() -> String {
    let mut text = String::from("Exit codes:\n");
    for (_, number, _, meaning) in TABLE {
        // Writing into a String cannot fail.
        let _ = writeln!(text, "  {number:>3}  {meaning}");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_variant_has_one_row_and_a_unique_code() {
        let cases = [
            (Exit::Done, 0),
            (Exit::Failed, 1),
            (Exit::Usage, 2),
            (Exit::Unreachable, 3),
            (Exit::NotFound, 4),
            (Exit::OutcomeUnknown, 5),
            (Exit::Conflict, 6),
            (Exit::Mismatch, 7),
            (Exit::Interrupted, 130),
            (Exit::ClosedPipe, 141),
            (Exit::Terminated, 143),
        ];
        assert_eq!(cases.len(), TABLE.len());
        for (case, number) in cases {
            assert_eq!(case.number(), number, "{case:?}");
            assert_eq!(TABLE.iter().filter(|row| row.1 == number).count(), 1);
            assert!(help().contains(case.row().3));
        }
    }
}

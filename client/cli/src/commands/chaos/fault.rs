//! The kinds of fault that `cairn chaos` injects.

use clap::ValueEnum;

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Fault {
    /// Kill one broker with SIGKILL
    Kill,
    /// Kill all brokers at once
    KillAll,
    /// Stop one broker with SIGSTOP
    Pause,
    /// Cut the link between two brokers
    CutLink,
    /// Cut one broker off from both others; clients still reach it
    Isolate,
    /// Add 300 ms of round trip to the link between two brokers
    SlowLink,
    /// Change one byte in a segment of a running broker
    Corrupt,
    /// Kill one broker and delete its data directory
    Wipe,
    /// Run the user's command.
    #[value(skip)]
    Command,
}

impl Fault {
    /// The fault's name on the command line and in the report.
    pub(super) fn name(self) -> String {
        self.to_possible_value().map_or_else(|| "command".into(), |value| value.get_name().into())
    }
}

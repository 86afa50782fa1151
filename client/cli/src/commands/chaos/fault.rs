//! The kinds of fault that `cairn chaos` injects.

use cairn_checker::object_server::StoreFault;
use clap::ValueEnum;
use std::time::Duration;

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
    /// Add 2 s to every request to the object store
    StoreSlow,
    /// Fail every request to the object store
    StoreDown,
    /// Make the object store reject uploads for lack of space
    StoreFull,
    /// Make the object store reject the brokers' credentials
    StoreDenied,
    /// Change one byte in every download of records from the object store
    StoreCorrupt,
    /// Run the user's command.
    #[value(skip)]
    Command,
}

impl Fault {
    /// What the fault does to the object store, if anything.
    pub(super) fn of_store(self) -> Option<StoreFault> {
        match self {
            Self::StoreSlow => Some(StoreFault::Slow(Duration::from_secs(2))),
            Self::StoreDown => Some(StoreFault::Down),
            Self::StoreFull => Some(StoreFault::Full),
            Self::StoreDenied => Some(StoreFault::Denied),
            Self::StoreCorrupt => Some(StoreFault::Corrupt),
            _ => None,
        }
    }

    /// The fault's name on the command line and in the report.
    pub(super) fn name(self) -> String {
        self.to_possible_value().map_or_else(|| "command".into(), |value| value.get_name().into())
    }
}

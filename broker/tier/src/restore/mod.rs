//! Backups of the metadata, and the operator's calls that restore, adopt and verify what the store holds.
//!
//! Any broker can run a call. A call keeps its state only in the metadata, so the operator can repeat it after any failure.
//! A restore changes no object of its source.
//!
//! A broker cannot know whether it is part of a rehearsal, so a restored cluster reads its source's objects in place until
//! the operator adopts them. The source's topic defaults become run-time defaults, because the new brokers' retention could
//! delete restored records.

mod adopt;
mod backup;
mod call;
mod catalog;
mod contents;
mod download;
mod expiry;
mod heartbeat;
mod inspect;
mod late_copies;
mod lost_marker;
mod others;
pub(crate) mod predecessor;
mod rebuild;
mod search;
mod startup;
mod verify;

pub use adopt::{AdoptOptions, Adopted};
pub(crate) use adopt::{adopt, fence_adopted};
pub(crate) use backup::Backups;
pub use backup::{BackupCheck, BackupStatus};
pub(crate) use call::commit;
pub use call::{Damage, OnProgress, PartitionRange, Progress, RestoreError};
pub use catalog::BackupSummary;
pub(crate) use catalog::list_backups;
pub use contents::TopicContents;
pub(crate) use download::{CatchUp, run as run_downloads};
pub use expiry::ExpiredTopic;
pub(crate) use inspect::{Inspection, list};
pub(crate) use late_copies::write_late_copies;
pub(crate) use lost_marker::replace_lost_marker;
pub(crate) use others::run as watch_other_backups;
pub(crate) use rebuild::restore;
pub use rebuild::{RestoreOptions, Restored};
pub(crate) use startup::run as restore_at_startup;
pub use startup::{StartupRestore, StartupState};
pub(crate) use verify::verify;
pub use verify::{Verified, VerifyOptions};

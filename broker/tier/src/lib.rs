//! Tiered storage: uploads, remote reads, backup and restore. The store holds immutable objects, and the metadata holds
//! one pointer per partition, which names the manifest that counts.
//!
//! The code is asynchronous but uses no runtime, so the simulator polls the same futures as the broker. It reaches the
//! outside only through the store, the replicas, the clock and the [`Host`].
//!
//! Invariants:
//! * No name is written twice: each attempt takes a new sequence number, and each restart raises the leader epoch.
//! * A broker changes the store only while it can prove that its cluster owns the objects, and replaces none with records.
//! * A leader proposes a manifest only after it has found the marker and read back the end of each new object.
//! * A broker deletes only objects that neither the committed manifest nor any later one can use.
//! * A replica deletes uploaded records only after this broker has found their objects, unless its disk is full and the
//!   store does not respond.

mod audit;
mod cleanup;
mod context;
mod error;
pub mod format;
mod gate;
mod handle;
pub mod health;
mod host;
mod losses;
mod marker;
mod options;
mod owner;
pub mod read;
mod repair;
mod reset;
pub mod restore;
mod status;
#[cfg(test)]
mod tests;
mod upload;

pub use context::Context;
pub use error::TierError;
pub use handle::{Tier, TierSetup};
pub use host::Host;
pub use options::TierOptions;
#[cfg(feature = "planted-bugs")]
pub use options::TierPlant;
pub use status::{MarkerState, Ownership, PendingUpload, TierStatus};

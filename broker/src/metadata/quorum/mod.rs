//! The metadata quorum: one, three or five Raft voters, and the observers that follow them. No other module uses
//! openraft directly.
//!
//! ```text
//!  proposals ─► courier ─► (another broker's serve) ─► commit ─► the library's core ─► log_store ─► journal, synced
//!                                                                      │ network ─► the other voters' serve
//!  image, answers ◄─ machine ◄─ state_machine ◄── committed ───────────┘
//!                        ▲───── follow ◄─ a voter's feed               (brokers outside the quorum)
//! ```
//!
//! Invariants:
//! * One entry holds the commands that were proposed together. Commands and entries have separate indexes.
//! * A term belongs to one incarnation of one leader. A proposal is valid in one term only, and its outcome comes from
//!   the log.
//! * A vote is on disk before it is sent. An entry is acknowledged only after the journal has synced it.

mod commit;
mod contact;
mod courier;
mod election;
mod entry;
mod feed;
mod fencing;
mod flushes;
mod follow;
mod formation;
mod log_store;
mod machine;
mod members;
mod messages;
mod network;
mod node;
mod opening;
mod point;
mod proposals;
mod reach;
mod reset;
mod roll_call;
mod runtime;
mod serve;
mod shared;
mod state_machine;
mod stream;
mod types;
mod upkeep;
mod value;
mod view;
mod voter_file;
mod wire;

pub(super) use contact::{loss, silence};
pub(super) use feed::begin as feed;
pub(super) use members::{add as add_voter, confirm_leadership, remove as remove_voter};
pub(super) use point::LogPoint;
pub(super) use proposals::Proposal;
pub(super) use reach::step_aside_if_unreachable;
pub(super) use reset::{StoredQuorum, read as read_stored, reset};
pub use roll_call::{Attendance, RollCall};
pub(super) use roll_call::{awaits_vote, take as roll_call, unresponsive};
pub(super) use runtime::{Started, start};
pub(super) use serve::{Taken, answer};
pub(super) use shared::Shared;
pub(super) use voter_file::VoterRecord;

#[cfg(test)]
pub(super) mod tests;

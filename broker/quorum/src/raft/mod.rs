//! The metadata quorum: one, three or five Raft voters, and the observers that follow them. No other module uses
//! openraft directly.
//!
//! ```text
//!  proposals ─► forwarder ─► (the leader's serve) ─► commit ─► openraft's core ─► log_store ─► journal, synced
//!                                                                    │ network ─► the other voters' serve
//!  image, responses ◄─ applier ◄─ state_machine ◄── committed ───────┘
//!                         ▲───── observer ◄─ a voter's observer_sender   (brokers outside the quorum)
//! ```
//!
//! Invariants:
//! * One entry holds the commands that were proposed together. Commands and entries have separate indexes.
//! * A term belongs to one incarnation of one leader. A proposal is valid in one term only, and its outcome comes from
//!   the log.
//! * A vote is on disk before it is sent. An entry is acknowledged only after the journal has synced it.

pub(super) mod codec;
mod commit;
mod commit_queue;
mod contact;
mod divergence;
mod divergence_poll;
mod election;
mod fencing;
mod formation;
mod forwarder;
mod health;
mod leader_log;
mod membership;
mod network;
mod node;
mod observer;
mod observer_sender;
mod proposals;
mod reachability;
mod runtime;
mod serve;
mod shared;
pub(super) mod store;
mod view;
mod voter_poll;

pub(crate) use codec::position::LogPosition;
pub(crate) use contact::{diagnose_loss, time_without_contact};
pub use health::{QuorumHealth, VoterHealth};
pub(crate) use health::{awaits_vote, check_health, unresponsive};
pub(crate) use membership::{add as add_voter, confirm_leadership, remove as remove_voter};
pub(crate) use observer_sender::serve_observer;
pub(crate) use proposals::Proposal;
pub(crate) use reachability::{request_call_backs, step_down};
pub(crate) use runtime::{Started, start};
pub(crate) use serve::{AcceptedMessages, handle_request};
pub(crate) use shared::Shared;
pub(crate) use store::reset::{StoredQuorum, read as read_stored, reset};
pub(crate) use store::voter_file::VoterRecord;

#[cfg(test)]
pub(crate) mod tests;

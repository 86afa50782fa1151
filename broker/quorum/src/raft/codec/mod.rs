//! The types and encodings of Raft entries and of the messages between brokers.

pub(super) mod entry;
pub(super) mod ids;
pub(super) mod messages;
pub(super) mod observer_frames;
pub(super) mod position;
pub(super) mod types;
pub(super) mod value;
pub(super) mod wire;

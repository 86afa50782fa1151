//! The frames in which a voter streams committed metadata to an observer: its view of the quorum, snapshot parts, and
//! entries in order.

use super::{
    ids::{read_log_id, read_term, write_log_id},
    messages::{read_entry, read_voter, write_entry, write_voter},
    types::{Entry, LogId},
    wire::{Malformed, Reader, Writer},
};
use crate::QuorumView;
use bytes::Bytes;
use cairn_base::ids::{BrokerId, ClusterId};

/// One frame.
#[derive(Debug)]
pub(in crate::raft) enum Frame {
    /// The voter's view of the quorum. Also serves as a keepalive.
    View(QuorumView),
    /// A part of a snapshot file of `total` bytes. The part at offset 0 restarts the transfer.
    Snapshot { offset: u64, total: u64, bytes: Bytes },
    /// Committed entries that continue from the last one sent.
    Entries(Vec<Entry>),
}

/// The body of the observer's first message: the state that it already has.
#[derive(Debug, PartialEq, Eq)]
pub(in crate::raft) struct FollowRequest {
    pub(in crate::raft) last: Option<LogId>,
    /// Needed because entries of two clusters can have the same log ids.
    pub(in crate::raft) cluster: Option<ClusterId>,
}

impl FollowRequest {
    pub(in crate::raft) fn encode(&self) -> Bytes {
        let mut writer = Writer::default();
        write_log_id(&mut writer, self.last.as_ref());
        writer.bytes(self.cluster.as_ref().map_or(&[][..], |cluster| cluster.as_bytes()));
        writer.finish()
    }

    pub(in crate::raft) fn decode(body: Bytes) -> Result<Self, Malformed> {
        let mut reader = Reader(body);
        let last = read_log_id(&mut reader)?;
        let cluster = reader.bytes()?;
        let known = ClusterId::from_slice(&cluster);
        if known.is_none() && !cluster.is_empty() {
            return Err(Malformed("invalid cluster id"));
        }
        Ok(Self { last, cluster: known })
    }
}

impl Frame {
    pub(in crate::raft) fn encode(&self) -> Bytes {
        let mut writer = Writer::default();
        match self {
            Self::View(view) => {
                writer.u8(0).u64(view.term).flag(view.leader.is_some());
                writer.u32(view.leader.map_or(0, BrokerId::get));
                view.voters.iter().for_each(|voter| write_voter(&mut writer, voter));
            }
            Self::Snapshot { offset, total, bytes } => {
                writer.u8(1).u64(*offset).u64(*total).bytes(bytes);
            }
            Self::Entries(entries) => {
                writer.u8(2);
                entries.iter().for_each(|entry| write_entry(&mut writer, entry));
            }
        }
        writer.finish()
    }

    pub(in crate::raft) fn decode(message: Bytes) -> Result<Self, Malformed> {
        let mut reader = Reader(message);
        Ok(match reader.u8()? {
            0 => {
                let term = read_term(&mut reader)?;
                let known = reader.flag()?;
                let leader = reader.u32()?;
                let mut voters = Vec::new();
                while !reader.is_empty() {
                    voters.push(read_voter(&mut reader)?);
                }
                let leader = known.then_some(BrokerId(leader));
                Self::View(QuorumView { leader, term, is_leader: false, voters })
            }
            1 => Self::Snapshot { offset: reader.u64()?, total: reader.u64()?, bytes: reader.bytes()? },
            2 => {
                let mut entries = Vec::new();
                while !reader.is_empty() {
                    entries.push(read_entry(&mut reader)?);
                }
                Self::Entries(entries)
            }
            _ => return Err(Malformed("a frame that this build does not know")),
        })
    }
}

//! Encodes votes, log ids, terms and indexes. Messages and the voter file share these encodings.

use super::{
    types::{LogId, NodeId, Vote, log_id},
    wire::{Malformed, Reader, Writer},
};

/// Stands for the candidate of a vote that names none, which the format allows. No node has this id.
pub(super) const NO_CANDIDATE: NodeId = 0;

pub(in crate::raft) fn write_vote(writer: &mut Writer, vote: Option<&Vote>) {
    writer.flag(vote.is_some());
    if let Some(vote) = vote {
        writer.u64(vote.leader_id.term).flag(vote.leader_id.voted_for != NO_CANDIDATE);
        writer.u64(vote.leader_id.voted_for).flag(vote.committed);
    }
}

pub(in crate::raft) fn read_vote(reader: &mut Reader) -> Result<Option<Vote>, Malformed> {
    if !reader.flag()? {
        return Ok(None);
    }
    let term = read_term(reader)?;
    let has_voted = reader.flag()?;
    let node = reader.u64()?;
    let mut vote = Vote::new(term, if has_voted { node } else { NO_CANDIDATE });
    vote.committed = reader.flag()?;
    Ok(Some(vote))
}

pub(in crate::raft) fn write_log_id(writer: &mut Writer, id: Option<&LogId>) {
    writer.flag(id.is_some());
    if let Some(id) = id {
        writer.u64(id.leader_id.term).u64(id.index);
    }
}

pub(in crate::raft) fn read_log_id(reader: &mut Reader) -> Result<Option<LogId>, Malformed> {
    if !reader.flag()? {
        return Ok(None);
    }
    Ok(Some(log_id(read_term(reader)?, read_index(reader)?)))
}

/// Reads a term, which must also fit a batch's leader epoch.
pub(in crate::raft) fn read_term(reader: &mut Reader) -> Result<u64, Malformed> {
    let term = reader.u64()?;
    if term >= i32::MAX as u64 { Err(Malformed("a term is out of range")) } else { Ok(term) }
}

/// Reads an index, which must also fit an offset.
pub(in crate::raft) fn read_index(reader: &mut Reader) -> Result<u64, Malformed> {
    let index = reader.u64()?;
    if index >= 1 << 62 { Err(Malformed("an index is out of range")) } else { Ok(index) }
}

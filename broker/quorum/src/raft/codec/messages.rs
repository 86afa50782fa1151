//! Requests and responses between voters and observers. The first byte of a request is its type. Decoding arbitrary
//! bytes returns a message or an error and never panics.

use super::{
    entry,
    ids::{NO_CANDIDATE, read_index, read_log_id, read_term, read_vote, write_log_id, write_vote},
    types::{Entry, Fingerprint, LogId, NodeId, ProposalId, Proposed, Types, Vote, log_id},
    wire::{Malformed, Reader, Writer},
};
use crate::Voter;
use bytes::Bytes;
use cairn_base::ids::BrokerId;
use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult, VoteRequest, VoteResponse};

/// Target size of a message that carries entries, proposals or part of a snapshot. It occupies a 10 Mbit/s link for 0.2 s. Only a
/// single larger command exceeds it.
pub(in crate::raft) const BATCH_BYTES: usize = 256 << 10;

/// A request from another broker.
#[derive(Debug)]
pub(in crate::raft) enum Request {
    /// A candidate's vote request to a node.
    Vote(NodeId, VoteRequest<Types>),
    /// The leader's AppendEntries request to a node.
    Append(NodeId, AppendEntriesRequest<Types>),
    /// A part of the leader's snapshot for a node.
    Snapshot(NodeId, SnapshotPart),
    /// Requests a broker's [`Identity`].
    Identify,
    /// Forwards proposals to the leader.
    Propose(ForwardedProposals),
    /// Asks the leader to restore the vote of a voter that has a new directory.
    Join(NodeId, Voter),
    /// The leader asks a voter whether it can connect to this node.
    CallBack(NodeId, Voter),
    /// Asks the leader for an entry that contradicts the sender's state. Needs feature level 6.
    Compare(Fingerprint),
}

/// A part of a snapshot file.
#[derive(Debug)]
pub(in crate::raft) struct SnapshotPart {
    pub(in crate::raft) vote: Vote,
    /// Identifies the transfer. A new id restarts it.
    pub(in crate::raft) transfer: u64,
    pub(in crate::raft) offset: u64,
    pub(in crate::raft) total: u64,
    pub(in crate::raft) bytes: Bytes,
}

/// Proposals of one broker for one term.
#[derive(Debug, Clone)]
pub(in crate::raft) struct ForwardedProposals {
    pub(in crate::raft) term: u64,
    pub(in crate::raft) incarnation: u64,
    /// Increases with each message of this incarnation, so that the leader accepts a resent message only once.
    pub(in crate::raft) message: u64,
    pub(in crate::raft) proposed: Vec<Proposed>,
}

/// A broker's identity and quorum state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::raft) struct Identity {
    pub(in crate::raft) broker: BrokerId,
    pub(in crate::raft) node: NodeId,
    /// The broker has a log entry of some cluster.
    pub(in crate::raft) knows_cluster: bool,
    /// The broker believes that it leads the quorum.
    pub(in crate::raft) is_leader: bool,
    /// The broker has a live leader and wants no election.
    pub(in crate::raft) opposes_election: bool,
    /// The voters in the broker's `--quorum` setting.
    pub(in crate::raft) configured_voters: Vec<BrokerId>,
}

/// The response to a request that only the leader can handle.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::raft) enum LeaderReply {
    /// Accepted. The proposals will be written after this index.
    Accepted(u64),
    /// The broker is not the leader, or not in that term. The request had no effect.
    NotLeader(Option<Voter>),
    /// The queue or the disk is full; a retry may succeed. The request had no effect.
    RetryLater(String),
    /// Permanently rejected. The request had no effect.
    Rejected(String),
}

impl Request {
    pub(in crate::raft) fn encode(&self) -> Bytes {
        let mut writer = Writer::default();
        match self {
            Self::Vote(to, request) => {
                writer.u8(1).u64(*to);
                write_vote(&mut writer, Some(&request.vote));
                write_log_id(&mut writer, request.last_log_id.as_ref());
            }
            Self::Append(to, request) => {
                writer.u8(2).u64(*to);
                write_vote(&mut writer, Some(&request.vote));
                write_log_id(&mut writer, request.prev_log_id.as_ref());
                write_log_id(&mut writer, request.leader_commit.as_ref());
                request.entries.iter().for_each(|entry| write_entry(&mut writer, entry));
            }
            Self::Snapshot(to, part) => {
                writer.u8(3).u64(*to);
                write_vote(&mut writer, Some(&part.vote));
                writer.u64(part.transfer).u64(part.offset).u64(part.total).bytes(&part.bytes);
            }
            Self::Identify => {
                writer.u8(4);
            }
            Self::Propose(forwarded) => {
                writer.u8(5).u64(forwarded.term).u64(forwarded.incarnation).u64(forwarded.message);
                for proposal in &forwarded.proposed {
                    writer.u64(proposal.id.number).bytes(&proposal.command);
                }
            }
            Self::Join(node, voter) => {
                writer.u8(6).u64(*node);
                write_voter(&mut writer, voter);
            }
            Self::CallBack(node, voter) => {
                writer.u8(7).u64(*node);
                write_voter(&mut writer, voter);
            }
            Self::Compare(Fingerprint { last, checksum }) => {
                writer.u8(8).u64(last.leader_id.term).u64(last.index).u32(*checksum);
            }
        }
        writer.finish()
    }

    pub(in crate::raft) fn decode(message: Bytes) -> Result<Self, Malformed> {
        let mut reader = Reader(message);
        let request = match reader.u8()? {
            1 => {
                let to = reader.u64()?;
                let vote = read_required_vote(&mut reader)?;
                Self::Vote(to, VoteRequest::new(vote, read_log_id(&mut reader)?))
            }
            2 => Self::Append(reader.u64()?, read_append(&mut reader)?),
            3 => {
                let to = reader.u64()?;
                let vote = read_required_vote(&mut reader)?;
                let transfer = reader.u64()?;
                let offset = reader.u64()?;
                let total = reader.u64()?;
                Self::Snapshot(to, SnapshotPart { vote, transfer, offset, total, bytes: reader.bytes()? })
            }
            4 => Self::Identify,
            5 => Self::Propose(read_forwarded(&mut reader)?),
            6 => Self::Join(reader.u64()?, read_voter(&mut reader)?),
            7 => Self::CallBack(reader.u64()?, read_voter(&mut reader)?),
            8 => {
                let last = log_id(read_term(&mut reader)?, read_index(&mut reader)?);
                Self::Compare(Fingerprint { last, checksum: reader.u32()? })
            }
            _ => return Err(Malformed("unknown request type")),
        };
        reader.end()?;
        Ok(request)
    }
}

fn read_required_vote(reader: &mut Reader) -> Result<Vote, Malformed> {
    let vote = read_vote(reader)?.ok_or(Malformed("a vote is missing"))?;
    if vote.leader_id.voted_for == NO_CANDIDATE {
        return Err(Malformed("a vote without a candidate"));
    }
    Ok(vote)
}

fn read_append(reader: &mut Reader) -> Result<AppendEntriesRequest<Types>, Malformed> {
    let vote = read_required_vote(reader)?;
    if !vote.committed {
        return Err(Malformed("an append request with an uncommitted vote"));
    }
    let prev_log_id = read_log_id(reader)?;
    let leader_commit = read_log_id(reader)?;
    let mut entries = Vec::new();
    let mut next = super::types::next_index(prev_log_id.as_ref());
    while !reader.is_empty() {
        let entry = read_entry(reader)?;
        if entry.log_id.index != next {
            return Err(Malformed("entries are not consecutive"));
        }
        next += 1;
        entries.push(entry);
    }
    Ok(AppendEntriesRequest { vote, prev_log_id, entries, leader_commit })
}

fn read_forwarded(reader: &mut Reader) -> Result<ForwardedProposals, Malformed> {
    let term = read_term(reader)?;
    let incarnation = reader.u64()?;
    let message = reader.u64()?;
    let mut proposed = Vec::new();
    while !reader.is_empty() {
        let id = ProposalId { incarnation, number: reader.u64()? };
        proposed.push(Proposed { id, command: reader.bytes()? });
    }
    Ok(ForwardedProposals { term, incarnation, message, proposed })
}

pub(in crate::raft) fn write_entry(writer: &mut Writer, entry: &Entry) {
    let LogId { leader_id, index } = &entry.log_id;
    writer.u64(leader_id.term).u64(*index).bytes(&entry::encode(&entry.payload));
}

pub(in crate::raft) fn read_entry(reader: &mut Reader) -> Result<Entry, Malformed> {
    let id = log_id(read_term(reader)?, read_index(reader)?);
    entry::decode(id, reader.bytes()?)
}

pub(in crate::raft) fn write_voter(writer: &mut Writer, voter: &Voter) {
    writer.u32(voter.broker.get()).bytes(voter.address.as_bytes());
}

pub(in crate::raft) fn read_voter(reader: &mut Reader) -> Result<Voter, Malformed> {
    Ok(Voter { broker: BrokerId(reader.u32()?), address: reader.text()? })
}

pub(in crate::raft) fn encode_call_back_reply(has_reached: bool) -> Bytes {
    let mut writer = Writer::default();
    writer.flag(has_reached);
    writer.finish()
}

pub(in crate::raft) fn decode_call_back_reply(reply: Bytes) -> Result<bool, Malformed> {
    Reader(reply).flag()
}

/// Encodes the leader's entry that contradicts a fingerprint, if it knows one.
pub(in crate::raft) fn encode_compare_reply(contradicting: Option<LogId>) -> Bytes {
    let mut writer = Writer::default();
    write_log_id(&mut writer, contradicting.as_ref());
    writer.finish()
}

pub(in crate::raft) fn decode_compare_reply(reply: Bytes) -> Result<Option<LogId>, Malformed> {
    let mut reader = Reader(reply);
    let contradicting = read_log_id(&mut reader)?;
    reader.end()?;
    Ok(contradicting)
}

pub(in crate::raft) fn encode_vote_reply(reply: &VoteResponse<Types>) -> Bytes {
    let mut writer = Writer::default();
    write_vote(&mut writer, Some(&reply.vote));
    writer.flag(reply.vote_granted);
    write_log_id(&mut writer, reply.last_log_id.as_ref());
    writer.finish()
}

pub(in crate::raft) fn decode_vote_reply(reply: Bytes) -> Result<VoteResponse<Types>, Malformed> {
    let mut reader = Reader(reply);
    let vote = read_vote(&mut reader)?.ok_or(Malformed("a vote is missing"))?;
    let vote_granted = reader.flag()?;
    Ok(VoteResponse { vote, vote_granted, last_log_id: read_log_id(&mut reader)? })
}

/// Encodes the result of an append. A success covers the whole request, because the Raft core never accepts only a part. The
/// format has no room for a conflict hint, so the leader finds the matching entry by binary search.
pub(in crate::raft) fn encode_append_reply(reply: &AppendResult<Types>) -> Bytes {
    let mut writer = Writer::default();
    match reply {
        Ok(_) => {
            writer.u8(0);
        }
        Err(AppendError::Conflict { .. }) => {
            writer.u8(2);
        }
        Err(AppendError::HigherVote(vote)) => write_vote(writer.u8(3), Some(vote)),
    }
    writer.finish()
}

/// Decodes the response to an append whose entries follow `prev` and end at `last`. Without entries, the two are equal.
pub(in crate::raft) fn decode_append_reply(
    reply: Bytes,
    prev: Option<LogId>,
    last: Option<LogId>,
) -> Result<AppendResult<Types>, Malformed> {
    let mut reader = Reader(reply);
    Ok(match reader.u8()? {
        0 => Ok(last),
        1 => match read_log_id(&mut reader)? {
            matching if (prev..=last).contains(&matching) => Ok(matching),
            _ => return Err(Malformed("a partial success outside the request's entries")),
        },
        2 => {
            let log_id = prev.ok_or(Malformed("a conflict before the first entry"))?;
            Err(AppendError::Conflict { log_id, hint: None })
        }
        3 => Err(AppendError::HigherVote(read_vote(&mut reader)?.ok_or(Malformed("a vote is missing"))?)),
        _ => return Err(Malformed("unknown response type")),
    })
}

impl Identity {
    pub(in crate::raft) fn encode(&self) -> Bytes {
        let mut writer = Writer::default();
        writer
            .u32(self.broker.get())
            .u64(self.node)
            .flag(self.knows_cluster)
            .flag(self.is_leader)
            .flag(self.opposes_election);
        for broker in &self.configured_voters {
            writer.u32(broker.get());
        }
        writer.finish()
    }

    pub(in crate::raft) fn decode(reply: Bytes) -> Result<Self, Malformed> {
        let mut reader = Reader(reply);
        let broker = BrokerId(reader.u32()?);
        let node = reader.u64()?;
        let knows_cluster = reader.flag()?;
        let is_leader = reader.flag()?;
        let opposes_election = reader.flag()?;
        let mut configured_voters = Vec::new();
        while !reader.is_empty() {
            configured_voters.push(BrokerId(reader.u32()?));
        }
        Ok(Self { broker, node, knows_cluster, is_leader, opposes_election, configured_voters })
    }
}

impl LeaderReply {
    pub(in crate::raft) fn encode(&self) -> Bytes {
        let mut writer = Writer::default();
        match self {
            Self::Accepted(after) => {
                writer.u8(0).u64(*after);
            }
            Self::NotLeader(leader) => {
                writer.u8(1).flag(leader.is_some());
                if let Some(leader) = leader {
                    write_voter(&mut writer, leader);
                }
            }
            Self::RetryLater(reason) => {
                writer.u8(2).bytes(reason.as_bytes());
            }
            Self::Rejected(reason) => {
                writer.u8(3).bytes(reason.as_bytes());
            }
        }
        writer.finish()
    }

    pub(in crate::raft) fn decode(reply: Bytes) -> Result<Self, Malformed> {
        let mut reader = Reader(reply);
        Ok(match reader.u8()? {
            0 => Self::Accepted(reader.u64()?),
            1 if reader.flag()? => Self::NotLeader(Some(read_voter(&mut reader)?)),
            1 => Self::NotLeader(None),
            2 => Self::RetryLater(reader.text()?),
            3 => Self::Rejected(reader.text()?),
            _ => return Err(Malformed("unknown response type")),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{super::types::CommandBatch, *};
    use openraft::{EntryPayload, Membership};
    use proptest::prelude::*;
    use std::collections::{BTreeMap, BTreeSet};

    fn samples() -> Vec<Request> {
        let vote = Vote::new_committed(3, 9);
        let voter = Voter { broker: BrokerId(4), address: "host:1".into() };
        let id = ProposalId { incarnation: 8, number: 1 };
        let proposed = vec![Proposed { id, command: Bytes::from_static(b"{}") }];
        let members = Membership::new(vec![BTreeSet::from([9])], BTreeMap::from([(9, voter.clone())]));
        let payloads = [
            EntryPayload::Blank,
            EntryPayload::Membership(members.expect("valid")),
            EntryPayload::Normal(CommandBatch { term: 3, commands: proposed.clone() }),
        ];
        let entries = (6..).zip(payloads).map(|(index, payload)| Entry { log_id: log_id(3, index), payload });
        let part = SnapshotPart { vote, transfer: 1, offset: 2, total: 9, bytes: Bytes::from_static(b"abc") };
        vec![
            Request::Vote(7, VoteRequest::new(Vote::new(4, 9), Some(log_id(3, 5)))),
            Request::Append(
                7,
                AppendEntriesRequest {
                    vote,
                    prev_log_id: Some(log_id(2, 5)),
                    entries: entries.collect(),
                    leader_commit: None,
                },
            ),
            Request::Snapshot(7, part),
            Request::Identify,
            Request::Propose(ForwardedProposals { term: 3, incarnation: 8, message: 2, proposed }),
            Request::Join(7, voter),
            Request::Compare(Fingerprint { last: log_id(3, 5), checksum: 6 }),
        ]
    }

    #[test]
    fn messages_round_trip_and_truncation_is_detected() {
        for request in samples() {
            let sent = request.encode();
            let read = Request::decode(sent.clone()).expect("a message");
            assert_eq!(read.encode(), sent, "{request:?}");
            assert_eq!(format!("{read:?}"), format!("{request:?}"));
        }
        let append = samples().swap_remove(1).encode();
        assert!(Request::decode(append.slice(..append.len() - 1)).is_err());
    }

    fn assert_bytes(message: &[u8], expected: &str) {
        let hex: String = message.iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(hex, expected.replace(' ', ""));
    }

    /// Brokers of different releases form one quorum, so these bytes must not change.
    #[test]
    fn raft_requests_keep_their_released_encoding() {
        let expected = [
            "01 0000000000000007 01 0000000000000004 01 0000000000000009 00 01 0000000000000003 0000000000000005",
            "02 0000000000000007 01 0000000000000003 01 0000000000000009 01 01 0000000000000002 0000000000000005 00 \
             0000000000000003 0000000000000006 00000002 0200 \
             0000000000000003 0000000000000007 0000002c 0201 00000001 00000001 0000000000000009 \
             00000001 0000000000000009 00000004 00000006 686f73743a31 \
             0000000000000003 0000000000000008 00000020 0202 0000000000000003 \
             0000000000000008 0000000000000001 00000002 7b7d",
            "03 0000000000000007 01 0000000000000003 01 0000000000000009 01 \
             0000000000000001 0000000000000002 0000000000000009 00000003 616263",
        ];
        for (request, expected) in samples().iter().zip(expected) {
            assert_bytes(&request.encode(), expected);
        }
    }

    #[test]
    fn vote_response_keeps_its_released_encoding() {
        let reply = VoteResponse { vote: Vote::new(4, 9), vote_granted: true, last_log_id: None };
        assert_bytes(&encode_vote_reply(&reply), "01 0000000000000004 01 0000000000000009 00 01 00");
        // Term 0, no candidate, not committed, not granted, empty log.
        let without_candidate = Bytes::from([&[1][..], &[0; 20]].concat());
        let reply = decode_vote_reply(without_candidate.clone()).expect("a response");
        assert_eq!(encode_vote_reply(&reply), without_candidate);
    }

    #[test]
    fn append_responses_keep_their_released_encoding() {
        let prev = log_id(2, 5);
        let last = log_id(3, 8);
        let cases = [
            (Ok(Some(last)), "00"),
            (Err(AppendError::Conflict { log_id: prev, hint: None }), "02"),
            (Err(AppendError::HigherVote(Vote::new(4, 9))), "03 01 0000000000000004 01 0000000000000009 00"),
        ];
        for (reply, expected) in cases {
            let encoded = encode_append_reply(&reply);
            assert_bytes(&encoded, expected);
            assert_eq!(decode_append_reply(encoded, Some(prev), Some(last)), Ok(reply));
        }
    }

    #[test]
    fn append_response_must_fit_its_request() {
        let partial = |index| {
            let mut writer = Writer::default();
            write_log_id(writer.u8(1), Some(&log_id(3, index)));
            decode_append_reply(writer.finish(), Some(log_id(3, 5)), Some(log_id(3, 8)))
        };
        assert_eq!(partial(6), Ok(Ok(Some(log_id(3, 6)))));
        assert!(partial(4).is_err() && partial(9).is_err());
        assert!(decode_append_reply(Bytes::from_static(&[2]), None, None).is_err());
    }

    proptest! {
        #[test]
        fn any_bytes_end_in_a_message_or_an_error(bytes in prop::collection::vec(any::<u8>(), 0..200), kind in 0..9_u8) {
            let mut message = vec![kind];
            message.extend(bytes);
            let message = Bytes::from(message);
            let _ = Request::decode(message.clone());
            let _ = Identity::decode(message.clone());
            let _ = LeaderReply::decode(message.clone());
            let _ = crate::raft::codec::observer_frames::Frame::decode(message.clone());
            let _ = (decode_vote_reply(message.clone()), decode_append_reply(message, None, None));
        }

        #[test]
        fn a_flipped_bit_ends_in_a_message_or_an_error(which in 0..7_usize, at: prop::sample::Index, bit in 0..8_u32) {
            let mut message = samples().swap_remove(which).encode().to_vec();
            let at = at.index(message.len());
            message[at] ^= 1_u8 << bit;
            let _ = Request::decode(message.into());
        }
    }
}

//! Encodes a Raft entry as the single record value of a batch. The batch's offset is the entry's index, and its leader
//! epoch is the term.
//!
//! ```text
//! "{…"        one command, as the first version logged it (JSON)
//! 2, 0        blank: a leader's first entry
//! 2, 1, …     a new membership
//! 2, 2, …     commands that were proposed together, each with the number of its proposal
//! ```
//! The leading 2 is the format number. A higher number comes from a newer version.

use super::{
    types::{CommandBatch, Entry, LogId, Membership, Payload, ProposalId, Proposed},
    wire::{Malformed, Reader, Writer},
};
use crate::Voter;
use bytes::Bytes;
use cairn_base::ids::BrokerId;
use openraft::EntryPayload;
use std::collections::{BTreeMap, BTreeSet};

/// The newest format of a value that this build reads.
pub(in crate::raft) const ENTRY_FORMAT: u8 = 2;
const BLANK: u8 = 0;
const MEMBERSHIP: u8 = 1;
const GROUP: u8 = 2;
/// Bytes of framing for each command in a group.
pub(in crate::raft) const PROPOSED_HEADER_BYTES: usize = 20;
/// Maximum size of an entry, over all its commands.
pub(in crate::raft) const ENTRY_BYTES_MAX: usize = (2 << 20) + PROPOSED_HEADER_BYTES;

/// Encodes an entry's payload as a record value.
pub(in crate::raft) fn encode(payload: &Payload) -> Bytes {
    let mut writer = Writer::default();
    writer.u8(ENTRY_FORMAT);
    match payload {
        EntryPayload::Blank => {
            writer.u8(BLANK);
        }
        EntryPayload::Membership(membership) => {
            writer.u8(MEMBERSHIP);
            write_membership(&mut writer, membership);
        }
        EntryPayload::Normal(group) => {
            writer.0.reserve(
                group.commands.iter().map(|proposal| proposal.command.len() + PROPOSED_HEADER_BYTES).sum(),
            );
            writer.u8(GROUP).u64(group.term);
            for Proposed { id, command } in &group.commands {
                writer.u64(id.incarnation).u64(id.number).bytes(command);
            }
        }
    }
    writer.finish()
}

/// Decodes a record value into an entry.
pub(in crate::raft) fn decode(log_id: LogId, value: Bytes) -> Result<Entry, Malformed> {
    let mut reader = Reader(value);
    if reader.0.first() == Some(&b'{') {
        let only = Proposed { id: ProposalId::default(), command: reader.0 };
        let group = CommandBatch { term: log_id.leader_id.term, commands: vec![only] };
        return Ok(Entry { log_id, payload: EntryPayload::Normal(group) });
    }
    if reader.u8()? != ENTRY_FORMAT {
        return Err(Malformed("an entry of a format that this build does not know: start the newer version"));
    }
    let payload = match reader.u8()? {
        BLANK => EntryPayload::Blank,
        MEMBERSHIP => EntryPayload::Membership(read_membership(&mut reader)?),
        GROUP => {
            let mut group = CommandBatch { term: reader.u64()?, commands: Vec::new() };
            while !reader.is_empty() {
                let id = ProposalId { incarnation: reader.u64()?, number: reader.u64()? };
                group.commands.push(Proposed { id, command: reader.bytes()? });
            }
            EntryPayload::Normal(group)
        }
        _ => return Err(Malformed("an entry of a kind that this build does not know")),
    };
    reader.end()?;
    Ok(Entry { log_id, payload })
}

pub(in crate::raft) fn write_membership(writer: &mut Writer, membership: &Membership) {
    let configs = membership.get_joint_config();
    writer.count(configs.len());
    for config in configs {
        writer.count(config.len());
        for node in config {
            writer.u64(*node);
        }
    }
    writer.count(membership.nodes().count());
    for (node, voter) in membership.nodes() {
        writer.u64(*node).u32(voter.broker.get()).bytes(voter.address.as_bytes());
    }
}

pub(in crate::raft) fn read_membership(reader: &mut Reader) -> Result<Membership, Malformed> {
    let mut configs = Vec::new();
    for _ in 0..reader.count(4)? {
        let nodes: Result<BTreeSet<u64>, Malformed> = (0..reader.count(8)?).map(|_| reader.u64()).collect();
        configs.push(nodes?);
    }
    let mut nodes = BTreeMap::new();
    for _ in 0..reader.count(16)? {
        let node = reader.u64()?;
        nodes.insert(node, Voter { broker: BrokerId(reader.u32()?), address: reader.text()? });
    }
    let has_empty_config = configs.iter().any(BTreeSet::is_empty);
    Membership::new(configs, nodes).ok().filter(|_| !has_empty_config).ok_or(Malformed("invalid membership"))
}

//! Converts the calls between partition leaders and transaction coordinators to and from their protobuf messages. Decoding
//! returns `None` for a message that no broker sends.

use bytes::Bytes;
use cairn_base::ids::{PartitionIndex, ProducerId, TopicId, TopicPartition};
use cairn_proto::internal_v1::{self as wire, transaction_call::Call, transaction_result::Kind};
use cairn_replication::{CallKind, Mark, PeerCall, PeerResult};

pub(super) fn encode_call(PeerCall { partition, producer_id, kind }: PeerCall) -> wire::TransactionCall {
    let call = match kind {
        CallKind::Grant { transactional_id, epoch, registers } => Call::Grant(wire::GrantCall {
            transactional_id: transactional_id.to_string(),
            producer_epoch: epoch.into(),
            registers,
        }),
        CallKind::Resolve { epoch } => Call::Resolve(wire::ResolveCall { producer_epoch: epoch.into() }),
        CallKind::Mark(marks) => Call::Mark(wire::Marks { marks: encode_marks(marks) }),
    };
    wire::TransactionCall {
        topic_id: Bytes::copy_from_slice(partition.topic.as_bytes()),
        partition: partition.partition.get(),
        producer_id: producer_id.get(),
        call: Some(call),
    }
}

pub(crate) fn decode_call(call: wire::TransactionCall) -> Option<PeerCall> {
    let kind = match call.call? {
        Call::Grant(grant) => CallKind::Grant {
            epoch: decode_epoch(grant.producer_epoch)?,
            transactional_id: grant.transactional_id.into(),
            registers: grant.registers,
        },
        Call::Resolve(resolve) => CallKind::Resolve { epoch: decode_epoch(resolve.producer_epoch)? },
        Call::Mark(marks) => CallKind::Mark(decode_marks(marks.marks)?),
    };
    let partition = TopicPartition {
        topic: TopicId::from_slice(&call.topic_id)?,
        partition: PartitionIndex(call.partition),
    };
    let producer_id = ProducerId(call.producer_id);
    producer_id.is_transactional().then_some(PeerCall { partition, producer_id, kind })
}

pub(crate) fn encode_result(result: PeerResult) -> wire::TransactionResult {
    let kind = match result {
        PeerResult::Granted { number, marks } => {
            return wire::TransactionResult {
                kind: Kind::Granted.into(),
                number,
                marks: encode_marks(marks),
            };
        }
        PeerResult::Unavailable => Kind::Unavailable,
        PeerResult::Fenced => Kind::Fenced,
        PeerResult::NotRegistered => Kind::NotRegistered,
        PeerResult::Wait => Kind::Wait,
        PeerResult::Abort => Kind::Abort,
        PeerResult::Marked => Kind::Marked,
    };
    wire::TransactionResult { kind: kind.into(), ..Default::default() }
}

pub(super) fn decode_result(result: wire::TransactionResult) -> Option<PeerResult> {
    Some(match result.kind() {
        Kind::Granted => PeerResult::Granted { number: result.number, marks: decode_marks(result.marks)? },
        Kind::Unavailable => PeerResult::Unavailable,
        Kind::Fenced => PeerResult::Fenced,
        Kind::NotRegistered => PeerResult::NotRegistered,
        Kind::Wait => PeerResult::Wait,
        Kind::Abort => PeerResult::Abort,
        Kind::Marked => PeerResult::Marked,
    })
}

fn encode_marks(marks: Vec<Mark>) -> Vec<wire::Mark> {
    let encode = |Mark { number, data_epoch, marker_epoch, commits, coordinator_epoch }| wire::Mark {
        number,
        data_epoch: data_epoch.into(),
        marker_epoch: marker_epoch.into(),
        commits,
        coordinator_epoch,
    };
    marks.into_iter().map(encode).collect()
}

fn decode_marks(marks: Vec<wire::Mark>) -> Option<Vec<Mark>> {
    let decode = |wire::Mark { number, data_epoch, marker_epoch, commits, coordinator_epoch }| {
        let data_epoch = decode_epoch(data_epoch)?;
        let marker_epoch = decode_epoch(marker_epoch)?;
        Some(Mark { number, data_epoch, marker_epoch, commits, coordinator_epoch })
    };
    marks.into_iter().map(decode).collect()
}

fn decode_epoch(epoch: i32) -> Option<i16> {
    i16::try_from(epoch).ok().filter(|epoch| *epoch >= 0)
}

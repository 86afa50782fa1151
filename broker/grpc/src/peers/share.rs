//! Converts the calls between partition leaders and the coordinators of share groups to and from their protobuf messages.
//! Decoding returns `None` for a message that no broker sends.

use bytes::Bytes;
use cairn_base::ids::{LeaderEpoch, Offset, PartitionIndex, TopicId, TopicPartition};
use cairn_coordinator::share::{
    Opened, Start, StateCall, StateCallKind, StateError, StateReply, StateUpdate, Token,
    delivery::{DeadJobAction, Resolution, Snapshot, Update},
};
use cairn_proto::internal_v1::{self as wire, share_call::Call, share_resolve::Action, share_result::Kind};
use cairn_replication::Isolation;
use std::sync::Arc;

pub(super) fn encode_call(StateCall { group, partition, kind }: StateCall) -> wire::ShareCall {
    let call = match kind {
        StateCallKind::Open { leader_epoch, start } => {
            Call::Open(wire::ShareOpen { leader_epoch: leader_epoch.get(), start_offset: start.get() })
        }
        StateCallKind::FindStart { since_ms, isolation } => Call::FindStart(wire::ShareFindStart {
            since_ms,
            read_committed: isolation == Isolation::ReadCommitted,
            resolve: None,
        }),
        StateCallKind::Resolve(Resolution { action, offsets, is_dry_run }) => {
            let (action, letters_version) = match action {
                DeadJobAction::Redrive => (Action::Redrive, 0),
                DeadJobAction::RedriveLetters => (Action::RedriveLetters, 0),
                DeadJobAction::CloseLetters { version } => (Action::CloseLetters, version),
                DeadJobAction::Discard => (Action::Discard, 0),
            };
            let offsets = offsets.into_iter().map(Offset::get).collect();
            let resolve = Some(wire::ShareResolve {
                action: action.into(),
                offsets,
                dry_run: is_dry_run,
                letters_version,
            });
            Call::FindStart(wire::ShareFindStart { resolve, ..wire::ShareFindStart::default() })
        }
        StateCallKind::Write { token, sequence, snapshot } => {
            let snapshot = snapshot.as_deref().map(encode_snapshot).unwrap_or_default();
            Call::Write(wire::ShareWrite { token: token.0, sequence, snapshot })
        }
        StateCallKind::Update(write) => {
            let mut update = Vec::new();
            write.update.encode(&mut update);
            Call::Update(wire::ShareUpdate {
                token: write.token.0,
                sequence: write.sequence,
                update: update.into(),
            })
        }
    };
    let topic_id = Bytes::copy_from_slice(partition.topic.as_bytes());
    wire::ShareCall { group, topic_id, partition: partition.partition.get(), call: Some(call) }
}

pub(crate) fn decode_call(call: wire::ShareCall) -> Option<StateCall> {
    let kind = match call.call? {
        Call::Open(open) => StateCallKind::Open {
            leader_epoch: LeaderEpoch(open.leader_epoch),
            start: Offset(open.start_offset),
        },
        Call::FindStart(wire::ShareFindStart { resolve: Some(resolve), .. }) => {
            let action = match Action::try_from(resolve.action).ok()? {
                Action::Redrive => DeadJobAction::Redrive,
                Action::RedriveLetters => DeadJobAction::RedriveLetters,
                Action::CloseLetters => DeadJobAction::CloseLetters { version: resolve.letters_version },
                Action::Discard => DeadJobAction::Discard,
            };
            let offsets = resolve.offsets.into_iter().map(Offset).collect();
            StateCallKind::Resolve(Resolution { action, offsets, is_dry_run: resolve.dry_run })
        }
        Call::FindStart(wire::ShareFindStart { since_ms, read_committed, resolve: None }) => {
            let isolation =
                if read_committed { Isolation::ReadCommitted } else { Isolation::ReadUncommitted };
            StateCallKind::FindStart { since_ms, isolation }
        }
        Call::Write(wire::ShareWrite { token, sequence, snapshot }) => {
            let snapshot =
                if snapshot.is_empty() { None } else { Some(Arc::new(Snapshot::decode(&snapshot)?)) };
            StateCallKind::Write { token: Token(token), sequence, snapshot }
        }
        Call::Update(wire::ShareUpdate { token, sequence, update }) => {
            let update = Update::decode(&update)?;
            StateCallKind::Update(Arc::new(StateUpdate { token: Token(token), sequence, update }))
        }
    };
    let topic = TopicId::from_slice(&call.topic_id)?;
    let partition = TopicPartition { topic, partition: PartitionIndex(call.partition) };
    Some(StateCall { group: call.group, partition, kind })
}

pub(crate) fn encode_result(result: Result<StateReply, StateError>) -> wire::ShareResult {
    let of = |kind: Kind| wire::ShareResult { kind: kind.into(), ..wire::ShareResult::default() };
    match result {
        Ok(StateReply::Opened(Opened { token, snapshot })) => {
            wire::ShareResult { token: token.0, snapshot: encode_snapshot(&snapshot), ..of(Kind::Opened) }
        }
        Ok(StateReply::Written) => of(Kind::Written),
        Ok(StateReply::Found(start)) => wire::ShareResult {
            start_offset: start.offset.get(),
            leader_epoch: start.leader_epoch.map(LeaderEpoch::get),
            ..of(Kind::Found)
        },
        Ok(StateReply::Resolved(jobs)) => wire::ShareResult { jobs, ..of(Kind::Resolved) },
        Err(StateError::Fenced) => of(Kind::Fenced),
        Err(StateError::IsConsumerGroup) => of(Kind::ConsumerGroup),
        Err(StateError::Rejected(message)) => wire::ShareResult { message, ..of(Kind::Rejected) },
        Err(StateError::Unavailable(message)) => wire::ShareResult { message, ..of(Kind::Unavailable) },
    }
}

pub(super) fn decode_result(result: wire::ShareResult) -> Option<Result<StateReply, StateError>> {
    Some(match result.kind() {
        Kind::Opened => {
            let snapshot = Snapshot::decode(&result.snapshot)?;
            Ok(StateReply::Opened(Opened { token: Token(result.token), snapshot }))
        }
        Kind::Written => Ok(StateReply::Written),
        Kind::Found => Ok(StateReply::Found(Start {
            offset: Offset(result.start_offset),
            leader_epoch: result.leader_epoch.map(LeaderEpoch),
        })),
        Kind::Resolved => Ok(StateReply::Resolved(result.jobs)),
        Kind::Fenced => Err(StateError::Fenced),
        Kind::ConsumerGroup => Err(StateError::IsConsumerGroup),
        Kind::Rejected => Err(StateError::Rejected(result.message)),
        Kind::Unavailable => Err(StateError::Unavailable(result.message)),
    })
}

fn encode_snapshot(snapshot: &Snapshot) -> Bytes {
    let mut out = Vec::new();
    snapshot.encode(&mut out);
    out.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_and_results_round_trip() {
        let topic = TopicId::from_slice(&[7; 16]).expect("16 bytes");
        let partition = TopicPartition { topic, partition: PartitionIndex(3) };
        let token = Token(9);
        let snapshot = Snapshot::at(Offset(5));
        // An update of write 3, with offset 4 as its only changed one.
        let encoded = [&3_u64.to_be_bytes()[..], &[1, 4, 1, 0], &encode_snapshot(&snapshot)].concat();
        let update = Update::decode(&encoded).expect("an update");
        for kind in [
            StateCallKind::Update(Arc::new(StateUpdate { token, sequence: 6, update })),
            StateCallKind::Open { leader_epoch: LeaderEpoch(2), start: Offset(5) },
            StateCallKind::FindStart { since_ms: Some(8), isolation: Isolation::ReadCommitted },
            StateCallKind::Write { token, sequence: 4, snapshot: Some(Arc::new(snapshot.clone())) },
            StateCallKind::Write { token, sequence: 5, snapshot: None },
            StateCallKind::Resolve(Resolution {
                action: DeadJobAction::Discard,
                offsets: vec![Offset(3)],
                is_dry_run: true,
            }),
        ] {
            let call = StateCall { group: "g".into(), partition, kind };
            assert_eq!(decode_call(encode_call(call.clone())), Some(call));
        }
        for result in [
            Ok(StateReply::Opened(Opened { token, snapshot })),
            Ok(StateReply::Written),
            Ok(StateReply::Resolved(2)),
            Ok(StateReply::Found(Start { offset: Offset(6), leader_epoch: Some(LeaderEpoch(1)) })),
            Err(StateError::Fenced),
            Err(StateError::IsConsumerGroup),
            Err(StateError::Rejected("a".into())),
            Err(StateError::Unavailable("b".into())),
        ] {
            assert_eq!(decode_result(encode_result(result.clone())), Some(result));
        }
    }
}

//! Adds a leader hint to errors that may mean that the client contacted the wrong broker.

use super::{error_code::ToErrorCode, metering::record_error};
use cairn_base::ids::{BrokerId, TopicPartition};
use cairn_proto::v1::{self, ErrorCode};
use cairn_service::{Broker, Context, CurrentLeader, NotLeader};

/// The error code, message and leader hint of a partition's response.
pub(super) type HintedError = (i32, String, Option<v1::CurrentLeader>);

/// Converts a partition's error for the client, with a leader hint if there is one.
pub(super) fn with_leader_hint(
    broker: &Broker,
    context: &Context,
    partition: TopicPartition,
    error: &(impl ToErrorCode + NotLeader),
) -> HintedError {
    let leader = error.is_not_leader().then(|| broker.partitions().leader_hint(partition)).flatten();
    let code = match (error.code(), &leader) {
        // The partition exists, but not on this broker.
        (ErrorCode::UnknownTopicOrPartition, Some(_)) => ErrorCode::NotLeader,
        (code, _) => code,
    };
    record_error(code);
    (
        code.into(),
        error.to_string(),
        leader.map(|leader| encode_leader(&leader, context.principal.listener_name())),
    )
}

fn encode_leader(current: &CurrentLeader, listener: &str) -> v1::CurrentLeader {
    let number = |leader: BrokerId| i32::try_from(leader.get()).ok();
    v1::CurrentLeader {
        leader: current.leader.and_then(number).unwrap_or(-1),
        leader_epoch: current.leader_epoch.get(),
        grpc_address: current.endpoints.grpc_at(listener).unwrap_or_default().to_owned(),
    }
}

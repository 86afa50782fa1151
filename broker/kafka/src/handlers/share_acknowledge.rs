//! `ShareAcknowledge`: accepts, releases, rejects or renews a member's records, and responds once that is durable.
//! `ShareFetch` applies its acknowledgements through this module too.

use super::Call;
use crate::{
    error_code::{ApiError, ToErrorCode, api_error},
    leader_hint::LeaderHints,
    names::{TopicKey, millis, partition},
};
use cairn_access::Operation;
use cairn_base::ids::{Offset, TopicPartition};
use cairn_proto::kafka::{
    ErrorCode,
    leader::LeaderIdAndEpoch,
    share_fetch::{
        AcknowledgedPartition, AcknowledgedTopic, AcknowledgementBatch, ShareAcknowledgeRequest,
        ShareAcknowledgeResponse, ShareTopic,
    },
};
use cairn_service::{
    Access, AdmissionError, ClusterView, TopicAccessError,
    queues::{
        Ack, AckKind, Durable, QueueError, QueueSession,
        member_sessions::{Member, OPEN, PartitionKey, SessionError},
    },
};
use std::collections::BTreeMap;

/// Maximum length of a member id.
const MEMBER_ID_BYTES_MAX: usize = 1024;

impl ToErrorCode for QueueError {
    fn code(&self) -> ErrorCode {
        match self {
            Self::Rejected(AdmissionError::ShuttingDown) => ErrorCode::NOT_LEADER_OR_FOLLOWER,
            Self::Rejected(rejection) => rejection.code(),
            Self::Topic(TopicAccessError::Unknown) => ErrorCode::UNKNOWN_TOPIC_ID,
            Self::Topic(error) => error.code(),
            Self::Invalid(_) => ErrorCode::INVALID_REQUEST,
            Self::OtherKind => ErrorCode::GROUP_ID_NOT_FOUND,
            Self::Read(error) => error.code(),
            // Clients retry on this code. The Java client fails on a coordinator's code in a partition's result.
            Self::Unavailable(_) => ErrorCode::OFFSET_NOT_AVAILABLE,
            Self::NotLocked(_) => ErrorCode::INVALID_RECORD_STATE,
            // The queue has dropped its locks, so no retry can succeed. Java's client would retry REQUEST_TIMED_OUT, and
            // block in `commitSync` for 60 s if its metadata no longer lists this broker.
            Self::OutcomeUnknown(_) => ErrorCode::NOT_LEADER_OR_FOLLOWER,
        }
    }
}

impl ToErrorCode for SessionError {
    fn code(&self) -> ErrorCode {
        match self {
            Self::TooMany => ErrorCode::SHARE_SESSION_LIMIT_REACHED,
            Self::NotFound => ErrorCode::SHARE_SESSION_NOT_FOUND,
            Self::WrongEpoch { .. } => ErrorCode::INVALID_SHARE_SESSION_EPOCH,
        }
    }
}

/// Why a fetch or an acknowledgement failed in one partition.
pub(super) enum Failure {
    /// The listener rejected this part of the request.
    Request(ApiError),
    Queue(TopicPartition, QueueError),
}

impl Failure {
    /// Returns the error's code and message, and the partition's leader if the client should move there.
    pub(super) fn encode(
        self,
        call: &Call,
        hints: &mut LeaderHints<'_>,
    ) -> (ErrorCode, Option<String>, LeaderIdAndEpoch) {
        match self {
            Self::Request((code, message)) => (code, Some(message), LeaderIdAndEpoch::default()),
            Self::Queue(partition, error) => {
                let (code, leader) = hints.code_and_hint(&call.shared.broker, partition, &error);
                (code, Some(error.to_string()), leader)
            }
        }
    }
}

/// The acknowledgements of one request. They have been applied, and their writes are in flight.
pub(super) struct Acknowledgements(Vec<(PartitionKey, Applied)>);

type Applied = Result<(TopicPartition, Durable), Failure>;

impl Acknowledgements {
    /// Applies each partition's acknowledgements, together or not at all.
    pub(super) fn apply(
        call: &Call,
        view: &ClusterView<'_>,
        queue: &QueueSession,
        topics: &[ShareTopic],
        may_renew: bool,
    ) -> Self {
        let apply = |key, batches: &[AcknowledgementBatch]| {
            let partition = resolve(view, key)?;
            let acks = parse(batches, may_renew).map_err(|problem| Failure::Request(invalid(problem)))?;
            match queue.acknowledge(&call.context, partition, None, &acks) {
                Ok(durable) => Ok((partition, durable)),
                Err(error) => Err(Failure::Queue(partition, error)),
            }
        };
        let nonempty = partitions(topics).filter(|(_, batches)| !batches.is_empty());
        Self(nonempty.map(|(key, batches)| (key, apply(key, batches))).collect())
    }

    /// Waits until the acknowledgements are durable, and returns the partitions in which they failed.
    pub(super) async fn failures(self) -> Vec<(PartitionKey, Failure)> {
        // The writes are already in flight, so waiting for one after the other takes no longer.
        let mut failures = Vec::new();
        for (key, applied) in self.0 {
            let failure = match applied {
                Ok((partition, durable)) => {
                    durable.wait().await.err().map(|error| Failure::Queue(partition, error))
                }
                Err(failure) => Some(failure),
            };
            failures.extend(failure.map(|failure| (key, failure)));
        }
        failures
    }
}

pub(super) async fn handle(
    call: &Call,
    request: ShareAcknowledgeRequest,
) -> Result<ShareAcknowledgeResponse, AdmissionError> {
    let view = call.view()?;
    Ok(acknowledge(call, &view, request).await.unwrap_or_else(|(error_code, message)| {
        ShareAcknowledgeResponse { error_code, error_message: Some(message), ..Default::default() }
    }))
}

async fn acknowledge(
    call: &Call,
    view: &ClusterView<'_>,
    request: ShareAcknowledgeRequest,
) -> Result<ShareAcknowledgeResponse, ApiError> {
    let member = check_request(call, request.group_id, request.member_id, &request.topics)?;
    if request.share_session_epoch == OPEN {
        return Err((
            ErrorCode::INVALID_SHARE_SESSION_EPOCH,
            "only ShareFetch can open a share session".into(),
        ));
    }
    let sessions = &call.shared.share_sessions;
    let session =
        sessions.advance(&member, call.connection, request.share_session_epoch).map_err(api_error)?;
    let applied =
        Acknowledgements::apply(call, view, &session.acknowledger, &request.topics, request.is_renew_ack);
    let acquisition_lock_timeout_ms = millis(session.acknowledger.lock_duration());
    // A closed session releases its locks now, not after the writes.
    drop(session);

    let success =
        |key: PartitionKey| (key, AcknowledgedPartition { partition_index: key.1, ..Default::default() });
    let mut results: BTreeMap<_, _> = applied.0.iter().map(|(key, _)| success(*key)).collect();
    let mut hints = LeaderHints::new(view.listener);
    for (key, failure) in applied.failures().await {
        let result = results.entry(key).or_default();
        (result.error_code, result.error_message, result.current_leader) = failure.encode(call, &mut hints);
    }
    let topic = |(topic_id, partitions)| AcknowledgedTopic { topic_id, partitions };
    Ok(ShareAcknowledgeResponse {
        acquisition_lock_timeout_ms,
        responses: by_topic(results).map(topic).collect(),
        node_endpoints: hints.endpoints,
        ..Default::default()
    })
}

/// Checks what `ShareFetch` and `ShareAcknowledge` have in common, before the request uses up an epoch.
pub(super) fn check_request(
    call: &Call,
    group: Option<String>,
    member: Option<String>,
    topics: &[ShareTopic],
) -> Result<Member, ApiError> {
    let group = group.ok_or_else(|| invalid("the group id is null"))?;
    call.authorize(Access::group(Operation::Read, &group)).map_err(api_error)?;
    let id = member.filter(|id| (1..=MEMBER_ID_BYTES_MAX).contains(&id.len()));
    let id = id.ok_or_else(|| invalid("a member id must be 1 to 1024 bytes long"))?;
    call.shared.broker.admission().check_subscription_count(partitions(topics).count()).map_err(api_error)?;
    Ok(Member { principal: call.context.principal.name().to_owned(), group, id })
}

pub(super) fn invalid(problem: &str) -> ApiError {
    (ErrorCode::INVALID_REQUEST, problem.into())
}

/// The partitions of a request, each with its acknowledgements.
pub(super) fn partitions(
    topics: &[ShareTopic],
) -> impl Iterator<Item = (PartitionKey, &[AcknowledgementBatch])> {
    topics.iter().flat_map(|topic| {
        let partitions = topic.partitions.iter();
        partitions
            .map(|each| ((topic.topic_id, each.partition_index), each.acknowledgement_batches.as_slice()))
    })
}

/// Returns the partition if it exists and the client may read it.
pub(super) fn resolve(view: &ClusterView<'_>, key: PartitionKey) -> Result<TopicPartition, Failure> {
    let (id, index) = key;
    let found = TopicKey::Id(id).find(view, Operation::Read).and_then(|topic| partition(topic, index));
    found.map_err(|code| {
        Failure::Request((code, format!("cannot read partition {index} of the topic with id {id}")))
    })
}

pub(super) fn by_topic<T>(results: BTreeMap<PartitionKey, T>) -> impl Iterator<Item = (uuid::Uuid, Vec<T>)> {
    let mut topics: BTreeMap<_, Vec<T>> = BTreeMap::new();
    for ((id, _), result) in results {
        topics.entry(id).or_default().push(result);
    }
    topics.into_iter()
}

/// Converts one partition's batches to ranges of one kind each.
fn parse(batches: &[AcknowledgementBatch], may_renew: bool) -> Result<Vec<Ack>, &'static str> {
    let mut acks = Vec::with_capacity(batches.len());
    let mut next = 0;
    for AcknowledgementBatch { first_offset, last_offset, acknowledge_types: types, .. } in batches {
        if *first_offset < next || last_offset < first_offset || *last_offset == i64::MAX {
            return Err("the acknowledged offsets must be valid, ascend and not overlap");
        }
        next = last_offset + 1;
        let is_uniform = types.len() == 1;
        if !is_uniform && i64::try_from(types.len()) != Ok(next - first_offset) {
            return Err("an acknowledgement batch needs one type, or one for each offset");
        }
        let mut first = *first_offset;
        for run in types.chunk_by(PartialEq::eq) {
            let kind = match run.first() {
                Some(0) => AckKind::Gap,
                Some(1) => AckKind::Accept,
                Some(2) => AckKind::Release(None),
                Some(3) => AckKind::Reject,
                Some(4) if may_renew => AckKind::Renew,
                Some(4) => return Err("a renewal needs version 2 and the flag IsRenewAck"),
                _ => return Err("an acknowledgement type must be 0 to 4"),
            };
            let end = if is_uniform { next } else { first + i64::try_from(run.len()).unwrap_or(0) };
            acks.push(Ack { first: Offset(first), last: Offset(end - 1), kind, delivery_count: None });
            first = end;
        }
    }
    Ok(acks)
}

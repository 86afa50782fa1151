//! Decides what the coordinators' responses mean for a transaction. Does no I/O.

use super::TransactionError;
use crate::{coordinator::RequestError, producer::Identity};
use cairn_proto::v1::{ErrorCode, ProducerIdentity, TransactionResponse};

/// The result of a request after all its attempts.
pub(super) type Response = Result<TransactionResponse, RequestError>;

/// The result of a request to commit or abort.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Ending {
    /// The transaction ended as requested, and the next one uses this identity.
    Ended(Identity),
    /// The commit definitely failed with this error, and the producer must abort.
    MustAbort(TransactionError),
    /// The producer can do nothing more.
    Fenced { reason: String, may_have_committed: bool },
    /// The producer must repeat the same request.
    Unresolved(TransactionError),
}

/// Interprets the response to a commit. `is_repeat` means that an earlier attempt got no final response.
pub(super) fn of_commit(response: Response, is_repeat: bool) -> Ending {
    let unknown = |reason| Ending::Unresolved(TransactionError::OutcomeUnknown { reason });
    match response {
        Ok(response) if response.must_abort => {
            Ending::MustAbort(TransactionError::Aborted { reason: response.message })
        }
        Ok(response) => identity_of(&response).map_or_else(|error| unknown(error.to_string()), Ending::Ended),
        // The coordinator remembers only the newest outcome, which may already be that of the other instance.
        Err(RequestError::Rejected(ErrorCode::ProducerFenced, reason)) => {
            Ending::Fenced { reason, may_have_committed: is_repeat }
        }
        Err(error @ RequestError::Rejected(..)) if !is_repeat => {
            Ending::MustAbort(TransactionError::of_request(error))
        }
        Err(RequestError::Rejected(_, reason) | RequestError::Unreachable(reason)) => unknown(reason),
        Err(RequestError::Closed) => unknown("the client was closed".to_owned()),
    }
}

/// Interprets the response to an abort.
pub(super) fn of_abort(response: Response) -> Ending {
    match response {
        Ok(response) => identity_of(&response).map_or_else(Ending::Unresolved, Ending::Ended),
        Err(RequestError::Rejected(ErrorCode::ProducerFenced, reason)) => {
            Ending::Fenced { reason, may_have_committed: false }
        }
        Err(error) => Ending::Unresolved(TransactionError::of_request(error)),
    }
}

/// Interprets the response to adding offsets. After an error, the producer must abort, which also shows whether it is
/// fenced.
pub(super) fn of_offsets(response: Response) -> Result<(), TransactionError> {
    use ErrorCode::{FencedInstance, NotAssigned, ProducerFenced, StaleMemberEpoch, UnknownMember};
    let reason = match response {
        Ok(response) if !response.must_abort => return Ok(()),
        Ok(response) => response.message,
        Err(RequestError::Unreachable(reason)) => {
            format!("no response from the group's coordinator: {reason}")
        }
        Err(RequestError::Rejected(
            FencedInstance | NotAssigned | ProducerFenced | StaleMemberEpoch | UnknownMember,
            reason,
        )) => reason,
        Err(error) => return Err(TransactionError::of_request(error)),
    };
    Err(TransactionError::Aborted { reason })
}

/// Returns the identity in a successful response.
pub(super) fn identity_of(response: &TransactionResponse) -> Result<Identity, TransactionError> {
    let valid = |ProducerIdentity { producer_id, producer_epoch }| {
        let epoch = i16::try_from(producer_epoch).ok()?;
        (producer_id >= 0 && epoch >= 0).then_some(Identity { producer_id, epoch, generation: 1 })
    };
    response.producer.and_then(valid).ok_or_else(|| TransactionError::Rejected {
        code: ErrorCode::Unknown,
        reason: format!("the coordinator returned no valid producer identity: {response:?}"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rejected(code: ErrorCode) -> Response {
        Err(RequestError::Rejected(code, "why".to_owned()))
    }

    fn is_unknown(ending: &Ending) -> bool {
        matches!(ending, Ending::Unresolved(TransactionError::OutcomeUnknown { .. }))
    }

    #[test]
    fn rejection_of_a_repeated_commit_is_not_definite() {
        for is_repeat in [false, true] {
            let fenced = Ending::Fenced { reason: "why".to_owned(), may_have_committed: is_repeat };
            assert_eq!(of_commit(rejected(ErrorCode::ProducerFenced), is_repeat), fenced);
            assert_eq!(is_unknown(&of_commit(rejected(ErrorCode::InvalidRequest), is_repeat)), is_repeat);
        }
    }

    #[test]
    fn commit_without_a_valid_response_has_an_unknown_outcome() {
        let unreachable = RequestError::Unreachable(String::new());
        for response in [Err(unreachable), Err(RequestError::Closed), Ok(TransactionResponse::default())] {
            assert!(is_unknown(&of_commit(response.clone(), false)));
            assert!(matches!(of_abort(response), Ending::Unresolved(error) if !error.may_have_committed()));
        }
    }

    #[test]
    fn must_abort_is_a_transient_failure() {
        let response =
            TransactionResponse { must_abort: true, message: "why".to_owned(), ..Default::default() };
        let aborted = TransactionError::Aborted { reason: "why".to_owned() };
        assert_eq!(of_commit(Ok(response.clone()), true), Ending::MustAbort(aborted.clone()));
        assert_eq!(of_offsets(Ok(response)), Err(aborted.clone()));
        assert_eq!(of_offsets(rejected(ErrorCode::UnknownMember)), Err(aborted));
        assert!(!of_offsets(rejected(ErrorCode::InvalidRequest)).unwrap_err().retryable());
    }
}

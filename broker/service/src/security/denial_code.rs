//! Chooses the error code of a denial for the current call. See [`ERROR_CODES_HEADER`] for why it depends on the caller.
//!
//! Errors are converted to codes far from the request's headers, so the choice is a task-local value.

use crate::ListenerKind;
use cairn_proto::{access::ERROR_CODES_HEADER, v1::ErrorCode};
use tokio::task::futures::TaskLocalFuture;

tokio::task_local! {
    static CODE: ErrorCode;
}

/// Returns the code for a caller with this value of [`ERROR_CODES_HEADER`]. The HTTP API accepts every code.
pub fn choose(listener: ListenerKind, header: Option<&str>) -> ErrorCode {
    if listener == ListenerKind::Http || header == Some(ERROR_CODES_HEADER.1) {
        ErrorCode::NotAuthorized
    } else {
        ErrorCode::InvalidRequest
    }
}

/// Runs a call whose denials have `code`.
pub fn scope<F: Future>(code: ErrorCode, call: F) -> TaskLocalFuture<ErrorCode, F> {
    CODE.scope(code, call)
}

/// Passes the current call's code to the task that serves its stream.
pub fn inherit<F: Future>(task: F) -> TaskLocalFuture<ErrorCode, F> {
    scope(current(), task)
}

/// Returns the current call's code. Outside of a call, returns the one that every client knows.
pub fn current() -> ErrorCode {
    CODE.try_with(|code| *code).unwrap_or(ErrorCode::InvalidRequest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn stream_task_has_the_denial_code_that_its_caller_accepts() {
        for (listener, header, expected) in [
            (ListenerKind::Grpc, None, ErrorCode::InvalidRequest),
            (ListenerKind::Grpc, Some("2"), ErrorCode::NotAuthorized),
            (ListenerKind::Http, None, ErrorCode::NotAuthorized),
        ] {
            // The stream outlives the call that opens it.
            let call = async { Some(inherit(async { current() })) };
            let stream = scope(choose(listener, header), call).await.unwrap();
            assert_eq!(stream.await, expected);
        }
    }
}

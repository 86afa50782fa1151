//! Reduces a failed request to the text that the snapshot stores.

use std::error::Error;

/// The innermost error, which is the informative one, such as "Connection refused".
pub(super) fn root_cause(error: &(dyn Error + 'static)) -> String {
    let root = std::iter::successors(Some(error), |&error| error.source()).last().unwrap_or(error);
    root.downcast_ref::<tonic::Status>()
        .map_or_else(|| root.to_string(), |status| format!("{}: {}", status.code(), status.message()))
}

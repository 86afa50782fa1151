//! The name under which an [`ErrorCode`] appears in messages.

use crate::v1::ErrorCode;
use std::fmt;

/// Writes the protobuf name without its prefix, such as `NOT_AUTHORIZED`.
impl fmt::Display for ErrorCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str_name().trim_start_matches("ERROR_CODE_"))
    }
}

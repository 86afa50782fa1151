//! Classifies failed requests. Of a response, a message repeats only the status and the error code.

use std::error::Error as StdError;

use hyper::http::response::Parts;

use crate::{Error, ErrorKind};

pub(super) fn of_response(server: &str, head: &Parts, body: &[u8]) -> Error {
    let body = String::from_utf8_lossy(body);
    let in_header = head.headers.get("x-ms-error-code").and_then(|code| code.to_str().ok());
    let code = in_header.or_else(|| Some(body.split_once("<Code>")?.1.split_once("</Code>")?.0));
    let code = code.filter(|code| code.len() <= 64 && code.bytes().all(|byte| byte.is_ascii_alphanumeric()));
    let status = head.status.as_u16();
    let (kind, advice) = match (status, code.unwrap_or_default()) {
        (404, "NoSuchKey" | "BlobNotFound") => return Error::not_found(),
        (412, _) | (409, "BlobAlreadyExists") => return Error::exists(),
        (404, "NoSuchBucket" | "ContainerNotFound") => {
            (ErrorKind::Rejected, "; create the bucket, or correct the URL")
        }
        (300..=399 | 404, _) | (_, "AuthorizationHeaderMalformed" | "IllegalLocationConstraintException") => {
            (ErrorKind::Rejected, "; check the URL's region and endpoint")
        }
        (_, code) if status == 507 || code.contains("Quota") => {
            (ErrorKind::Full, "; add space or raise the quota")
        }
        (_, "RequestTimeTooSkewed") => (ErrorKind::Denied, "; correct this machine's clock"),
        (_, "InvalidObjectState" | "BlobArchived") => {
            (ErrorKind::Rejected, "; restore the object from its archive storage class")
        }
        (401 | 403, _)
        | (_, "ExpiredToken" | "InvalidToken" | "InvalidIdentityToken" | "InvalidAuthenticationInfo") => {
            (ErrorKind::Denied, "; check the credentials and their permissions")
        }
        (408 | 504, _) | (_, "RequestTimeout" | "OperationTimedOut") => (ErrorKind::Timeout, ""),
        (416, _) => (ErrorKind::Corrupt, "; the object is too short"),
        (_, "InvalidRequest" | "InvalidArgument" | "NotImplemented") => {
            (ErrorKind::Rejected, "; an S3 server without CRC-64 needs checksum=sha256 in the URL")
        }
        (429 | 500.., _) => (ErrorKind::Unavailable, ""),
        _ => (ErrorKind::Rejected, ""),
    };
    let reason = code.or(head.status.canonical_reason()).unwrap_or("Error");
    Error::new(kind, format!("{server} returned {status} {reason}{advice}"))
}

pub(super) fn of_connection(server: &str, error: &(dyn StdError + 'static)) -> Error {
    let cause = root_cause(error).to_string();
    let is_untrusted = ["UnknownIssuer", "CaUsedAsEndEntity"].iter().any(|name| cause.contains(name));
    let advice =
        if is_untrusted { "; put its authority's certificate into the file remote-store-ca" } else { "" };
    Error::unavailable(format!("the connection to {server} failed: {cause}{advice}"))
}

/// Recovers the transport's error. The errors that wrap it quote the URL, which may contain a token.
pub(super) fn of_library(error: object_store::Error) -> Error {
    let cause = root_cause(&error);
    cause.downcast_ref::<Error>().cloned().unwrap_or_else(|| Error::unavailable(cause))
}

fn root_cause<'a>(error: &'a (dyn StdError + 'static)) -> &'a (dyn StdError + 'static) {
    error.source().map_or(error, root_cause)
}

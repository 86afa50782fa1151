//! Reads JSON request bodies in bounded time and memory.

use crate::{
    Shared,
    caller::off_thread,
    problem::{Problem, Result},
};
use axum::{
    body::{Body, HttpBody as _},
    extract::{FromRequest, Request},
    http::{StatusCode, header},
};
use futures_util::StreamExt as _;
use serde::de::DeserializeOwned;
use std::{sync::Arc, time::Duration};
use tokio::{sync::OwnedSemaphorePermit, time::timeout};

/// The size limit of a body without records.
pub(crate) const ADMIN_BYTES_MAX: usize = 1 << 20;
/// The size limit of a body with records.
pub(crate) const RECORDS_BYTES_MAX: usize = 8 << 20;
/// The total size of the large bodies that are handled at the same time.
pub(crate) const MEMORY_BYTES_MAX: usize = 4 * RECORDS_BYTES_MAX;
/// A body up to this size needs no memory permit, so large uploads never delay it.
const SMALL_BYTES_MAX: usize = 64 << 10;
const DEPTH_MAX: usize = 64;
/// An empty object takes two bytes in a body and over a hundred in memory, so the size limit alone is not enough.
const CONTAINERS_MAX: usize = 250_000;
/// The longest pause within a body, and the longest time for all of it.
const STALL_TIMEOUT: Duration = Duration::from_secs(5);
const BODY_TIMEOUT: Duration = Duration::from_secs(30);

/// A parsed body of at most `MAX` bytes. A handler keeps the second field until it has dropped the first.
pub(crate) struct JsonBody<T, const MAX: usize = ADMIN_BYTES_MAX>(
    pub(crate) T,
    pub(crate) Option<OwnedSemaphorePermit>,
);

impl<T: DeserializeOwned + Send + 'static, S: Sync, const MAX: usize> FromRequest<S> for JsonBody<T, MAX> {
    type Rejection = Problem;

    async fn from_request(request: Request, _state: &S) -> Result<Self> {
        Self::parse(request, &["application/json"]).await
    }
}

impl<T: DeserializeOwned + Send + 'static, const MAX: usize> JsonBody<T, MAX> {
    /// Reads a body with one of these media types. A foreign page must need a preflight request to send each of them.
    pub(crate) async fn parse(request: Request, media_types: &[&str]) -> Result<Self> {
        let (bytes, permit) = receive(request, MAX, media_types).await?;
        let parse = move || {
            check_shape(&bytes)?;
            serde_json::from_slice(&bytes).map_err(|error| Problem::invalid(format!("invalid body: {error}")))
        };
        Ok(Self(if permit.is_some() { off_thread(parse).await? } else { parse() }?, permit))
    }
}

async fn receive(
    request: Request,
    bytes_max: usize,
    media_types: &[&str],
) -> Result<(Vec<u8>, Option<OwnedSemaphorePermit>)> {
    let content_type = request.headers().get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok());
    let media_type = content_type.and_then(|text| text.split(';').next()).unwrap_or_default();
    if !media_types.iter().any(|accepted| media_type.trim().eq_ignore_ascii_case(accepted)) {
        let detail = "the body needs the header Content-Type: application/json";
        return Err(Problem::of_status(StatusCode::UNSUPPORTED_MEDIA_TYPE, "INVALID_REQUEST", detail));
    }
    let shared = request.extensions().get::<Arc<Shared>>().cloned();
    let shared = shared.ok_or_else(|| Problem::internal("the request bypassed admission control"))?;
    timeout(BODY_TIMEOUT, read(request.into_body(), bytes_max, &shared)).await.map_err(timed_out)?
}

async fn read(
    body: Body,
    bytes_max: usize,
    shared: &Shared,
) -> Result<(Vec<u8>, Option<OwnedSemaphorePermit>)> {
    let too_large =
        || Problem::too_large(format!("the body has more than {bytes_max} bytes: split the request"));
    let declared = body.size_hint().exact().map(|bytes| usize::try_from(bytes).unwrap_or(usize::MAX));
    if declared.is_some_and(|declared| declared > bytes_max) {
        return Err(too_large());
    }
    let mut chunks = body.into_data_stream();
    let mut bytes = Vec::new();
    let mut permit = None;
    while let Some(chunk) = timeout(STALL_TIMEOUT, chunks.next()).await.map_err(timed_out)? {
        let chunk = chunk.map_err(|error| Problem::invalid(format!("cannot read the body: {error}")))?;
        let length = bytes.len() + chunk.len();
        if length > bytes_max {
            return Err(too_large());
        }
        if length > SMALL_BYTES_MAX && permit.is_none() {
            let needed = u32::try_from(declared.unwrap_or(bytes_max)).unwrap_or(u32::MAX);
            permit = Arc::clone(&shared.memory).acquire_many_owned(needed).await.ok();
            bytes.reserve_exact(declared.unwrap_or(0).saturating_sub(bytes.len()));
        }
        bytes.extend_from_slice(&chunk);
    }
    Ok((bytes, permit))
}

fn timed_out(_elapsed: tokio::time::error::Elapsed) -> Problem {
    Problem::of_status(StatusCode::REQUEST_TIMEOUT, "TIMED_OUT", "the body did not arrive in time")
}

/// Pairs each byte of JSON text with whether it is part of a string, including the quotes.
pub(crate) fn mark_strings(text: &[u8]) -> impl Iterator<Item = (u8, bool)> {
    let mut in_string = false;
    let mut is_escaped = false;
    text.iter().map(move |&byte| {
        let was_in_string = in_string;
        in_string ^= byte == b'"' && !is_escaped;
        is_escaped = in_string && byte == b'\\' && !is_escaped;
        (byte, was_in_string || in_string)
    })
}

/// Limits the nesting and the number of objects and arrays, before a parser allocates anything for them.
pub(crate) fn check_shape(text: &[u8]) -> Result<()> {
    // This count is vectorized, and suffices for a body that consists of a few large values.
    let count = |chunk: &[u8]| chunk.iter().map(|byte| u8::from(matches!(byte, b'{' | b'['))).sum::<u8>();
    if text.chunks(128).map(count).map(usize::from).sum::<usize>() <= DEPTH_MAX {
        return Ok(());
    }
    let mut depth = 0_usize;
    let mut containers = 0;
    let mut bytes = text.iter();
    while let Some(byte) = bytes.next() {
        match byte {
            b'"' => {
                while bytes.find(|byte| matches!(byte, b'"' | b'\\')) == Some(&b'\\') {
                    bytes.next();
                }
            }
            b'{' | b'[' => {
                depth += 1;
                containers += 1;
            }
            b'}' | b']' => depth = depth.saturating_sub(1),
            _ => continue,
        }
        if depth > DEPTH_MAX {
            return Err(Problem::invalid(format!("the body is nested deeper than {DEPTH_MAX} levels")));
        }
        if containers > CONTAINERS_MAX {
            let detail =
                format!("the body has more than {CONTAINERS_MAX} objects and arrays: split the request");
            return Err(Problem::too_large(detail));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn brackets_count_only_outside_strings() {
        let status = |text: String| check_shape(text.as_bytes()).err().map(|problem| problem.status);
        let deep = "[".repeat(DEPTH_MAX + 1);
        assert_eq!(status("[".repeat(DEPTH_MAX)), None);
        assert_eq!(status(deep.clone()), Some(400));
        assert_eq!(status(format!(r#""\"{deep}""#)), None);
        assert_eq!(status(format!(r#""\\"{deep}"#)), Some(400));
        assert_eq!(status("{},".repeat(CONTAINERS_MAX + 1)), Some(413));
    }
}

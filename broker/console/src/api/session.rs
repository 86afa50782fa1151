//! Logs a browser in and out with a cookie.

use crate::{
    Connection, Login, Shared,
    body::JsonBody,
    problem::{Problem, Result},
};
use axum::{
    Extension,
    http::{HeaderMap, StatusCode, header},
    response::{IntoResponse as _, Response},
};
use serde::Deserialize;
use std::sync::Arc;
use utoipa::ToSchema;

const COOKIE_PREFIX: &str = "cairn_session=";
/// Browsers drop a cookie of more than 4,096 bytes.
const TICKET_BYTES_MAX: usize = 4000;
/// Anyone may send this body, so it is small.
const BODY_BYTES_MAX: usize = 16 << 10;

/// Has either `user` and `password`, or `token`.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Credentials {
    user: Option<String>,
    password: Option<String>,
    token: Option<String>,
}

/// Returns the ticket in a request's cookie.
pub(crate) fn ticket(headers: &HeaderMap) -> Option<&str> {
    let cookies =
        headers.get_all(header::COOKIE).iter().flat_map(|value| value.as_bytes().split(|byte| *byte == b';'));
    cookies
        .filter_map(|cookie| str::from_utf8(cookie).ok())
        .find_map(|cookie| cookie.trim().strip_prefix(COOKIE_PREFIX))
}

fn set_cookie(ticket: &str, seconds: u64, shared: &Shared, request: &HeaderMap) -> Response {
    // A browser does not store a secure cookie from a plain connection. A proxy may have terminated TLS.
    let is_https = request.get(header::ORIGIN).is_some_and(|origin| origin.as_bytes().starts_with(b"https:"));
    let secure = if shared.site.tls || is_https { "; Secure" } else { "" };
    let cookie =
        format!("{COOKIE_PREFIX}{ticket}; Path=/; Max-Age={seconds}; HttpOnly; SameSite=Strict{secure}");
    (StatusCode::NO_CONTENT, [(header::SET_COOKIE, cookie)]).into_response()
}

/// Log in
///
/// For browsers. Programs send the `Authorization` header with each request instead.
#[utoipa::path(post, path = "/session", request_body = Credentials,
    responses((status = 204, description = "The response sets a cookie that every broker accepts.")))]
pub(super) async fn log_in(
    Extension(connection): Extension<Arc<dyn Connection>>,
    Extension(shared): Extension<Arc<Shared>>,
    headers: HeaderMap,
    JsonBody(credentials, _memory): JsonBody<Credentials, BODY_BYTES_MAX>,
) -> Result<Response> {
    let login = match credentials {
        Credentials { user: Some(user), password: Some(password), token: None }
            if shared.site.takes_passwords =>
        {
            Login::Password { user, password }
        }
        Credentials { user: None, password: None, token: Some(token) } if shared.site.takes_tokens => {
            Login::Token(token.trim().into())
        }
        _ => {
            return Err(Problem::invalid(
                "send user and password to a listener with auth=plain, or token with auth=oauth",
            ));
        }
    };
    let ticket = connection.log_in(login).await?;
    if ticket.text.len() > TICKET_BYTES_MAX {
        return Err(Problem::invalid(format!(
            "a token of more than {TICKET_BYTES_MAX} bytes does not fit in a cookie"
        )));
    }
    Ok(set_cookie(&ticket.text, ticket.lifetime.as_secs(), &shared, &headers))
}

/// Log out
#[utoipa::path(delete, path = "/session", responses((status = 204, description = "The response deletes the cookie.")))]
pub(super) async fn log_out(Extension(shared): Extension<Arc<Shared>>, headers: HeaderMap) -> Response {
    set_cookie("", 0, &shared, &headers)
}

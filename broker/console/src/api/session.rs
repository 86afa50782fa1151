//! Logs a browser in and out with a cookie.

use crate::{
    Connection, Login, Shared,
    body::JsonBody,
    cookies,
    problem::{Problem, Result},
};
use axum::{
    Extension,
    http::{HeaderMap, StatusCode},
    response::{AppendHeaders, IntoResponse as _, Response},
};
use serde::Deserialize;
use std::sync::Arc;
use utoipa::ToSchema;

/// Anyone may send this body, so it only fits the largest token.
const BODY_BYTES_MAX: usize = 64 << 10;

/// Has either `user` and `password`, or `token`.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Credentials {
    user: Option<String>,
    password: Option<String>,
    token: Option<String>,
}

fn set_cookie(ticket: &str, seconds: u64, shared: &Shared, request: &HeaderMap) -> Response {
    let cookies = cookies::set_ticket(ticket, seconds, &shared.site, request);
    (StatusCode::NO_CONTENT, AppendHeaders(cookies)).into_response()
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
    Ok(set_cookie(&ticket.text, ticket.lifetime.as_secs(), &shared, &headers))
}

/// Log out
#[utoipa::path(delete, path = "/session", responses((status = 204, description = "The response deletes the cookie.")))]
pub(super) async fn log_out(Extension(shared): Extension<Arc<Shared>>, headers: HeaderMap) -> Response {
    set_cookie("", 0, &shared, &headers)
}

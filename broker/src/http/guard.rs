//! Authenticates and authorizes the requests of the routes that are not probes.

use super::{HttpState, connection::Origin};
use axum::{
    extract::{ConnectInfo, Request, State},
    http::{
        StatusCode,
        header::{AUTHORIZATION, RETRY_AFTER, WWW_AUTHENTICATE},
    },
    middleware::Next,
    response::{IntoResponse as _, Response},
};
use cairn_access::Operation;
use cairn_service::{Access, Principal, security::LoginError};

/// Middleware that demands Describe on the cluster.
pub(super) async fn require_describe(
    State(state): State<HttpState>,
    ConnectInfo(Origin { client, .. }): ConnectInfo<Origin>,
    request: Request,
    next: Next,
) -> Response {
    // The handlers get the broker only from here, so none can see one that appears after this check.
    let Some(broker) = state.broker.get() else { return next.run(request).await };
    let security = broker.security();
    let mut request = request;
    let credentials = request.headers_mut().remove(AUTHORIZATION);
    let principal = match security
        .authenticate_request(&client, credentials.as_ref().map(|value| value.as_bytes()))
        .await
    {
        Ok(session) => Principal::Session(session),
        Err(error) => return login_failure(&error, client.listener.auth.plain),
    };
    if let Err(denial) = security.permissions(&principal).check(Access::cluster(Operation::Describe)) {
        return (StatusCode::FORBIDDEN, format!("{denial}\n")).into_response();
    }
    request.extensions_mut().insert(broker.clone());
    next.run(request).await
}

fn login_failure(error: &LoginError, takes_passwords: bool) -> Response {
    if error.is_transient() {
        return (StatusCode::TOO_MANY_REQUESTS, [(RETRY_AFTER, "1")], format!("{error}\n")).into_response();
    }
    let challenge =
        if takes_passwords { r#"Basic realm="cairn", charset="UTF-8""# } else { r#"Bearer realm="cairn""# };
    (StatusCode::UNAUTHORIZED, [(WWW_AUTHENTICATE, challenge)], format!("authentication failed: {error}\n"))
        .into_response()
}

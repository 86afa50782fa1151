//! Authenticates each call before its body is read, gives it its [`Context`], and charges its working time.

use super::connection::Origin;
use axum::{
    extract::{Request, State},
    http::{
        HeaderMap, HeaderValue,
        header::{AUTHORIZATION, USER_AGENT},
    },
    middleware::{self, Next},
    response::Response,
};
use cairn_access::QuotaKey;
use cairn_proto::clients::CLIENT_ID_HEADER;
use cairn_service::{Context, ListenerKind, Principal, Security, admin::audit::Caller, security::LoginError};
use tonic::{Status, service::Routes};

/// The only service that needs no authentication.
const HEALTH_PREFIX: &str = "/grpc.health.v1.Health/";
/// Longer client ids are truncated.
const CLIENT_ID_CHARACTERS_MAX: usize = 255;

/// Guards all services of `routes`.
pub(super) fn guarded(routes: Routes, security: &Security) -> Routes {
    routes.into_axum_router().layer(middleware::from_fn_with_state(security.clone(), guard_call)).into()
}

async fn guard_call(State(security): State<Security>, mut request: Request, next: Next) -> Response {
    if request.uri().path().starts_with(HEALTH_PREFIX) {
        return next.run(request).await;
    }
    let Some(Origin(Some(client))) = request.extensions_mut().remove::<Origin>() else {
        return Status::internal("the call did not arrive on a client listener").into_http();
    };
    let credentials = request.headers_mut().remove(AUTHORIZATION);
    let mut context = match security
        .authenticate_request(&client, credentials.as_ref().map(|value| value.as_bytes()))
        .await
    {
        Ok(session) => context(request.headers(), Principal::Session(session)),
        Err(error) => return login_status(error).into_http(),
    };
    let user_agent = request.headers().get(USER_AGENT).map(HeaderValue::as_bytes);
    security.track_client(&mut context, &client, user_agent.unwrap_or_default());
    drop(client);
    if let Err(error) = security.check_method(&context.principal, request.uri().path()) {
        return login_status(error).into_http();
    }
    run_as(&security, context, request, |request| next.run(request)).await
}

/// Runs a call of an authenticated client within its request quota, and attributes its changes to that client.
pub(super) async fn run_as<F: Future>(
    security: &Security,
    context: Context,
    mut request: Request,
    call: impl FnOnce(Request) -> F,
) -> F::Output {
    security.await_quota(&context, QuotaKey::RequestPercentage).await;
    request.extensions_mut().insert(context.clone());
    let caller = Caller { context: context.clone(), audit_log: security.audit_log().clone() };
    security.run_metered(&context, caller.scope(call(request))).await.0
}

/// Builds the context of a call, without its deadline.
pub fn context(headers: &HeaderMap, principal: Principal) -> Context {
    let header = |name| str::from_utf8(headers.get(name)?.as_bytes()).ok();
    let name = header(CLIENT_ID_HEADER).or_else(|| header("user-agent"));
    let client_id: String = name.unwrap_or_default().chars().take(CLIENT_ID_CHARACTERS_MAX).collect();
    Context::new(principal, &client_id, ListenerKind::Grpc)
}

/// Converts a failed login to the status that the client receives.
pub fn login_status(error: LoginError) -> Status {
    match error.is_transient() {
        // Clients treat this code as proof that the call had no effect, and retry.
        true => Status::resource_exhausted(error.to_string()),
        false => Status::unauthenticated(format!("authentication failed: {error}")),
    }
}

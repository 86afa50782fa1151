//! Rejects calls that are meant for another broker or cluster, on the client listeners and the internal one.
//!
//! The check precedes authentication. A client would take another cluster's rejection of its password as final.

use axum::{
    extract::{Request, State},
    middleware::{self, Next},
    response::Response,
};
use cairn_base::ids::{BrokerId, ClusterId};
use std::sync::Arc;
use tonic::service::Routes;

#[derive(Clone)]
struct Identity {
    broker: BrokerId,
    cluster: Arc<dyn Fn() -> Option<ClusterId> + Send + Sync>,
}

/// Checks all calls to `routes`. `cluster` returns `None` until this broker has joined one.
pub(super) fn checked(
    routes: Routes,
    broker: BrokerId,
    cluster: impl Fn() -> Option<ClusterId> + Send + Sync + 'static,
) -> Routes {
    let own = Identity { broker, cluster: Arc::new(cluster) };
    routes.into_axum_router().layer(middleware::from_fn_with_state(own, check_call)).into()
}

async fn check_call(State(own): State<Identity>, request: Request, next: Next) -> Response {
    let cluster = (own.cluster)().map(|cluster| cluster.to_string());
    if let Err(status) = cairn_proto::identity::check(request.headers(), cluster.as_deref(), own.broker.get())
    {
        return status.into_http();
    }
    next.run(request).await
}

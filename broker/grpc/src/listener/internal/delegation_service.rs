//! Serves the calls that another broker makes for a client of its HTTP API, with that client's permissions.

use super::InternalServices;
use crate::listener::service_macro::grpc_service;
use cairn_proto::internal_v1::{DelegatedCall, Envelope, delegation_server::Delegation};
use cairn_service::{Context, ListenerKind, Principal, Session};
use std::{sync::Arc, time::Duration};
use tonic::{Request, Response, Status};

grpc_service! {
    impl Delegation for InternalServices {
        fn call(DelegatedCall) -> Envelope = delegated_call;
    }
}

impl InternalServices {
    async fn delegated_call(&self, request: Request<DelegatedCall>) -> Result<Response<Envelope>, Status> {
        let services = self.forwarded.delegated().ok_or_else(|| Status::unavailable("it is starting"))?;
        let DelegatedCall {
            principal,
            groups,
            client_address,
            listener,
            client_id,
            method,
            request,
            timeout_ms,
            transactional_id,
            software,
            is_grpc,
        } = request.into_inner();
        let address = client_address.parse().or(Err(Status::invalid_argument("invalid client address")))?;
        let session = Arc::new(Session::delegated(&principal, groups, listener, address));
        let mut context = Context::new(Principal::Session(session), &client_id, ListenerKind::Http);
        let protocol = if is_grpc { ListenerKind::Grpc } else { ListenerKind::Http };
        services.broker.security().track_forwarded_client(&mut context, protocol, &software);
        let timeout = Duration::from_millis(timeout_ms.into());
        let payload = services.call(context, &method, request, timeout, transactional_id);
        Ok(Response::new(Envelope { payload: payload.await? }))
    }
}

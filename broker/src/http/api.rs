//! Connects `cairn-console` to this broker: it authenticates callers, and runs their calls here or on another broker.
//!
//! Invariant: every call runs with the caller's own permissions.

use super::{HttpState, connection::Origin};
use axum::{
    body::{Body, HttpBody as _},
    extract::{ConnectInfo, Request},
    http::{
        HeaderMap, StatusCode,
        header::{AUTHORIZATION, CONTENT_LENGTH, CONTENT_TYPE, USER_AGENT},
    },
    response::{IntoResponse as _, Response},
    routing::{MethodRouter, any},
};
use bytes::Bytes;
use cairn_access::{Operation, ResourceType};
use cairn_base::ids::BrokerId;
use cairn_console::{
    Backend, Call, Connection, Console, Login, Need, Site, Ticket, Topology, is_registry_path,
};
use cairn_grpc::{
    listener::{self as grpc, DelegatedServices, login_status},
    peers::Delegator,
};
use cairn_proto::{internal_v1::DelegatedCall, v1};
use cairn_quorum::PeerAddress;
use cairn_service::{
    Access, Context, ListenerKind, Principal, Readiness, admin_threads,
    response_memory::{ResponseMemory, SendProgress},
    security::Client,
};
use futures_util::TryStreamExt as _;
use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};
use tonic::Status;

/// The methods that wait for records. A ticket can become void during that wait.
const READ_METHODS: [&str; 2] = ["/cairn.v1.Records/Read", "/cairn.v1.Queues/Take"];
const NOT_SERVED: &str = "this listener does not serve the HTTP API and the console. By default they are served on loopback, or \
                          with authentication; to serve them to every client that reaches this port, set CAIRN_API=on\n";

/// What the API needs of a broker that is serving. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct ApiServices {
    local: DelegatedServices,
    peers: Arc<Delegator>,
}

impl From<DelegatedServices> for ApiServices {
    fn from(local: DelegatedServices) -> Self {
        Self { peers: Arc::new(Delegator::new(&local.broker)), local }
    }
}

/// Handles the paths that are not probes or metrics. The routes are built on first use, so they cost an idle broker nothing.
pub(super) fn service(site: Option<Site>, state: HttpState) -> MethodRouter {
    let shared = site.map(|site| Arc::new((site, OnceLock::new())));
    any(async move |ConnectInfo(origin): ConnectInfo<Origin>, request: Request| {
        let is_registry = is_registry_path(request.uri().path());
        let Some(shared) = shared.clone() else {
            if is_registry {
                // Registry clients show only a message in this form.
                let error = format!(
                    r#"{{"error_code":404,"message":"no schema registry here: {}"}}"#,
                    NOT_SERVED.trim_end()
                );
                return (StatusCode::NOT_FOUND, [(CONTENT_TYPE, "application/json")], error).into_response();
            }
            let is_ours = ["/api", "/console"].iter().any(|path| request.uri().path().starts_with(path));
            return (StatusCode::NOT_FOUND, if is_ours { NOT_SERVED } else { "" }).into_response();
        };
        let services = state.api.get().cloned();
        let readiness = state.readiness;
        // Only these paths return records or schemas. Others, such as the assets, may need no login and must not delay reads.
        let broker = state.broker.get().filter(|_| is_registry || request.uri().path().contains("/topics/"));
        let memory = broker.map(|broker| Arc::clone(broker.admission().response_memory()));
        let progress = Arc::clone(&origin.progress);
        let connection = Arc::new(ClientConnection { client: origin.client, services, readiness });
        let is_data_path = is_data_path(request.uri().path());
        let handler = Box::pin(async move {
            let (site, console) = &*shared;
            console.get_or_init(|| Console::new(site.clone())).handle(connection, request).await
        });
        let response = if is_data_path { handler.await } else { admin_threads::run(handler).await };
        match memory {
            Some(memory) => track_memory(response, memory, progress),
            None => response,
        }
    })
}

/// Whether producers or consumers wait for this route. All others run on the admin threads.
fn is_data_path(path: &str) -> bool {
    path.starts_with("/api/")
        && ["/records", "/stream", "/receive", "/acknowledge"].iter().any(|end| path.ends_with(end))
}

/// Counts each chunk of the body against `memory` until it is sent.
fn track_memory(
    mut response: Response,
    memory: Arc<ResponseMemory>,
    progress: Arc<SendProgress>,
) -> Response {
    match response.body().size_hint().exact() {
        Some(0) => return response,
        Some(length) => drop(response.headers_mut().insert(CONTENT_LENGTH, length.into())),
        None => {}
    }
    let track = move |chunk| memory.track(chunk, Some(&progress));
    response.map(|body| Body::from_stream(body.into_data_stream().map_ok(track)))
}

struct ClientConnection {
    client: Arc<Client>,
    /// `None` during startup.
    services: Option<ApiServices>,
    readiness: Readiness,
}

impl ClientConnection {
    fn services(&self) -> Result<&ApiServices, Status> {
        self.services.as_ref().ok_or_else(|| {
            let reason = self.readiness.not_ready_reason().unwrap_or_else(|| "starting".into());
            Status::unavailable(format!("this broker is not ready: {reason}"))
        })
    }
}

#[tonic::async_trait]
impl Connection for ClientConnection {
    async fn authenticate(
        &self,
        headers: &HeaderMap,
        ticket: Option<&str>,
    ) -> Result<Arc<dyn Backend>, Status> {
        let services = self.services()?.clone();
        let client = Arc::clone(&self.client);
        let security = services.local.broker.security();
        let credentials = headers.get(AUTHORIZATION).map(|value| value.as_bytes());
        let redeemed = match ticket.filter(|_| credentials.is_none()) {
            Some(ticket) => security.redeem_ticket(&client, ticket).await.map_err(login_status)?,
            None => None,
        };
        let (session, ticket) = match redeemed {
            Some(session) => (session, ticket.map(str::to_owned)),
            None => (security.authenticate_request(&client, credentials).await.map_err(login_status)?, None),
        };
        let mut context =
            Context { listener: ListenerKind::Http, ..grpc::context(headers, Principal::Session(session)) };
        let user_agent = headers.get(USER_AGENT).map(|value| value.as_bytes());
        security.track_client(&mut context, &client, user_agent.unwrap_or_default());
        Ok(Arc::new(Caller { services, client, context, ticket }))
    }

    async fn log_in(&self, login: Login) -> Result<Ticket, Status> {
        let security = self.services()?.local.broker.security();
        let (text, lifetime) = match &login {
            Login::Password { user, password } => {
                security.ticket_for_password(&self.client, user, password).await.map_err(login_status)?
            }
            Login::Token(token) => {
                security.ticket_for_token(&self.client, token).await.map_err(login_status)?
            }
            Login::SingleSignOn { secret, redirect_uri, response } => {
                let ticket = security.finish_single_sign_on(&self.client, secret, redirect_uri, response);
                ticket.await.map_err(login_status)?
            }
        };
        Ok(Ticket { text, lifetime })
    }

    async fn start_single_sign_on(&self, redirect_uri: &str) -> Result<(String, String), Status> {
        let security = self.services()?.local.broker.security();
        security.start_single_sign_on(&self.client, redirect_uri).await.map_err(unavailable)
    }
}

/// The authenticated sender of one request.
struct Caller {
    services: ApiServices,
    client: Arc<Client>,
    context: Context,
    /// The ticket that started the session, if one did.
    ticket: Option<String>,
}

impl Caller {
    /// Fails once the caller's login has ended, which a stream may outlive.
    async fn check_login(&self) -> Result<(), Status> {
        let security = self.services.local.broker.security();
        let ended = |reason: &str| Status::unauthenticated(format!("authentication failed: {reason}"));
        if let Some(ticket) = &self.ticket
            && !security.is_ticket_valid(&self.client, ticket).await
        {
            return Err(ended("the login has ended: log in again"));
        }
        security.check_caller(&self.context).map_err(|end| ended(&end.to_string()))
    }

    fn internal_address(&self, broker: BrokerId) -> Result<String, Status> {
        let view = self.services.local.broker.view(&self.context).map_err(unavailable)?;
        let address = view.broker(broker).and_then(|record| record.endpoints.internal.clone());
        address.ok_or_else(|| unavailable("it is not registered, or has no internal listener"))
    }
}

fn unavailable(reason: impl ToString) -> Status {
    Status::unavailable(reason.to_string())
}

#[tonic::async_trait]
impl Backend for Caller {
    fn principal(&self) -> &str {
        self.context.principal.name()
    }

    fn token_groups(&self) -> &[String] {
        self.context.principal.groups()
    }

    fn origin(&self) -> (&str, std::net::IpAddr) {
        (&self.context.client_id, self.client.address.ip())
    }

    fn has_ticket(&self) -> bool {
        self.ticket.is_some()
    }

    fn allows(&self, need: Need<'_>) -> bool {
        let permissions = self.services.local.broker.security().permissions(&self.context.principal);
        let is_internal = |name| {
            let view = self.services.local.broker.view(&self.context);
            view.is_ok_and(|view| view.visible_topic(name).is_some_and(|topic| topic.internal))
        };
        match need {
            // Only brokers write to an internal topic, whatever the ACLs allow.
            Need::Resource(Operation::Write, ResourceType::Topic, name) if is_internal(name) => false,
            Need::Resource(operation, kind, name) => {
                permissions.allows(Access::Resource(operation, kind, name))
            }
            Need::Any(operation, kind, prefix) => permissions.allows_some(operation, kind, prefix),
            Need::DeleteTopic(name) => permissions.allows(Access::DeleteTopic(name)),
            Need::Subject(operation, name) => permissions.allows(Access::SchemaSubject(operation, name)),
        }
    }

    fn authorize(&self, operation: Operation, kind: ResourceType, name: &str) -> Result<(), Status> {
        let permissions = self.services.local.broker.security().permissions(&self.context.principal);
        let checked = permissions.check(Access::Resource(operation, kind, name));
        checked.map_err(|denial| Status::permission_denied(denial.to_string()))
    }

    fn now_ms(&self) -> i64 {
        self.services.local.broker.clock().wall_ms()
    }

    fn elapsed(&self) -> Duration {
        self.services.local.broker.clock().now().0
    }

    fn is_stale(&self) -> bool {
        self.services.local.broker.is_metadata_stale()
    }

    fn corrupt_leaders(&self, topic: &str) -> usize {
        let Ok(view) = self.services.local.broker.view(&self.context) else { return 0 };
        let records = view.visible_topic(topic).into_iter().flat_map(|topic| &topic.partitions);
        records.filter(|record| record.leader.is_some_and(|leader| record.unfit.contains(leader))).count()
    }

    fn link_of(&self, topic: &str) -> Option<String> {
        let view = self.services.local.broker.view(&self.context).ok()?;
        view.visible_topic(topic)?.active_link().map(str::to_owned)
    }

    fn topology(&self) -> Result<Topology, Status> {
        let broker = &self.services.local.broker;
        let view = broker.view(&self.context).map_err(unavailable)?;
        let brokers = view.brokers().map(|(id, record)| (id.get(), !record.fenced)).collect();
        Ok(Topology {
            local: broker.id().get(),
            brokers,
            has_groups: view.has_groups(),
            has_schemas: view.has_schemas(),
        })
    }

    fn routing(&self, topic: &str) -> Result<Option<v1::TopicRouting>, Status> {
        self.services.local.routing(&self.context, topic)
    }

    async fn await_records(
        &self,
        topic: &str,
        positions: &[(u32, i64)],
        wait: Duration,
    ) -> Result<(), Status> {
        self.check_login().await?;
        self.services.local.await_records(&self.context, topic, positions, wait).await
    }

    async fn call(&self, call: Call) -> Result<Bytes, Status> {
        let Call { broker, method, request, timeout, transactional_id } = call;
        self.check_login().await?;
        let ApiServices { local, peers } = &self.services;
        local.broker.security().check_method(&self.context.principal, method).map_err(login_status)?;
        let Some(remote) = broker.map(BrokerId).filter(|broker| *broker != local.broker.id()) else {
            let response = local.call(self.context.clone(), method, request, timeout, transactional_id).await;
            if READ_METHODS.contains(&method) {
                self.check_login().await?;
            }
            return response;
        };
        let call = DelegatedCall {
            principal: self.principal().to_owned(),
            groups: self.token_groups().to_vec(),
            client_address: self.client.address.to_string(),
            listener: self.client.listener.name.clone(),
            client_id: self.context.client_id.to_string(),
            method: method.to_owned(),
            request,
            timeout_ms: u32::try_from(timeout.as_millis()).unwrap_or(u32::MAX),
            transactional_id,
            software: self.context.tracker.software(),
            is_grpc: false,
        };
        let address = self.internal_address(remote)?;
        let cluster = local.broker.cluster_id();
        peers.call(&PeerAddress { address, broker: remote, cluster }, call).await
    }
}

//! Cairn's HTTP API under `/api/v1`, its web console under `/console/`, and the schema registry's routes.
//! `docs/build/http-api.md` and `docs/operate/console.md` describe the first two.
//!
//! The crate opens no socket and has no permissions of its own. The broker passes each request to [`Console::handle`], and
//! the handlers call the gRPC services through a [`Backend`] that acts as the request's sender. The pages use the functions of
//! the API.

#![forbid(unsafe_code)]

mod api;
mod backend;
mod body;
mod caller;
mod codec;
mod cookies;
mod diagnosis;
mod editor;
mod links;
mod methods;
mod outcomes;
mod pages;
mod paging;
mod pools;
mod prefix;
mod problem;
mod reader;
mod registry;
mod safety;

pub use backend::{Backend, Call, Connection, Login, Need, Site, Ticket, Topology};
pub use registry::is_registry_path;

use axum::{
    Router,
    extract::Request,
    http::{HeaderMap, HeaderValue, Method, StatusCode, Uri, header},
    response::{IntoResponse as _, Redirect, Response},
};
use caller::Caller;
use problem::{Problem, Result};
use std::sync::Arc;
use tokio::sync::Semaphore;
use tonic::codegen::Service as _;

/// Connections that the API never occupies, so that probes and scrapes always find one.
const CONNECTIONS_RESERVED: usize = 8;
/// The response header with the hosting broker's id. Behind a load balancer, a page's requests reach different brokers.
const BROKER_HEADER: &str = "cairn-broker-id";
/// The paths that need no login, besides the console's assets.
const PUBLIC_PATHS: [&str; 5] =
    ["/api/v1/openapi.json", "/api/v1/session", pages::LOGIN_PATH, pages::START_PATH, pages::CALLBACK_PATH];

/// The API and the console of one listener.
#[derive(Debug)]
pub struct Console {
    router: Router,
    shared: Arc<Shared>,
}

/// State that all requests of one listener share.
#[derive(Debug)]
struct Shared {
    site: Site,
    /// One permit for each request that is being handled.
    requests: Semaphore,
    /// One permit for each long poll and stream.
    waits: Arc<Semaphore>,
    /// One permit for each byte of a large request body.
    memory: Arc<Semaphore>,
    /// One permit for each job that holds a parsed schema.
    schema_jobs: Arc<Semaphore>,
    /// One permit for each pool of functions that is being read.
    pool_reads: Semaphore,
    /// One permit for each link whose state is being read.
    link_reads: Semaphore,
    diagnoses: diagnosis::Diagnoses,
}

impl Console {
    /// Builds the routes.
    pub fn new(site: Site) -> Self {
        let requests_max = site.connections_max.saturating_sub(CONNECTIONS_RESERVED).max(2);
        let shared = Arc::new(Shared {
            site,
            requests: Semaphore::new(requests_max),
            waits: Arc::new(Semaphore::new(requests_max / 2)),
            memory: Arc::new(Semaphore::new(body::MEMORY_BYTES_MAX)),
            schema_jobs: Arc::new(Semaphore::new(codec::JOBS_MAX)),
            pool_reads: Semaphore::new(pools::READS_MAX),
            link_reads: Semaphore::new(links::READS_MAX),
            diagnoses: diagnosis::Diagnoses::default(),
        });
        Self { router: api::router().merge(pages::router()).merge(registry::router()).with_state(()), shared }
    }

    /// Responds to a request that arrived on `connection`.
    pub async fn handle(&self, connection: Arc<dyn Connection>, request: Request) -> Response {
        let prefix = prefix::of(request.headers()).to_owned();
        prefix::add(&prefix, self.respond(connection, request).await).await
    }

    async fn respond(&self, connection: Arc<dyn Connection>, mut request: Request) -> Response {
        let is_registry = is_registry_path(request.uri().path());
        if is_registry {
            registry::trim_slashes(request.uri_mut());
            registry::enter_context(&mut request);
        }
        let uri = request.uri().clone();
        let is_page = match uri.path() {
            "/" | "/console" => return Redirect::temporary("/console/").into_response(),
            path if path.starts_with("/console/") => true,
            path if is_registry || path.starts_with("/api/") => false,
            _ => return StatusCode::NOT_FOUND.into_response(),
        };
        let challenge = self.challenge(request.headers());
        let mut caller = None;
        let (response, partner) = match safety::check(&self.shared.site, request.headers()) {
            Err(problem) => (problem.into_response(), None),
            Ok(partner) if partner.is_some() && request.method() == Method::OPTIONS => {
                (safety::preflight(), partner)
            }
            Ok(partner) => (self.route(connection, request, &mut caller).await.into_response(), partner),
        };
        let mut response = problem::from_router(response).await;
        if is_registry {
            response = registry::finish(response);
        }
        if is_page {
            response = pages::finish(response, &uri, caller.as_ref());
        } else if let Some(challenge) = challenge.filter(|_| response.status() == StatusCode::UNAUTHORIZED) {
            response.headers_mut().insert(header::WWW_AUTHENTICATE, challenge);
        }
        if let Some(topology) = caller.and_then(|caller| caller.backend.topology().ok()) {
            response.headers_mut().insert(BROKER_HEADER, topology.local.into());
        }
        safety::add_headers(response.headers_mut(), partner.filter(|_| !is_page));
        response
    }

    /// Admits and authenticates a request, sets `caller`, and runs the handler.
    async fn route(
        &self,
        connection: Arc<dyn Connection>,
        mut request: Request,
        caller: &mut Option<Caller>,
    ) -> Result<Response> {
        let _permit = self.shared.requests.try_acquire().or(Err(Problem::busy("requests")))?;
        if !is_public(request.uri()) {
            let headers = request.headers();
            let backend = connection.authenticate(headers, cookies::ticket(headers).as_deref()).await?;
            let authenticated = caller.insert(Caller::new(backend, Arc::clone(&self.shared)));
            request.extensions_mut().insert(authenticated.clone());
        }
        request.extensions_mut().insert(connection);
        request.extensions_mut().insert(Arc::clone(&self.shared));
        let Ok(response) = self.router.clone().call(request).await;
        Ok(response)
    }

    /// The `WWW-Authenticate` header for a rejected login.
    fn challenge(&self, headers: &HeaderMap) -> Option<HeaderValue> {
        // A browser would open its own password dialog over the console.
        let is_script = headers.get("sec-fetch-dest").is_some_and(|destination| destination == "empty");
        match &self.shared.site {
            site if site.takes_passwords && !is_script => Some(r#"Basic realm="cairn", charset="UTF-8""#),
            site if site.takes_tokens => Some(r#"Bearer realm="cairn""#),
            _ => None,
        }
        .map(HeaderValue::from_static)
    }
}

fn is_public(uri: &Uri) -> bool {
    PUBLIC_PATHS.contains(&uri.path()) || uri.path().starts_with(pages::ASSETS_PATH)
}

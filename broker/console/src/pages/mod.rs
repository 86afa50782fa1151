//! The console's pages, rendered from templates that escape every value. Pages only read: their forms send changes to the API.

mod access;
mod assets;
mod broker;
mod brokers;
mod chart;
mod clients;
mod condition;
mod dead_jobs;
mod dead_letters;
mod difference;
mod disk_load;
mod events;
mod findings;
mod format;
mod forms;
mod function;
mod function_form;
mod functions;
mod group;
mod groups;
mod layout;
mod links;
mod listing;
mod login;
mod mirrors;
mod navigation;
mod overview;
mod payload;
mod produce;
mod queue;
mod queues;
mod reassignments;
mod record;
mod records;
mod settings;
mod subject;
mod subjects;
mod tables;
mod tiering;
mod topic;
mod topic_users;
mod topics;
mod transactions;
mod user;

pub(crate) use assets::ASSETS_PATH;
pub(crate) use login::{CALLBACK_PATH, LOGIN_PATH, START_PATH};

use crate::{caller::Caller, problem::Problem};
use axum::{
    Extension, Router,
    http::{StatusCode, Uri, header::SET_COOKIE},
    response::{AppendHeaders, IntoResponse, Redirect, Response},
    routing::get,
};
use maud::Html;

/// A page without the layout around it.
#[derive(Clone)]
struct View {
    title: String,
    body: Html,
}

impl View {
    fn new(title: impl Into<String>, body: Html) -> Self {
        Self { title: title.into(), body }
    }
}

impl IntoResponse for View {
    fn into_response(self) -> Response {
        Extension(self).into_response()
    }
}

pub(crate) fn router() -> Router {
    let pages = Router::new()
        .route("/console/", get(overview::page))
        .route("/console/events", get(events::page))
        .route("/console/brokers", get(brokers::page))
        .route("/console/brokers/{broker}", get(broker::page))
        .route("/console/clients", get(clients::page))
        .route("/console/topics", get(topics::page))
        .route("/console/topics/{topic}", get(topic::partitions))
        .route("/console/topics/{topic}/settings", get(settings::page))
        .route("/console/topics/{topic}/users", get(topic_users::page))
        .route("/console/topics/{topic}/groups", get(groups::of_topic))
        .route("/console/topics/{topic}/clients", get(clients::of_topic))
        .route("/console/topics/{topic}/queues", get(queues::of_topic))
        .route("/console/topics/{topic}/records", get(records::page))
        .route("/console/groups", get(groups::list))
        // A group's name may be `..`, which a browser would remove from a path.
        .route("/console/group", get(group::page))
        .route("/console/queues", get(queues::list))
        .route("/console/queue", get(queue::page))
        .route("/console/queue/dead-jobs", get(dead_jobs::page))
        .route("/console/functions", get(functions::list))
        .route("/console/functions/{pool}/{function}", get(function::page))
        .route("/console/functions/{pool}/{function}/dead-letters", get(dead_letters::of_function))
        .route("/console/tables", get(tables::list))
        .route("/console/tables/{pool}/{table}", get(tables::page))
        .route("/console/schemas", get(subjects::page))
        .route("/console/schemas/{id}", get(subject::by_id))
        .route("/console/subject", get(subject::page))
        .route("/console/mirrors", get(mirrors::page))
        .route("/console/links", get(links::page))
        .route("/console/tiering", get(tiering::page))
        .route("/console/transactions", get(transactions::page))
        .route("/console/reassignments", get(reassignments::page))
        .route("/console/reassignments/replicas", get(reassignments::replicas))
        .route("/console/users", get(access::users))
        .route("/console/user", get(user::page))
        .route("/console/acls", get(access::acls))
        .route("/console/quotas", get(access::quotas))
        .route("/console/findings", get(findings::page))
        // A page that does not refresh polls this one for the notice about stale data.
        .route("/console/contact", get(async || View::new("Contact", Html::default())))
        .route("/console/consoles", get(layout::consoles))
        .route(LOGIN_PATH, get(login::page))
        .route(START_PATH, get(login::start))
        .route(CALLBACK_PATH, get(login::callback));
    assets::add_routes(pages)
}

/// Puts the layout around a [`View`] or a [`Problem`]. Other responses pass unchanged.
pub(crate) fn finish(mut response: Response, uri: &Uri, caller: Option<&Caller>) -> Response {
    if response.status() == StatusCode::UNAUTHORIZED {
        return Redirect::to(&format!("{LOGIN_PATH}?next={}", format::escape(&uri.to_string())))
            .into_response();
    }
    let extensions = response.extensions_mut();
    let view = extensions
        .remove::<View>()
        .or_else(|| extensions.get::<Problem>().map(|problem| layout::error(problem, caller)));
    match view {
        Some(view) => {
            let cookies =
                response.headers().get_all(SET_COOKIE).iter().map(|cookie| (SET_COOKIE, cookie.clone()));
            let page = axum::response::Html(layout::page(view, uri.path(), caller).into_string());
            (response.status(), AppendHeaders(cookies), page).into_response()
        }
        None => response,
    }
}

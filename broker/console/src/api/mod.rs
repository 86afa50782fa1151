//! The routes under `/api/v1`. Each handler's `utoipa::path` attribute defines both its route and its part of the OpenAPI document.

pub(crate) mod access;
pub(crate) mod balancer;
pub(crate) mod brokers;
pub(crate) mod clients;
pub(crate) mod cluster;
pub(crate) mod consume;
pub(crate) mod dead_jobs;
pub(crate) mod deliveries;
mod deploy;
mod deploy_check;
mod deploy_request;
mod document;
pub(crate) mod events;
pub(crate) mod function_actions;
mod function_delete;
pub(crate) mod functions;
pub(crate) mod groups;
pub(crate) mod history;
pub(crate) mod mirrors;
pub(crate) mod offsets;
pub(crate) mod payload;
pub(crate) mod produce;
pub(crate) mod queues;
pub(crate) mod quotas;
pub(crate) mod reassignments;
mod search;
pub(crate) mod session;
pub(crate) mod settings;
pub(crate) mod tables;
pub(crate) mod topics;
pub(crate) mod transactions;
pub(crate) mod usage;

use axum::{Router, http::header, routing::get};
use std::sync::LazyLock;
use utoipa_axum::{router::OpenApiRouter, routes};

fn definition() -> OpenApiRouter {
    let routes = OpenApiRouter::new()
        .routes(routes!(produce::produce, consume::consume))
        .routes(routes!(consume::stream))
        .routes(routes!(consume::download))
        .routes(routes!(search::find_key))
        .routes(routes!(topics::list_topics, topics::create_topic))
        .routes(routes!(topics::describe_topic, topics::alter_topic, topics::delete_topic))
        .routes(routes!(topics::delete_records))
        .routes(routes!(settings::list_topic_defaults, settings::alter_topic_defaults))
        .routes(routes!(groups::list_groups))
        .routes(routes!(groups::describe_group, groups::delete_group))
        .routes(routes!(offsets::list_offsets, offsets::set_offsets, offsets::delete_offsets))
        .routes(routes!(queues::list_queues))
        .routes(routes!(queues::describe_queue, queues::delete_queue))
        .routes(routes!(queues::list_queue_settings, queues::alter_queue_settings))
        .routes(routes!(deliveries::receive))
        .routes(routes!(deliveries::acknowledge))
        .routes(routes!(dead_jobs::list_dead_jobs))
        .routes(routes!(dead_jobs::redrive_queue))
        .routes(routes!(dead_jobs::discard_dead_jobs))
        .routes(routes!(cluster::describe_cluster))
        .routes(routes!(cluster::check_health))
        .routes(routes!(cluster::add_voter, cluster::remove_voter))
        .routes(routes!(cluster::elect_preferred_leaders))
        .routes(routes!(balancer::describe_balancer, balancer::alter_balancer))
        .routes(routes!(balancer::start_rebalance, balancer::cancel_rebalance))
        .routes(routes!(clients::list_clients))
        .routes(routes!(events::list_events))
        .routes(routes!(history::get_history))
        .routes(routes!(history::get_broker_history))
        .routes(routes!(history::get_group_history))
        .routes(routes!(mirrors::list_mirrors))
        .routes(routes!(functions::list_functions))
        .routes(routes!(
            functions::describe_function,
            deploy::deploy_function,
            function_delete::delete_function
        ))
        .routes(routes!(function_actions::pause_function, function_actions::resume_function))
        .routes(routes!(function_actions::redrive_function))
        .routes(routes!(tables::list_tables))
        .routes(routes!(tables::describe_table))
        .routes(routes!(usage::list_broker_topics))
        .routes(routes!(brokers::list_brokers))
        .routes(routes!(brokers::describe_broker, brokers::remove_broker))
        .routes(routes!(brokers::drain_broker, brokers::cancel_drain))
        .routes(routes!(brokers::get_log_level, brokers::set_log_level))
        .routes(routes!(reassignments::list_reassignments, reassignments::start_reassignment))
        .routes(routes!(reassignments::cancel_reassignment))
        .routes(routes!(transactions::list_transactions))
        .routes(routes!(transactions::abort_transaction))
        .routes(routes!(access::list_users, access::create_user))
        .routes(routes!(access::set_password, access::delete_user))
        .routes(routes!(access::list_acls, access::create_acl, access::delete_acl))
        .routes(routes!(access::grant_role))
        .routes(routes!(access::get_acl_mode, access::set_acl_mode))
        .routes(routes!(quotas::list_quotas, quotas::alter_quota))
        .routes(routes!(session::log_in, session::log_out));
    OpenApiRouter::new().nest("/api/v1", routes)
}

pub(crate) fn router() -> Router {
    static DOCUMENT: LazyLock<String> = LazyLock::new(document::render);
    let document = async || ([(header::CONTENT_TYPE, "application/json")], DOCUMENT.as_str());
    Router::from(definition()).route("/api/v1/openapi.json", get(document))
}

/// Converts the -1 by which the gRPC services mark an absent number.
fn present<T: TryFrom<i64>>(number: impl Into<i64>) -> Option<T> {
    Some(number.into()).filter(|number| *number >= 0).and_then(|number| number.try_into().ok())
}

fn non_empty(text: String) -> Option<String> {
    Some(text).filter(|text| !text.is_empty())
}

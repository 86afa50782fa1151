//! The event timeline, merged from all brokers.

use crate::{
    caller::{Caller, off_thread},
    methods::LIST_EVENTS,
    paging::{ListQuery, Page},
    problem::{Problem, Result},
};
use axum::{Json, extract::Query};
use cairn_proto::v1;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, HashSet};
use utoipa::{IntoParams, ToSchema};

/// How many events a page requests from each broker in addition to its own. Brokers record a shared event at slightly
/// different times, and the first copy may be among these.
const MARGIN_EVENTS: usize = 200;

#[derive(Debug, Default, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(crate) struct EventsQuery {
    /// Leaves out earlier events: a time, or an age such as `2h`.
    pub(crate) since: Option<String>,
    /// Only warnings and errors.
    pub(crate) problems_only: Option<bool>,
}

#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Event {
    pub(crate) time_ms: i64,
    /// The broker that recorded the event first.
    pub(crate) broker: u32,
    /// `INFO`, `WARN` or `ERROR`.
    pub(crate) level: String,
    /// A stable name, such as `broker_fenced`.
    pub(crate) kind: String,
    pub(crate) message: String,
    pub(crate) fields: BTreeMap<String, String>,
}

impl Event {
    /// Whether every broker records this event.
    fn is_shared(&self) -> bool {
        self.fields.contains_key("metadata_index") || self.fields.contains_key("term")
    }

    /// The broker that the event is about: the one that it names, or else the only one that recorded it.
    pub(crate) fn concerned_broker(&self) -> Option<u32> {
        match self.fields.get("broker") {
            Some(id) => id.parse().ok(),
            None => (!self.is_shared()).then_some(self.broker),
        }
    }
}

/// Returns the id in a search such as `broker 3` or `broker=3`. As a text, it would also match broker 30. The word `broker3`
/// stays a text, because it may be the name of a host or a user.
fn searched_broker(search: &str) -> Option<u32> {
    search.trim().to_lowercase().strip_prefix("broker")?.strip_prefix([' ', '='])?.trim_start().parse().ok()
}

/// Returns the events newest first, with only the first copy of a shared event.
fn merge(responses: Vec<(u32, v1::ListEventsResponse)>) -> Vec<Event> {
    let mut events = Vec::new();
    for (broker, response) in responses {
        events.extend(response.events.into_iter().map(
            |v1::Event { time_ms, level, kind, message, fields }| Event {
                time_ms,
                broker,
                level,
                kind,
                message,
                fields: fields.into_iter().collect(),
            },
        ));
    }
    events.sort_by_key(|event| event.time_ms);
    let mut seen = HashSet::new();
    let is_first = |event| {
        let Event { kind, fields, .. }: &Event = event;
        !event.is_shared()
            || seen
                .insert((kind, fields.iter().filter(|(name, _)| *name != "suppressed").collect::<Vec<_>>()))
    };
    let kept: Vec<bool> = events.iter().map(is_first).collect();
    events.into_iter().zip(kept).rev().filter_map(|(event, is_kept)| is_kept.then_some(event)).collect()
}

/// List events
#[utoipa::path(get, path = "/cluster/events", params(ListQuery, EventsQuery),
    responses((status = 200, description = "What happened in the cluster, newest first.", body = Page<Event>)))]
pub(crate) async fn list_events(
    caller: Caller,
    Query(list): Query<ListQuery>,
    Query(query): Query<EventsQuery>,
) -> Result<Json<Page<Event>>> {
    select(caller, list, query, 0).await.map(Json)
}

/// Like [`list_events`], but without a filter it requests only the newest events, so the total may be a lower bound.
pub(crate) async fn newest_events(
    caller: Caller,
    list: ListQuery,
    query: EventsQuery,
) -> Result<Page<Event>> {
    let wanted = list.offset.unwrap_or(0).saturating_add(list.limit()).saturating_add(MARGIN_EVENTS);
    let is_filtered = list.is_search() || query.problems_only == Some(true);
    select(caller, list, query, if is_filtered { 0 } else { u32::try_from(wanted).unwrap_or(0) }).await
}

/// Selects a page from the newest `limit` events of each broker, or from all if it is 0.
async fn select(caller: Caller, mut list: ListQuery, query: EventsQuery, limit: u32) -> Result<Page<Event>> {
    let since = query.since.as_deref().filter(|since| !since.is_empty());
    let since_ms = since.map(|since| cairn_values::timestamp_ms(since, caller.backend.now_ms())).transpose();
    let since_ms = since_ms.map_err(|error| Problem::invalid(format!("since: {error}")))?.unwrap_or(0);
    let gathered =
        caller.call_all(LIST_EVENTS, v1::ListEventsRequest { since_ms, after: None, limit }).await?;
    let is_partial =
        limit > 0 && gathered.responses.iter().any(|(_, part)| part.events.len() >= limit as usize);
    let select = move || {
        let mut events = merge(gathered.responses);
        events.retain(|event| query.problems_only != Some(true) || event.level != "INFO");
        if let Some(broker) = list.search.as_deref().and_then(searched_broker) {
            events.retain(|event| event.concerned_broker() == Some(broker));
            list.search = None;
        }
        let text = |event: &Event| {
            let fields = event.fields.iter().map(|(name, value)| format!(" {name}={value}"));
            format!("{} {}{}", event.kind, event.message, fields.collect::<String>())
        };
        Ok(Page { is_total_partial: is_partial, ..list.page(events, text)?.missing(gathered.missing) })
    };
    off_thread(select).await?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shared_events_appear_once_and_local_ones_for_each_broker() {
        let listed = |broker: u32| {
            let event = |time_ms, field: &str| v1::Event {
                time_ms,
                fields: [(field.into(), "1".into())].into(),
                ..Default::default()
            };
            let events = vec![event(10 - i64::from(broker), "metadata_index"), event(20, "group")];
            (broker, v1::ListEventsResponse { events, next: None })
        };
        let merged: Vec<_> =
            merge(vec![listed(1), listed(2)]).iter().map(|event| (event.time_ms, event.broker)).collect();
        assert_eq!(merged, [(20, 2), (20, 1), (8, 2)]);
    }
}

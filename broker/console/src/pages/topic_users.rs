//! A topic's size, and the groups, queues, functions and tables that use it, for the dialog that deletes it.

use super::{
    View,
    format::{known, list, number},
    navigation::may_open,
};
use crate::{
    api::{
        groups::{GroupsQuery, page_of_groups},
        queues::{QueuesQuery, list_queues},
        topics::describe_topic,
    },
    caller::Caller,
    paging::{ListQuery, Page},
    problem::Result,
};
use axum::extract::{Path, Query};
use maud::html;

/// The number of names of each kind that the dialog shows.
const NAMES_SHOWN_MAX: usize = 20;

#[derive(Default)]
struct Users {
    groups: Vec<String>,
    queues: Vec<String>,
    functions: Vec<String>,
    tables: Vec<String>,
    /// The functions that write to the topic.
    writers: Vec<String>,
    is_incomplete: bool,
}

impl Users {
    async fn find(caller: &Caller, topic: &str) -> Result<Self> {
        let all = ListQuery { limit: Some(1000), ..ListQuery::default() };
        let mut users = Self::default();
        if may_open(caller, "groups") {
            let query = GroupsQuery { topic: Some(topic.into()), sort: None };
            let groups = page_of_groups(caller, all.clone(), query, true).await?;
            users.groups = users.items_of(groups).map(|group| group.name).collect();
            let query = QueuesQuery { topic: Some(topic.into()) };
            let queues = list_queues(caller.clone(), Query(all.clone()), Query(query)).await?.0;
            users.queues = users.items_of(queues).map(|queue| queue.name).collect();
        }
        if may_open(caller, "functions") {
            users.add_pools(caller, topic, &all).await?;
        }
        Ok(users)
    }

    /// A function or a table replaces its group in the lists.
    async fn add_pools(&mut self, caller: &Caller, topic: &str, all: &ListQuery) -> Result<()> {
        let ((functions, _), (tables, _)) = tokio::try_join!(caller.functions(all), caller.tables(all))?;
        self.is_incomplete |= !functions.unexamined_pools.is_empty() || !tables.unexamined_pools.is_empty();
        for function in self.items_of(functions.page) {
            let name = format!("{}/{}", function.pool, function.name);
            if function.from.as_deref() == Some(topic) {
                self.groups.retain(|group| *group != function.group);
                self.functions.push(name);
            } else if function.to.iter().any(|output| output == topic) {
                self.writers.push(name);
            }
        }
        for table in self.items_of(tables.page).filter(|table| table.from.as_deref() == Some(topic)) {
            self.groups.retain(|group| *group != table.group);
            self.tables.push(format!("{}/{}", table.pool, table.name));
        }
        Ok(())
    }

    /// Returns the items of a page, and records whether any are missing.
    fn items_of<T>(&mut self, page: Page<T>) -> std::vec::IntoIter<T> {
        self.is_incomplete |= page.total > page.items.len() || !page.missing_brokers.is_empty();
        page.items.into_iter()
    }
}

pub(super) async fn page(caller: Caller, Path(topic): Path<String>) -> Result<View> {
    let (described, users) = tokio::try_join!(
        Box::pin(describe_topic(caller.clone(), Path(topic.clone()))),
        Box::pin(Users::find(&caller, &topic))
    )?;
    let records = known(described.retained_offsets(), |count| format!("up to {}", number(count)));
    let kinds = [
        ("Groups with offsets in it", &users.groups),
        ("Queues that read it", &users.queues),
        ("Functions that read it", &users.functions),
        ("Tables that read it", &users.tables),
        ("Functions that write to it", &users.writers),
    ];
    let body = html! {
        div #details {
            p { "Records: " strong { (records) } }
            @for (label, names) in kinds { @if !names.is_empty() {
                p {
                    (label) ": " strong { (list(names.iter().take(NAMES_SHOWN_MAX))) }
                    @if names.len() > NAMES_SHOWN_MAX { " and " (names.len() - NAMES_SHOWN_MAX) " more" }
                }
            } }
            @if users.is_incomplete {
                p.notice.warning { "Some groups, queues, functions or tables could not be checked." }
            } @else if kinds.iter().all(|kind| kind.1.is_empty()) {
                p.muted { "No group with offsets, queue, function or table that you may see uses it." }
            }
        }
    };
    Ok(View::new("Users of the topic", body))
}

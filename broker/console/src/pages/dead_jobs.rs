//! The dead jobs of one queue, with the buttons that redrive or discard them.

use super::{
    View,
    findings::{About, findings},
    format::{escape, number, queue_link},
    forms::Action,
    layout::{heading, unavailable},
    listing::{
        Column::{Number, Text},
        table,
    },
    navigation::record_ref,
    queue::QueueQuery,
};
use crate::{
    Need,
    api::dead_jobs::{DeadJob, DeadJobCause, DeadJobsQuery, list_dead_jobs},
    caller::Caller,
    problem::Result,
};
use axum::extract::{Path, Query};
use cairn_access::Operation;
use maud::{Html, html};
use serde_json::{Value, json};

pub(super) async fn page(
    caller: Caller,
    Query(QueueQuery { name }): Query<QueueQuery>,
    query: Query<DeadJobsQuery>,
) -> Result<View> {
    let listed = list_dead_jobs(caller.clone(), Path(name.clone()), query).await;
    let effect = format!("The coordinator of {name} is not available, so its dead jobs are unknown");
    let jobs = listed.map_err(|problem| unavailable(problem, &effect))?.0;
    let columns = [Text("Record"), Text("Cause"), Number("Deliveries"), Text("Actions")];
    let rows = html! { @for job in &jobs.items { tr { (row(&caller, &name, job)) } } };
    let title = format!("Dead jobs of {name}");
    let all = buttons(&caller, &name, &jobs.items, json!({}), " all");
    let body = html! {
        div #heading data-live { (heading(&title, html! { "Queue " (queue_link(&name)) }, all)) }
        (findings(&caller, About::Group, &name))
        div #list data-live {
            div.card {
                @if jobs.items.is_empty() { p.state { "There are no dead jobs." } } @else { (table("Dead jobs", &columns, rows)) }
                div.pager {
                    span { "A redrive delivers a job again in this queue alone. Retention still deletes its record." }
                    @if let Some(next) = &jobs.next { a.button href={ "?name=" (escape(&name)) "&from=" (escape(next)) } { "Next" } }
                }
            }
        }
    };
    Ok(View::new(title, body))
}

fn row(caller: &Caller, queue: &str, job: &DeadJob) -> Html {
    let DeadJob { topic, partition, offset, .. } = job;
    let selection = json!({ "topic": topic, "partition": partition, "offsets": [offset] });
    html! {
        td.wide { (record_ref(caller, topic, *partition, *offset, &format!("{topic}/{partition}, offset {offset}"))) }
        td {
            @match job.cause {
                DeadJobCause::Rejected => { "rejected" }
                DeadJobCause::DeliveryLimit => { "delivery limit" }
            }
        }
        td.number data-label="Deliveries" { (number(job.delivery_count)) }
        td { div.actions { (buttons(caller, queue, std::slice::from_ref(job), selection, "")) } }
    }
}

/// The API rejects the first request of a discard with the number of jobs, and the script then asks the user.
fn buttons(caller: &Caller, queue: &str, jobs: &[DeadJob], selection: Value, scope: &str) -> Html {
    if jobs.is_empty() || !jobs.iter().all(|job| caller.may(Need::topic(Operation::Read, &job.topic))) {
        return Html::default();
    }
    let action = |route, operation| {
        Action::new("POST", format!("queues/{}/{route}", escape(queue)))
            .needs(caller, Need::group(operation, queue))
    };
    let redrive = action("redrive", Operation::Read).body(selection.clone()).done("The redrive is done.");
    let discard = action("discard", Operation::Delete).body(selection).done("The discard is done.");
    html! { (redrive.button(&format!("Redrive{scope}"))) (discard.button(&format!("Discard{scope}"))) }
}

//! The record browser. Its scripts request this page again with a cursor, to continue a search or to follow new records.

mod notices;
mod read;
mod search;
mod selection;

use super::{
    condition::Condition,
    format::{escape, list},
    layout::{outage_of, unavailable},
    produce::produce_dialog,
    record::{row, shown_value},
    topic::frame,
};
use crate::{
    caller::Caller,
    codec::{DecodedRecord, Decoder},
    problem::{Problem, Result},
    reader::{KeyFilter, PARTITIONS_MAX, Reader, Select},
};
use axum::{
    Extension,
    extract::{Path, Query},
    response::{IntoResponse as _, Response},
};
use cairn_proto::v1::{self, ErrorCode, find_records_request::Key};
use maud::{Html, html};
use notices::Unreached;
use read::Row;
use search::TextSearch;
use selection::{Mistake, RecordsQuery, Selection};
use std::sync::{Arc, OnceLock};

/// The fields Search and Condition.
struct Criteria {
    text: Option<TextSearch>,
    condition: Option<Condition>,
    /// Describes the first record that could not be examined, and may therefore be a match.
    unexamined: OnceLock<String>,
}

impl Criteria {
    fn matches(&self, partition: u32, record: &v1::StoredRecord, decoded: &DecodedRecord) -> bool {
        let report = |reason: &str| {
            self.unexamined
                .get_or_init(|| format!("offset {} of partition {partition} {reason}", record.offset));
        };
        let holds = |condition: &Condition| {
            condition.matches(shown_value(record, decoded).unwrap_or(b"null")).unwrap_or_else(|| {
                report("has JSON that a condition cannot examine");
                false
            })
        };
        let is_match = self.text.as_ref().is_none_or(|text| text.matches(record, decoded))
            && self.condition.as_ref().is_none_or(holds);
        // A condition examines only the value.
        let mut examined = decoded.iter().skip(usize::from(self.text.is_none())).flatten();
        if !is_match && let Some(reason) = examined.find_map(|part| part.result.as_ref().err()) {
            report(&format!("cannot be decoded: {reason}"));
        }
        is_match
    }
}

pub(super) async fn page(
    caller: Caller,
    Path(topic): Path<String>,
    Query(query): Query<RecordsQuery>,
) -> Result<Response> {
    let count = caller.routing(&topic).await?.partitions.len();
    let (content, failure) = match query.parse(&topic, count, caller.backend.now_ms()) {
        Err(mistake) => (query.toolbar(Some(&mistake)), None),
        Ok(selection) => match Box::pin(records(&caller, &topic, count, &query, selection)).await {
            Ok(records) => (html! { (query.toolbar(None)) (records) }, None),
            Err(problem) if problem.rejects_caller() => return Err(problem),
            Err(problem) if problem.is(ErrorCode::UnknownGroup) => {
                let message = "From names a group that does not exist.".into();
                (query.toolbar(Some(&Mistake { field: "from", message })), None)
            }
            // The form stays, because another selection may work. The scripts read the message from the alert.
            Err(problem) => (
                html! { (query.toolbar(None)) div.card.state { p role="alert" { (problem.detail) } } },
                Some(problem),
            ),
        },
    };
    // The script takes only the records from a page that continues another one.
    let produce = match query.continuation() {
        Some(_) => Html::default(),
        None => Box::pin(produce_dialog(&caller, &topic)).await,
    };
    let view = frame(&caller, &topic, "Records", produce, content);
    Ok(match failure {
        // The response has the problem's status, and the view as its page.
        Some(problem) => (Extension(view), problem).into_response(),
        None => view.into_response(),
    })
}

/// Opens a reader on those of `partitions` that are online. The topic has `count` partitions.
async fn open(
    caller: &Caller,
    topic: &str,
    count: usize,
    query: &RecordsQuery,
    mut partitions: Vec<u32>,
) -> Result<(Reader, Unreached)> {
    if let Some(cursor) = query.continuation() {
        return Ok((Reader::resume(caller.clone(), topic.into(), cursor)?, Unreached::default()));
    }
    let observed = caller.availability().await?;
    let outage = outage_of(&observed, topic);
    let is_offline = |partition: &mut u32| outage.is_some_and(|outage| outage.unreadable.contains(partition));
    let offline: Vec<_> = partitions.extract_if(.., is_offline).collect();
    if partitions.is_empty() {
        let detail =
            format!("These partitions are offline, so their records are not shown: {}.", list(&offline));
        return Err(Problem::new(ErrorCode::NotLeader, detail));
    }
    // Without a list, the reader also follows partitions that are added later.
    let chosen = (query.has_partitions() || partitions.len() < count).then(|| list(&partitions));
    let from = if query.is_backward() { "end" } else { query.from.trim() };
    let reader =
        Reader::open(caller.clone(), topic.into(), from, chosen.as_deref()).await.map_err(|problem| {
            unavailable(problem, &format!("The leaders of {topic} cannot confirm its offsets"))
        })?;
    let in_transaction = caller.with_open_transaction(topic, &partitions).await?;
    let has_more_partitions = !query.has_partitions() && count > PARTITIONS_MAX;
    Ok((reader, Unreached { offline, in_transaction, has_more_partitions }))
}

/// Reads and renders the selected records.
async fn records(
    caller: &Caller,
    topic: &str,
    count: usize,
    query: &RecordsQuery,
    selection: Selection,
) -> Result<Html> {
    let Selection { text, condition, partitions, offset } = selection;
    // One partition and an offset name a record.
    let linked = match partitions.as_slice() {
        [partition] if !query.is_search() => offset.map(|offset| (*partition, offset)),
        _ => None,
    };
    let (reader, unreached) = open(caller, topic, count, query, partitions).await?;
    let key = (!query.key.is_empty()).then(|| KeyFilter::new(Key::KeyText(query.key.clone())));
    let reader = reader.only(key.clone());
    let newest = query.newest();
    let is_newest = query.is_backward() && query.before.is_none();
    let tail = is_newest.then(|| format!("{newest}&cursor={}", reader.cursor.to_text()));
    let criteria = Arc::new(Criteria { text, condition, unexamined: OnceLock::new() });
    let select = select_rows(escape(topic), Arc::clone(&criteria), linked);
    // Without a registry, data that happens to start with a zero byte needs no lookup.
    let decoder = caller.backend.topology()?.has_schemas.then(|| Decoder::new(caller.clone(), topic));
    let page = match query.tail {
        Some(waits) => read::tail(caller, reader, decoder.as_ref(), select, waits).await?,
        None => read::merged(reader, decoder.as_ref(), select, query).await?,
    };
    let undecoded_key = key.as_ref().and_then(|key| key.undecoded());
    let gap = unreached
        .reason()
        .or_else(|| undecoded_key.map(|reason| format!("some keys cannot be decoded: {reason}")))
        .or_else(|| criteria.unexamined.get().cloned());
    let parameter = if query.is_backward() { "before" } else { "cursor" };
    let scope = if query.has_partitions() || !query.is_backward() { "selected offsets" } else { "offsets" };
    Ok(html! {
        div #notices { (unreached.notices()) (notices::about_key(query)) (notices::about_start(&page, offset, linked)) }
        div.card {
            div.record-bar {
                p #progress role="status" {}
                progress #searched aria-label="Searched" hidden {}
                button #stop type="button" hidden { "Stop" }
                button #tail type="button" aria-pressed="false" { "Live tail" }
            }
            div.record-columns aria-hidden="true" { @for name in ["Time (UTC)", "Partition", "Offset", "Key", "Value"] { span { (name) } } }
            div #records data-next={ (newest) "&" (parameter) "=" (page.cursor.to_text()) } data-newest=(newest) data-tail=[tail]
                data-passed=(page.passed) data-remaining=(page.remaining) data-search=[query.is_search().then_some(scope)]
                data-gap=[gap] data-order=(if query.is_backward() { "newest first" } else { "oldest first" }) {
                @for row in &page.rows { (row.html) }
            }
            p.state #no-records { @if query.is_search() { "No record matches." } @else { "No records at this position." } }
            div.pager #more hidden { button type="button" { "Show more" } }
        }
    })
}

fn select_rows(escaped_topic: String, criteria: Arc<Criteria>, linked: Option<(u32, i64)>) -> Select<Row> {
    Arc::new(move |partition, record, decoded| {
        let offset = record.offset;
        let is_linked = linked == Some((partition, offset));
        let render = || Row { offset, html: row(&escaped_topic, partition, record, decoded, is_linked) };
        criteria.matches(partition, record, decoded).then(render)
    })
}

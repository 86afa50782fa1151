//! `cairn function describe`: a function's definition, state, workers and lag.

use super::{
    list::{self, Summary, or_dash},
    target::Named,
};
use crate::support::{
    failure::Failure,
    session::Session,
    table::{self, Align, Table, printable},
    values::{self, format_timestamp},
};
use cairn_client::GroupLag;
use cairn_function::PoolError;
use cairn_pool::{Code, Counters, Definition, FunctionState, FunctionView, Limits, Spec, WorkerView};
use serde::Serialize;
use serde_json::{Value, json};

#[derive(Serialize)]
struct Description<'a> {
    #[serde(flatten)]
    summary: &'a Summary<'a>,
    definition: Option<&'a Definition>,
    partitions: Vec<Value>,
    workers: Vec<Value>,
}

type Fields = Vec<(&'static str, String)>;

pub(super) async fn run(Named { name, pool }: &Named, session: &Session) -> Result<(), Failure> {
    let state = cairn_function::read_pool(&session.client, &pool.pool).await?;
    let view =
        state.function(name, values::now_ms()).ok_or_else(|| PoolError::UnknownFunction(name.clone()))?;
    let lags = list::lags(&session.client.admin(), &pool.pool, &view).await;
    let summary = Summary::new(&pool.pool, &view, &lags);
    let partition = |lag: &GroupLag| {
        let end = (lag.end >= 0).then_some(lag.end);
        json!({ "partition": lag.partition, "committed": lag.committed, "end": end, "lag": lag.records })
    };
    let worker = |worker: &WorkerView| {
        json!({
            "worker": worker.id,
            "state": worker_state(&view, worker),
            "partitions": if worker.live { worker.status.partitions.as_slice() } else { &[] },
            "counters": worker.status.counters,
            "error": worker.status.error,
            "reported_ms": worker.reported_ms,
        })
    };
    let description = Description {
        summary: &summary,
        definition: view.definition.as_ref(),
        partitions: lags.iter().map(partition).collect(),
        workers: view.workers.iter().map(worker).collect(),
    };
    session.output.print(&description, || text(&pool.pool, &view, &summary, &lags))?;
    if let Some(note) = pool.no_worker_note(Some(0)).filter(|_| view.state == FunctionState::NoWorker) {
        session.output.print_note(&format!("note: {note}"));
    }
    Ok(())
}

fn worker_state(view: &FunctionView, worker: &WorkerView) -> &'static str {
    view.definition
        .as_ref()
        .and_then(|definition| worker.state(definition))
        .map_or("gone", FunctionState::name)
}

fn text(pool: &str, view: &FunctionView, summary: &Summary<'_>, lags: &[GroupLag]) -> String {
    let mut fields = vec![
        ("function", view.name.clone()),
        ("pool", pool.to_owned()),
        ("state", view.state.name().to_owned()),
    ];
    if let Some(Definition { version, deployed_ms, spec, .. }) = &view.definition {
        fields.push(("version", format!("{version}, deployed {}", format_timestamp(*deployed_ms))));
        fields.extend(spec_fields(spec));
    }
    fields.extend([("group", summary.group.clone()), ("lag", or_dash(summary.lag))]);
    fields.extend(status_fields(view));
    let mut text = field_lines(fields);
    if !lags.is_empty() {
        text += &format!("\n{}", partition_table(lags).render());
    }
    if !view.workers.is_empty() {
        text += &format!("\n{}", worker_table(view).render());
    }
    text
}

/// Formats each field as its name and its value.
pub(crate) fn field_lines(fields: Vec<(&'static str, String)>) -> String {
    let mut text = String::new();
    for (name, value) in fields {
        // Each further line of an expression or an error is indented, so that it cannot pass for a field.
        let lines: Vec<_> = value.lines().map(printable).collect();
        text += &format!("{name:<12}{}\n", lines.join("\n            "));
    }
    text
}

fn spec_fields(spec: &Spec) -> Fields {
    let mut fields = vec![("from", spec.input.clone()), ("to", spec.outputs.join(", "))];
    let Limits { fuel, output_bytes, memory_bytes, .. } = spec.limits;
    let output = table::bytes(output_bytes);
    let memory = table::bytes(memory_bytes);
    let mut limits =
        format!("{:?} and {output} of output per record, {memory} of memory", spec.limits.timeout());
    match &spec.code {
        Code::Jq(jq) => {
            fields.push(("jq", jq.expression.clone()));
            let optional =
                [("key", &jq.key), ("route", &jq.route), ("schema", &jq.schema), ("message", &jq.message)];
            fields.extend(optional.into_iter().filter_map(|(name, value)| Some((name, value.clone()?))));
            if jq.numbers_as_strings {
                let mark = "strings, for Protobuf's 64-bit integers and Avro's decimals, with the precedence that // and % had in release 0.1.1; deploy with --numbers typed to change both";
                fields.push(("numbers", mark.to_owned()));
            }
            if jq.wraps_unions {
                let mark = "wrapped in an object that names the Avro branch; deploy with --unions bare to change that";
                fields.push(("unions", mark.to_owned()));
            }
        }
        Code::Wasm(module) => {
            fields.push(("wasm", format!("{}, SHA-256 {}", table::bytes(module.bytes), module.sha256)));
            limits += &format!(", {fuel} fuel per record");
        }
    }
    fields.extend(spec.env.iter().map(|(name, value)| ("env", format!("{name}={value}"))));
    let action = spec.on_error.name();
    let on_error =
        spec.dead_letters().map_or_else(|| action.to_owned(), |topic| format!("{action} to {topic}"));
    fields.extend([("on error", on_error), ("limits", limits)]);
    fields
}

fn status_fields(view: &FunctionView) -> Fields {
    let Counters { input, output, dead_letters, skipped, lost } = view.counters;
    let dead_letters = table::counted(dead_letters, "dead letter");
    let mut fields = vec![(
        "records",
        format!("{input} in, {output} out, {dead_letters}, {skipped} skipped, {lost} lost"),
    )];
    if let Some(error) = &view.error {
        let time = (error.timestamp_ms > 0).then(|| format!("{} ", format_timestamp(error.timestamp_ms)));
        fields.push(("last error", format!("{}{error}", time.unwrap_or_default())));
    }
    if let Some(loss) = &view.last_loss {
        let time = format_timestamp(loss.timestamp_ms);
        let range = format!("{} to {}", loss.from, loss.to);
        fields
            .push(("last loss", format!("{time} partition {}, offsets {range} (exclusive)", loss.partition)));
    }
    fields
}

fn partition_table(lags: &[GroupLag]) -> Table {
    let mut table = Table::new(&["PARTITION", "COMMITTED", "END", "LAG"].map(|name| (name, Align::Right)));
    for lag in lags {
        let end = (lag.end >= 0).then_some(lag.end);
        table.row([lag.partition.to_string(), or_dash(lag.committed), or_dash(end), or_dash(lag.records)]);
    }
    table
}

fn worker_table(view: &FunctionView) -> Table {
    let mut table = Table::new(&[
        ("WORKER", Align::Left),
        ("STATE", Align::Left),
        ("PARTITIONS", Align::Right),
        ("IN", Align::Right),
        ("OUT", Align::Right),
    ]);
    for worker in &view.workers {
        let status = &worker.status;
        let state = worker_state(view, worker);
        let partitions = or_dash(worker.live.then_some(status.partitions.len()));
        let [input, output] = [status.counters.input, status.counters.output].map(|count| count.to_string());
        table.row([worker.id.clone(), state.to_owned(), partitions, input, output]);
    }
    table
}

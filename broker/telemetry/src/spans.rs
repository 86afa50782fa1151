//! OpenTelemetry spans for produced batches. A batch records only timestamps while it is in flight, and its spans are built when
//! it completes. They join the trace of each sampled record in the batch, so any client that sets `traceparent` works.

mod export;

use cairn_base::clock::{Monotonic, SharedClock};
use cairn_proto::record::{Batch, DecompressLimit, Headers};
use cairn_replication::{Acks, ProduceError, ProduceObserver, ProduceRequest, Produced};
use opentelemetry::{
    Context, KeyValue,
    propagation::TextMapPropagator as _,
    trace::{
        Span as _, SpanContext, SpanKind, Status, TraceContextExt as _, Tracer as _, TracerProvider as _,
    },
};
use opentelemetry_sdk::{
    propagation::TraceContextPropagator,
    trace::{SdkTracer, SdkTracerProvider},
};
use std::{
    collections::HashMap,
    sync::{Arc, OnceLock},
    time::Duration,
};

/// The most traces that one batch joins.
const PARENTS_MAX: usize = 16;
/// How long a shutdown waits for the last export.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// Creates and exports spans. Cheap to clone.
#[derive(Clone)]
pub struct Tracer {
    provider: SdkTracerProvider,
    tracer: Arc<SdkTracer>,
    clock: SharedClock,
}

impl Tracer {
    /// Starts the exporter that the `OTEL_*` variables describe. Returns `None` if they name none.
    pub fn from_environment(broker_id: u32, clock: SharedClock) -> Result<Option<Self>, String> {
        let provider = export::provider(broker_id)?;
        Ok(provider.map(|provider| Self {
            tracer: Arc::new(provider.tracer("cairn-broker")),
            provider,
            clock,
        }))
    }

    /// Begins to follow a batch.
    pub fn begin(&self, topic: &str, request: &ProduceRequest) -> Arc<BatchTrace> {
        let attributes = vec![
            KeyValue::new("messaging.system", "cairn"),
            KeyValue::new("messaging.destination.name", topic.to_owned()),
            KeyValue::new("messaging.destination.partition.id", request.partition.partition.to_string()),
            KeyValue::new("cairn.batch.bytes", i64::try_from(request.batch.len()).unwrap_or(i64::MAX)),
        ];
        Arc::new(BatchTrace {
            tracer: self.clone(),
            attributes,
            waits_for_replicas: request.acks == Acks::All,
            admitted: self.clock.now(),
            stages: Default::default(),
            parents: OnceLock::new(),
        })
    }

    /// Exports the remaining spans. Blocks.
    pub fn shutdown(&self) {
        // The exporter has logged any failure.
        let _ = self.provider.shutdown_with_timeout(FLUSH_TIMEOUT);
    }
}

/// When a batch reached the end of each stage.
#[derive(Default)]
struct Stages {
    dequeued: OnceLock<Monotonic>,
    appended: OnceLock<Monotonic>,
    synced: OnceLock<Monotonic>,
}

/// One batch in flight.
pub struct BatchTrace {
    tracer: Tracer,
    attributes: Vec<KeyValue>,
    waits_for_replicas: bool,
    admitted: Monotonic,
    stages: Stages,
    parents: OnceLock<Vec<SpanContext>>,
}

impl BatchTrace {
    /// Records the spans of the completed batch.
    pub fn finish(&self, outcome: &Result<Produced, ProduceError>) {
        match self.parents.get().filter(|parents| !parents.is_empty()) {
            Some(parents) => parents.iter().for_each(|parent| {
                self.record(&Context::new().with_remote_span_context(parent.clone()), outcome)
            }),
            None => self.record(&Context::new(), outcome),
        }
    }

    fn record(&self, parent: &Context, outcome: &Result<Produced, ProduceError>) {
        let Tracer { tracer, clock, .. } = &self.tracer;
        let now = clock.now();
        let wall = clock.wall();
        let time = |at: Monotonic| wall.checked_sub(now.since(at)).unwrap_or(wall);
        let builder =
            tracer.span_builder("produce").with_kind(SpanKind::Server).with_start_time(time(self.admitted));
        let mut span = builder.start_with_context(&**tracer, parent);
        if !span.is_recording() {
            return;
        }
        span.set_attributes(self.attributes.iter().cloned());
        match outcome {
            Ok(produced) => {
                span.set_attribute(KeyValue::new("cairn.batch.offset", produced.base_offset.get()))
            }
            Err(error) => span.set_status(Status::error(error.to_string())),
        }
        let parent = parent.with_span(span);
        let stages = [
            ("queue", self.stages.dequeued.get()),
            ("append", self.stages.appended.get()),
            ("fsync", self.stages.synced.get()),
            ("replication", self.waits_for_replicas.then_some(&now)),
        ];
        let mut start = self.admitted;
        for (name, end) in stages.into_iter().map_while(|(name, end)| Some((name, *end?))) {
            let builder = tracer.span_builder(name).with_start_time(time(start));
            builder.start_with_context(&**tracer, &parent).end_with_timestamp(time(end));
            start = end;
        }
        parent.span().end_with_timestamp(wall);
    }

    fn mark(&self, stage: &OnceLock<Monotonic>) {
        stage.get_or_init(|| self.tracer.clock.now());
    }
}

impl ProduceObserver for BatchTrace {
    fn dequeued(&self) {
        self.mark(&self.stages.dequeued);
    }

    fn validated(&self, batch: &Batch, limit: DecompressLimit) {
        let records = batch.records(limit).into_iter().flatten().map_while(Result::ok);
        self.parents.get_or_init(|| parents(records.filter_map(|record| span_context(&record.headers))));
    }

    fn appended(&self) {
        self.mark(&self.stages.appended);
    }

    fn synced(&self) {
        self.mark(&self.stages.synced);
    }
}

/// Returns the first context of each sampled trace. If none is sampled, returns any one, so that the sampler can follow the
/// client's decision.
fn parents(contexts: impl Iterator<Item = SpanContext>) -> Vec<SpanContext> {
    let mut sampled = Vec::<SpanContext>::new();
    let mut unsampled = None;
    for context in contexts {
        if !context.is_sampled() {
            unsampled = Some(context);
        } else if sampled.iter().all(|known| known.trace_id() != context.trace_id()) {
            sampled.push(context);
            if sampled.len() == PARENTS_MAX {
                break;
            }
        }
    }
    if sampled.is_empty() { unsampled.into_iter().collect() } else { sampled }
}

fn span_context(headers: &Headers) -> Option<SpanContext> {
    let field = |name: &str| {
        let value = headers.last(name)?.value.filter(|value| value.len() <= 512)?;
        Some((name.to_owned(), str::from_utf8(&value).ok()?.to_owned()))
    };
    let fields: HashMap<String, String> =
        [field("traceparent")?].into_iter().chain(field("tracestate")).collect();
    let context = TraceContextPropagator::new().extract_with_context(&Context::new(), &fields);
    Some(context.span().span_context().clone()).filter(SpanContext::is_valid)
}

#[cfg(test)]
mod tests {
    use super::*;
    use opentelemetry::trace::{SpanId, TraceFlags, TraceId, TraceState};

    fn traces(contexts: impl IntoIterator<Item = (u128, bool)>) -> Vec<u128> {
        let context = |(trace, is_sampled): (u128, bool)| {
            let flags = TraceFlags::default().with_sampled(is_sampled);
            SpanContext::new(TraceId::from(trace), SpanId::from(1), flags, true, TraceState::NONE)
        };
        let found = parents(contexts.into_iter().map(context));
        found.iter().map(|parent| u128::from_be_bytes(parent.trace_id().to_bytes())).collect()
    }

    #[test]
    fn batch_joins_each_sampled_trace_once_up_to_the_limit() {
        assert_eq!(traces([(1, false), (2, true), (2, true), (3, true)]), [2, 3]);
        assert_eq!(traces([(1, false)]), [1]);
        assert_eq!(traces((1..1000).map(|trace| (trace, true))).len(), PARENTS_MAX);
    }
}

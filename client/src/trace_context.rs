//! Carries an OpenTelemetry context from producer to consumer in record headers. The application's global propagator chooses the
//! headers, which are `traceparent` and `tracestate` for W3C trace context.

use crate::{ConsumedRecord, Record};
use opentelemetry::{
    Context, global::get_text_map_propagator, propagation::Injector, trace::TraceContextExt as _,
};
use std::collections::HashMap;

impl Record {
    /// Stores `context` in the record's headers. Without this call, a send stores the context that is current at that time.
    #[must_use]
    pub fn trace_context(mut self, context: &Context) -> Self {
        get_text_map_propagator(|propagator| {
            propagator.inject_context(context, &mut HeaderWriter(&mut self))
        });
        self
    }

    /// Stores the current context, unless it has no span or the record already has a context.
    pub(crate) fn with_current_context(self) -> Self {
        let has_context = || self.headers.iter().any(|(key, _)| **key == *b"traceparent");
        if !Context::map_current(Context::has_active_span) || has_context() {
            return self;
        }
        self.trace_context(&Context::current())
    }
}

struct HeaderWriter<'a>(&'a mut Record);

impl Injector for HeaderWriter<'_> {
    fn set(&mut self, key: &str, value: String) {
        self.0.headers.retain(|(existing, _)| &**existing != key.as_bytes());
        if !value.is_empty() {
            self.0.headers.push((key.as_bytes().into(), Some(value.into())));
        }
    }
}

impl ConsumedRecord {
    /// Returns the context that the producer stored in the headers, or an empty one. Use it as the parent of the span that
    /// processes this record.
    #[must_use]
    pub fn trace_context(&self) -> Context {
        get_text_map_propagator(|propagator| {
            let field = |name: &str| Some((name.to_owned(), self.header_string(name).ok()??));
            let fields: HashMap<String, String> = propagator.fields().filter_map(field).collect();
            propagator.extract_with_context(&Context::new(), &fields)
        })
    }
}

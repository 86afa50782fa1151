//! Prints the warnings of the client library and of the tables' writer, such as why a client reconnects, on standard error.

use crate::support::{output::Output, table::printable};
use std::{
    fmt::{self, Write as _},
    io::{self, Write as _},
};
use tracing::{
    Event, Level, Subscriber,
    field::{Field, Visit},
};
use tracing_subscriber::{
    Layer,
    filter::Targets,
    layer::{Context, SubscriberExt as _},
};

/// Starts printing warnings. With JSON output it does nothing, because standard error then holds only the error object.
pub(crate) fn show(output: Output) {
    if !output.is_json() {
        let filter = Targets::new()
            .with_target("cairn_client", Level::WARN)
            // The commands report failed writes themselves, and drop deliveries after a timeout or the first error.
            .with_target("cairn_client::producer::failures", Level::ERROR)
            .with_target("cairn_table", Level::WARN);
        // A program that embeds the command line keeps its own subscriber.
        let _ = tracing::subscriber::set_global_default(
            tracing_subscriber::registry().with(Printer).with(filter),
        );
    }
}

struct Printer;

impl<S: Subscriber> Layer<S> for Printer {
    fn on_event(&self, event: &Event<'_>, _context: Context<'_, S>) {
        let mut line = Line("warning:".to_owned());
        event.record(&mut line);
        // A lost warning must not fail the command.
        let _ = io::stderr().write_all((printable(&line.0) + "\n").as_bytes());
    }
}

struct Line(String);

impl Visit for Line {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        // Writing to a string cannot fail.
        let _ = match field.name() {
            "message" => write!(self.0, " {value:?}"),
            name => write!(self.0, " {name}={value:?}"),
        };
    }
}

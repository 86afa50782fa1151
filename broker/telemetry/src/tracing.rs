//! Tracing output on stderr, as text or JSON. The command line initializes it once per process; a broker started inside
//! a test uses that test's subscriber.
//!
//! A line with the field `event` is also added to the timeline, whatever the log level. This is the
//! only way to record an event, in any crate: `tracing::warn!(event = "disk_full", path, "the disk is full")`.

mod limiter;

pub use crate::line::{Line, timestamp};

use super::{filter, timeline};
use cairn_base::{
    clock::{SharedClock, SystemClock},
    ids::TopicId,
};
use cairn_metadata::ClusterState;
use limiter::Limiter;
use parking_lot::Mutex;
use std::{
    backtrace::{Backtrace, BacktraceStatus},
    io::{IsTerminal as _, Write as _, stderr},
    sync::{Arc, OnceLock},
};
use tokio::sync::watch;
use tracing::{Event, Level, Metadata, Subscriber, level_filters::LevelFilter};
use tracing_subscriber::{
    EnvFilter, Layer, Registry,
    filter::filter_fn,
    layer::{Context, SubscriberExt as _},
    reload,
    util::SubscriberInitExt as _,
};

/// The longest filter that a client may set.
const LEVEL_BYTES_MAX: usize = 1024;

static FILTER: OnceLock<Mutex<Filter>> = OnceLock::new();
static IMAGES: Mutex<Option<watch::Receiver<Arc<ClusterState>>>> = Mutex::new(None);

/// The format of log lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// Human-readable text.
    Text,
    /// One JSON object per line.
    Json,
}

/// The log filter, in the syntax of the key `log-level`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogLevel {
    /// The filter in effect.
    pub current: String,
    /// The filter of the configuration.
    pub configured: String,
}

/// Why the log level cannot be read or changed.
#[derive(Debug, thiserror::Error)]
pub enum LogLevelError {
    /// The filter cannot be parsed.
    #[error("invalid log level: {0}")]
    Invalid(String),
    /// The broker did not install the subscriber.
    #[error("this broker is embedded in a program that controls the logging")]
    Unmanaged,
}

struct Filter {
    handle: reload::Handle<EnvFilter, Registry>,
    level: LogLevel,
}

/// Writes lines to stderr.
#[derive(Clone, Copy, Debug)]
pub struct Printer {
    /// The format of each line.
    pub format: Format,
    /// `None` until the configuration is read.
    pub broker_id: Option<u32>,
}

impl Printer {
    /// Formats a line, with its newline.
    pub fn render(self, line: &Line) -> String {
        match self.format {
            Format::Text => line.text(&timestamp(), self.broker_id, has_colours()),
            Format::Json => line.json(&timestamp(), self.broker_id),
        }
    }

    /// Prints a line regardless of the log level. Ignores a closed pipe.
    pub fn print(self, line: &Line) {
        let _ = stderr().write_all(self.render(line).as_bytes());
    }
}

/// A layer that applies the rate limit, resolves topic names and passes each line to `output`.
struct Lines<F> {
    clock: SharedClock,
    limiter: Mutex<Limiter>,
    output: F,
}

impl<F: Fn(Line)> Lines<F> {
    fn new(output: F) -> Self {
        Self { clock: SystemClock::shared(), limiter: Mutex::default(), output }
    }
}

impl<S: Subscriber, F: Fn(Line) + 'static> Layer<S> for Lines<F> {
    fn on_event(&self, event: &Event<'_>, _context: Context<'_, S>) {
        let mut line = Line::from_event(event);
        if let Some(key) = limiter::key(&line, event.metadata()) {
            let Some(suppressed) = self.limiter.lock().admit(key, self.clock.now()) else { return };
            if suppressed > 0 {
                line = line.with("suppressed", suppressed);
            }
        }
        line.name_topic(topic_name);
        (self.output)(line);
    }
}

/// Initializes tracing for this process.
///
/// # Errors
/// Fails if the directives are invalid or tracing is already initialized.
pub fn start(format: Format, directives: &str) -> Result<(), String> {
    start_with(Printer { format, broker_id: None }, directives)
}

/// Like [`start`], with the broker id for every line.
pub fn start_with(printer: Printer, directives: &str) -> Result<(), String> {
    let filter =
        filter::parse(directives).map_err(|reason| format!("log-level is {directives:?}: {reason}"))?;
    let (filter, handle) = reload::Layer::new(filter);
    let is_event = |metadata: &Metadata<'_>| {
        *metadata.level() <= Level::INFO && metadata.is_event() && metadata.fields().field("event").is_some()
    };
    let clock = SystemClock::shared();
    let events = Lines::new(move |line| timeline::submit(line, clock.wall_ms()));
    tracing_subscriber::registry()
        .with(Lines::new(move |line| printer.print(&line)).with_filter(filter))
        .with(events.with_filter(filter_fn(is_event).with_max_level_hint(LevelFilter::INFO)))
        .try_init()
        .map_err(|error| format!("cannot initialize logging: {error}"))?;
    let level = LogLevel { current: directives.to_owned(), configured: directives.to_owned() };
    FILTER.get_or_init(|| Mutex::new(Filter { handle, level }));
    Ok(())
}

/// Prints panics as log lines. The hook bypasses the subscriber, whose locks the panicking thread may hold.
pub fn print_panics(printer: Printer) {
    std::panic::set_hook(Box::new(move |panic| {
        let thread = std::thread::current();
        let mut line = Line::new(Level::ERROR, panic.to_string()).with("thread", thread.name());
        let backtrace = Backtrace::capture();
        if backtrace.status() == BacktraceStatus::Captured {
            line = line.with("backtrace", backtrace.to_string());
        }
        printer.print(&line);
    }));
}

/// Returns the log level of this process.
pub fn level() -> Result<LogLevel, LogLevelError> {
    Ok(FILTER.get().ok_or(LogLevelError::Unmanaged)?.lock().level.clone())
}

/// Changes the log level of this process. `None` restores the configured level.
pub fn set_level(directives: Option<&str>) -> Result<LogLevel, LogLevelError> {
    if directives.is_some_and(|text| text.len() > LEVEL_BYTES_MAX) {
        return Err(LogLevelError::Invalid(format!("it is longer than {LEVEL_BYTES_MAX} bytes")));
    }
    let mut active = FILTER.get().ok_or(LogLevelError::Unmanaged)?.lock();
    let directives = directives.unwrap_or(&active.level.configured).to_owned();
    let filter = filter::parse(&directives).map_err(LogLevelError::Invalid)?;
    active.handle.reload(filter).map_err(|_subscriber_gone| LogLevelError::Unmanaged)?;
    active.level.current = directives;
    Ok(active.level.clone())
}

/// Makes lines that have the field `topic_id` show the topic's name instead. The lower layers know only ids. Code that
/// holds a borrow of `images` must not log that field.
pub fn name_topics_from(images: watch::Receiver<Arc<ClusterState>>) {
    *IMAGES.lock() = Some(images);
}

fn topic_name(id: &str) -> Option<String> {
    let id = TopicId(id.parse().ok()?);
    let image = Arc::clone(&IMAGES.lock().as_ref()?.borrow());
    let deleted = || image.deleted.get(&id).map(|topic| topic.name.clone());
    image.topic(id).map(|topic| topic.name.clone()).or_else(deleted)
}

/// Uses colours only on a terminal, and only if `NO_COLOR` is unset or empty.
fn has_colours() -> bool {
    stderr().is_terminal() && std::env::var_os("NO_COLOR").is_none_or(|set| set.is_empty())
}

//! The definitions and status of a pool of functions and tables, as its topics store them. Does no I/O.
//!
//! | topic | partition | key | value |
//! |---|---|---|---|
//! | [`definitions_topic`] | 0 | the function's name | a [`Definition`] |
//! | [`definitions_topic`] | 0 | a [`table_key`] | a [`TableDefinition`] |
//! | [`definitions_topic`] | 0 | a [`redrive_request_key`] | a [`RedriveRequest`] |
//! | [`definitions_topic`] | 1 | `FUNCTION/INDEX` | a chunk of the function's WebAssembly module |
//! | [`status_topic`] | 0 | `/WORKER` | a [`Heartbeat`] |
//! | [`status_topic`] | 0 | `FUNCTION/WORKER` or `table:TABLE/WORKER` | a [`Status`] |
//!
//! Every value but a chunk is a JSON object with a `format` number. [`Pool`] folds the committed records of both topics,
//! and derives the [`FunctionView`] and the [`TableView`] that the command line, the doctor and the console show.

mod change;
mod conflict;
mod cycle;
mod definition;
mod format;
mod hold;
mod names;
mod pool;
mod private;
mod request;
mod status;
mod table;
mod table_status;
#[cfg(test)]
mod table_tests;
mod table_view;
#[cfg(test)]
mod tests;
mod topics;
mod validate;
mod view;

pub use change::{BARE_UNIONS_LEVEL, BARRIER_KEY, Effect, LEAVE_TIMEOUT, keeps_group_offsets, stored_chunks};
pub use conflict::Conflict;
pub use cycle::Cycle;
pub use definition::{Code, Definition, Jq, Limits, Module, OnError, Spec};
pub use format::Unreadable;
pub use hold::Hold;
pub use names::{
    DEFAULT_POOL, DEFINITIONS_PARTITION, MODULES_PARTITION, check_function_name, check_pool_name,
    check_table_name, chunk_key, dead_letter_topic, definitions_topic, deployer_id,
    function_of_dead_letter_topic, group, heartbeat_key, is_function_group, is_pool_topic, is_redrive_group,
    pool_of_status_topic, pool_of_topic, redrive_group, redrive_id, redrive_request_key, status_key,
    status_topic, table_group, table_key, table_of_key,
};
pub use pool::Pool;
pub use private::TextBatch;
pub use request::{RedriveRequest, RedriveState, RedriveView};
pub use status::{
    Counters, Fault, HEARTBEAT_INTERVAL, Heartbeat, LOG_LINE_BYTES_MAX, LOG_LINES_MAX, LogLine, Loss,
    Private, RECENT_PERIOD, RedriveProgress, STATUS_REFRESH_INTERVAL, STATUS_RETENTION, Status,
    WORKER_TIMEOUT, WorkerState,
};
pub use table::{
    COMMIT_INTERVAL_DEFAULT, PartitionBy, StartFrom, TableDefinition, TableFormat, TableSource, TableSpec,
    TableStart,
};
pub use table_status::{LossCause, TableCounters, TableLoss, TableProgress, TableStatus};
pub use table_view::TableView;
pub use topics::{
    DEAD_LETTER_LIMITS, NeededTopic, can_store_definitions, limits_to_lift, needed_topics, pool_topics,
};
pub use validate::{CHUNK_BYTES, Invalid, MODULE_BYTES_MAX, OUTPUT_TOPICS_MAX};
pub use view::{FunctionState, FunctionView, WorkerView, merged_logs};

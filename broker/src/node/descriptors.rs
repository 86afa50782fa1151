//! Divides the process's limit of open files (`ulimit -n`) between storage, other brokers and clients. Configured maximums are
//! upper bounds: a low limit reduces them.

use super::StartError;
use crate::config::{Config, Listen};
use cairn_replication::WriteBufferOptions;
use cairn_service::ListenerKind;
use rustix::process::{Resource, getrlimit};

/// Standard streams, event queues, listening sockets, locks and reserve files.
const PROCESS_FILES: usize = 20;
/// The metadata store's journal and segments.
const METADATA_FILES: usize = 28;
/// An HTTP listener with its minimum of connections.
const HTTP_FILES: usize = 20;
/// Connections of one HTTP listener. Those above the minimum get one in 32 of the spare descriptors.
const HTTP_CONNECTIONS: std::ops::RangeInclusive<usize> = 16..=1024;
/// Open for a moment: for checkpoints, compaction, scrubbing, repair and directory syncs.
const BACKGROUND_FILES: usize = 16;
/// The journal's first files are smaller than `journal-file-bytes-max`.
const SMALL_JOURNAL_FILES: usize = 5;

/// Incoming connections of other brokers. As many are reserved for outgoing ones.
const PEER_CONNECTIONS: std::ops::RangeInclusive<usize> = 16..=1000;
/// Reads and syncs keep their segments open while the cache replaces them. Each of the cache's first `SEGMENTS_WITH_SPARES`
/// entries therefore counts this many times.
const FILES_PER_SEGMENT: usize = 3;
const SEGMENTS_WITH_SPARES: usize = 400;
/// A segment with a direct I/O write buffer stays open outside the cache and has a second descriptor.
const FILES_PER_WRITE_BUFFER: usize = 2;
/// Eight segments, and as many descriptors for clients.
const STORAGE_AND_CLIENT_FILES_MIN: usize = 2 * 8 * FILES_PER_SEGMENT;

/// What each part of the broker may keep open.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct FileBudget {
    /// The size of the segment cache.
    pub(super) segments: usize,
    /// Segments with a direct I/O write buffer.
    pub(super) write_buffers: usize,
    /// Incoming connections of other brokers.
    pub(super) peer_connections: usize,
    /// Connections of all client listeners together.
    pub(super) client_connections: usize,
    /// Connections of one client listener. Less than the total if several are on, so that none can lock out the others.
    pub(super) connections_per_listener: usize,
    /// Connections of one HTTP listener.
    pub(super) http_connections: usize,
    /// Listeners reject connections while this many files are open. This protects storage if the program that embeds the node
    /// opens files of its own.
    pub(super) open_files_max: usize,
}

/// The limit is below what the configuration needs.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the limit of open files is {limit}, and this broker needs at least {needed}: raise it with `ulimit -n` or systemd's LimitNOFILE"
)]
struct LimitTooLow {
    limit: usize,
    needed: usize,
}

impl FileBudget {
    /// Divides the current soft limit, and logs a warning if that reduces a configured maximum.
    pub(super) fn for_process(config: &Config) -> Result<Self, StartError> {
        let limit = getrlimit(Resource::Nofile).current.and_then(|limit| usize::try_from(limit).ok());
        let limit = limit.unwrap_or(usize::MAX);
        let budget = Self::divide(limit, config).map_err(|error| StartError::Process(error.to_string()))?;
        if budget.segments < config.segment_open_max
            || budget.connections_per_listener < config.connections_max
        {
            tracing::warn!(
                "the limit of open files is {limit}: this broker keeps {} segments open (segment-open-max is {}) and accepts {} \
                 connections per client listener (connections-max is {}); raise the limit with `ulimit -n`",
                budget.segments,
                config.segment_open_max,
                budget.connections_per_listener,
                config.connections_max
            );
        }
        Ok(budget)
    }

    fn divide(limit: usize, config: &Config) -> Result<Self, LimitTooLow> {
        let is_on = |listen: &Listen| *listen != Listen::Off;
        let fixed = fixed_files(config);
        let peer_connections = match is_on(&config.listen_internal) {
            true => {
                (limit.saturating_sub(fixed) / 16).clamp(*PEER_CONNECTIONS.start(), *PEER_CONNECTIONS.end())
            }
            false => 0,
        };
        let reserved = fixed + 2 * peer_connections;
        let needed = reserved + STORAGE_AND_CLIENT_FILES_MIN;
        if limit < needed {
            return Err(LimitTooLow { limit, needed });
        }
        let http_listeners = http_listeners(config);
        let http_min = *HTTP_CONNECTIONS.start();
        let http_connections = (http_min + (limit - needed) / 32 / http_listeners.max(1))
            .min(config.connections_max)
            .clamp(http_min, *HTTP_CONNECTIONS.end());
        let available = limit - reserved - http_listeners * (http_connections - http_min);
        // Storage gets half, or what the configured connections leave if that is more.
        let listeners = count_listeners(config, |kind| kind != ListenerKind::Http);
        let storage = (available / 2).max(available.saturating_sub(listeners * config.connections_max));
        let write_buffers = WriteBufferOptions::default().files_max.min(storage / 32);
        let for_segments = storage - write_buffers * FILES_PER_WRITE_BUFFER;
        let spares = segment_files(SEGMENTS_WITH_SPARES) - SEGMENTS_WITH_SPARES;
        let segments = config
            .segment_open_max
            .min((for_segments / FILES_PER_SEGMENT).max(for_segments.saturating_sub(spares)));
        let clients = available - write_buffers * FILES_PER_WRITE_BUFFER - segment_files(segments);
        let client_connections = clients.min(listeners * config.connections_max);
        let kept_for_other_listener = if listeners > 1 { (client_connections / 8).min(256) } else { 0 };
        Ok(Self {
            segments,
            write_buffers,
            peer_connections,
            client_connections,
            connections_per_listener: config
                .connections_max
                .min(client_connections - kept_for_other_listener),
            http_connections,
            open_files_max: limit - transient_files(config),
        })
    }
}

/// The files that a cache of this many segments needs.
fn segment_files(segments: usize) -> usize {
    segments + (FILES_PER_SEGMENT - 1) * segments.min(SEGMENTS_WITH_SPARES)
}

fn count_listeners(config: &Config, is_counted: impl Fn(ListenerKind) -> bool) -> usize {
    config.client_listeners().iter().flatten().filter(|listener| is_counted(listener.policy.kind)).count()
}

fn http_listeners(config: &Config) -> usize {
    count_listeners(config, |kind| kind == ListenerKind::Http)
}

/// Files that storage and the remote store open and close again.
fn transient_files(config: &Config) -> usize {
    BACKGROUND_FILES + config.blocking_threads_max + config.append_lanes + config.remote_store_files()
}

/// Files whose number does not depend on the limit.
fn fixed_files(config: &Config) -> usize {
    let journal = config.journal_ring_bytes_max.div_ceil(config.journal_file_bytes_max.max(1));
    let journal = usize::try_from(journal).unwrap_or(usize::MAX / 2) + SMALL_JOURNAL_FILES;
    let http = http_listeners(config) * HTTP_FILES;
    // A further directory also has a lock and a reserve file.
    let extra = config.extra_directories().len() * (journal + 2);
    PROCESS_FILES + METADATA_FILES + http + journal + extra + transient_files(config)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn two_cores() -> Config {
        Config { blocking_threads_max: 16, append_lanes: 2, segment_open_max: 400, ..Config::default() }
    }

    #[test]
    fn budgets_never_exceed_the_limit() {
        let mut config = two_cores();
        for limit in (203..30_000).chain([usize::MAX]) {
            config.segment_open_max = if limit % 2 == 0 { 400 } else { 20_000 };
            let budget = FileBudget::divide(limit, &config).unwrap();
            let storage = segment_files(budget.segments) + budget.write_buffers * FILES_PER_WRITE_BUFFER;
            let connections =
                2 * budget.peer_connections + budget.client_connections + budget.http_connections - 16;
            assert!(fixed_files(&config) + storage + connections <= limit, "{limit}: {budget:?}");
            assert!(budget.segments >= 8 && budget.connections_per_listener >= 16, "{limit}: {budget:?}");
            assert!(budget.connections_per_listener < budget.client_connections, "{limit}: {budget:?}");
        }
    }

    /// The table in the operations guide.
    #[test]
    fn default_configuration_under_common_limits() {
        let row = |limit| {
            let budget = FileBudget::divide(limit, &two_cores()).unwrap();
            (
                budget.segments,
                budget.client_connections,
                budget.connections_per_listener,
                budget.http_connections,
            )
        };
        assert_eq!(
            [256, 1024, 4096, 16_384, 65_536].map(row),
            [
                (16, 50, 44, 17),
                (120, 384, 336, 39),
                (400, 2106, 1850, 123),
                (400, 12_553, 10_000, 460),
                (400, 20_000, 10_000, 1024)
            ]
        );
    }

    #[test]
    fn configured_maximums_are_upper_bounds_and_free_the_rest() {
        let divide = |config| FileBudget::divide(1024, &config).unwrap();
        let default = divide(two_cores());
        let few_segments = divide(Config { segment_open_max: 16, ..two_cores() });
        assert_eq!(few_segments.segments, 16);
        assert!(few_segments.client_connections > default.client_connections);
        let few_clients = divide(Config { connections_max: 2, ..two_cores() });
        assert_eq!((few_clients.connections_per_listener, few_clients.client_connections), (2, 4));
        assert!(few_clients.segments > default.segments);
    }

    #[test]
    fn limit_below_the_minimum_is_rejected() {
        for limit in [0, 64, 202] {
            assert_eq!(FileBudget::divide(limit, &two_cores()), Err(LimitTooLow { limit, needed: 203 }));
        }
    }
}

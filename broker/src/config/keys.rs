//! Every configuration key of the broker, in one table: its name, its type, its default and its purpose. [`Config`], flags,
//! environment variables, the file, `--print-config`, the help text and `docs/reference/configuration.md` are all generated from it.
//! No key is required.

use super::types::{CacheBypass, Listen, LogFormat};
use serde::{Deserialize, Serialize};
use std::path::PathBuf;

/// The type of a key's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Any text.
    Text,
    /// A path.
    Path,
    /// `HOST:PORT`, or `off`.
    Listen,
    /// `HOST:PORT`, or empty.
    Advertise,
    /// The voters of the quorum, `ID@HOST:PORT` each, or empty.
    Voters,
    /// A short name without white space, or empty.
    Name,
    /// true or false.
    Switch,
    /// One of these words.
    OneOf(&'static [&'static str]),
    /// A whole number in this range, both ends included. If the key's name has `-bytes` or ends in `-ms`, the
    /// value may also be a size or a duration with a unit.
    Number(u64, u64),
}

/// One key.
#[derive(Debug)]
pub struct Key {
    /// The name in the file and after `--`. See [`Key::variable`] for the environment.
    pub name: &'static str,
    /// The type of its value.
    pub kind: Kind,
    /// The default on two cores with 1 GiB of memory, as it would be typed.
    pub default: &'static str,
    /// The description in `--help-all`.
    pub help: &'static str,
}

/// Generates [`Config`] and [`KEYS`] from rows of the form `field: Type = "name", kind, "default", "help";`. The name is the field
/// with hyphens, spelled out so that a search for the key finds its row.
macro_rules! settings {
    ($($field:ident: $type:ty = $name:literal, $kind:expr, $default:literal, $help:literal;)*) => {
        /// All configuration values. [`KEYS`] gives the default and range of each, under the same name.
        ///
        /// Releases add fields, so end a struct literal with `..Config::default()`. `dev` and `kafka_variables` change
        /// other fields only when [`Resolved`](super::Resolved) merges the sources.
        #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
        #[serde(rename_all = "kebab-case", deny_unknown_fields)]
        #[allow(rustdoc::bare_urls, reason = "the help texts contain example addresses")]
        pub struct Config {
            $(#[doc = $help] pub $field: $type,)*
        }

        /// All keys, in the order of `--help-all`.
        pub const KEYS: &[Key] = &[$(Key { name: $name, kind: $kind, default: $default, help: $help }),*];
    };
}

/// The key whose value is the URL of the remote store.
pub(crate) const REMOTE_STORE_KEY: &str = "remote-store";

/// The key that turns on development mode.
pub(super) const DEV_KEY: &str = "dev";

const KIB: u64 = 1 << 10;
const MIB: u64 = 1 << 20;
const GIB: u64 = 1 << 30;

settings! {
    data_dir: PathBuf = "data-dir", Kind::Path, "./cairn-data", "Directory for the metadata and the partitions; only one broker can use it at a time";
    extra_data_dirs: String = "extra-data-dirs", Kind::Text, "", "More directories for partitions, one for each further disk, with commas between them";
    broker_id: u32 = "broker-id", Kind::Number(0, i32::MAX as u64), "1", "This broker's id in its cluster; it is recorded in the data directory. hostname: the number at the end of the host name, such as 2 for cairn-2.example.com";
    dev: bool = "dev", Kind::Switch, "false", "Defaults for development and tests: groups form at once, listeners may be insecure, the registry and the console serve other containers, and KAFKA_ variables apply";
    kafka_variables: bool = "kafka-variables", Kind::Switch, "false", "Apply the KAFKA_ and KAFKA_CFG_ environment variables of Kafka's container images to the keys that are not set otherwise";
    listen_grpc: Listen = "listen-grpc", Kind::Listen, "127.0.0.1:9095", "Address for gRPC clients, or off";
    listen_kafka: Listen = "listen-kafka", Kind::Listen, "127.0.0.1:9092", "Address for Kafka clients, or off";
    listen_internal: Listen = "listen-internal", Kind::Listen, "127.0.0.1:9096", "Address for other brokers, or off";
    listen_http: Listen = "listen-http", Kind::Listen, "127.0.0.1:9644", "Address for the console, the schema registry, the HTTP API, probes and metrics, or off";
    advertise_grpc: String = "advertise-grpc", Kind::Advertise, "", "Address advertised to gRPC clients; the listener's address if empty";
    advertise_kafka: String = "advertise-kafka", Kind::Advertise, "", "Address advertised to Kafka clients; the listener's address if empty";
    advertise_internal: String = "advertise-internal", Kind::Advertise, "", "Address advertised to other brokers; the listener's address if empty";
    wait_for_advertised: bool = "wait-for-advertised", Kind::Switch, "false", "Do not start until `cairn-broker --set-advertised` supplies the advertised addresses; for a container whose host ports are assigned when it starts";
    listeners: String = "listeners", Kind::Text, "", "Adds or replaces client listeners, such as kafka://0.0.0.0:19092?name=outside&advertise=host:19092&tls=on&auth=scram; the flag can be repeated";
    api: String = "api", Kind::OneOf(&["auto", "on", "off"]), "auto", "Serve the HTTP API and the console on the HTTP listeners. auto: only on a listener that is on loopback or has authentication";
    http_hosts: String = "http-hosts", Kind::Text, "", "Comma-separated host names by which browsers reach the API and the console without TLS, besides localhost, IP addresses and the advertised names; * stands for every name without a dot";
    http_origins: String = "http-origins", Kind::Text, "", "Comma-separated origins, such as https://app.example.com, whose pages may call the HTTP API";
    insecure: bool = "insecure", Kind::Switch, "false", "Allow listeners beyond loopback that lack authentication or encryption";
    security_dir: PathBuf = "security-dir", Kind::Path, "", "This broker's folder from `cairn security init`; makes TLS and passwords the default on all listeners";
    tls_cert: PathBuf = "tls-cert", Kind::Path, "", "PEM certificate chain of the client listeners; all certificate files are read again every 10 s";
    tls_key: PathBuf = "tls-key", Kind::Path, "", "PEM private key of tls-cert";
    tls_client_ca: PathBuf = "tls-client-ca", Kind::Path, "", "PEM certificates of the authorities that issue client certificates, for auth=mtls";
    internal_tls: String = "internal-tls", Kind::OneOf(&["auto", "off", "accept", "dial", "require"]), "auto", "Mutual TLS between brokers; a running cluster moves through accept, dial and require. auto: require with security-dir, otherwise off";
    internal_tls_cert: PathBuf = "internal-tls-cert", Kind::Path, "", "PEM certificate chain between brokers; it needs the DNS name cairn-broker";
    internal_tls_key: PathBuf = "internal-tls-key", Kind::Path, "", "PEM private key of internal-tls-cert";
    internal_tls_ca: PathBuf = "internal-tls-ca", Kind::Path, "", "PEM certificates of the authorities that issue the brokers' certificates";
    super_users: String = "super-users", Kind::Text, "", "Principals that ACLs do not restrict, such as User:alice;User:CN=ops";
    allow_everyone_if_no_acl_found: bool = "allow-everyone-if-no-acl-found", Kind::Switch, "false", "Allow every operation on a resource that no ACL covers, including the cluster; give all brokers the same value";
    login_quorum_timeout_ms: u64 = "login-quorum-timeout-ms", Kind::Number(0, i64::MAX as u64), "300000", "After this long without contact with the quorum, the broker accepts new logins only for diagnosis; 0: no limit";
    audit_log: PathBuf = "audit-log", Kind::Path, "", "File that receives a JSON line for each login, denial and administrative change";
    oauth_issuer: String = "oauth-issuer", Kind::Text, "", "The iss claim that tokens must have, for auth=oauth";
    oauth_audience: String = "oauth-audience", Kind::Text, "", "The aud claim that tokens must have";
    oauth_jwks: String = "oauth-jwks", Kind::Text, "", "HTTPS URL or file with the keys that sign tokens";
    oauth_user_claim: String = "oauth-user-claim", Kind::Text, "sub", "The claim that names the user of a token or of single sign-on; with commas between several, the first that the token has";
    oauth_groups_claim: String = "oauth-groups-claim", Kind::Text, "groups", "The claim that lists the groups for ACLs with Group:NAME; dots select a nested claim, as in realm_access.roles";
    oauth_client_id: String = "oauth-client-id", Kind::Text, "", "The console's client id at oauth-issuer; turns on single sign-on with OpenID Connect";
    oauth_client_secret_file: PathBuf = "oauth-client-secret-file", Kind::Path, "", "File with the secret of oauth-client-id; empty for a public client";
    oauth_scopes: String = "oauth-scopes", Kind::Text, "", "Scopes that single sign-on requests besides openid, with commas or spaces between them";
    auth_session_ms_max: u64 = "auth-session-ms-max", Kind::Number(0, i64::MAX as u64), "0", "A client with a password or token must authenticate again after this long; 0: only when its token expires";
    quorum: String = "quorum", Kind::Voters, "", "Voters of a new cluster: comma-separated ID@HOST:PORT of one, three or five brokers, with their internal addresses; empty for a single broker";
    rack: String = "rack", Kind::Name, "", "This broker's rack; the replicas of a partition are spread over racks";
    feature_level_max: u32 = "feature-level-max", Kind::Number(0, 1_000), "0", "Holds the cluster at this feature level, 5 or higher, so that an upgrade can be rolled back; it never lowers the level; 0: no limit";
    stop_with_stdin: bool = "stop-with-stdin", Kind::Switch, "false", "Shut down as on SIGTERM when standard input closes, for example because the parent process exited";
    log_format: LogFormat = "log-format", Kind::OneOf(&["text", "json"]), "text", "Format of the log on stderr";
    log_level: String = "log-level", Kind::Text, "info", "Log filter: error, warn, info, debug, trace or off, or directives such as info,cairn_broker=debug";

    default_partitions: u32 = "default-partitions", Kind::Number(1, 10_000), "1", "Partitions of a topic that does not specify a number";
    default_replication_factor: u32 = "default-replication-factor", Kind::Number(0, 9), "0", "Replicas of a topic that does not specify a number; 0: three in a cluster of three or more brokers, otherwise one";
    replication_factor_min: u32 = "replication-factor-min", Kind::Number(1, 9), "1", "A new topic that requests fewer replicas gets this many; shorter broker lists and reassignments to fewer are rejected";
    topic_defaults: String = "topic-defaults", Kind::Text, "", "Cluster-wide defaults of topic settings, such as retention.ms=30d,message.max.bytes=10MiB; a value applies once all brokers have it";
    partitions_per_topic_max: u32 = "partitions-per-topic-max", Kind::Number(1, 1_000_000), "10000", "Maximum number of partitions in one topic";
    partitions_max: u32 = "partitions-max", Kind::Number(1, 10_000_000), "200000", "Maximum number of partitions in all topics together";

    auto_create_topics: bool = "auto-create-topics", Kind::Switch, "true", "Create a topic when a Kafka client requests one that does not exist";

    remote_store: String = "remote-store", Kind::Text, "", "Store for tiered topics and backups, such as s3://BUCKET/PREFIX?region=eu-west-1 or file:///mnt/cairn; give all brokers the same one";
    remote_store_credentials: PathBuf = "remote-store-credentials", Kind::Path, "", "File of NAME=value lines with the provider's variables, or a Google service account's key; it is read again every 10 s. If empty, the environment has the variables";
    remote_store_ca: PathBuf = "remote-store-ca", Kind::Path, "", "PEM certificates of the authorities to trust for remote-store, instead of the system's";
    remote_cache_bytes: usize = "remote-cache-bytes", Kind::Number(MIB, 64 * GIB), "134217728", "Memory for reads from remote-store. The default is at most an eighth of the memory";
    remote_upload_interval_ms: u64 = "remote-upload-interval-ms", Kind::Number(10, 604_800_000), "3600000", "The longest that a record of a tiered topic waits for its upload, and so about the most that a restore loses";
    remote_backup_age_max_ms: u64 = "remote-backup-age-max-ms", Kind::Number(0, 2_592_000_000), "0", "The most recent history that a restore may lose. Uploads start after a quarter of it at the latest, and the broker reports a stale backup once it is exceeded; 0: no limit";
    remote_upload_bytes_per_second: u64 = "remote-upload-bytes-per-second", Kind::Number(0, i64::MAX as u64), "0", "Rate limit on this broker's uploads; 0: no limit";
    restore_from: String = "restore-from", Kind::Text, "", "Id of a lost cluster in remote-store. A new cluster restores its backup before it serves clients; give all brokers the same id";
    restore_brokers: usize = "restore-brokers", Kind::Number(0, 10_000), "0", "Brokers that must run before restore-from creates topics; 0: as many as quorum lists";
    restore_keep_expired: bool = "restore-keep-expired", Kind::Switch, "false", "Make restore-from keep records that are older than retention.ms, by setting it to -1 on their topics";
    restore_accept_data_loss: bool = "restore-accept-data-loss", Kind::Switch, "false", "Make restore-from continue although objects are missing or corrupt";
    restore_ignore_clusters: String = "restore-ignore-clusters", Kind::Text, "", "Comma-separated ids of other clusters in remote-store, such as rehearsals, whose backups the broker neither reports nor prefers to that of restore-from";

    offsets_topic_partitions: u32 = "offsets-topic-partitions", Kind::Number(1, 10_000), "50", "Partitions of the internal topic for consumer groups; fixed once the topic exists";
    offsets_retention_ms: u64 = "offsets-retention-ms", Kind::Number(60_000, i64::MAX as u64), "604800000", "A group with no members and no commits for this long is deleted once the logs no longer have its offsets, or groups need its memory";
    group_initial_rebalance_delay_ms: u64 = "group-initial-rebalance-delay-ms", Kind::Number(0, 600_000), "3000", "How long a group's first rebalance waits for more members";
    group_session_timeout_min_ms: u64 = "group-session-timeout-min-ms", Kind::Number(1, 86_400_000), "6000", "Shortest session timeout that a group member may request";
    group_session_timeout_max_ms: u64 = "group-session-timeout-max-ms", Kind::Number(1, 86_400_000), "1800000", "Longest session timeout that a group member may request";
    group_members_max: usize = "group-members-max", Kind::Number(1, 1_000_000), "10000", "Maximum number of members in one group";
    transaction_timeout_max_ms: u64 = "transaction-timeout-max-ms", Kind::Number(1, i32::MAX as u64), "3600000", "Longest transaction timeout that a producer may request";

    connections_max: usize = "connections-max", Kind::Number(1, 1_000_000), "10000", "Maximum connections on each client listener, fewer under a low limit of open files; further ones are closed immediately";
    state_memory_bytes_max: usize = "state-memory-bytes-max", Kind::Number(MIB, 64 * GIB), "268435456", "Memory for the producers, groups, queues, transactional ids and sessions that clients create; near it, the broker rejects new ones from the clients that hold the most. The default is a quarter of the memory";
    connection_memory_bytes_max: usize = "connection-memory-bytes-max", Kind::Number(16 * MIB, 64 * GIB), "536870912", "Memory for client connections, their gRPC calls and flow-control windows, and gRPC requests that are arriving; the broker slows clients down to stay within it. The default is half of the memory";
    kafka_idle_timeout_ms: u64 = "kafka-idle-timeout-ms", Kind::Number(100, 86_400_000), "600000", "A Kafka connection that is idle for this long is closed";
    streams_per_connection_max: u32 = "streams-per-connection-max", Kind::Number(1, 100_000), "256", "Maximum concurrent gRPC calls on one connection; further calls wait in the client";
    stream_window_bytes: u32 = "stream-window-bytes", Kind::Number(64 * KIB, GIB), "1048576", "HTTP/2 flow-control window of one gRPC call, while connection-memory-bytes-max has room for it";
    connection_window_bytes: u32 = "connection-window-bytes", Kind::Number(64 * KIB, GIB), "4194304", "HTTP/2 flow-control window of one gRPC connection";
    request_bytes_max: usize = "request-bytes-max", Kind::Number(64 * KIB, GIB), "67108864", "Largest gRPC request; larger ones are rejected";
    kafka_request_bytes_max: usize = "kafka-request-bytes-max", Kind::Number(64 * KIB, GIB), "104857600", "Largest Kafka request; larger ones are rejected";
    decompressed_bytes_max: usize = "decompressed-bytes-max", Kind::Number(MIB, 256 * MIB), "134217728", "Largest size of a produced batch's records after decompression; larger batches are rejected";
    request_memory_bytes_max: usize = "request-memory-bytes-max", Kind::Number(64 * KIB, 2 * GIB), "33554432", "Memory for batches from all clients that are not yet appended; the broker stops reading above it. Requests larger than half of it share a separate budget: this value or kafka-request-bytes-max, whichever is larger, up to a quarter of connection-memory-bytes-max. The default follows the cores and the memory";
    produce_stream_bytes_max: usize = "produce-stream-bytes-max", Kind::Number(64 * KIB, 2 * GIB), "16777216", "Unacknowledged bytes of one gRPC produce stream; the broker stops reading above it. A larger batch is in flight alone";
    produce_stream_requests_max: usize = "produce-stream-requests-max", Kind::Number(1, 1_000_000), "10000", "Unacknowledged requests of one gRPC produce stream; the broker stops reading above it";
    subscriptions_per_stream_max: usize = "subscriptions-per-stream-max", Kind::Number(1, 1_000_000), "100000", "Maximum subscriptions of one fetch stream, and partitions in one offset request of a Kafka consumer";
    fetch_response_bytes: usize = "fetch-response-bytes", Kind::Number(KIB, 64 * MIB), "1048576", "Bytes of batches in one fetch response if the client sets no limit";
    fetch_response_bytes_max: usize = "fetch-response-bytes-max", Kind::Number(KIB, 256 * MIB), "8388608", "Maximum bytes of batches in one fetch response; a single larger batch is still returned";
    offset_queries_max: usize = "offset-queries-max", Kind::Number(1, 1_000_000), "10000", "Maximum number of topics, partitions or queries in one request";
    watch_topics_max: usize = "watch-topics-max", Kind::Number(1, 1_000_000), "10000", "Maximum number of topics in one metadata watch";
    cold_reads_max: usize = "cold-reads-max", Kind::Number(1, 512), "4", "Maximum concurrent reads from disk, for all clients together. Short reads near the end of a log may use two more. The default follows the number of cores";
    request_timeout_ms: u64 = "request-timeout-ms", Kind::Number(1, 3_600_000), "30000", "Timeout for a request that has no deadline of its own";
    keepalive_interval_ms: u64 = "keepalive-interval-ms", Kind::Number(100, 3_600_000), "30000", "Interval between keepalive probes on an idle connection";
    keepalive_timeout_ms: u64 = "keepalive-timeout-ms", Kind::Number(100, 3_600_000), "20000", "A gRPC connection that makes no progress for this long after a keepalive probe is closed";
    handshake_timeout_ms: u64 = "handshake-timeout-ms", Kind::Number(100, 600_000), "10000", "A new connection is closed unless it completes TLS, any login and the start of gRPC within this time";
    shutdown_timeout_ms: u64 = "shutdown-timeout-ms", Kind::Number(0, 3_600_000), "10000", "How long a controlled shutdown waits for requests in flight";
    safe_stop_timeout_ms: u64 = "safe-stop-timeout-ms", Kind::Number(0, 604_800_000), "0", "After SIGTERM, the broker keeps serving until /safe-to-stop?allow-downtime=true would succeed, for at most this long; 0: it stops without that check";

    election_timeout_ms: u64 = "election-timeout-ms", Kind::Number(50, 600_000), "1000", "Voters start an election after one to two times this long without contact with the quorum's leader";
    session_timeout_ms: u64 = "session-timeout-ms", Kind::Number(100, 600_000), "2000", "A broker that sends no heartbeat for this long is fenced and loses its leaderships";
    reconnect_grace_ms: u64 = "reconnect-grace-ms", Kind::Number(0, 600_000), "250", "A broker that loses its connection to the controller is fenced unless it reconnects within this time";
    preferred_leader_delay_ms: u64 = "preferred-leader-delay-ms", Kind::Number(0, 3_600_000), "5000", "A broker regains its preferred leaderships once it has been connected to the controller for this long";
    slow_broker_timeout_ms: u64 = "slow-broker-timeout-ms", Kind::Number(0, 86_400_000), "3000", "A broker that is much slower than its peers for this long is demoted: it gives up its leaderships, and leaves the ISRs that do not need it; 0: never";
    rebuild_after_ms: u64 = "rebuild-after-ms", Kind::Number(0, i64::MAX as u64), "1800000", "The replicas of a broker that is down for this long are rebuilt on brokers that have room; 0: never";
    replica_lag_time_ms: u64 = "replica-lag-time-ms", Kind::Number(100, 3_600_000), "10000", "A replica that has not caught up for this long leaves the ISR";
    replica_window_bytes: u64 = "replica-window-bytes", Kind::Number(8 * MIB, GIB), "33554432", "Maximum bytes of records in flight to each other broker";
    catch_up_bytes_per_second: u64 = "catch-up-bytes-per-second", Kind::Number(0, i64::MAX as u64), "0", "Rate limit on disk reads for each broker that is catching up; 0: no limit";

    async_threads: usize = "async-threads", Kind::Number(1, 256), "2", "Threads that serve connections. The default follows the number of cores";
    blocking_threads_max: usize = "blocking-threads-max", Kind::Number(2, 512), "16", "Maximum threads for requests that may block on disk I/O. The default follows the number of cores";
    append_lanes: usize = "append-lanes", Kind::Number(1, 64), "2", "Threads that validate and append batches; a partition always uses the same one. The default follows the number of cores";

    segment_open_max: usize = "segment-open-max", Kind::Number(16, 60_000), "400", "Maximum segment files kept open and mapped; fewer under a low limit of open files. The default is that limit minus 14,000, from 400 to 20,000";
    journal_ring_bytes_max: u64 = "journal-ring-bytes-max", Kind::Number(8 * MIB, 64 * GIB), "1073741824", "Maximum size of all journal files together";
    journal_file_bytes_max: u64 = "journal-file-bytes-max", Kind::Number(2 * MIB, GIB), "67108864", "Maximum size of one journal file, and so of one batch";
    journal_group_bytes_max: usize = "journal-group-bytes-max", Kind::Number(64 * KIB, 256 * MIB), "8388608", "Maximum bytes in one commit group, which is one write and sync of the journal. A slow disk gets a lower limit automatically";
    journal_in_place_bytes_min: usize = "journal-in-place-bytes-min", Kind::Number(64 * KIB, GIB), "1048576", "A commit group of at least this size is synced in the segments instead of being written twice. Little bandwidth lowers the threshold, and a long latency raises it";
    journal_queue_bytes_max: usize = "journal-queue-bytes-max", Kind::Number(64 * KIB, GIB), "33554432", "Maximum bytes queued for the journal; appends wait above it. The default follows the cores and the memory";
    cache_bypass: CacheBypass = "cache-bypass", Kind::OneOf(&["followers", "unread", "off"]), "followers", "Which busy replicas bypass the page cache while no consumer reads them; unread includes leaders. The default is off with less than 512 MiB of memory";
    checkpoint_after_bytes: u64 = "checkpoint-after-bytes", Kind::Number(MIB, 16 * GIB), "67108864", "Bytes written to the journal before a checkpoint starts";
    index_interval_bytes: u64 = "index-interval-bytes", Kind::Number(4 * KIB, 16 * MIB), "16384", "Bytes of a segment between two index entries";
    reserve_bytes: u64 = "reserve-bytes", Kind::Number(0, GIB), "4194304", "Disk space reserved so that the broker can start and delete data on a full disk";
    compaction_memory_bytes: usize = "compaction-memory-bytes", Kind::Number(64 * KIB, 16 * GIB), "16777216", "The most memory for the keys that one data directory is compacting; each key takes 30 bytes, and more keys spill to disk. By default, the directories share a 64th of the memory";
    compaction_bytes_per_second: u64 = "compaction-bytes-per-second", Kind::Number(64 * KIB, i64::MAX as u64), "67108864", "Rate limit on the reads and writes of compaction";
    compaction_interval_ms: u64 = "compaction-interval-ms", Kind::Number(10, 86_400_000), "15000", "How often the broker checks whether partitions need compaction";
    scrub_bytes_per_second: u64 = "scrub-bytes-per-second", Kind::Number(0, i64::MAX as u64), "16777216", "Rate limit of the scrubber, which rereads records to find corruption early; 0: no scrubbing";
    scrub_interval_ms: u64 = "scrub-interval-ms", Kind::Number(10, 31_536_000_000), "604800000", "Time between the end of one scrub pass and the start of the next";
    producer_expiry_ms: i64 = "producer-expiry-ms", Kind::Number(60_000, i64::MAX as u64), "86400000", "An idempotent producer that writes nothing for this long is forgotten";
}

/// Consecutive keys of [`KEYS`] that share a heading in `--help-all` and in the reference page.
#[derive(Debug)]
pub(crate) struct Section {
    pub(crate) title: &'static str,
    first_key: &'static str,
}

const SECTIONS: &[Section] = &[
    Section { title: "Broker", first_key: "data-dir" },
    Section { title: "Listeners", first_key: "listen-grpc" },
    Section { title: "Security", first_key: "security-dir" },
    Section { title: "Cluster", first_key: "quorum" },
    Section { title: "Process and logging", first_key: "stop-with-stdin" },
    Section { title: "Topics", first_key: "default-partitions" },
    Section { title: "Tiered storage", first_key: "remote-store" },
    Section { title: "Tuning: groups and transactions", first_key: "offsets-topic-partitions" },
    Section { title: "Tuning: connections and requests", first_key: "connections-max" },
    Section { title: "Tuning: failover and replication", first_key: "election-timeout-ms" },
    Section { title: "Tuning: threads", first_key: "async-threads" },
    Section { title: "Tuning: storage", first_key: "segment-open-max" },
];

/// Returns each section with its keys, in the order of [`KEYS`].
pub(crate) fn sections() -> impl Iterator<Item = (&'static Section, &'static [Key])> {
    let starts_section = |key: &Key| SECTIONS.iter().any(|section| section.first_key == key.name);
    SECTIONS.iter().zip(KEYS.chunk_by(move |_, next| !starts_section(next)))
}

impl Key {
    /// Finds a key by name.
    pub fn named(name: &str) -> Option<&'static Key> {
        KEYS.iter().find(|key| key.name == name)
    }

    /// The environment variable of this key.
    pub fn variable(&self) -> String {
        format!("CAIRN_{}", self.name.to_uppercase().replace('-', "_"))
    }

    /// Whether values are quoted in the file.
    pub fn takes_text(&self) -> bool {
        !matches!(self.kind, Kind::Switch | Kind::Number(..))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sections_cover_all_keys_in_order() {
        assert!(sections().all(|(section, keys)| section.first_key == keys[0].name));
        assert_eq!(sections().count(), SECTIONS.len());
        assert_eq!(sections().map(|(_, keys)| keys.len()).sum::<usize>(), KEYS.len());
    }
}

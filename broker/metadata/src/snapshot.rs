//! The format of a metadata snapshot: the cluster state as checksummed JSON.
//!
//! ```text
//! bytes 0..8    "CAIRNSNP"
//!       8..12   format (u32)
//!       12..20  length of the JSON (u64)
//!       20..24  CRC-32 of bytes 8..20 and the JSON (u32)
//!       24..    the JSON, to the end of the file
//! ```
//! Numbers are big-endian. Format 1 belongs to a log whose indexes equal the command indexes. Format 2 adds the
//! position in the quorum's log and the membership at that position. Feature level 2 writes format 3,
//! and each further level the next format.
//!
//! Commands and snapshots are JSON because they are rarely written, operators can read them, and a new field can have a
//! default. Renaming a field changes the stored format.

use crate::{
    BalancerState, BrokerRecord, ClusterState, DeletedTopic, Erasure, PartitionRecord, SchemaIds,
    SecurityState, TieringState, Topic, group_config,
    model::{command::format_at, generation::EPOCH_MAX, topic_name},
    throttles::Throttles,
    topic_config::{TopicDefaults, Values, check_defaults},
};
use cairn_base::{
    ids::{BrokerId, ClusterId, DirectoryId, LogId, MetadataIndex, ProducerId, TopicId},
    levels::{Feature, FeatureLevel},
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use std::{collections::BTreeMap, sync::Arc};

/// The newest format that this build reads.
pub const SNAPSHOT_FORMAT: u32 = format_at(FeatureLevel::LATEST);
/// The first version's format, which has no position in the quorum's log.
const FORMAT_WITHOUT_POSITION: u32 = 1;

const MAGIC: &[u8; 8] = b"CAIRNSNP";
/// The size of the header before the JSON.
pub const HEADER_BYTES: usize = 24;
/// The upper bound of the counters in a snapshot, far below overflow.
const NUMBER_MAX: u64 = 1 << 62;

#[derive(Serialize)]
struct SnapshotRef<'a, P> {
    cluster: Option<ClusterId>,
    index: MetadataIndex,
    feature_level: FeatureLevel,
    next_log: LogId,
    next_producer: ProducerId,
    brokers: BTreeMap<BrokerId, &'a BrokerRecord>,
    topics: Vec<&'a Topic>,
    deleted: Vec<&'a DeletedTopic>,
    #[serde(skip_serializing_if = "TopicDefaults::is_empty")]
    topic_defaults: &'a TopicDefaults,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    reported_defaults: BTreeMap<BrokerId, &'a Values>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    group_configs: BTreeMap<&'a String, &'a Values>,
    #[serde(skip_serializing_if = "Throttles::is_empty")]
    throttles: &'a Throttles,
    #[serde(skip_serializing_if = "SecurityState::is_unused")]
    security: &'a SecurityState,
    #[serde(skip_serializing_if = "BalancerState::is_unused")]
    balancer: BalancerState,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    decommissioned: BTreeMap<BrokerId, &'a Vec<DirectoryId>>,
    #[serde(skip_serializing_if = "TieringState::is_unused")]
    tiering: &'a TieringState,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    erasures: BTreeMap<TopicId, &'a Erasure>,
    #[serde(skip_serializing_if = "SchemaIds::is_unused")]
    schema_ids: SchemaIds,
    #[serde(skip_serializing_if = "Option::is_none")]
    log: Option<&'a P>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct SnapshotBody<P> {
    cluster: Option<ClusterId>,
    index: MetadataIndex,
    feature_level: FeatureLevel,
    next_log: LogId,
    next_producer: ProducerId,
    brokers: BTreeMap<BrokerId, BrokerRecord>,
    topics: Vec<Topic>,
    deleted: Vec<DeletedTopic>,
    #[serde(default)]
    topic_defaults: TopicDefaults,
    #[serde(default)]
    reported_defaults: BTreeMap<BrokerId, Values>,
    #[serde(default)]
    group_configs: BTreeMap<String, Values>,
    #[serde(default)]
    throttles: Throttles,
    #[serde(default)]
    security: SecurityState,
    #[serde(default)]
    balancer: BalancerState,
    #[serde(default)]
    decommissioned: BTreeMap<BrokerId, Vec<DirectoryId>>,
    #[serde(default)]
    tiering: TieringState,
    #[serde(default)]
    erasures: BTreeMap<TopicId, Erasure>,
    #[serde(default)]
    schema_ids: SchemaIds,
    log: Option<P>,
}

/// Why a snapshot cannot be decoded.
#[derive(Debug, PartialEq, Eq)]
pub enum SnapshotDecodeError {
    /// The checksum is valid, but a newer version wrote the file.
    NewerFormat(u32),
    /// Any other problem, with a description.
    Damaged(String),
}

/// Returns the snapshot format for this level, with or without a position in the quorum's log.
fn format_of(level: FeatureLevel, has_position: bool) -> u32 {
    if has_position || level > FeatureLevel::FIRST { format_at(level) } else { FORMAT_WITHOUT_POSITION }
}

/// Encodes a complete snapshot file.
pub fn encode<P: StoredPosition>(state: &ClusterState, log: Option<&P>) -> Vec<u8> {
    let body = SnapshotRef {
        cluster: state.cluster,
        index: state.index,
        feature_level: state.feature_level,
        next_log: state.next_log,
        next_producer: state.next_producer,
        brokers: state.brokers.iter().map(|(id, record)| (*id, record)).collect(),
        topics: state.topics.values().map(|topic| &**topic).collect(),
        deleted: state.deleted.values().map(|topic| &**topic).collect(),
        topic_defaults: &state.topic_defaults,
        reported_defaults: state.reported_defaults.iter().map(|(id, values)| (*id, values)).collect(),
        group_configs: state.group_configs.iter().collect(),
        throttles: &state.throttles,
        security: &state.security,
        balancer: state.balancer,
        decommissioned: state.decommissioned.iter().map(|(id, directories)| (*id, directories)).collect(),
        tiering: &state.tiering,
        erasures: state.erasures.iter().map(|(id, erasure)| (*id, erasure)).collect(),
        schema_ids: state.schema_ids,
        log,
    };
    let mut json = Vec::new();
    if let Err(error) = serde_json::to_writer(&mut json, &body) {
        panic!("a state always has a JSON form: {error}");
    }
    frame_file(format_of(state.feature_level, log.is_some()), &json)
}

/// Prepends the file header to the JSON.
pub fn frame_file(format: u32, json: &[u8]) -> Vec<u8> {
    let mut file = Vec::with_capacity(HEADER_BYTES + json.len());
    file.extend_from_slice(MAGIC);
    file.extend_from_slice(&format.to_be_bytes());
    file.extend_from_slice(&(json.len() as u64).to_be_bytes());
    let crc = checksum(file.get(8..).unwrap_or_default(), json);
    file.extend_from_slice(&crc.to_be_bytes());
    file.extend_from_slice(json);
    file
}

fn checksum(head: &[u8], json: &[u8]) -> u32 {
    let mut crc = crc32fast::Hasher::new();
    crc.update(head);
    crc.update(json);
    crc.finalize()
}

/// A position in the quorum's log, which a snapshot stores next to the state.
pub trait StoredPosition: Serialize + DeserializeOwned {
    /// Whether the decoded values are consistent and in range.
    fn is_valid(&self) -> bool;
}

/// Decodes a snapshot file. Safe on arbitrary bytes.
///
/// # Errors
/// The file is damaged, or a newer version wrote it.
pub fn decode<P: StoredPosition>(file: &[u8]) -> Result<(ClusterState, Option<P>), SnapshotDecodeError> {
    let damaged = |detail: &str| SnapshotDecodeError::Damaged(detail.to_string());
    let (magic, rest) =
        file.split_first_chunk::<8>().ok_or_else(|| damaged("it is shorter than its header"))?;
    let (format, after) =
        rest.split_first_chunk::<4>().ok_or_else(|| damaged("it is shorter than its header"))?;
    let (length, after) =
        after.split_first_chunk::<8>().ok_or_else(|| damaged("it is shorter than its header"))?;
    let (crc, json) =
        after.split_first_chunk::<4>().ok_or_else(|| damaged("it is shorter than its header"))?;
    if magic != MAGIC {
        return Err(damaged("byte 0: it does not begin as a snapshot does"));
    }
    let format = u32::from_be_bytes(*format);
    let length = u64::from_be_bytes(*length);
    if length != json.len() as u64 {
        return Err(SnapshotDecodeError::Damaged(format!(
            "byte 12: it says {length} bytes and has {}",
            json.len()
        )));
    }
    if checksum(rest.get(..12).unwrap_or_default(), json) != u32::from_be_bytes(*crc) {
        return Err(damaged("byte 20: its checksum does not match its bytes"));
    }
    if !(FORMAT_WITHOUT_POSITION..=SNAPSHOT_FORMAT).contains(&format) {
        return Err(SnapshotDecodeError::NewerFormat(format));
    }
    let mut body: SnapshotBody<P> =
        serde_json::from_slice(json).map_err(|error| SnapshotDecodeError::Damaged(error.to_string()))?;
    let log = body.log.take();
    let level = body.feature_level;
    if !(FeatureLevel::FIRST..=FeatureLevel::LATEST).contains(&level)
        || format != format_of(level, log.is_some())
    {
        return Err(damaged("its format does not match its feature level and its place in the log"));
    }
    if log.as_ref().is_some_and(|log| !log.is_valid()) {
        return Err(damaged("its log position is invalid"));
    }
    Ok((build(body).map_err(SnapshotDecodeError::Damaged)?, log))
}

/// Builds the state, and validates everything that the state machine would otherwise assert.
fn build<P>(body: SnapshotBody<P>) -> Result<ClusterState, String> {
    let SnapshotBody {
        cluster,
        index,
        feature_level,
        next_log,
        next_producer,
        brokers,
        topics,
        deleted,
        topic_defaults,
        reported_defaults,
        group_configs,
        throttles,
        security,
        balancer,
        decommissioned,
        tiering,
        erasures,
        schema_ids,
        log: _,
    } = body;
    if next_log.get() > NUMBER_MAX || index.get() > NUMBER_MAX || next_producer.get() < 0 {
        return Err("a number is out of range".into());
    }
    for values in
        [&topic_defaults.cluster, &topic_defaults.configured].into_iter().chain(reported_defaults.values())
    {
        check_defaults(values).map_err(|error| format!("topic defaults: {error}"))?;
    }
    for (group, values) in &group_configs {
        group_config::normalize(values).map_err(|error| format!("group {group:?}: {error}"))?;
    }
    let brokers = brokers.into_iter().collect();
    let mut state = ClusterState {
        cluster,
        index,
        brokers,
        next_log,
        next_producer,
        feature_level,
        topic_defaults: Arc::new(topic_defaults),
        reported_defaults: reported_defaults.into_iter().collect(),
        group_configs: group_configs.into_iter().collect(),
        throttles: Arc::new(throttles),
        security: Arc::new(security),
        balancer,
        decommissioned: decommissioned.into_iter().collect(),
        tiering: Arc::new(tiering),
        erasures: erasures.into_iter().collect(),
        schema_ids,
        ..ClusterState::new()
    };
    for mut topic in topics {
        topic.defaults = state.defaults_for(topic.internal);
        check_topic(&topic, &state)?;
        state.put_topic(Arc::new(topic));
    }
    state.deleted = deleted.into_iter().map(|topic| (topic.id, Arc::new(topic))).collect();
    check_tiering(&state)?;
    Ok(state)
}

fn check_tiering(state: &ClusterState) -> Result<(), String> {
    if !state.tiering.is_unused() && !state.feature_level.allows(Feature::Tiering) {
        return Err("its feature level has no tiered storage".into());
    }
    match state
        .tiering
        .pointers
        .iter()
        .find(|(partition, pointer)| !state.allows_pointer(**partition, pointer))
    {
        None => Ok(()),
        Some((partition, pointer)) => Err(format!("the tier pointer of {partition} is invalid: {pointer:?}")),
    }
}

fn check_topic(topic: &Topic, state: &ClusterState) -> Result<(), String> {
    topic_name::check(&topic.name).map_err(|error| error.to_string())?;
    topic.config().map_err(|error| format!("topic {}: {error}", topic.name))?;
    if state.topics.contains_key(&topic.id) || state.colliding_topic(&topic.name).is_some() {
        return Err(format!("topic {:?} appears twice", topic.name));
    }
    match topic.partitions.iter().find(|partition| !is_valid_partition(partition, state)) {
        None => Ok(()),
        Some(partition) => Err(format!("a partition of topic {:?} is invalid: {partition:?}", topic.name)),
    }
}

fn is_valid_partition(partition: &PartitionRecord, state: &ClusterState) -> bool {
    let PartitionRecord { replicas, isr, elr, leader, leader_epoch, partition_epoch, .. } = partition;
    let epochs =
        (0..EPOCH_MAX).contains(&leader_epoch.get()) && (0..EPOCH_MAX).contains(&partition_epoch.get());
    let full = u32::try_from(isr.len()).is_ok_and(|members| members >= partition.min_isr);
    epochs
        && partition.log < state.next_log
        && isr.is_subset(replicas)
        && elr.is_subset(replicas)
        && isr.iter().all(|broker| !elr.contains(broker) && state.is_live(broker))
        && (!full || elr.is_empty())
        && leader.is_none_or(|leader| isr.contains(leader))
}

/// For unit tests, whose snapshots have no position.
#[cfg(test)]
impl StoredPosition for () {
    fn is_valid(&self) -> bool {
        true
    }
}

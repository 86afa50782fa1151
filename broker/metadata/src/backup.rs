//! The metadata that the controller writes to the store, and the commands that restore it on another cluster.
//!
//! ```text
//! bytes 0..8    "CAIRNBAK"
//!       8..12   CRC-32 of the rest (u32)
//!       12..16  format (u32)
//!       16..    the JSON of a `Backup`
//! ```
//! Numbers are big-endian. A backup holds password verifiers and the cluster's secret, and nothing about brokers or replicas.
//!
//! Feature level 3 writes format 1. Later levels write format 2, which adds the level: it decides which topics were backed up.

use crate::{
    ClusterState, Command, RestoreSource, RestoreStep, RestoredPartition, RestoredTopic, SchemaIds,
    SecurityChange, SecurityState, TierCleanup, Topic,
    topic_config::{REMOTE_BACKUP_ENABLE, SETTINGS, TopicDefaults, Values},
};
use cairn_base::{
    ids::{ClusterId, ProducerId, TopicId, TopicPartition},
    levels::{Feature, FeatureLevel},
};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

const MAGIC: &[u8; 8] = b"CAIRNBAK";
/// The newest format that this build reads.
const FORMAT: u32 = 3;
/// The most partitions in one command, which keeps it below the quorum's size limit.
const PARTITIONS_PER_COMMAND: u16 = 4000;
/// The most ACLs in one command.
const ACLS_PER_COMMAND: usize = 100;

/// Everything that a restore takes from the metadata. Two equal backups restore the same cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Backup {
    /// The cluster that wrote it.
    pub cluster: ClusterId,
    /// The cluster's feature level. A restore needs at least this level.
    #[serde(default = "first_level", skip_serializing_if = "is_first_level")]
    pub feature_level: FeatureLevel,
    /// Other clusters whose objects it may use.
    pub ancestors: BTreeSet<ClusterId>,
    /// The topics by name, and then the internal ones that are backed up.
    pub topics: Vec<RestoredTopic>,
    /// Objects that a restore must ignore, although they may still exist.
    pub cleanups: BTreeMap<TopicId, TierCleanup>,
    /// The cluster-wide defaults of topic settings.
    pub topic_defaults: TopicDefaults,
    /// The settings of consumer groups.
    pub group_configs: BTreeMap<String, Values>,
    /// Users, ACLs and quotas.
    pub security: SecurityState,
    /// The next producer id.
    pub next_producer: ProducerId,
    /// The allocator of schema ids.
    #[serde(default, skip_serializing_if = "SchemaIds::is_unused")]
    pub schema_ids: SchemaIds,
}

/// The first level with backups, which did not record their level.
fn first_level() -> FeatureLevel {
    Feature::Tiering.level()
}

fn is_first_level(level: &FeatureLevel) -> bool {
    *level <= first_level()
}

/// Why a backup cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BackupDecodeError {
    /// A newer version wrote it.
    #[error(
        "the backup has format {0}, but this build reads up to {FORMAT}: restore it with a newer version"
    )]
    NewerFormat(u32),
    /// It is incomplete, corrupt or not a backup.
    #[error("the backup is corrupt: {0}")]
    Corrupt(&'static str),
}

impl Backup {
    /// Returns the backup of a state. `None` before the cluster is formed, and while a restore is creating its topics.
    pub fn of(state: &ClusterState) -> Option<Self> {
        let tiering = &state.tiering;
        if tiering.restore.as_ref().is_some_and(|restore| !restore.is_created) {
            return None;
        }
        let topics =
            state.topics.values().filter(|topic| !topic.internal || state.tier_kind(topic).is_some());
        let mut topics: Vec<_> = topics.map(|topic| back_up_topic(state, topic)).collect();
        topics.sort_by(|left, right| (left.internal, &left.name).cmp(&(right.internal, &right.name)));
        Some(Self {
            cluster: state.cluster?,
            feature_level: state.feature_level,
            ancestors: &tiering.borrowed | &tiering.adopted,
            topics,
            cleanups: tiering.cleanups.clone().into_iter().collect(),
            topic_defaults: TopicDefaults::clone(&state.topic_defaults),
            group_configs: state.group_configs.clone().into_iter().collect(),
            security: SecurityState { login_secret: None, ..SecurityState::clone(&state.security) },
            next_producer: state.next_producer,
            schema_ids: state.schema_ids,
        })
    }

    /// Encodes the backup as an object.
    pub fn encode(&self) -> Vec<u8> {
        // Each level has its own format, so that a build of a lower level does not take new fields for corruption.
        let format = match self.feature_level {
            level if is_first_level(&level) => 1,
            level if !level.allows(Feature::MetadataFormat6) => 2,
            _ => FORMAT,
        };
        let mut body = format.to_be_bytes().to_vec();
        if let Err(error) = serde_json::to_writer(&mut body, self) {
            panic!("a backup always has a JSON form: {error}");
        }
        [MAGIC.as_slice(), &crc32fast::hash(&body).to_be_bytes(), &body].concat()
    }

    /// Decodes an object. Safe on arbitrary bytes.
    ///
    /// # Errors
    /// The object is corrupt, or a newer version wrote it.
    pub fn decode(object: &[u8]) -> Result<Self, BackupDecodeError> {
        const NO_HEADER: BackupDecodeError = BackupDecodeError::Corrupt("its header is missing");
        let (crc, body) =
            object.strip_prefix(MAGIC).and_then(<[u8]>::split_first_chunk::<4>).ok_or(NO_HEADER)?;
        if crc32fast::hash(body) != u32::from_be_bytes(*crc) {
            return Err(BackupDecodeError::Corrupt("its checksum does not match"));
        }
        let (format, json) = body.split_first_chunk::<4>().ok_or(NO_HEADER)?;
        match u32::from_be_bytes(*format) {
            // The parser's message could quote a password verifier.
            1..=FORMAT => {
                serde_json::from_slice(json).or(Err(BackupDecodeError::Corrupt("its JSON is invalid")))
            }
            format => Err(BackupDecodeError::NewerFormat(format)),
        }
    }

    /// The first command of a restore from this backup, which the store has under `name`.
    pub fn begin_command(&self, name: &str, accept_loss: bool) -> Command {
        Command::Restore(RestoreStep::Begin(RestoreSource {
            cluster: self.cluster,
            backup: name.to_owned(),
            accept_loss,
            ancestors: self.ancestors.clone(),
            next_producer: self.next_producer,
            schema_ids: self.schema_ids,
            super_users: self.security.super_users.clone(),
            cleanups: self.cleanups.clone(),
        }))
    }

    /// The commands that restore defaults, group settings, users, ACLs and quotas on `target`, before its topics.
    /// They keep the target's own users and its ACL mode, so that its administrator stays logged in.
    pub fn settings_commands(&self, target: &ClusterState) -> Vec<Command> {
        let groups = self.group_configs.iter().map(|(group, values)| Command::AlterGroup {
            group: group.clone(),
            set: values.clone(),
            reset: Vec::new(),
        });
        let security = self.security_changes(&target.security).into_iter().map(Command::AlterSecurity);
        self.defaults_command(&target.topic_defaults).into_iter().chain(groups).chain(security).collect()
    }

    /// Puts the source's defaults in force, whatever their origin. A shorter retention would delete restored records.
    fn defaults_command(&self, target: &TopicDefaults) -> Option<Command> {
        let mut set = self.topic_defaults.cluster.clone();
        let none = Values::new();
        for setting in SETTINGS {
            let value = self.topic_defaults.effective(setting.name, &none);
            if value != target.effective(setting.name, &none) {
                set.insert(setting.name.to_owned(), value.to_owned());
            }
        }
        // A restore does not turn off the backups that the new cluster is configured to make.
        set.retain(|name, value| name != REMOTE_BACKUP_ENABLE || value == "true");
        (!set.is_empty()).then_some(Command::AlterTopicDefaults { set, reset: Vec::new() })
    }

    fn security_changes(&self, target: &SecurityState) -> Vec<SecurityChange> {
        let users = self.security.users.iter().filter(|(name, _)| !target.users.contains_key(*name));
        let users = users.map(|(name, user)| SecurityChange::AlterUser {
            name: name.clone(),
            set: user.credentials.clone(),
            remove: Vec::new(),
        });
        let acls: Vec<_> = self.security.acls.iter().cloned().collect();
        let acls = acls.chunks(ACLS_PER_COMMAND).map(|acls| SecurityChange::CreateAcls(acls.to_vec()));
        let quotas = self.security.quotas.0.iter().map(|(entity, values)| SecurityChange::AlterQuotas {
            entity: entity.clone(),
            values: values.iter().map(|(key, value)| (*key, Some(*value))).collect(),
        });
        let secret = self.security.secret.clone().map(SecurityChange::CreateSecret);
        let removed = self.security.removed_acls.removals().cloned().map(SecurityChange::RememberRemovedAcls);
        // Users come last, so that none logs in before the ACLs that deny it something.
        acls.chain(removed).chain(quotas).chain(secret).chain(users).collect()
    }
}

impl RestoredTopic {
    /// The commands that create this topic, in order.
    pub fn into_commands(mut self) -> Vec<Command> {
        let partitions = std::mem::take(&mut self.partitions);
        let steps =
            (0u32..).zip(partitions.chunks(PARTITIONS_PER_COMMAND.into())).map(|(step, chunk)| Self {
                first_partition: step * u32::from(PARTITIONS_PER_COMMAND),
                partitions: chunk.to_vec(),
                ..self.clone()
            });
        steps.map(|topic| Command::Restore(RestoreStep::Topic(topic))).collect()
    }
}

fn back_up_topic(state: &ClusterState, topic: &Topic) -> RestoredTopic {
    let partitions = topic.numbered().map(|(partition, record)| RestoredPartition {
        leader_epoch: record.leader_epoch,
        pointer: state.tiering.pointer(TopicPartition { topic: topic.id, partition }).copied(),
    });
    RestoredTopic {
        id: topic.id,
        name: topic.name.clone(),
        internal: topic.internal,
        replication_factor: topic.replication_factor,
        configs: topic.configs.clone(),
        link: topic.link.clone(),
        first_partition: 0,
        partitions: partitions.collect(),
    }
}

#[cfg(test)]
mod tests;

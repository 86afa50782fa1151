//! The topic settings of tiered storage: their parsed form, and the combinations that are rejected.

use super::{
    ConfigError, TopicDefaults, Values,
    setting::items,
    table::{
        CLEANUP_POLICY, LOCAL_RETENTION_BYTES, LOCAL_RETENTION_MS, REMOTE_BACKUP_ENABLE, REMOTE_COPY_DISABLE,
        REMOTE_COPY_LAG_BYTES, REMOTE_COPY_LAG_MS, REMOTE_STORAGE_ENABLE, RETENTION_BYTES, RETENTION_MS,
    },
};
use crate::TierKind;

/// The value of a local retention that stands for the total retention.
const SAME_AS_TOTAL: i64 = -2;

/// How a topic uses the store. [`ClusterState::tier_policy`](crate::ClusterState::tier_policy) returns it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TierPolicy {
    /// What the topic's objects are for.
    pub kind: TierKind,
    /// Whether leaders upload records.
    pub uploads: bool,
    /// Whether replicas may delete records that are uploaded.
    pub deletes_locally: bool,
    /// Time-based retention of the whole log; `None` for unlimited.
    pub retention_ms: Option<i64>,
    /// Size-based retention of the whole log; `None` for unlimited.
    pub retention_bytes: Option<u64>,
    /// Time-based retention on the replicas; `None` for unlimited.
    pub local_retention_ms: Option<i64>,
    /// Size-based retention on the replicas; `None` for unlimited.
    pub local_retention_bytes: Option<u64>,
    /// How long uploads are delayed, if at all.
    pub copy_lag: Option<CopyLag>,
}

/// The delay of uploads (KIP-1241). At least one limit is set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CopyLag {
    /// Records of this age may be uploaded.
    pub ms: Option<i64>,
    /// Records that this many newer bytes follow may be uploaded.
    pub bytes: Option<u64>,
}

impl CopyLag {
    /// Whether records have reached either limit.
    pub fn has_passed(self, age_ms: i64, newer_bytes: u64) -> bool {
        self.ms.is_some_and(|ms| age_ms >= ms) || self.bytes.is_some_and(|bytes| newer_bytes >= bytes)
    }
}

/// The names of the three settings that share a unit.
struct Limits {
    total: &'static str,
    local: &'static str,
    lag: &'static str,
}

const TIME: Limits = Limits { total: RETENTION_MS, local: LOCAL_RETENTION_MS, lag: REMOTE_COPY_LAG_MS };
const SIZE: Limits =
    Limits { total: RETENTION_BYTES, local: LOCAL_RETENTION_BYTES, lag: REMOTE_COPY_LAG_BYTES };

/// A topic's settings in force. Each value is valid on its own.
#[derive(Clone, Copy)]
pub(crate) struct TierSettings<'a> {
    pub(crate) own: &'a Values,
    pub(crate) defaults: &'a TopicDefaults,
}

impl<'a> TierSettings<'a> {
    /// Whether the topic has `remote.storage.enable=true`.
    pub(crate) fn is_enabled(self) -> bool {
        enables_tiering(self.own)
    }

    /// The kind of the topic's objects, if it has any.
    pub(crate) fn kind(self) -> TierKind {
        if self.is_enabled() && !self.is_compacted() { TierKind::Tier } else { TierKind::Backup }
    }

    pub(crate) fn is_compacted(self) -> bool {
        self.has_cleanup("compact")
    }

    /// Whether an untiered topic is to be backed up. Only the topic's own setting overrides `is_automatic`.
    pub(crate) fn wants_backup(self, is_automatic: bool) -> bool {
        self.value(REMOTE_BACKUP_ENABLE) == "true"
            || (is_automatic && !self.own.contains_key(REMOTE_BACKUP_ENABLE))
    }

    /// The policy of a topic that uses the store.
    pub(crate) fn policy(self, cluster_uploads: bool) -> TierPolicy {
        let kind = self.kind();
        let is_tier = kind == TierKind::Tier;
        let uploads = cluster_uploads && !self.is_copy_disabled();
        let total = |limits: &Limits| self.limit(limits.total).filter(|_| self.has_cleanup("delete"));
        let local = |limits: &Limits| if is_tier { self.local(limits) } else { total(limits) };
        let lag = |limits: &Limits| self.limit(limits.lag).or_else(|| self.local(limits));
        let copy_lag = match (lag(&TIME), lag(&SIZE)) {
            (Some(0), _) | (_, Some(0)) | (None, None) => None,
            (ms, bytes) => is_tier.then(|| CopyLag { ms, bytes: bytes.map(i64::unsigned_abs) }),
        };
        TierPolicy {
            kind,
            uploads,
            deletes_locally: uploads && is_tier,
            retention_ms: total(&TIME),
            retention_bytes: total(&SIZE).map(i64::unsigned_abs),
            local_retention_ms: local(&TIME),
            local_retention_bytes: local(&SIZE).map(i64::unsigned_abs),
            copy_lag,
        }
    }

    /// Rejects conflicting limits of a tiered topic. Other topics ignore them, and feature level 2 stored any values.
    pub(super) fn check(self) -> Result<(), ConfigError> {
        if !self.is_enabled() || self.kind() == TierKind::Backup {
            return Ok(());
        }
        for limits in [&TIME, &SIZE] {
            let total = self.limit(limits.total);
            let local = self.local(limits);
            if local.unwrap_or(i64::MAX) > total.unwrap_or(i64::MAX) {
                let reason = "the local retention exceeds the total retention, so lower it or set it to -2";
                return Err(self.conflict(limits.local, limits.total, reason));
            }
            if self.is_copy_disabled() && local != total {
                let reason =
                    "without uploads only the total retention applies, so set the local retention to -2";
                return Err(self.conflict(REMOTE_COPY_DISABLE, limits.local, reason));
            }
            if self.number(limits.lag) > local.unwrap_or(i64::MAX) {
                let reason = "the lag exceeds the local retention, so lower it or set it to -1";
                return Err(self.conflict(limits.lag, self.local_name(limits), reason));
            }
        }
        Ok(())
    }

    /// Only a topic that opts in can pause its uploads: the setting had no effect at feature level 2.
    fn is_copy_disabled(self) -> bool {
        self.is_enabled() && self.value(REMOTE_COPY_DISABLE) == "true"
    }

    fn has_cleanup(self, policy: &str) -> bool {
        items(self.value(CLEANUP_POLICY)).any(|item| item == policy)
    }

    /// The setting that decides the local retention.
    fn local_name(self, limits: &Limits) -> &'static str {
        if self.number(limits.local) == SAME_AS_TOTAL { limits.total } else { limits.local }
    }

    fn local(self, limits: &Limits) -> Option<i64> {
        self.limit(self.local_name(limits))
    }

    fn limit(self, name: &str) -> Option<i64> {
        Some(self.number(name)).filter(|number| *number >= 0)
    }

    fn number(self, name: &str) -> i64 {
        self.value(name).parse().unwrap_or(-1)
    }

    fn value(self, name: &str) -> &'a str {
        self.defaults.effective(name, self.own)
    }

    fn conflict(self, name: &'static str, other: &'static str, reason: &'static str) -> ConfigError {
        let value = self.value(name).to_owned();
        let other_value = self.value(other).to_owned();
        ConfigError::Conflict { name, value, other, other_value, reason }
    }
}

/// Whether these settings have `remote.storage.enable=true`, which has no cluster-wide default.
pub fn enables_tiering(values: &Values) -> bool {
    values.get(REMOTE_STORAGE_ENABLE).is_some_and(|value| value == "true")
}

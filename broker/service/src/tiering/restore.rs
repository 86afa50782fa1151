//! Authorizes and audits restores, adoptions and verifications, and runs them on the tier's runtime.

use crate::{Access, Admin, AdmissionError, Context, audit::Audit};
use cairn_access::Operation;
use cairn_base::ids::{ClusterId, TopicId, TopicPartition};
use cairn_tier::{
    Tier,
    restore::{OnProgress, RestoreOptions, VerifyOptions},
};
use futures_util::{FutureExt, future::BoxFuture};
use tokio::{sync::watch, task::JoinSet};

pub use cairn_tier::restore::{
    AdoptOptions, Adopted, BackupSummary, Damage, ExpiredTopic, PartitionRange, Progress, RestoreError,
    Restored, Verified,
};

pub use cairn_tier::restore::StartupRestore;

/// The most topics that [`not_empty_message`] names.
const NAMED_TOPICS_MAX: usize = 10;

/// An operator's request about the store's contents.
#[derive(Debug)]
pub enum BackupRequest {
    /// Lists the backups in the store.
    List,
    /// Restores a backup.
    Restore {
        /// The id of the cluster that wrote the backup.
        source: String,
        /// Only reports what the restore would do.
        dry_run: bool,
        /// Restores even if objects are missing or corrupt.
        accept_data_loss: bool,
        /// Sets `retention.ms=-1` on the topics whose records have expired.
        keep_expired: bool,
    },
    /// Makes this cluster the owner of the objects that it uses.
    Adopt(AdoptOptions),
    /// Verifies the objects in the store.
    Verify {
        /// The topics to verify; all if empty.
        topics: Vec<String>,
        /// Checks only names and sizes, without downloading records.
        quick: bool,
    },
}

/// The result of the request of the same name. Pass topic names through [`Admin::topic_label`].
#[derive(Debug)]
pub enum BackupResult {
    /// The backups in the store.
    List(Vec<BackupSummary>),
    /// What was restored.
    Restore(Restored),
    /// The leaders of the `unconfirmed` logs may still accept records that they discard.
    Adopt {
        /// What was adopted.
        adopted: Adopted,
        /// The logs whose leaders have not confirmed the adoption.
        unconfirmed: Vec<TopicPartition>,
    },
    /// What the verification found.
    Verify(Verified),
}

/// Why a request failed.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The request was not admitted.
    #[error(transparent)]
    Admission(#[from] AdmissionError),
    /// The request failed.
    #[error(transparent)]
    Failed(#[from] RestoreError),
}

/// A request in progress. Dropping it stops the work.
pub type BackupCall = BoxFuture<'static, Result<BackupResult, BackupError>>;

/// A request whose names are resolved.
enum Work {
    List,
    Restore(ClusterId, RestoreOptions),
    Adopt(AdoptOptions),
    Verify(VerifyOptions),
}

impl Admin {
    /// Starts a request. It has no deadline, because its duration depends on the amount of data.
    pub fn start_backup_call(
        &self,
        context: &Context,
        request: BackupRequest,
        progress: watch::Sender<Progress>,
    ) -> Result<BackupCall, BackupError> {
        // A verification changes nothing, but it can download the whole store.
        let operation =
            if matches!(request, BackupRequest::List) { Operation::Describe } else { Operation::Alter };
        self.base.admission.admit(context, Access::cluster(operation))?;
        if matches!(request, BackupRequest::Restore { .. }) {
            self.base.admission.admit(context, Access::cluster(Operation::AlterConfigs))?;
        }
        let no_store = || {
            RestoreError::Rejected(format!(
                "broker {} has no store: start it with --remote-store",
                self.base.id
            ))
        };
        let (tier, runtime) = self.tier.get().cloned().zip(self.tier_runtime.get()).ok_or_else(no_store)?;
        let work = self.resolve_backup_request(context, request)?;
        let audit = work.audit();
        let is_dry_run = matches!(work, Work::Adopt(AdoptOptions { dry_run: true, .. }));
        let mut task = JoinSet::new();
        let report = progress.clone();
        task.spawn_on(async move { work.run(&tier, &|now| _ = report.send_replace(now)).await }, runtime);
        let admin = self.clone();
        let mut applied = self.base.images.clone();
        let call = async move {
            let result = task.join_next().await.and_then(Result::ok).ok_or(AdmissionError::ShuttingDown)?;
            match (audit, &result) {
                (
                    Some(audit),
                    Ok(
                        BackupResult::Restore(Restored { applied: false, .. })
                        | BackupResult::Adopt { adopted: Adopted { applied: false, .. }, .. },
                    ),
                ) => audit.finish(&Err::<(), _>("the loss of data was not accepted")),
                (Some(audit), result) => audit.finish(result),
                (None, _) => {}
            }
            // The tier reads the newest image, but the caller's next request sees only the applied one.
            let index = admin.metadata.image().index;
            applied.wait_for(|image| image.index >= index).await.or(Err(AdmissionError::ShuttingDown))?;
            let mut result = result?;
            if let BackupResult::Adopt { adopted, unconfirmed } = &mut result
                && adopted.applied
                && !is_dry_run
            {
                *unconfirmed = admin.await_replacement(&adopted.replaced, &progress).await;
            }
            Ok(result)
        };
        Ok(call.boxed())
    }

    /// Returns a topic's name if the caller may describe it, and otherwise its id. `name` is for a topic that need not exist.
    pub fn topic_label(&self, context: &Context, topic: TopicId, name: Option<&str>) -> String {
        let image = self.metadata.image();
        let permissions = self.base.security().permissions(&context.principal);
        let name = name.or_else(|| Some(image.topic(topic)?.name.as_str()));
        name.filter(|name| permissions.may_describe_topic(name))
            .map_or_else(|| topic.to_string(), str::to_owned)
    }

    fn resolve_backup_request(&self, context: &Context, request: BackupRequest) -> Result<Work, BackupError> {
        let image = self.metadata.image();
        Ok(match request {
            BackupRequest::List => Work::List,
            BackupRequest::Adopt(options) => Work::Adopt(options),
            BackupRequest::Restore { source, dry_run, accept_data_loss, keep_expired } => {
                let invalid = "the source is not a cluster id: list the ids with cairn cluster restore";
                let source = source.parse().ok().ok_or_else(|| RestoreError::Rejected(invalid.into()))?;
                let permissions = self.base.security().permissions(&context.principal);
                if image.tiering.restore.is_none()
                    && image.cluster != Some(ClusterId(source))
                    && let Some(message) =
                        not_empty_message(&image, |name| permissions.may_describe_topic(name))
                {
                    return Err(RestoreError::Rejected(format!(
                        "{message}: delete them, or start a new cluster with --restore-from. If running clients create them, \
                         start the brokers with --auto-create-topics false"
                    ))
                    .into());
                }
                let restores_acl_mode =
                    self.base.security().is_super_user(&image.security, context.principal.name());
                Work::Restore(
                    ClusterId(source),
                    RestoreOptions { dry_run, accept_data_loss, keep_expired, restores_acl_mode },
                )
            }
            BackupRequest::Verify { topics, quick } => {
                let mut options = VerifyOptions { quick, ..VerifyOptions::default() };
                for name in &topics {
                    self.base.admission.admit(context, Access::topic(Operation::Describe, name))?;
                    let topic = image.topic_by_name(name).filter(|topic| image.tier_kind(topic).is_some());
                    let unknown =
                        || RestoreError::Rejected(format!("topic {name:?} does not exist or is not tiered"));
                    options.topics.insert(topic.ok_or_else(unknown)?.id);
                }
                Work::Verify(options)
            }
        })
    }
}

/// Names the topics that prevent a restore, and counts those that are not visible. Returns `None` if there are none.
pub(super) fn not_empty_message(
    image: &cairn_metadata::ClusterState,
    is_visible: impl Fn(&str) -> bool,
) -> Option<String> {
    let mut names: Vec<&str> =
        image.topics.values().filter(|topic| !topic.internal).map(|topic| topic.name.as_str()).collect();
    let count = Some(names.len()).filter(|count| *count > 0)?;
    names.retain(|name| is_visible(name));
    names.sort_unstable();
    names.truncate(NAMED_TOPICS_MAX);
    let others = (count > names.len()).then(|| format!("{} not listed here", count - names.len()));
    names.extend(others.as_deref());
    Some(format!("a restore needs an empty cluster, but this one has topics ({})", names.join(", ")))
}

impl Work {
    fn audit(&self) -> Option<Audit> {
        match self {
            Self::Restore(source, RestoreOptions { dry_run: false, accept_data_loss, keep_expired, .. }) => {
                Some(Audit::begin("restore_cluster").detail(format!(
                    "from={source} accept_data_loss={accept_data_loss} keep_expired={keep_expired}"
                )))
            }
            Self::Adopt(AdoptOptions { dry_run: false, force, accept_data_loss }) => Some(
                Audit::begin("adopt_store")
                    .detail(format!("force={force} accept_data_loss={accept_data_loss}")),
            ),
            _ => None,
        }
    }

    async fn run(self, tier: &Tier, on_progress: OnProgress<'_>) -> Result<BackupResult, RestoreError> {
        match self {
            Self::List => tier.list_backups().await.map(BackupResult::List),
            Self::Restore(source, options) => {
                tier.restore(source, options, on_progress).await.map(BackupResult::Restore)
            }
            Self::Adopt(options) => {
                let adopted = tier.adopt(options, on_progress).await?;
                Ok(BackupResult::Adopt { adopted, unconfirmed: Vec::new() })
            }
            Self::Verify(options) => tier.verify(options, on_progress).await.map(BackupResult::Verify),
        }
    }
}

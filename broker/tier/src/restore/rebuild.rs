//! Restores another cluster's backup: chooses each partition's manifest, creates the settings and topics, and waits for
//! the leaders to download the compacted logs. Tiered records stay in the store.

use super::{
    call::{
        Counter, Damage, OnProgress, PARTITIONS_IN_FLIGHT, PartitionRange, Progress, RestoreError,
        check_none_archived, check_readable, commit, recheck_store, retry,
    },
    catalog::{self, BackupSummary, Stored},
    contents::{self, TopicContents},
    expiry::{self, ExpiredTopic},
    search::Search,
    verify::inspect_committed,
};
use crate::{
    context::Context,
    error::TierError,
    format::{Kind, ObjectId},
};
use cairn_base::ids::{
    ClusterId, LeaderEpoch, Offset, PartitionIndex, ProducerId, StoreId, TopicId, TopicPartition,
};
use cairn_metadata::{
    Backup, ClusterState, Command, Generation, ProposeError, RestoreStep, RestoredTopic, SCHEMAS_TOPIC,
    SecurityChange, TierKind, TierPointer, TierPolicy, Topic,
};
use futures_util::{StreamExt, future::try_join_all, stream};
use std::{collections::BTreeMap, sync::Arc};

/// The most topics that are created at once. Their commands share the quorum's syncs.
const TOPICS_IN_FLIGHT: usize = 64;
const READ_ONLY_NOTE: &str = "this cluster cannot write to the store, so it has no backup: unless this is a rehearsal, see cairn tier status";

/// How to restore.
#[derive(Clone, Debug, Default)]
pub struct RestoreOptions {
    /// Only report what would be restored.
    pub dry_run: bool,
    /// Restore although objects are missing or corrupt.
    pub accept_data_loss: bool,
    /// Lift `retention.ms` of the topics in [`Restored::expired`].
    pub keep_expired: bool,
    /// Whether the caller is a super user, whom a stricter ACL mode cannot lock out.
    pub restores_acl_mode: bool,
}

/// What a restore has restored, or would restore.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Restored {
    /// False after a dry run, and if there is damage that the caller did not accept.
    pub applied: bool,
    /// The backup of the metadata.
    pub backup: BackupSummary,
    /// The name of each topic, and whether it is internal.
    pub topics: BTreeMap<TopicId, (String, bool)>,
    /// The restored offsets of every partition.
    pub partitions: Vec<PartitionRange>,
    /// The objects whose records cannot be restored.
    pub damaged: Vec<Damage>,
    /// The topics with records that are older than their `retention.ms`.
    pub expired: Vec<ExpiredTopic>,
    /// What the store has of each topic.
    pub contents: Vec<TopicContents>,
    /// Other differences from the source. They name no topic.
    pub notes: Vec<String>,
}

/// The pointers of the partitions that do not exist yet. They name the source's manifests.
pub(super) type Pointers = BTreeMap<TopicPartition, TierPointer>;

pub(crate) async fn restore(
    context: &Context,
    source: ClusterId,
    options: RestoreOptions,
    on_progress: OnProgress<'_>,
) -> Result<Restored, RestoreError> {
    let cluster = check_readable(context).await?;
    let (mut stored, mut damaged) = choose_backup(context, source).await?;
    let backup = &stored.backup;
    let copy = stored.version.name_of_copy(cluster);
    check_level(&context.host.image(), backup)?;
    let begin = backup.begin_command(&copy, options.accept_data_loss);
    planning_image(context).check(&begin).map_err(ProposeError::from)?;
    let pointers = plan(context, backup, &mut damaged, on_progress).await?;
    if !options.accept_data_loss {
        check_none_archived(&damaged)?;
    }
    // The copy of the backup gets the lifted limits, so they also apply if the restore is resumed without the option.
    let now_ms = context.clock.wall_ms();
    let expired =
        expiry::plan(&planning_image(context), &mut stored.backup, &pointers, now_ms, options.keep_expired);
    let backup = &stored.backup;
    let successors = catalog::successors(context, &stored, cluster).await;
    let unlisted = catalog::count_unlisted_topics(context, backup).await?;
    // An empty listing proves nothing if the store was unmounted meanwhile.
    let is_read_only = context.host.image().tiering.store.is_none();
    if is_read_only {
        retry(context, || context.check_source(source)).await?;
    }
    recheck_store(context).await?;
    let applied = !options.dry_run && (damaged.is_empty() || options.accept_data_loss);
    if applied {
        // Copy the backup before `begin` names it, because an interrupted restore resumes from that copy.
        let copy_backup = || context.put_over_leftover(&copy, vec![backup.encode().into()]);
        if !is_read_only && context.host.image().tiering.restore.is_none() {
            retry(context, copy_backup).await?;
        }
        commit(context, begin).await?;
        let begun = context.host.image().tiering.restore.clone().filter(|restore| restore.backup == copy);
        let concurrent =
            || RestoreError::Rejected("another restore has begun: repeat the command to follow it".into());
        let begun = begun.ok_or_else(concurrent)?;
        if !begun.is_created {
            // The cluster may have recorded its marker just before `begin`.
            if is_read_only && !begun.lacks_copies {
                retry(context, copy_backup).await?;
            }
            restore_settings(context, backup, &options, on_progress).await?;
            // Before the topics, whose pointers name the copies. Their leaders would otherwise find the manifests missing.
            if !begun.lacks_copies {
                copy_manifests(context, cluster, &pointers, on_progress).await?;
            }
            create_topics(context, cluster, backup, &pointers, on_progress).await?;
        }
        wait_for_downloads(context, on_progress).await;
    }
    let image = planning_image(context);
    let mut notes = notes(&image, backup, &options, &successors, unlisted);
    notes.extend(is_read_only.then(|| READ_ONLY_NOTE.into()));
    let range = |partition| {
        let recorded =
            image.tiering.restore.as_ref().and_then(|restore| restore.ranges.get(&partition).copied());
        let planned =
            pointers.get(&partition).filter(|_| !applied).map(|pointer| (pointer.start, pointer.end));
        let (start, end) = recorded.or(planned).unwrap_or((Offset::ZERO, Offset::ZERO));
        PartitionRange { partition, offsets: start..end }
    };
    Ok(Restored {
        applied,
        backup: stored.summary(),
        topics: backup.topics.iter().map(|topic| (topic.id, (topic.name.clone(), topic.internal))).collect(),
        partitions: backup.topics.iter().flat_map(partitions_of).map(range).collect(),
        damaged,
        expired,
        contents: contents::of_topics(&image, backup, &pointers),
        notes,
    })
}

/// Returns the image as if the cluster had written its marker, so that the topics have the policies that they had in the source.
fn planning_image(context: &Context) -> Arc<ClusterState> {
    let mut image = context.host.image();
    if image.tiering.store.is_none() {
        Arc::make_mut(&mut Arc::make_mut(&mut image).tiering).store = Some(StoreId(uuid::Uuid::nil()));
    }
    image
}

/// A cluster at a lower level would ignore the uploads of some topics, and start them empty.
fn check_level(image: &ClusterState, backup: &Backup) -> Result<(), RestoreError> {
    let needed = backup.feature_level;
    let level = image.feature_level;
    if level >= needed {
        return Ok(());
    }
    Err(RestoreError::Rejected(format!(
        "the backup needs feature level {needed}, but this cluster is at level {level}: see cairn cluster status"
    )))
}

/// Returns the backup that the restore has begun with, or else the source's newest intact one.
async fn choose_backup(context: &Context, source: ClusterId) -> Result<(Stored, Vec<Damage>), RestoreError> {
    let begun = context.host.image().tiering.restore.clone().filter(|restore| restore.source == source);
    if let Some(restore) = begun {
        let stored = catalog::load(context, source, &restore.backup).await?;
        return Ok((
            stored.map_err(|damage| TierError::corrupt(&damage.object, "restore into a new cluster"))?,
            Vec::new(),
        ));
    }
    match catalog::newest(context, source).await? {
        (Some(stored), damaged) => Ok((stored, damaged)),
        (None, _) => Err(RestoreError::Rejected(format!(
            "the store has no intact backup of cluster {source}: list the backups with cairn cluster restore"
        ))),
    }
}

pub(super) fn partitions_of(topic: &RestoredTopic) -> Vec<TopicPartition> {
    let partition = |index| TopicPartition { topic: topic.id, partition: PartitionIndex(index) };
    (0..).map(partition).take(topic.partitions.len()).collect()
}

/// How the topic used the store. It may have manifests although the backup has no pointer yet.
pub(super) fn kind_of(image: &ClusterState, backup: &Backup, topic: &RestoredTopic) -> Option<TierKind> {
    policy_of(image, backup, topic).map(|policy| policy.kind)
}

pub(super) fn policy_of(image: &ClusterState, backup: &Backup, topic: &RestoredTopic) -> Option<TierPolicy> {
    image.tiering.policy_at(
        backup.feature_level,
        &Topic {
            id: topic.id,
            name: topic.name.clone(),
            internal: topic.internal,
            replication_factor: topic.replication_factor,
            configs: topic.configs.clone(),
            defaults: if topic.internal { Arc::default() } else { Arc::new(backup.topic_defaults.clone()) },
            earlier_producers_below: ProducerId(0),
            link: None,
            partitions: Vec::<Arc<_>>::new().into(),
        },
    )
}

async fn plan(
    context: &Context,
    backup: &Backup,
    damaged: &mut Vec<Damage>,
    on_progress: OnProgress<'_>,
) -> Result<Pointers, TierError> {
    let image = planning_image(context);
    let mut searches = Vec::new();
    for topic in &backup.topics {
        let Some(kind) = kind_of(&image, backup, topic) else { continue };
        let cluster = backup.cluster;
        let cleanup = backup.cleanups.get(&topic.id).copied();
        let partitions = partitions_of(topic).into_iter().zip(&topic.partitions);
        searches.extend(partitions.map(|(partition, saved)| Search {
            cluster,
            partition,
            kind,
            known: saved.pointer,
            cleanup,
        }));
    }
    let counter = Counter::new(on_progress, "partitions examined", searches.len() as u64);
    let mut planned = stream::iter(searches)
        .map(|search| async move { (search.partition, plan_partition(context, search).await) })
        .buffered(PARTITIONS_IN_FLIGHT);
    let mut pointers = Pointers::new();
    while let Some((partition, result)) = planned.next().await {
        let (pointer, damage) = result?;
        pointers.extend(pointer.map(|pointer| (partition, pointer)));
        damaged.extend(damage);
        counter.add(1);
    }
    Ok(pointers)
}

async fn plan_partition(
    context: &Context,
    search: Search,
) -> Result<(Option<TierPointer>, Vec<Damage>), TierError> {
    let image = context.host.image();
    let partition = search.partition;
    let is_created = image.partition(partition).is_some()
        || image.tiering.restore.as_ref().is_some_and(|restore| restore.is_created);
    let mut found =
        if is_created { inspect_committed(context, partition).await? } else { search.run(context).await? };
    // A leader could not report a corrupt object to the operator, so check all that it will download.
    let will_download =
        if is_created { image.tiering.is_downloading(partition) } else { search.kind == TierKind::Backup };
    if let Some(found) = found.as_mut().filter(|_| will_download) {
        found.read_objects(context, |_| {}).await?;
        // The download never skips an archived object, so it would not end.
        check_none_archived(&found.damaged)?;
    }
    // A manifest has only the newest time of each page, but records expire by object.
    let oldest_timestamp_ms =
        found.as_ref().and_then(|found| found.objects.first()).map(|first| first.last_append_ms);
    let (manifest, damaged) = found.map(|found| (found.manifest, found.damaged)).unwrap_or_default();
    // Without records, the partition still continues after the offsets that it is known to have used.
    let empty = search.known.map(|known| TierPointer {
        manifest: None,
        last_epoch: None,
        ..known.starting_at(known.end)
    });
    let pointer = manifest
        .map(|manifest| TierPointer { oldest_timestamp_ms, ..search.pointer_to(&manifest) })
        .or(empty);
    Ok((pointer.filter(|_| !is_created), damaged))
}

async fn restore_settings(
    context: &Context,
    backup: &Backup,
    options: &RestoreOptions,
    on_progress: OnProgress<'_>,
) -> Result<(), ProposeError> {
    let image = context.host.image();
    let mode = backup.security.acl_mode;
    let mut commands = backup.settings_commands(&image);
    if options.restores_acl_mode && mode > image.security.acl_mode {
        commands.insert(0, Command::AlterSecurity(SecurityChange::SetAclMode(mode)));
    }
    let counter = Counter::new(on_progress, "settings restored", commands.len() as u64);
    for command in commands {
        commit(context, command).await?;
        counter.add(1);
    }
    Ok(())
}

/// Copies the manifests to this cluster's prefix, because a source that still runs soon deletes them. A copy depends only
/// on its name, so repeating it changes nothing.
async fn copy_manifests(
    context: &Context,
    cluster: ClusterId,
    pointers: &Pointers,
    on_progress: OnProgress<'_>,
) -> Result<(), TierError> {
    let manifests: Vec<_> =
        pointers.iter().filter_map(|(partition, pointer)| Some((*partition, pointer.manifest?))).collect();
    let counter = Counter::new(on_progress, "manifests copied", manifests.len() as u64);
    let mut copies = stream::iter(manifests)
        .map(|(partition, id)| retry(context, move || copy_manifest(context, cluster, partition, id)))
        .buffer_unordered(PARTITIONS_IN_FLIGHT);
    while copies.next().await.transpose()?.is_some() {
        counter.add(1);
    }
    Ok(())
}

async fn copy_manifest(
    context: &Context,
    cluster: ClusterId,
    partition: TopicPartition,
    id: ObjectId,
) -> Result<(), TierError> {
    let mut manifest = context.manifest(partition, id).await?;
    manifest.id.cluster = cluster;
    context.put_verified(&Kind::Spare.name(partition, manifest.id), vec![manifest.encode()]).await?;
    context.put_verified(&Kind::Manifest.name(partition, manifest.id), vec![manifest.encode()]).await
}

async fn create_topics(
    context: &Context,
    cluster: ClusterId,
    backup: &Backup,
    pointers: &Pointers,
    on_progress: OnProgress<'_>,
) -> Result<(), ProposeError> {
    let counter = Counter::new(on_progress, "topics created", backup.topics.len() as u64);
    let epoch_gap = Generation(1).epoch_gap_since(Generation(0));
    let counter = &counter;
    let create = |mut topic: RestoredTopic| async move {
        for (partition, restored) in partitions_of(&topic).into_iter().zip(&mut topic.partitions) {
            restored.pointer = pointers.get(&partition).copied();
            if let Some(manifest) = restored.pointer.as_mut().and_then(|pointer| pointer.manifest.as_mut()) {
                manifest.cluster = cluster;
                restored.leader_epoch = restored.leader_epoch.max(manifest.epoch);
            }
            restored.leader_epoch = LeaderEpoch(restored.leader_epoch.get().saturating_add(epoch_gap));
        }
        for command in topic.into_commands() {
            commit(context, command).await?;
        }
        counter.add(1);
        Ok::<_, ProposeError>(())
    };
    for topics in backup.topics.chunks(TOPICS_IN_FLIGHT) {
        try_join_all(topics.iter().cloned().map(create)).await?;
    }
    commit(context, Command::Restore(RestoreStep::End)).await
}

async fn wait_for_downloads(context: &Context, on_progress: OnProgress<'_>) {
    let pending =
        || context.host.image().tiering.restore.as_ref().map_or(0, |restore| restore.pending.len() as u64);
    let total = pending();
    while let left @ 1.. = pending() {
        on_progress(Progress {
            step: "compacted partitions downloaded (if this stalls, run cairn doctor)",
            done: total.saturating_sub(left),
            total,
        });
        context.host.sleep(context.options.poll_interval).await;
    }
}

fn notes(
    image: &ClusterState,
    backup: &Backup,
    options: &RestoreOptions,
    successors: &[ClusterId],
    unlisted: usize,
) -> Vec<String> {
    let topics = || backup.topics.iter().filter(|topic| !topic.internal);
    let untiered = topics().filter(|topic| kind_of(image, backup, topic).is_none()).count();
    let brokers = image.brokers.len() as u64;
    let reduced = topics().filter(|topic| u64::from(topic.replication_factor) > brokers).count();
    let mode = backup.security.acl_mode;
    let has_schemas = backup.topics.iter().any(|topic| topic.name == SCHEMAS_TOPIC && topic.internal);
    let notes = [
        (unlisted > 0).then(|| {
            format!("the store has objects of topics that the backup lacks ({unlisted} here): topics that were created after the backup are not restored")
        }),
        has_schemas.then(|| "the backup includes the schema registry".into()),
        (untiered > 0).then(|| format!("topics that the source neither tiered nor backed up start empty ({untiered} here)")),
        (reduced > 0).then(|| {
            format!("this cluster has too few brokers for the replicas of some topics ({reduced} here): add brokers, then run cairn topic reassign")
        }),
        (mode > image.security.acl_mode && !options.restores_acl_mode).then(|| {
            format!("the ACL mode is not restored, because you are not a super user: set it with cairn acl mode {mode}")
        }),
        Some("group offsets are capped at the restored ends".into()),
    ];
    let successors = successors.iter().map(|cluster| {
        format!("cluster {cluster} was restored from this source and has a later backup: unless it was a rehearsal, restore it instead")
    });
    notes.into_iter().flatten().chain(successors).collect()
}

//! Runs the restore that `restore-from` requests, and reports it in the tracing output, in `/readyz` and in the cluster's status.

use super::{
    restore::{Restored, StartupRestore, not_empty_message},
    restore_notes,
};
use crate::{
    Admin, Phase,
    audit::Audit,
    security::{AuditEntry, AuditLog},
};
use cairn_tier::restore::StartupState;
use parking_lot::Mutex;
use tokio::task::JoinSet;

/// What the broker has logged, so that retries do not repeat it.
#[derive(Default)]
struct Logged {
    steps: Vec<String>,
    /// Why the last attempt failed. The status keeps showing it during the next attempt.
    problem: Option<String>,
}

impl Admin {
    /// Returns once the cluster is restored and this broker has applied the result. Call it before serving clients.
    ///
    /// # Errors
    /// The broker has no store, or its tier or metadata has stopped.
    pub async fn restore_at_startup(&self, request: StartupRestore) -> Result<(), &'static str> {
        let (tier, runtime) =
            self.tier.get().cloned().zip(self.tier_runtime.get()).ok_or("remote-store is not set")?;
        let broker = self.clone();
        let mut task = JoinSet::new();
        let work = async move {
            let logged = Mutex::default();
            let report = |state| broker.report_restore(&request, state, &mut logged.lock());
            if let Some(restored) = tier.restore_at_startup(&request, &report).await {
                log_result(&restored, broker.base.security().audit_log());
            }
        };
        task.spawn_on(work, runtime);
        task.join_next().await.and_then(Result::ok).ok_or("the tier has stopped")?;
        let index = self.metadata.image().index;
        self.base
            .images
            .clone()
            .wait_for(|image| image.index >= index)
            .await
            .or(Err("the metadata has closed"))?;
        self.readiness.set_pending_restore(None);
        Ok(())
    }

    fn report_restore(&self, request: &StartupRestore, state: StartupState, logged: &mut Logged) {
        let subject = format!("the restore of cluster {}", request.source);
        let problem = match state {
            StartupState::Waiting(reason) => {
                logged.problem = None;
                return self.report_step(&subject, &format!("waiting: {reason}"), "", logged);
            }
            StartupState::Running(progress) => {
                let count = format!(": {} of {}", progress.done, progress.total);
                return self.report_step(&subject, progress.step, &count, logged);
            }
            StartupState::NotEmpty => {
                let message = not_empty_message(&self.metadata.image(), |_| true).unwrap_or_default();
                format!(
                    "{message}: start all brokers with empty data directories, or remove restore-from to keep this cluster"
                )
            }
            StartupState::Blocked(reason) => reason,
        };
        // The probe needs no login, so it names neither topics nor objects.
        let hint = format!("{subject} is blocked: see the broker's log, or run cairn doctor");
        self.readiness.set(Phase::Starting(hint.into()));
        let message = format!("{subject} is blocked: {problem}");
        if logged.problem.as_ref() != Some(&message) {
            tracing::warn!("{message}");
        }
        self.readiness.set_pending_restore(Some(message.clone()));
        logged.problem = Some(message);
    }

    fn report_step(&self, subject: &str, step: &str, count: &str, logged: &mut Logged) {
        let message = format!("{subject} is in progress: {step}{count}");
        if !logged.steps.iter().any(|known| known == step) {
            tracing::info!("{message}");
            logged.steps.push(step.to_owned());
            // This attempt has got further than the one that failed.
            logged.problem = None;
        }
        if logged.problem.is_none() {
            self.readiness.set(Phase::Starting(message.clone().into()));
            self.readiness.set_pending_restore(Some(message));
        }
    }
}

fn log_result(restored: &Restored, audit_log: &AuditLog) {
    let source = restored.backup.cluster;
    let action = "restore_cluster";
    let detail = format!("from={source} by=restore-from");
    Audit::begin(action).detail(&detail).finish(&Ok::<(), &str>(()));
    // The configuration has requested the restore, so the line has no principal.
    audit_log.record_change(AuditEntry {
        action,
        resource: "cluster".into(),
        outcome: "succeeded",
        detail: Some(detail),
        ..AuditEntry::default()
    });
    for note in restored.notes.iter().cloned().chain(restored.contents.iter().filter_map(restore_notes::note))
    {
        tracing::info!("restore: {note}");
    }
    for damage in &restored.damaged {
        tracing::warn!(
            "restore: {} is missing or corrupt, and restore-accept-data-loss is set",
            damage.object
        );
    }
    for expired in &restored.expired {
        let topic = restored.topics.get(&expired.topic).map_or("", |(name, _)| name);
        let result = match expired.kept {
            true => "the topic has retention.ms=-1 until you change it",
            false => {
                "they expire now. To keep them, do not adopt: restore into a new cluster with restore-keep-expired"
            }
        };
        let which = if expired.all_records { "all" } else { "some" };
        tracing::warn!("restore: {which} records of {topic} are older than its retention.ms, so {result}");
    }
    tracing::info!("restored cluster {source}; unless this is a rehearsal, run: cairn tier adopt");
}

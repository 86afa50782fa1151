//! Copies topics from Kafka or Cairn with equal offsets, and cuts over to the copies.
//!
//! ```text
//! source ─► copier: one fetch per source broker ─► one import per partition ─► linked topics
//!    ├─► watcher: topics, settings, lag ─► routes for the copier
//!    └─► group offsets and ACLs                       all decisions ─► state topic
//! ```
//!
//! A copy's log end is its position, so the copier needs no transaction, and any number of them may run. The state topic
//! (`cairn-link-state`) holds what must be known before a change is made: source epochs, losses, added ACLs and the steps of
//! a cutover. Every call can therefore be dropped at any time, and repeated.
//!
//! Each call does its work in one task, and its future is not `Send`.

#![forbid(unsafe_code)]

mod acknowledge;
mod acls;
pub mod check;
mod chunk;
mod command;
mod context;
mod copier;
mod error;
mod event;
mod fence;
mod groups;
mod handover;
mod heartbeat;
mod locate;
mod occupied;
mod options;
mod phases;
mod promote;
mod reader;
mod reopen;
mod report;
mod restored;
mod revert;
mod route;
mod run;
mod schemas;
mod settings;
mod source;
mod status;
mod store;
#[cfg(test)]
mod testing;
mod unlinking;
mod verify;
mod waiting;
mod watcher;

pub use cairn_mirror::Side;
pub use error::LinkError;
pub use event::Event;
pub use options::{Options, PromoteOptions, RevertOptions, VerifyOptions};
pub use report::{Report, TopicReport};
pub use schemas::SchemaImporter;
pub use source::Origin;
pub use status::{Snapshot, Status, Totals};

use cairn_client::Client;
use cairn_link_state::{LinkView, link_of_topic};
use command::with_heartbeats;
use context::Context;
use handover::{Direction, Handover, Scope};
use store::Store;

/// One link, named on its target.
pub struct Link {
    context: Context,
}

impl Link {
    /// Sends no request. `status` receives the progress and the events of all calls.
    pub fn new(name: &str, target: Client, status: Status) -> Self {
        Self { context: Context::new(name, target, status) }
    }

    /// Returns the names of the links whose state topics the caller may describe.
    ///
    /// # Errors
    /// The target cannot list its topics.
    pub async fn names(target: &Client) -> Result<Vec<String>, LinkError> {
        let topics = error::OnSide::on(target.admin().list_topics().await, Side::Target)?;
        Ok(topics.iter().filter_map(|topic| link_of_topic(&topic.name)).map(str::to_owned).collect())
    }

    /// Reads the status of a link, which need not be running.
    ///
    /// # Errors
    /// See [`LinkError`].
    pub async fn view(name: &str, target: &Client) -> Result<LinkView, LinkError> {
        let store = Store::new(name, target.clone(), Side::Target);
        Box::pin(store.refresh()).await?;
        let view = store.with(|state| state.view(name, status::now_ms()));
        view.ok_or_else(|| LinkError::UnknownLink(name.to_owned()))
    }

    /// Copies until the future is dropped. After its startup checks, it reports every failure as a problem, and retries.
    ///
    /// # Errors
    /// A startup check fails.
    pub async fn run(
        &self,
        source: &Origin,
        options: &Options,
        importer: Option<&dyn SchemaImporter>,
    ) -> Result<!, LinkError> {
        Box::pin(run::run(&self.context, source.reader(), options, importer)).await
    }

    /// Records that [`run`](Self::run) has ended, so that the link's status does not wait for a missed heartbeat.
    ///
    /// # Errors
    /// The state topic cannot be written.
    pub async fn record_exit(&self, options: &Options) -> Result<(), LinkError> {
        Box::pin(heartbeat::record_exit(&self.context, options)).await
    }

    /// Lists what [`run`](Self::run) would copy, and changes nothing.
    ///
    /// # Errors
    /// See [`LinkError`].
    pub async fn plan(&self, source: &Origin, options: &Options) -> Result<Report, LinkError> {
        Box::pin(run::plan(&self.context, source.reader(), options)).await
    }

    /// Marks the current losses of these topics as accepted, or those of all topics if `topics` is empty.
    ///
    /// # Errors
    /// See [`LinkError`].
    pub async fn acknowledge(&self, topics: &[String]) -> Result<Report, LinkError> {
        Box::pin(acknowledge::run(&self.context, topics)).await
    }

    /// Compares copies with their source, and stores how far they are equal.
    ///
    /// # Errors
    /// [`LinkError::Mismatch`] if they differ.
    pub async fn verify(&self, source: &Origin, options: &VerifyOptions) -> Result<Report, LinkError> {
        Box::pin(verify::run(&self.context, source.reader(), options)).await
    }

    /// Completes and verifies copies, moves the state that belongs to them, and opens them to producers.
    ///
    /// # Errors
    /// See [`LinkError`]. The source may stay fenced.
    pub async fn promote(&self, source: &Origin, options: &PromoteOptions) -> Result<Report, LinkError> {
        let source = source.confirming_leaders();
        let scope = Box::pin(Scope::resolve(
            &self.context,
            Direction::ToTarget,
            &options.topics,
            options.skipped_groups.as_ref(),
        ))
        .await?;
        let options = &PromoteOptions { topics: scope.topics.clone(), ..options.clone() };
        let handover = Handover { context: &self.context, origin: &source, scope };
        let command = Box::pin(promote::run(&self.context, source.reader(), &handover, options));
        Box::pin(with_heartbeats(&self.context, &options.topics, options.is_dry_run, command)).await
    }

    /// Opens copies to producers as they are, also during or after a revert. It ignores the options that need a source.
    ///
    /// # Errors
    /// See [`LinkError`].
    pub async fn force_promotion(&self, options: &PromoteOptions) -> Result<Report, LinkError> {
        let scope = Box::pin(Scope::resolve(
            &self.context,
            Direction::ToTarget,
            &options.topics,
            options.skipped_groups.as_ref(),
        ))
        .await?;
        let options = &PromoteOptions { topics: scope.topics.clone(), ..options.clone() };
        Box::pin(unlinking::bind_linked(&self.context, options)).await?;
        let command = Box::pin(unlinking::force(&self.context, options));
        let mut report =
            Box::pin(with_heartbeats(&self.context, &options.topics, options.is_dry_run, command)).await?;
        Box::pin(handover::after_forced_promotion(&self.context, &scope, &mut report)).await;
        Ok(report)
    }

    /// After a failed call, says how to open the topics that an unfinished cutover may have closed on both sides. Sends no request.
    #[must_use]
    pub fn way_out(&self) -> Option<String> {
        self.context.store.with(phases::way_out)
    }

    /// Makes promoted topics read-only, and returns their new records and their groups to the source.
    ///
    /// # Errors
    /// See [`LinkError`].
    pub async fn revert(&self, source: &Origin, options: &RevertOptions) -> Result<Report, LinkError> {
        let source = source.confirming_leaders();
        let scope = Box::pin(Scope::resolve(
            &self.context,
            Direction::ToSource,
            &options.topics,
            options.skipped_groups.as_ref(),
        ))
        .await?;
        let options = &RevertOptions { topics: scope.topics.clone(), ..options.clone() };
        let handover = Handover { context: &self.context, origin: &source, scope };
        let command = Box::pin(revert::run(&handover, options));
        Box::pin(with_heartbeats(&self.context, &options.topics, options.is_dry_run, command)).await
    }
}

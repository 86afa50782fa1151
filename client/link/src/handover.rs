//! Moves the state that belongs to the topics of a planned move, in either direction.
//!
//! The table of durable state assigns each kind of state to a step. A step either adds that state to the [`Plan`], or names it as
//! left behind, which stops the move before its fence unless `--skip` matches the name. A command calls, in this order:
//!
//! 1. [`Handover::check`], which changes nothing, and is all that a dry run calls;
//! 2. [`Handover::prepare`] before the fence, which pauses functions and tables, and copies definitions and settings;
//! 3. [`Handover::carry`] once the records are final, which copies positions;
//! 4. [`Handover::finish`] once the topics are writable, which resumes functions and tables.
//!
//! Each call reads both clusters again, so the link's state has no entry for any of this, and every call is safe to repeat.

mod cluster;
mod offsets;
mod pools;
mod queues;
mod workloads;

use crate::{
    context::Context,
    error::LinkError,
    report::Report,
    source::{Cluster, Origin, Source, cairn::CairnSource},
};
use cairn_durable::{MoveStep, move_steps};
use cairn_link_state::Phase;
use regex_lite::Regex;
use std::collections::{BTreeMap, BTreeSet};

pub(crate) use workloads::after_forced_promotion;

/// Where the topics become writable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Direction {
    ToTarget,
    ToSource,
}

/// The topics of a command, and what it may leave behind.
pub(crate) struct Scope {
    direction: Direction,
    pub(crate) topics: Vec<String>,
    /// Whether the whole cluster moves.
    is_all: bool,
    skipped: Option<Regex>,
}

impl Scope {
    /// Without `topics`, selects all of the link's topics that can move in this direction.
    pub(crate) async fn resolve(
        context: &Context,
        direction: Direction,
        topics: &[String],
        skipped: Option<&Regex>,
    ) -> Result<Self, LinkError> {
        let mut scope =
            Self { direction, topics: topics.to_vec(), is_all: topics.is_empty(), skipped: skipped.cloned() };
        if scope.is_all {
            context.store.refresh().await?;
            context.definition()?;
            scope.topics = context.store.with(|state| {
                let bindings = state.bindings().filter(|binding| {
                    direction == Direction::ToTarget || state.cutover(&binding.copy_id).is_some()
                });
                bindings
                    .map(|binding| binding.topic.clone())
                    .filter(|topic| !scope.skips(&topic_label(topic)))
                    .collect()
            });
            if scope.topics.is_empty() {
                return Err(LinkError::blocked("the link has no topic to move", "see `cairn link status`"));
            }
        }
        scope.topics.sort();
        Ok(scope)
    }

    fn names(&self, topic: &str) -> bool {
        self.topics.binary_search_by(|named| named.as_str().cmp(topic)).is_ok()
    }

    fn skips(&self, label: &str) -> bool {
        self.skipped.as_ref().is_some_and(|skipped| skipped.is_match(label))
    }
}

fn topic_label(topic: &str) -> String {
    format!("topic:{topic}")
}

/// What a move carries and leaves, as of one reading of both clusters.
#[derive(Default)]
pub(crate) struct Plan {
    /// The topics that are not yet writable in the new cluster.
    topics: BTreeSet<String>,
    workloads: Vec<workloads::Transfer>,
    /// The groups of all functions and tables that the plan has considered.
    workload_groups: BTreeSet<String>,
    groups: Vec<offsets::Transfer>,
    queues: Vec<queues::Transfer>,
    settings: Vec<queues::SettingsChange>,
    /// Why state stays behind, by the name that `--skip` matches.
    left: BTreeMap<String, String>,
    obstacles: Vec<String>,
    notes: Vec<String>,
}

impl Plan {
    fn leave(&mut self, label: impl Into<String>, reason: impl Into<String>) {
        self.left.insert(label.into(), reason.into());
    }
}

/// One command's move. `context` is the user's link, also while a revert runs another in the opposite direction.
pub(crate) struct Handover<'a> {
    pub(crate) context: &'a Context,
    pub(crate) origin: &'a Origin,
    pub(crate) scope: Scope,
}

impl Handover<'_> {
    /// Fails if moving `topics` would leave state behind, and adds what moves to the report.
    pub(crate) async fn check(
        &self,
        topics: &BTreeSet<String>,
        report: &mut Report,
    ) -> Result<Plan, LinkError> {
        let mut plan = Plan { topics: topics.clone(), ..Plan::default() };
        for step in move_steps() {
            match step {
                MoveStep::Topics => Box::pin(self.plan_topics(&mut plan)).await?,
                MoveStep::Schemas => Box::pin(self.plan_schemas(&mut plan)).await?,
                MoveStep::Pools => Box::pin(self.plan_workloads(&mut plan)).await?,
                MoveStep::Groups => Box::pin(self.plan_groups(&mut plan)).await?,
                MoveStep::Queues => Box::pin(self.plan_queues(&mut plan)).await?,
                MoveStep::GroupSettings => Box::pin(self.plan_settings(&mut plan)).await?,
                MoveStep::Access => Box::pin(self.plan_access(&mut plan)).await?,
            }
        }
        let left = plan.left.iter().filter(|(label, _)| !self.scope.skips(label));
        let left: Vec<String> = left.map(|(label, reason)| format!("{label} ({reason})")).collect();
        if !left.is_empty() {
            let reason = format!("the move would leave these behind: {}", left.join(", "));
            return Err(LinkError::blocked(
                reason,
                "correct each cause, or accept it with a --skip PATTERN that matches the name",
            ));
        }
        report.notes.extend(plan.left.keys().map(|label| format!("{label} stays behind")));
        report.notes.extend(plan.notes.iter().cloned());
        report.moved.extend(plan.workloads.iter().map(workloads::Transfer::label));
        report.groups.extend(plan.queues.iter().map(|queue| queue.name.clone()));
        if report.dry_run {
            report.waits_for.extend(plan.obstacles.iter().cloned());
        }
        Ok(plan)
    }

    /// Fails if deleting the source's `topics` would invalidate a position there that the revert does not bring back.
    pub(crate) async fn check_replacement(
        &self,
        topics: BTreeSet<String>,
        report: &mut Report,
    ) -> Result<(), LinkError> {
        let Some(pair) = self.pair().filter(|_| !topics.is_empty()) else { return Ok(()) };
        let mut plan = Plan { topics, ..Plan::default() };
        Box::pin(self.name_replaced_workloads(pair, &mut plan)).await?;
        Box::pin(self.name_replaced_groups(pair, &mut plan)).await?;
        Box::pin(queues::name_replaced(pair, &mut plan)).await?;
        let lost = plan.left.iter().filter(|(label, _)| !self.scope.skips(label));
        let lost: Vec<String> = lost.map(|(label, reason)| format!("{label} ({reason})")).collect();
        if !lost.is_empty() {
            let reason = format!(
                "after --replace, these would repeat or skip records on the source: {}",
                lost.join(", ")
            );
            let advice = "give each a position on the target, which then moves back; or stop it, note its position, \
                          add a --skip PATTERN that matches the name, and set the position after the revert";
            return Err(LinkError::blocked(reason, advice));
        }
        report
            .notes
            .extend(plan.left.keys().map(|label| format!("{label} needs a new position on the source")));
        Ok(())
    }

    /// Does all that needs no final position, so that a missing permission fails the command before its fence.
    pub(crate) async fn prepare(&self, plan: &Plan) -> Result<(), LinkError> {
        let Some(pair) = self.pair() else { return Ok(()) };
        Box::pin(queues::apply_settings(pair.new, &plan.settings)).await?;
        Box::pin(workloads::pause(pair, &plan.workloads, &self.context.status)).await
    }

    /// Copies the positions in `topics`, except the offsets of ordinary groups. Returns what it must wait for first.
    pub(crate) async fn carry(
        &self,
        topics: &BTreeSet<String>,
        report: &mut Report,
    ) -> Result<Vec<String>, LinkError> {
        let mut plan = Box::pin(self.check(topics, report)).await?;
        // A user may have deployed or resumed a function since the fence.
        Box::pin(self.prepare(&plan)).await?;
        if let Some(pair) = self.pair() {
            plan.obstacles.extend(workloads::running(&plan.workloads));
            if plan.obstacles.is_empty() {
                self.context.status.step("copying positions");
                Box::pin(workloads::carry(pair, &plan.workloads)).await?;
                Box::pin(queues::carry(pair.new, &plan.queues)).await?;
            }
        }
        if plan.obstacles.is_empty() {
            Box::pin(self.carry_groups(&plan.groups, report)).await?;
        }
        Ok(plan.obstacles)
    }

    fn is_revert(&self) -> bool {
        self.scope.direction == Direction::ToSource
    }

    /// The cluster that the topics leave.
    fn old(&self) -> &dyn Source {
        if self.is_revert() { &self.context.target } else { self.origin.reader() }
    }

    /// The same, unless it is Kafka.
    fn old_cairn(&self) -> Option<&CairnSource> {
        if self.is_revert() { Some(&self.context.target) } else { self.pair().map(|pair| pair.old) }
    }

    /// Both clusters, unless one is Kafka.
    fn pair(&self) -> Option<Pair<'_>> {
        let Cluster::Cairn(source) = &self.origin.0 else { return None };
        let target = &self.context.target;
        Some(if self.is_revert() {
            Pair { old: target, new: source }
        } else {
            Pair { old: source, new: target }
        })
    }

    /// Returns where a topic is writable after the command.
    fn location(&self, topic: &str) -> Location {
        let Some(binding) = self.context.binding(topic) else { return Location::Unlinked };
        let phase = self.context.cutover(&binding).map(|cutover| cutover.phase);
        let has_arrived = match self.scope.direction {
            Direction::ToTarget => phase == Some(Phase::Promoted),
            Direction::ToSource => !matches!(phase, Some(Phase::Promoted | Phase::Reverting)),
        };
        if has_arrived || self.scope.names(topic) { Location::New } else { Location::Old }
    }
}

/// The cluster in which a topic is writable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Location {
    Old,
    New,
    /// The link does not have the topic.
    Unlinked,
}

/// The cluster that the topics leave, and the one that takes them over.
#[derive(Clone, Copy)]
struct Pair<'a> {
    old: &'a CairnSource,
    new: &'a CairnSource,
}

//! Checks that only the owner changes the store, and that nothing replaces an object with records (R8). Copies of a broker
//! run beside the cluster. After the run, a new cluster restores and adopts the objects, and the source returns.

use super::{
    Path,
    outsider::{Outsider, STEP},
    store::{Operation, Reply, execute},
};
use crate::simulator::{env::Env, event::Event, world::World};
use anyhow::{Context as _, Result, anyhow, bail, ensure};
use cairn_base::ids::BrokerId;
use cairn_metadata::Command;
use cairn_objects::Error;
use cairn_tier::{
    Ownership,
    format::ObjectName,
    restore::{AdoptOptions, RestoreOptions},
};
use rand::{RngExt, seq::IteratorRandom};
use std::time::Duration;

/// Names all outsiders in the trace.
const OUTSIDER: BrokerId = BrokerId(0);
/// Long enough for an outsider to watch the store, back up its metadata and clean up a deleted topic.
const UPTIME: Duration = Duration::from_secs(7);

/// The copy that is running or waiting to start, in a run with [`Scenario::copies`](crate::simulator::Scenario::copies).
#[derive(Default)]
pub(in crate::simulator) struct Copies {
    is_enabled: bool,
    /// The copy, and the number of the claim in its metadata.
    current: Option<(Outsider, u64)>,
}

impl Copies {
    pub(in crate::simulator) fn enable(env: &mut Env) {
        env.tiering.copies.is_enabled = true;
        env.schedule_between(1_000, 4_000, Event::Copy);
    }
}

/// Whether the run must end with a restore, and the store has no backup for it yet.
pub(super) fn awaits_backup(env: &Env) -> bool {
    env.tiering.copies.is_enabled && !env.tiering.bucket.objects.keys().any(|name| name.ends_with(".backup"))
}

/// Only the heartbeat and a marker may be written without the condition that the name is free.
pub(super) fn check_is_conditional(broker: BrokerId, operation: &Operation) -> Result<()> {
    if let Operation::Put(name, _) = operation {
        let has_records = ObjectName::parse(name).is_some() || name.contains(".backup");
        ensure!(!has_records, "R8: b{broker} may overwrite {name}");
    }
    Ok(())
}

/// Serves a read. A write is an error, and its name is stored in `changed`.
fn read_only(
    operation: Operation,
    changed: &mut Option<String>,
    env: &mut Env,
) -> Result<Result<Reply, Error>> {
    match operation {
        Operation::Put(name, _) | Operation::Create(name, _) | Operation::Delete(name) => {
            Err(anyhow!("it changes {}", changed.insert(name)))
        }
        read => execute(OUTSIDER, read, None, env),
    }
}

fn delete_topics(outsider: &mut Outsider) {
    for topic in outsider.state.topics.keys().copied().collect::<Vec<_>>() {
        let _ = outsider.apply(&Command::DeleteTopic { topic });
    }
}

fn claim_number(name: &str) -> Option<u64> {
    let (prefix, number) = name.rsplit_once('/')?;
    number.parse().ok().filter(|_| prefix.ends_with("/claims") || prefix.contains("/renewals/"))
}

fn highest_claim(env: &Env) -> Option<u64> {
    env.tiering.bucket.objects.keys().filter_map(|name| claim_number(name)).max()
}

impl World {
    /// Copies a broker, or lets the copy take its next step.
    pub(in crate::simulator) fn run_copy(&mut self) -> Result<()> {
        let Some((mut copy, inherited)) = self.env.tiering.copies.current.take() else {
            self.take_copy();
            return Ok(());
        };
        let env = &mut self.env;
        if env.random.random_bool(0.01) {
            delete_topics(&mut copy);
        }
        let mut changed = None;
        let result = copy.step(&mut |operation| read_only(operation, &mut changed, env));
        // While the owner adds no claim for a whole watch, nothing distinguishes the copy from a restarted owner.
        let is_indistinguishable = changed.is_some_and(|name| claim_number(&name).is_some())
            && copy.uptime() >= copy.tier.context().options.claim_watch()
            && highest_claim(env) <= Some(inherited);
        if !is_indistinguishable {
            result.context("R8: a copy of a broker's directory does not own the store")?;
        }
        if is_indistinguishable || copy.uptime() >= UPTIME {
            let is_deposed = matches!(copy.tier.status().ownership, Ownership::NotOwner(_));
            env.tiering.coverage.record(Path::CopyDeposed, is_deposed);
            env.log(format_args!("the copy is removed, deposed: {is_deposed}"));
            env.schedule_between(100, 2_000, Event::Copy);
        } else {
            env.tiering.copies.current = Some((copy, inherited));
            env.schedule_after(STEP, Event::Copy);
        }
        Ok(())
    }

    fn take_copy(&mut self) {
        let env = &mut self.env;
        let claim = env.quorum.latest().tiering.claim.filter(|_| highest_claim(env).is_some());
        let machine = self.machines.values().choose(&mut env.random);
        // A disk may be empty or corrupt, and then its copy does not start.
        env.tiering.copies.current = claim.zip(machine).and_then(|(claim, machine)| {
            let copy = Outsider::copy_of(machine, env).ok()?;
            env.log(format_args!("b{} is copied at claim {}", machine.id, claim.number));
            Some((copy, claim.number))
        });
        let delay_ms_max = if env.random.random_bool(0.5) { 2 } else { 5_000 };
        env.schedule_between(1, delay_ms_max, Event::Copy);
    }

    /// Ends a run with copies: the cluster is lost and replaced, and then one of its brokers returns.
    pub(in crate::simulator) fn replace_cluster(&mut self) -> Result<()> {
        let env = &mut self.env;
        if !env.tiering.copies.is_enabled {
            return Ok(());
        }
        let machine = self.machines.values().choose(&mut env.random).context("no machine")?;
        let mut source = Outsider::copy_of(machine, env)?;
        restore_and_adopt(env).context("R8: a new cluster cannot replace the lost one")?;
        delete_topics(&mut source);
        while source.uptime() < UPTIME {
            let result = source.step(&mut |operation| read_only(operation, &mut None, env));
            result.context("R8: an adopted source does not own the store")?;
        }
        let ownership = source.tier.status().ownership;
        ensure!(matches!(ownership, Ownership::NotOwner(_)), "R8: an adopted source reports {ownership:?}");
        env.tiering.coverage.record(Path::SourceReturned, true);
        Ok(())
    }
}

fn restore_and_adopt(env: &mut Env) -> Result<()> {
    let source = env.quorum.latest().cluster.context("no cluster")?;
    let mut heir = Outsider::empty(env)?;
    let tier = heir.tier.clone();
    let mut serve = |operation| match operation {
        // The checks of the lost cluster's pointers no longer apply.
        Operation::Delete(name) => {
            env.tiering.bucket.objects.remove(&name);
            Ok(Ok(Reply::default()))
        }
        other => execute(OUTSIDER, other, None, env),
    };
    let options = RestoreOptions { accept_data_loss: true, ..RestoreOptions::default() };
    heir.complete(tier.restore(source, options, &|_| {}), &mut serve)??;
    let options = AdoptOptions { accept_data_loss: true, ..AdoptOptions::default() };
    match heir.complete(tier.adopt(options, &|_| {}), &mut serve)?? {
        adopted if adopted.applied => Ok(()),
        adopted => bail!("the adoption returns {adopted:?}"),
    }
}

//! Elections and commits in the modelled quorum. A leader that reaches a majority commits. After a timeout, one that
//! does not is replaced by one that does. A command may commit even though its response is lost.

use super::{
    event::{Event, Letter, Life, Place},
    machine::Machine,
    proposals::Answer,
    stage::Stage,
    trace::brief,
};
use cairn_base::ids::BrokerId;
use cairn_metadata::Command;
use cairn_metadata::ProposeError;
use rand::seq::IndexedRandom;
use std::{collections::BTreeMap, time::Duration};

/// Silence after which another leader is elected.
const ELECTION_TIMEOUT: Duration = Duration::from_millis(1_000);
const LOOK_MS: u64 = 200;

/// Returns the voters that are running and not paused.
fn awake(machines: &BTreeMap<BrokerId, Machine>, now: Duration) -> Vec<BrokerId> {
    let is_awake = |machine: &&Machine| machine.process.is_some() && machine.paused_until <= now;
    machines.values().filter(is_awake).map(|machine| machine.id).collect()
}

/// Whether `broker` reaches a majority of the voters, including itself.
fn has_majority(broker: BrokerId, awake: &[BrokerId], voters: usize, stage: &Stage) -> bool {
    let hears = |other: &&BrokerId| {
        **other == broker || stage.network.connects(Place::Broker(broker), Place::Broker(**other))
    };
    awake.contains(&broker) && awake.iter().filter(hears).count() * 2 > voters
}

/// Elects a new leader if the current one has had no majority for the election timeout.
pub(super) fn hold_election(machines: &BTreeMap<BrokerId, Machine>, stage: &mut Stage) {
    stage.between(LOOK_MS / 2, LOOK_MS, Event::Election);
    let (now, voters) = (stage.now(), machines.len());
    let awake = awake(machines, now);
    if stage.quorum.leader.is_some_and(|leader| has_majority(leader, &awake, voters, stage)) {
        stage.quorum.silent_since = None;
        return;
    }
    let since = *stage.quorum.silent_since.get_or_insert(now);
    if now.saturating_sub(since) < ELECTION_TIMEOUT {
        return;
    }
    let able: Vec<BrokerId> =
        awake.iter().copied().filter(|one| has_majority(*one, &awake, voters, stage)).collect();
    let elected = able.choose(&mut stage.random).copied();
    if let Some(leader) = elected {
        stage.quorum.term += 1;
        stage.quorum.silent_since = None;
        let term = stage.quorum.term;
        stage.note(format_args!("the quorum elects b{leader} in term {term}"));
    }
    stage.quorum.leader = elected;
}

/// Handles a command that arrives at broker `at`. It commits if that broker is the leader and still reaches a majority.
pub(super) fn decide(
    machines: &BTreeMap<BrokerId, Machine>,
    at: BrokerId,
    (from, life, number): (Place, Life, u64),
    command: &Command,
    stage: &mut Stage,
) {
    let Place::Broker(asker) = from else { return };
    let awake = awake(machines, stage.now());
    let answer = if stage.quorum.leader != Some(at) {
        Err(ProposeError::NoLeader)
    } else if !has_majority(at, &awake, machines.len(), stage) {
        // The leader waits for a majority, so the proposer gets no response.
        return;
    } else {
        commit(command, asker, stage)
    };
    stage.post(Place::Broker(at), asker, &Letter::Proposed { life, number, answer });
}

fn commit(command: &Command, asker: BrokerId, stage: &mut Stage) -> Answer {
    match stage.quorum.commit(command) {
        Ok(committed) => {
            let index = committed.index;
            stage.note(format_args!("{index} of b{asker}: {}", brief(command)));
            publish(stage);
            Ok(committed)
        }
        Err(rejection) => Err(rejection.into()),
    }
}

/// Sends the commit index to all brokers. Also runs periodically, in case a message was lost.
pub(super) fn publish(stage: &mut Stage) {
    let Some(leader) = stage.quorum.leader else { return };
    let (index, brokers) = (stage.quorum.latest().index, stage.settings.brokers);
    for broker in (1..=brokers).map(BrokerId) {
        stage.post(Place::Broker(leader), broker, &Letter::Committed(index));
    }
}

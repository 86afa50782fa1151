//! Elections and commits in the modelled quorum. A leader that reaches a majority commits. After a timeout, one that
//! does not is replaced by one that does. A command may commit even though its response is lost.

use super::{
    env::Env,
    event::{Datagram, Endpoint, Event, Incarnation},
    machine::Machine,
    observers,
    proposals::ProposalResult,
    trace::summarize,
};
use cairn_base::ids::BrokerId;
use cairn_metadata::{CallBacks, Command, ProposeError};
use rand::seq::IndexedRandom;
use std::{collections::BTreeMap, time::Duration};

/// Time without a majority after which another leader is elected.
const ELECTION_TIMEOUT: Duration = Duration::from_millis(1_000);
const CHECK_INTERVAL_MS: u64 = 200;

/// Returns the voters that are running and not paused.
fn running_voters(machines: &BTreeMap<BrokerId, Machine>, env: &Env) -> Vec<BrokerId> {
    let is_running = |machine: &&Machine| machine.process.is_some() && machine.paused_until <= env.now();
    machines
        .values()
        .filter(is_running)
        .map(|machine| machine.id)
        .filter(|id| env.settings.is_voter(*id))
        .collect()
}

/// Whether `broker` reaches a majority of the voters, including itself.
fn has_majority(broker: BrokerId, running: &[BrokerId], voters: usize, env: &Env) -> bool {
    let is_reachable = |other: &&BrokerId| {
        **other == broker || env.network.can_connect(Endpoint::Broker(broker), Endpoint::Broker(**other))
    };
    running.contains(&broker) && running.iter().filter(is_reachable).count() * 2 > voters
}

/// Returns the result of a request by `broker` to the other voters to connect back.
pub(super) fn call_backs(broker: BrokerId, env: &Env) -> CallBacks {
    let local = Endpoint::Broker(broker);
    let running = env.quorum.running.iter().copied().map(Endpoint::Broker);
    let responding = running.filter(|other| *other != local && env.network.can_connect(local, *other));
    let (succeeded, failed): (Vec<_>, Vec<_>) =
        responding.partition(|other| env.network.can_connect(*other, local));
    CallBacks::of(succeeded.len(), failed.len(), env.settings.voters().len())
}

/// Elects a new leader if the current one has had no majority for the election timeout.
pub(super) fn hold_election(machines: &BTreeMap<BrokerId, Machine>, env: &mut Env) {
    env.schedule_between(CHECK_INTERVAL_MS / 2, CHECK_INTERVAL_MS, Event::Election);
    let now = env.now();
    let voters = env.settings.voters().len();
    let running = running_voters(machines, env);
    env.quorum.running.clone_from(&running);
    if env.quorum.leader.is_some_and(|leader| has_majority(leader, &running, voters, env)) {
        env.quorum.majority_lost_at = None;
        return;
    }
    let since = *env.quorum.majority_lost_at.get_or_insert(now);
    if now.saturating_sub(since) < ELECTION_TIMEOUT {
        return;
    }
    // A leader that a majority cannot call back steps down as its term begins.
    let can_lead = |candidate: &BrokerId| {
        has_majority(*candidate, &running, voters, env) && call_backs(*candidate, env) != CallBacks::Failed
    };
    let candidates: Vec<BrokerId> = running.iter().copied().filter(can_lead).collect();
    let elected = candidates.choose(&mut env.random).copied();
    if let Some(leader) = elected {
        env.quorum.term += 1;
        env.quorum.majority_lost_at = None;
        let term = env.quorum.term;
        env.log(format_args!("the quorum elects b{leader} in term {term}"));
    }
    env.quorum.leader = elected;
}

/// Handles a command that arrives at broker `receiver`. It commits if that broker is the leader and still reaches a majority.
pub(super) fn handle_proposal(
    machines: &BTreeMap<BrokerId, Machine>,
    receiver: BrokerId,
    from: Endpoint,
    incarnation: Incarnation,
    number: u64,
    command: &Command,
    env: &mut Env,
) {
    let Endpoint::Broker(proposer) = from else { return };
    let running = running_voters(machines, env);
    let response = if env.quorum.leader != Some(receiver) {
        Err(ProposeError::NoLeader)
    } else if !has_majority(receiver, &running, env.settings.voters().len(), env) {
        // The leader waits for a majority, so the proposer gets no response.
        return;
    } else {
        commit(command, proposer, env)
    };
    env.send_datagram(
        Endpoint::Broker(receiver),
        proposer,
        &Datagram::Proposed { incarnation, number, response },
    );
}

fn commit(command: &Command, proposer: BrokerId, env: &mut Env) -> ProposalResult {
    match env.quorum.commit(command) {
        Ok(committed) => {
            let index = committed.index;
            env.log(format_args!("{index} of b{proposer}: {}", summarize(command)));
            env.tiering.last_command = env.settings.tier.as_ref().map(|_| (proposer, command.clone()));
            publish(env);
            Ok(committed)
        }
        Err(rejection) => Err(rejection.into()),
    }
}

/// Sends the commit index to all brokers. Also runs periodically, in case a message was lost.
pub(super) fn publish(env: &mut Env) {
    let Some(leader) = env.quorum.leader else { return };
    let index = env.quorum.latest().index;
    let brokers = env.settings.brokers;
    for broker in (1..=brokers).map(BrokerId) {
        if !env.settings.is_voter(broker) {
            observers::publish_to(broker, leader, env);
            continue;
        }
        // During a lasting fault, a broker that the leader cannot reach has time to follow the log through another voter.
        let leader = Endpoint::Broker(leader);
        let local = Endpoint::Broker(broker);
        let needs_relay = env.settings.lasting_fault.is_some() && !env.network.can_send(leader, local);
        let can_relay = |voter: &Endpoint| {
            needs_relay && env.network.can_connect(leader, *voter) && env.network.can_connect(local, *voter)
        };
        let relay = env.quorum.running.iter().copied().map(Endpoint::Broker).find(can_relay);
        env.send_datagram(relay.unwrap_or(leader), broker, &Datagram::Committed(index));
    }
}

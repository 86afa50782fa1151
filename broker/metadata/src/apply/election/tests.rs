//! Checks the safety rules of elections on random partitions. The checks read only the stored records.

mod scenario;

use super::{Awaited, Decision, decide};
use crate::{
    Durability, PartitionRecord,
    apply::context::{Change, can_serve},
};
use cairn_base::ids::BrokerId;
use scenario::Scenario;

const SEEDS: u64 = 20_000;

/// Calls `check` with each scenario and its result. It returns `None` if its rule does not apply, otherwise whether it holds.
fn assert_always(check: impl Fn(&Scenario, &PartitionRecord) -> Option<bool>) {
    let mut applied = 0;
    for seed in 0..SEEDS {
        let scenario = Scenario::new(seed);
        let after = scenario.run();
        let Some(holds) = check(&scenario, &after) else { continue };
        assert!(holds, "seed {seed}: {scenario:?}\nbecame {after:?}");
        applied += 1;
    }
    assert!(applied >= 50, "the rule applied to only {applied} scenarios");
}

fn has_new_loss(scenario: &Scenario, after: &PartitionRecord) -> bool {
    after.loss_events.len() > scenario.before.loss_events.len()
}

/// Whether neither an unclean election, a quorum recovery nor a dispute can have decided.
fn is_ordinary(scenario: &Scenario) -> bool {
    let Scenario { changed, change, .. } = scenario;
    change.forced_leader.is_none() && !changed.is_recovering() && !changed.is_disputed()
}

fn is_serving(scenario: &Scenario, after: &PartitionRecord, broker: BrokerId) -> bool {
    scenario.with_context(|context| can_serve(after, context, broker))
}

#[test]
fn leader_from_outside_the_isr_and_elr_is_recorded() {
    assert_always(|scenario, after| {
        let complete = scenario.before.isr.union(&scenario.before.elr).union(&scenario.change.isr);
        let leader = after.leader.filter(|leader| !complete.contains(*leader))?;
        let loss = after.loss_events.last().filter(|_| has_new_loss(scenario, after));
        Some(match loss {
            Some(loss) => loss.replica == leader && loss.leader_epoch == after.leader_epoch,
            // The mark is cleared once all replicas are in sync.
            None => after.unconfirmed_epoch == Some(after.leader_epoch) || after.replicas.len() == 1,
        })
    });
}

#[test]
fn restarted_member_leads_without_a_loss_only_after_its_report() {
    assert_always(|scenario, after| {
        let leader = after.leader.filter(|leader| scenario.before.restarted.contains(*leader))?;
        let is_compared = after.replicas.len() > 1
            && !scenario.change.isr.contains(leader)
            && !has_new_loss(scenario, after);
        is_compared.then(|| scenario.changed.log_of(leader).is_some())
    });
}

#[test]
fn no_loss_is_recorded_while_an_eligible_replica_may_return() {
    assert_always(|scenario, after| {
        let Scenario { changed, change, .. } = scenario;
        let is_intact = |broker| {
            !changed.restarted.contains(broker)
                && !changed.unfit.contains(broker)
                && !change.is_unclean(broker)
        };
        let applies = is_ordinary(scenario) && after.replicas.len() > 1 && changed.elr.iter().any(is_intact);
        applies.then(|| !has_new_loss(scenario, after))
    });
}

#[test]
fn async_partition_with_several_replicas_accepts_no_loss_automatically() {
    assert_always(|scenario, after| {
        let is_async = after.election_durability() == Durability::Async;
        (is_ordinary(scenario) && is_async && after.replicas.len() > 1)
            .then(|| !has_new_loss(scenario, after))
    });
}

#[test]
fn recovery_waits_for_every_intact_broker() {
    assert_always(|scenario, after| {
        let applies =
            scenario.change.forced_leader.is_none() && !scenario.changed.unreported_brokers().is_empty();
        applies.then(|| after.leader.is_none())
    });
}

#[test]
fn partition_waits_only_while_no_eligible_replica_can_lead() {
    assert_always(|scenario, after| {
        let resigned = after.leaderless.as_ref()?.resigned;
        let can_lead = |broker| {
            is_serving(scenario, after, broker)
                && !after.restarted.contains(broker)
                && resigned != Some(broker)
        };
        (is_ordinary(scenario) && after.isr.is_empty()).then(|| !after.elr.iter().any(can_lead))
    });
}

#[test]
fn election_waits_for_reports_only_while_one_is_missing() {
    assert_always(|scenario, after| {
        let (decision, _) = scenario.with_context(|context| decide(after, &Change::isr(&after.isr), context));
        let brokers = after.replicas.union(&after.unreported_brokers());
        (decision == Decision::Wait(Awaited::Reports))
            .then(|| brokers.iter().any(|broker| after.log_of(broker).is_none()))
    });
}

//! Applies broker lifecycle commands. A registration atomically removes the broker from every ISR, taking into account
//! how it stopped; unfencing lets it lead again. An (offset, leader epoch) pair therefore never identifies two records,
//! even on a single broker.
//!
//! A registration from the same data directory is accepted at once, because the directory's lock proves that the previous
//! process has ended. A copy of a running broker's disk therefore takes over its id. Any other directory waits until the
//! broker is fenced. A registration names the epoch that it replaces, so a late one from a dead process is rejected.
//!
//! Decommissioning bars the broker's data directory. Otherwise a supervisor would restart the removed broker, which would
//! join again and receive replicas.

use super::{context::Change, reconcile::reconcile, unclean_stop::PreviousShutdown};
use crate::{
    BrokerRecord, BrokerSet, ClusterState, Demotion, DiskCondition, Generation, LossCause, Outcome,
    Registration, Rejection, model::plant::is_planted,
};
use cairn_base::{
    ids::{BrokerEpoch, BrokerId, LogId},
    levels::Feature,
};

impl ClusterState {
    pub(crate) fn register_broker(&mut self, registration: &Registration) -> Result<Outcome, Rejection> {
        let broker = registration.broker;
        // A supervisor may restart a decommissioned broker before the operator has shut its host down.
        let barred = self.decommissioned.remove(&broker).unwrap_or_default();
        if registration.directories.iter().any(|directory| barred.contains(directory)) {
            return Err(Rejection::Decommissioned { broker });
        }
        let previous = self.brokers.get(&broker).cloned();
        if let Some(previous) =
            previous.as_ref().filter(|previous| previous.incarnation == registration.incarnation)
        {
            return Ok(Outcome::Registered { epoch: previous.epoch });
        }
        if let Some(previous) = &previous {
            if self.brokers.len() > 1 && has_other_live_process(previous, registration) {
                return Err(Rejection::SessionActive { broker });
            }
            // The registration may have been delayed, and its sender may have exited since.
            if registration.follows.is_some_and(|epoch| epoch != previous.epoch) {
                return Err(Rejection::RegisteredMeanwhile { broker, epoch: previous.epoch });
            }
        }
        let epoch = BrokerEpoch(self.index.get());
        assert!(
            previous.as_ref().is_none_or(|previous| epoch > previous.epoch),
            "I10: the broker epoch must rise"
        );
        self.brokers.insert(broker, new_broker_record(previous.as_ref(), registration, epoch));
        if let Some(previous) = previous {
            self.reconcile_replicas_after_restart(
                registration,
                &PreviousShutdown::classify(&previous, registration),
            );
        }
        Ok(Outcome::Registered { epoch })
    }

    /// Removes the broker from every ISR, and from the ELR where it stopped uncleanly.
    fn reconcile_replicas_after_restart(&mut self, registration: &Registration, stop: &PreviousShutdown) {
        let broker = registration.broker;
        self.change_partitions_of(broker, |partition, context| {
            let mut changed = partition.clone();
            let mut unclean = stop.loss_cause(partition, registration);
            if unclean == Some(LossCause::DamagedLog) {
                // For a sole replica, already known damage is not a new loss.
                let is_known = partition.replicas.len() == 1 && partition.unfit.contains(broker);
                unclean = unclean.filter(|_| !is_known);
                changed.unfit = changed.unfit.union(&BrokerSet::one(broker));
            }
            if let Some(leaderless) = &mut changed.leaderless {
                leaderless.log_ends.retain(|end| end.broker != broker);
                // The new process may have another log.
                leaderless.resigned.take_if(|resigned| *resigned == broker);
                leaderless
                    .disputed_by
                    .take_if(|follower| *follower == broker || partition.last_known_leader == Some(broker));
            }
            if context.level.allows(Feature::ComparedLogs) && !is_planted!(context, RestartedReplicaTrusted) {
                changed.restarted = changed.restarted.union(&BrokerSet::one(broker));
                changed
                    .last_known_leader
                    .take_if(|last| *last == broker && stop.may_have_lost_tail(partition, broker));
            }
            let change = Change {
                isr: partition.isr.without(broker),
                unclean: unclean.map(|cause| (broker, cause)),
                new_leadership: partition.leader == Some(broker),
                ..Change::default()
            };
            reconcile(partition, changed, &change, context)
        });
    }

    pub(crate) fn unfence_broker(
        &mut self,
        broker: BrokerId,
        epoch: BrokerEpoch,
    ) -> Result<Outcome, Rejection> {
        self.change_broker(broker, epoch, |record| {
            record.fenced = false;
            record.disk_epoch = Some(epoch);
        })
    }

    pub(crate) fn fence_broker(
        &mut self,
        broker: BrokerId,
        epoch: BrokerEpoch,
    ) -> Result<Outcome, Rejection> {
        self.change_broker(broker, epoch, |record| record.fenced = true)
    }

    pub(crate) fn begin_shutdown(
        &mut self,
        broker: BrokerId,
        epoch: BrokerEpoch,
    ) -> Result<Outcome, Rejection> {
        self.change_broker(broker, epoch, |record| record.shutting_down = true)
    }

    pub(crate) fn report_disk(
        &mut self,
        broker: BrokerId,
        epoch: BrokerEpoch,
        disk: DiskCondition,
    ) -> Result<Outcome, Rejection> {
        self.change_broker(broker, epoch, |record| record.disk = disk)
    }

    /// Changes the broker's eligibility and reapplies the rules to its partitions.
    fn change_broker(
        &mut self,
        broker: BrokerId,
        epoch: BrokerEpoch,
        change: impl FnOnce(&mut BrokerRecord),
    ) -> Result<Outcome, Rejection> {
        let mut record = self.check_broker_epoch(broker, epoch)?.clone();
        change(&mut record);
        self.brokers.insert(broker, record);
        self.reconcile_partitions_of(broker);
        Ok(Outcome::Done)
    }

    pub(crate) fn set_draining(&mut self, broker: BrokerId, draining: bool) -> Result<Outcome, Rejection> {
        let epoch = self.brokers.get(&broker).ok_or(Rejection::UnknownBroker { broker })?.epoch;
        self.change_broker(broker, epoch, |record| record.retiring = draining)
    }

    pub(crate) fn set_demotion(
        &mut self,
        broker: BrokerId,
        from: Option<Demotion>,
        to: Option<Demotion>,
    ) -> Result<Outcome, Rejection> {
        let record = self.brokers.get(&broker).ok_or(Rejection::UnknownBroker { broker })?;
        if record.demotion != from {
            return Err(Rejection::Invalid(format!(
                "the demotion of broker {broker} has changed: try again"
            )));
        }
        self.change_broker(broker, record.epoch, |record| record.demotion = to)
    }

    pub(crate) fn remove_broker(&mut self, broker: BrokerId) -> Result<Outcome, Rejection> {
        let record = self.brokers.get(&broker).ok_or(Rejection::UnknownBroker { broker })?;
        if !record.fenced {
            return Err(Rejection::Invalid(format!(
                "broker {broker} is running: stop it first, and do not restart it"
            )));
        }
        self.unregister(broker)
    }

    pub(crate) fn decommission_broker(&mut self, broker: BrokerId) -> Result<Outcome, Rejection> {
        if self.decommissioned.contains_key(&broker) {
            return Ok(Outcome::Done);
        }
        let record = self.brokers.get(&broker).ok_or(Rejection::UnknownBroker { broker })?;
        if !record.retiring {
            return Err(Rejection::Invalid(format!(
                "broker {broker} is not draining: drain it first (cairn cluster drain {broker})"
            )));
        }
        self.decommissioned.insert(broker, record.directories.clone());
        self.unregister(broker)
    }

    /// Removes a broker that holds no replicas. Topic deletions no longer wait for it.
    fn unregister(&mut self, broker: BrokerId) -> Result<Outcome, Rejection> {
        let records = self.topics.values().flat_map(|topic| topic.partitions.iter());
        let replica_count = records.filter(|partition| partition.replicas.contains(broker)).count();
        if replica_count > 0 {
            return Err(Rejection::Invalid(format!(
                "broker {broker} holds replicas of {replica_count} partitions: move them first (cairn cluster drain {broker})"
            )));
        }
        self.brokers.remove(&broker);
        std::sync::Arc::make_mut(&mut self.throttles).brokers.remove(&broker);
        let waiting: Vec<_> =
            self.deleted.values().filter(|topic| topic.remaining.contains(broker)).cloned().collect();
        for topic in waiting {
            self.confirm_one_deletion(broker, &topic);
        }
        Ok(Outcome::Done)
    }

    pub(crate) fn confirm_logs(
        &mut self,
        broker: BrokerId,
        epoch: BrokerEpoch,
        below: LogId,
    ) -> Result<Outcome, Rejection> {
        let record = self.check_broker_epoch(broker, epoch)?;
        if below > self.next_log {
            let next = self.next_log;
            return Err(Rejection::Invalid(format!(
                "logs below {below} are confirmed, the next one is {next}"
            )));
        }
        let logs_created_below = record.logs_created_below.max(below);
        let changed = BrokerRecord { logs_created_below, ..record.clone() };
        self.brokers.insert(broker, changed);
        Ok(Outcome::Done)
    }

    /// Whether the cluster considers this incarnation ended: a later one has registered, the broker was removed, or the
    /// cluster was recovered. False for a registration that this state has not reached yet.
    pub fn has_ended(&self, broker: BrokerId, epoch: BrokerEpoch) -> bool {
        if self.was_recovered_after(epoch) {
            return true;
        }
        match self.broker(broker) {
            Some(record) => record.epoch > epoch,
            None => self.index.get() >= epoch.get(),
        }
    }

    /// Whether the cluster was recovered after this registration.
    pub fn was_recovered_after(&self, epoch: BrokerEpoch) -> bool {
        Generation::of(self.index.get()) > Generation::of(epoch.get())
    }

    /// Returns the broker's record if the command comes from its current incarnation.
    pub(crate) fn check_broker_epoch(
        &self,
        broker: BrokerId,
        sent: BrokerEpoch,
    ) -> Result<&BrokerRecord, Rejection> {
        let record = self.brokers.get(&broker).ok_or(Rejection::UnknownBroker { broker })?;
        if record.epoch != sent {
            return Err(Rejection::StaleBrokerEpoch { broker, sent, current: record.epoch });
        }
        Ok(record)
    }
}

/// Whether another process with this id may be running: the registered one is not fenced, and the new one has none of
/// its directories. Holding a directory's lock proves that the previous process exited. However, a disk epoch older
/// than that of the registered process marks a delayed registration from an earlier incarnation.
fn has_other_live_process(previous: &BrokerRecord, registration: &Registration) -> bool {
    let has_directory =
        registration.directories.iter().any(|directory| previous.directories.contains(directory));
    previous.is_live() && (!has_directory || registration.disk_epoch < previous.disk_epoch)
}

fn new_broker_record(
    previous: Option<&BrokerRecord>,
    registration: &Registration,
    epoch: BrokerEpoch,
) -> BrokerRecord {
    BrokerRecord {
        epoch,
        incarnation: registration.incarnation,
        // Clients of named listeners keep the old addresses until the broker reports its current ones.
        endpoints: crate::Endpoints {
            named: previous.map(|previous| previous.endpoints.named.clone()).unwrap_or_default(),
            ..registration.endpoints.clone()
        },
        rack: registration.rack.clone(),
        fenced: true,
        shutting_down: false,
        directories: registration.directories.clone(),
        // The epoch on disk now. The new epoch may or may not reach the disk before this process exits.
        disk_epoch: registration.disk_epoch,
        boot_id: registration.boot_id.clone(),
        logs_created_below: previous.map_or(LogId(0), |previous| previous.logs_created_below),
        disk: DiskCondition::Healthy,
        retiring: previous.is_some_and(|previous| previous.retiring),
        demotion: previous.and_then(|previous| previous.demotion),
    }
}

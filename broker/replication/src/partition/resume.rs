//! Handles a batch whose producer the log does not know and whose sequence is not 0. `protocol/rejections.rs` has the
//! rule.

use super::{Partition, append::produce_error};
use crate::{ProduceError, protocol::rejections::Resumption, setup::is_planted};
use cairn_base::ids::{LeaderEpoch, ProducerId};
use cairn_record::{Batch, BatchHeader};
use cairn_storage::{Appended, Log};

impl Partition {
    /// Appends the batch if the producer has no earlier batch left to send. The caller holds `appending`.
    pub(super) fn resume(
        &self,
        log: &Log,
        batch: &Batch,
        epoch: LeaderEpoch,
        may_resume: bool,
    ) -> Result<Appended, ProduceError> {
        let header = batch.header();
        let BatchHeader { producer_id, producer_epoch, base_sequence: sequence, .. } = *header;
        let out_of_order = |expected, is_known| ProduceError::OutOfOrderSequence {
            producer_id,
            producer_epoch,
            sequence,
            expected,
            is_known,
        };
        let shared = &self.shared;
        let now = self.shared.clock.now();
        let is_only_broker = shared.is_only_broker();
        let is_unchecked = (is_planted!(shared, AnySequenceAfterDeletion) && log.start().get() > 0)
            || (is_planted!(shared, RejectionsIgnored) && self.may_have_written_before(log, 0));
        let resumption = if is_unchecked {
            Resumption::Accept
        } else if may_resume && self.may_have_written_before(log, producer_id) {
            shared.rejections.lock().resumption(self.id, header, is_only_broker, now)
        } else {
            let rejections = shared.rejections.lock();
            let late_start = rejections.late_start(self.id, header, now).filter(|_| may_resume);
            // librdkafka fails fatally if a batch that it has retried gets UNKNOWN_PRODUCER_ID.
            late_start
                .ok_or_else(|| out_of_order(0, rejections.may_have_rejected_earlier(self.id, header, now)))?
        };
        match resumption {
            Resumption::Accept => log.append_resumed(batch, epoch).map_err(produce_error),
            Resumption::Resend => Err(ProduceError::SequenceUnconfirmed { producer_id, sequence }),
            Resumption::OutOfOrder { expected } => Err(out_of_order(expected, true)),
        }
    }

    fn may_have_written_before(&self, log: &Log, producer_id: i64) -> bool {
        ProducerId(producer_id).allocated() < self.settings().earlier_producers_below
            || log.may_have_forgotten(producer_id)
    }
}

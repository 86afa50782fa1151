//! Reading ranges for upload, and continuing a log at the end of one.

use super::*;
use cairn_base::ids::{PartitionIndex, ProducerId};
use cairn_record::Marker;

#[test]
fn range_crosses_segments_and_epochs_within_its_size_limit() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let (store, _) = open(directory.path());
    let log = store.create_log(LOG, Offset::ZERO, small_log())?;
    fill(&log, 60);
    log.append(&batch(60, 100), LeaderEpoch(5))?;
    let offsets = Offset(10)..Offset(61);
    let batch_bytes = batch(0, 100).total_bytes();
    let range = log.read_upload(offsets.clone(), usize::MAX)?;
    assert_eq!((range.end, range.runs.concat().len()), (Offset(61), 51 * batch_bytes));
    assert_eq!(range.epochs, [(EPOCH, Offset(10)), (LeaderEpoch(5), Offset(60))]);
    assert_eq!(log.estimate_bytes(offsets.clone()), 51 * batch_bytes as u64);
    assert_eq!(log.read_upload(offsets.clone(), 30 * batch_bytes + 1)?.end, Offset(40));
    assert_eq!(log.read_upload(offsets.clone(), 0)?.end, Offset(11));
    log.advance_start(Offset(11), DeletionCause::Retention)?;
    assert!(matches!(log.read_upload(offsets, 1), Err(ReadError::OutOfRange { .. })));
    Ok(())
}

#[test]
fn aborted_transaction_is_listed_on_both_sides_of_a_reset() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let (store, _) = open(directory.path());
    let log = store.create_log(LOG, Offset::ZERO, small_log())?;
    let producer_id = ProducerId(1).for_transactions(PartitionIndex(0)).get();
    for base_sequence in 0..2 {
        let options =
            BatchOptions { producer_id, producer_epoch: 0, base_sequence, ..BatchOptions::default() };
        let mut builder = BatchBuilder::new(BatchOptions { transactional: true, ..options });
        builder.append(1000, None, Some(b"value"), &[])?;
        log.append(&Batch::parse(builder.finish()?)?, EPOCH)?;
    }
    log.append(
        &Marker { commits: false, coordinator_epoch: 0, number: 1 }.to_batch(producer_id, 0, 1000),
        EPOCH,
    )?;
    let aborted_from =
        |first| [AbortedTransaction { producer_id, first_offset: Offset(first), marker_offset: Offset(2) }];
    let first = log.read_upload(Offset(0)..Offset(3), 1)?;
    assert_eq!(first.aborted, aborted_from(0));

    let replica = store.create_log(LogId(8), Offset::ZERO, small_log())?;
    replica.reset(first.end, DeletionCause::Retention, first.producers)?;
    assert_eq!((replica.producers().len(), replica.open_transactions_blocking()), (1, Vec::new()));
    let mut rest = log.read(first.end, log.end(), 1 << 20, Residency::MayBlock)?.bytes;
    while let Some(batch) = Batch::split_first(&mut rest)? {
        replica.append_as_follower(&batch)?;
    }
    assert_eq!(replica.read_upload(Offset(1)..Offset(3), 1)?.aborted, aborted_from(1));
    Ok(())
}

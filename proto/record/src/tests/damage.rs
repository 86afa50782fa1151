//! Corrupt batches: every truncation and every flipped bit is detected, in every codec.

use super::samples::{LIMIT, small};
use crate::fuzz;
use crate::{Batch, BatchError, Compression, HEADER_BYTES};
use bytes::Bytes;

#[test]
fn every_truncation_is_rejected() {
    for codec in Compression::ALL {
        let intact = small(codec);
        for length in 0..intact.total_bytes() {
            let truncated = intact.bytes().slice(..length);
            let result = Batch::parse(truncated.clone());
            assert!(
                matches!(result, Err(BatchError::Truncated { .. })),
                "{codec}, {length} bytes: {result:?}"
            );
            fuzz::batch(&truncated);
        }
        let longer = [intact.bytes().as_ref(), &[0]].concat();
        assert!(matches!(Batch::parse(Bytes::from(longer)), Err(BatchError::TrailingBytes { .. })));
    }
}

#[test]
fn every_flipped_bit_is_detected() {
    for codec in Compression::ALL {
        let intact = small(codec);
        intact.validate_produced(LIMIT).unwrap();
        for bit in 0..intact.total_bytes() * 8 {
            let mut bytes = intact.bytes().to_vec();
            bytes[bit / 8] ^= 1 << (bit % 8);
            fuzz::batch(&bytes);
            let outcome = Batch::parse(Bytes::from(bytes)).and_then(|batch| batch.validate_produced(LIMIT));
            // The leader epoch of a produced batch is not validated, because the leader overwrites it.
            let leader_epoch = (12..16).contains(&(bit / 8));
            assert_eq!(outcome.is_ok(), leader_epoch, "{codec}, bit {bit}: {outcome:?}");
            let in_body = bit / 8 >= HEADER_BYTES;
            assert!(!in_body || outcome.is_err_and(|error| error.retryable()), "{codec}, bit {bit}");
        }
    }
}

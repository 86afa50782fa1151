//! The encoding of transaction state, which follows the producers in a snapshot or a checkpoint entry.
//!
//! ```text
//! end, start and end of the unknown offsets (equal if there are none)
//! count, each open transaction:     producer id, epoch (2), first offset, end offset, start time
//! count, each ended transaction:    first offset, end of the marker
//! count, each transaction number:   producer id, number, end of the marker
//! count, each aborted transaction:  producer id, first offset, marker offset, oldest open offset
//! ```
//!
//! Counts have 4 bytes and other fields 8, little-endian. A delta holds only the newer entries of the last two lists.

use super::{Aborted, AbortedTransaction, OpenTransaction, Transactions};
use crate::decode::{Cursor, DecodeError, encode_count};
use cairn_base::ids::Offset;

fn put(out: &mut Vec<u8>, numbers: &[i64]) {
    numbers.iter().for_each(|number| out.extend_from_slice(&number.to_le_bytes()));
}

impl Transactions {
    /// Appends what a snapshot at `since` lacks.
    pub(crate) fn encode_since(&self, since: Offset, out: &mut Vec<u8>) {
        let unknown = self.unknown.clone().unwrap_or_default();
        put(out, &[self.end.get(), unknown.start.get(), unknown.end.get()]);
        out.extend_from_slice(&encode_count(self.open.len()));
        for open in self.open.values() {
            put(out, &[open.producer_id]);
            out.extend_from_slice(&open.epoch.to_le_bytes());
            put(out, &[open.first_offset.get(), open.end_offset.get(), open.started_ms]);
        }
        out.extend_from_slice(&encode_count(self.unstable.ended.len()));
        self.unstable.ended.iter().for_each(|ended| put(out, &[ended.start.get(), ended.end.get()]));
        let marked = || self.marked.iter().filter(|(_, (_, end))| *end > since);
        out.extend_from_slice(&encode_count(marked().count()));
        marked().for_each(|(producer_id, (number, end))| put(out, &[*producer_id, *number, end.get()]));
        let from = self.aborted.partition_point(|entry| entry.transaction.marker_offset < since);
        out.extend_from_slice(&encode_count(self.aborted.len() - from));
        for Aborted { transaction, oldest_open } in self.aborted.range(from..) {
            let AbortedTransaction { producer_id, first_offset, marker_offset } = *transaction;
            put(out, &[producer_id, first_offset.get(), marker_offset.get(), oldest_open.get()]);
        }
    }

    /// Decodes what [`Transactions::encode_since`] wrote and applies it to this state.
    ///
    /// # Errors
    /// The data ends early or describes an impossible state. Part of it may have been applied.
    pub(crate) fn decode_onto(&mut self, bytes: &mut Cursor<'_>) -> Result<(), DecodeError> {
        let end = Offset(bytes.i64()?);
        if end <= Offset::ZERO {
            return Err(bytes.error("transaction state without a transaction"));
        }
        let offset = |bytes: &mut Cursor<'_>| match Offset(bytes.i64()?) {
            offset if (Offset::ZERO..=end).contains(&offset) => Ok(offset),
            _ => Err(bytes.error("a transaction lies outside the log")),
        };
        self.end = end;
        self.unknown = Some(offset(bytes)?..offset(bytes)?).filter(|unknown| !unknown.is_empty());
        self.forget_open();
        for _ in 0..bytes.count(34)? {
            let producer_id = bytes.i64()?;
            let epoch = bytes.i16()?;
            let first_offset = offset(bytes)?;
            let end_offset = offset(bytes)?;
            let started_ms = bytes.i64()?;
            let open = OpenTransaction { producer_id, epoch, first_offset, end_offset, started_ms };
            if self.open.insert(producer_id, open).is_some() || !self.first_offsets.insert(first_offset) {
                return Err(bytes.error("an open transaction is listed twice"));
            }
        }
        self.unstable.first_open = self.first_offsets.first().copied();
        self.unstable.ended.clear();
        for _ in 0..bytes.count(16)? {
            self.unstable.ended.push_back(offset(bytes)?..offset(bytes)?);
        }
        for _ in 0..bytes.count(24)? {
            let producer_id = bytes.i64()?;
            let number = bytes.i64()?;
            let marker_end = offset(bytes)?;
            if marker_end == Offset::ZERO {
                return Err(bytes.error("a marker ends at offset 0"));
            }
            self.marked.insert(producer_id, (number, marker_end));
        }
        for _ in 0..bytes.count(32)? {
            let producer_id = bytes.i64()?;
            let first_offset = offset(bytes)?;
            let marker_offset = offset(bytes)?;
            let last = self.aborted.back().map(|last| last.transaction.marker_offset);
            if last >= Some(marker_offset) || marker_offset == end {
                return Err(bytes.error("the markers of aborted transactions are out of order"));
            }
            let transaction = AbortedTransaction { producer_id, first_offset, marker_offset };
            self.aborted.push_back(Aborted { transaction, oldest_open: offset(bytes)? });
        }
        Ok(())
    }
}

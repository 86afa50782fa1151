//! Distributes buffered rows over several buffers, one column at a time, so that only one column exists twice.

use super::{Entries, Entry, RowBuffer, Stored, Value};
use bytes::Bytes;
use std::borrow::Cow;

/// A value of this size is referenced instead of copied.
const SHARED_BYTES_MIN: usize = 64 << 10;

impl RowBuffer {
    /// Returns each row's value in a top-level column of 64-bit integers.
    pub(in crate::rows) fn longs(&self, leaf: usize) -> impl Iterator<Item = Option<i64>> {
        let column = self.columns.get(leaf);
        let entries = Entries {
            bytes: column.map(|column| Bytes::copy_from_slice(&column.entries)).unwrap_or_default(),
            shared: Vec::new().into_iter(),
            trailing_rows: Some(self.rows - column.map_or(0, |column| column.rows)),
        };
        entries.flat_map(|entry| match entry {
            Entry::NullRows(rows) => std::iter::repeat_n(None, rows as usize),
            Entry::One(_, Some(Stored::Integer(value))) => std::iter::repeat_n(i64::try_from(value).ok(), 1),
            Entry::One(..) => std::iter::repeat_n(None, 1),
        })
    }

    /// Returns `count` buffers. `targets` has the index of each row's buffer. The rows keep their order.
    pub(in crate::rows) fn split(mut self, count: usize, targets: impl Iterator<Item = usize>) -> Vec<Self> {
        if count == 1 {
            return vec![self];
        }
        let mut sizes = vec![0_u32; count];
        // The buffer of each row, and the row's number in that buffer.
        let mut destinations = Vec::new();
        for target in targets {
            if let Some(size) = sizes.get_mut(target) {
                destinations.push((target, *size));
                *size += 1;
            }
        }
        let mut parts: Vec<Self> = std::iter::repeat_with(Self::default).take(count).collect();
        for leaf in 0..self.columns.len() {
            distribute(self.take_column(leaf), leaf, &destinations, &mut parts);
        }
        for (part, size) in parts.iter_mut().zip(sizes) {
            part.rows = size;
        }
        parts
    }
}

fn distribute(entries: Entries, leaf: usize, destinations: &[(usize, u32)], parts: &mut [RowBuffer]) {
    let mut started_rows = 0;
    for entry in entries {
        match entry {
            Entry::NullRows(rows) => started_rows += rows as usize,
            Entry::One(levels, stored) => {
                started_rows += usize::from(levels.repetition == 0);
                if let Some(&(target, row)) = destinations.get(started_rows - 1)
                    && let Some(part) = parts.get_mut(target)
                {
                    part.rows = row;
                    part.push(leaf, levels, stored.as_ref().map(as_value));
                    part.end_row();
                }
            }
        }
    }
}

fn as_value(stored: &Stored) -> Value<'_> {
    match stored {
        Stored::Integer(integer) => Value::Integer(*integer),
        Stored::Float(float) => Value::Float(*float),
        Stored::Bytes(bytes) if bytes.len() >= SHARED_BYTES_MIN => Value::Shared(bytes),
        Stored::Bytes(bytes) => Value::Bytes(Cow::Borrowed(bytes)),
    }
}

//! The rows that are not encoded yet, as one byte stream of entries for each Parquet column.
//!
//! An entry is a tag, Parquet's two levels and a value. A row that skips a column costs that column nothing: the column's
//! next entry is preceded by the count of the skipped rows. So a table's width does not slow down its narrow records.

mod split;

use bytes::{Buf, Bytes};
use std::{borrow::Cow, vec};

const NULL_ROWS: u8 = 0;
const NULL: u8 = 1;
const LONG: u8 = 2;
const WIDE: u8 = 3;
const FLOAT: u8 = 4;
const BYTES: u8 = 5;
const SHARED: u8 = 6;

/// Locates a value in a nested column.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Levels {
    /// The number of optional and repeated fields on the column's path that are present.
    pub(super) definition: u8,
    /// The list that has started a new item, counted from the outside. 0 starts a row.
    pub(super) repetition: u8,
}

/// A value to append.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Value<'a> {
    /// A Boolean, an integer, a date, a time or an unscaled decimal, within the range of its column.
    Integer(i128),
    Float(f64),
    Bytes(Cow<'a, [u8]>),
    /// Bytes that the buffer references instead of copying them. [`RowBuffer::discard_row`] cannot remove them.
    Shared(&'a Bytes),
}

/// A value that was appended.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Stored {
    Integer(i128),
    Float(f64),
    Bytes(Bytes),
}

#[derive(Debug, PartialEq)]
pub(super) enum Entry {
    /// This many rows in which the top-level column is null.
    NullRows(u32),
    One(Levels, Option<Stored>),
}

#[derive(Default)]
struct ColumnBuffer {
    entries: Vec<u8>,
    shared: Vec<Bytes>,
    /// The number of rows that the entries cover.
    rows: u32,
}

/// The state of a column before the current row.
struct Mark {
    leaf: usize,
    length: usize,
    rows: u32,
}

/// The rows of one row group. A column is identified by its `leaf`, which is its position among the Parquet columns.
#[derive(Default)]
pub(super) struct RowBuffer {
    columns: Vec<ColumnBuffer>,
    /// The number of complete rows.
    rows: u32,
    memory_bytes: usize,
    /// One for each column that has an entry of the current row.
    marks: Vec<Mark>,
}

impl RowBuffer {
    pub(super) fn rows(&self) -> u32 {
        self.rows
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.memory_bytes
    }

    /// Returns whether the current row has an entry in the column.
    pub(super) fn has_entry(&self, leaf: usize) -> bool {
        self.columns.get(leaf).is_some_and(|column| column.rows > self.rows)
    }

    /// Returns whether the current row has no entry yet.
    pub(super) fn is_row_empty(&self) -> bool {
        self.marks.is_empty()
    }

    /// Appends an entry to the current row.
    pub(super) fn push(&mut self, leaf: usize, levels: Levels, value: Option<Value<'_>>) {
        if leaf >= self.columns.len() {
            self.columns.resize_with(leaf + 1, ColumnBuffer::default);
        }
        let Some(column) = self.columns.get_mut(leaf) else { return };
        let capacity = column.entries.capacity();
        if column.rows <= self.rows {
            let length = column.entries.len();
            self.marks.push(Mark { leaf, length, rows: column.rows });
            if column.rows < self.rows {
                column.put(NULL_ROWS, Levels::default(), &(self.rows - column.rows).to_le_bytes());
            }
            column.rows = self.rows + 1;
        }
        if let Some(Value::Shared(bytes)) = &value {
            self.memory_bytes += bytes.len();
        }
        column.push(levels, value);
        self.memory_bytes += column.entries.capacity() - capacity;
    }

    /// Removes the entries of the current row.
    pub(super) fn discard_row(&mut self) {
        for mark in self.marks.drain(..) {
            if let Some(column) = self.columns.get_mut(mark.leaf) {
                column.entries.truncate(mark.length);
                column.rows = mark.rows;
            }
        }
    }

    pub(super) fn end_row(&mut self) {
        self.marks.clear();
        self.rows += 1;
    }

    /// Removes a column, and returns its entries for all rows.
    pub(super) fn take_column(&mut self, leaf: usize) -> Entries {
        let column = self.columns.get_mut(leaf).map(std::mem::take).unwrap_or_default();
        Entries {
            bytes: column.entries.into(),
            shared: column.shared.into_iter(),
            trailing_rows: Some(self.rows - column.rows),
        }
    }
}

impl ColumnBuffer {
    #[expect(clippy::cast_possible_truncation, reason = "a record is smaller than 2 GiB")]
    fn push(&mut self, levels: Levels, value: Option<Value<'_>>) {
        match value {
            None => self.put(NULL, levels, &[]),
            Some(Value::Integer(integer)) => match i64::try_from(integer) {
                Ok(long) => self.put(LONG, levels, &long.to_le_bytes()),
                Err(_) => self.put(WIDE, levels, &integer.to_le_bytes()),
            },
            Some(Value::Float(float)) => self.put(FLOAT, levels, &float.to_le_bytes()),
            Some(Value::Bytes(bytes)) => {
                self.put(BYTES, levels, &(bytes.len() as u32).to_le_bytes());
                self.entries.extend_from_slice(&bytes);
            }
            Some(Value::Shared(bytes)) => {
                self.put(SHARED, levels, &[]);
                self.shared.push(bytes.clone());
            }
        }
    }

    #[inline]
    fn put(&mut self, tag: u8, levels: Levels, payload: &[u8]) {
        self.entries.extend_from_slice(&[tag, levels.definition, levels.repetition]);
        self.entries.extend_from_slice(payload);
    }
}

/// The entries of one column.
pub(super) struct Entries {
    bytes: Bytes,
    shared: vec::IntoIter<Bytes>,
    /// The rows after the last entry.
    trailing_rows: Option<u32>,
}

impl Iterator for Entries {
    type Item = Entry;

    fn next(&mut self) -> Option<Entry> {
        let Some(&[tag, definition, repetition]) = self.bytes.first_chunk::<3>() else {
            return self.trailing_rows.take().map(Entry::NullRows);
        };
        self.bytes.advance(3);
        let value = match tag {
            NULL_ROWS => return Some(Entry::NullRows(self.bytes.get_u32_le())),
            LONG => Some(Stored::Integer(self.bytes.get_i64_le().into())),
            WIDE => Some(Stored::Integer(self.bytes.get_i128_le())),
            FLOAT => Some(Stored::Float(self.bytes.get_f64_le())),
            BYTES => {
                let length = self.bytes.get_u32_le() as usize;
                Some(Stored::Bytes(self.bytes.split_to(length)))
            }
            SHARED => self.shared.next().map(Stored::Bytes),
            _ => None,
        };
        Some(Entry::One(Levels { definition, repetition }, value))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn discarded_row_leaves_no_entry_and_skipped_rows_are_counted() {
        let levels = Levels { definition: 1, repetition: 0 };
        let mut buffer = RowBuffer::default();
        buffer.end_row();
        buffer.push(1, levels, Some(Value::Integer(i128::MAX)));
        assert!(buffer.has_entry(1));
        buffer.discard_row();
        assert!(!buffer.has_entry(1));
        buffer.end_row();
        buffer.push(1, levels, Some(Value::Integer(-7)));
        buffer.end_row();
        buffer.end_row();
        let expected =
            [Entry::NullRows(2), Entry::One(levels, Some(Stored::Integer(-7))), Entry::NullRows(1)];
        assert_eq!(buffer.take_column(1).collect::<Vec<_>>(), expected);
        assert_eq!(buffer.take_column(9).collect::<Vec<_>>(), [Entry::NullRows(4)]);
    }
}

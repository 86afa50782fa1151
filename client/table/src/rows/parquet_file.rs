//! A Parquet file in memory, which grows by one compressed row group at a time.

use super::{
    buffer::{Entries, Entry, RowBuffer, Stored},
    error::WriteError,
    fixed,
    metrics::Metrics,
    parquet_schema::{decimal_bytes, parquet_schema},
};
use crate::{
    data_file::DataFile,
    schema::{Field, Primitive, Type},
};
use parquet::{
    basic::{Compression, Type as Physical, ZstdLevel},
    column::writer::{ColumnWriter, ColumnWriterImpl},
    data_type::{ByteArray, DataType, FixedLenByteArray},
    file::{
        properties::{EnabledStatistics, WriterProperties},
        writer::SerializedFileWriter,
    },
    schema::types::{ColumnPath, SchemaDescriptor},
};
use std::sync::Arc;

/// More would enlarge each manifest entry. Iceberg's Java library has the same default.
const COLUMNS_WITH_METRICS_MAX: usize = 100;
/// The encoder receives a column in batches of whole rows, with about this many entries.
const BATCH_ENTRIES: usize = 4096;
/// An estimate of what the encoder keeps for each column of each row group, until it writes the footer. Excludes the path.
const CHUNK_METADATA_BYTES: usize = 1024;

pub(super) struct ParquetFile {
    writer: SerializedFileWriter<Vec<u8>>,
    fields: Vec<Field>,
    leaves: Vec<Leaf>,
    rows: u64,
    split_offsets: Vec<u64>,
    /// The most that one row group adds to the footer.
    group_metadata_bytes: usize,
}

/// A Parquet column.
struct Leaf {
    ty: Primitive,
    metrics: Option<Metrics>,
}

impl ParquetFile {
    pub(super) fn new(fields: &[Field]) -> Result<Self, WriteError> {
        let schema = parquet_schema(fields)?;
        let descriptor = SchemaDescriptor::new(Arc::clone(&schema));
        let mut properties = WriterProperties::builder()
            .set_compression(Compression::ZSTD(ZstdLevel::default()))
            .set_statistics_enabled(EnabledStatistics::Chunk)
            .set_offset_index_disabled(true)
            .set_column_dictionary_enabled(ColumnPath::from(fixed::OFFSET), false);
        let mut group_metadata_bytes = 0;
        for column in descriptor.columns() {
            let path = column.path();
            group_metadata_bytes += CHUNK_METADATA_BYTES + path.string().len();
            if !has_safe_statistics(column.physical_type()) {
                properties = properties.set_column_statistics_enabled(path.clone(), EnabledStatistics::None);
            }
        }
        let writer = SerializedFileWriter::new(Vec::new(), schema, Arc::new(properties.build()))?;
        let mut leaves = Vec::new();
        collect_leaves(fields, false, &mut leaves);
        for leaf in leaves.iter_mut().filter(|leaf| leaf.metrics.is_some()).skip(COLUMNS_WITH_METRICS_MAX) {
            leaf.metrics = None;
        }
        Ok(Self {
            writer,
            fields: fields.to_vec(),
            leaves,
            rows: 0,
            split_offsets: Vec::new(),
            group_metadata_bytes,
        })
    }

    pub(super) fn fields(&self) -> &[Field] {
        &self.fields
    }

    /// Includes the footer, because readers limit its size.
    pub(super) fn size_bytes(&self) -> usize {
        self.writer.bytes_written() + self.split_offsets.len() * self.group_metadata_bytes
    }

    /// Counts the written bytes twice, because growing their buffer copies them.
    pub(super) fn memory_bytes(&self) -> usize {
        self.size_bytes() + self.writer.bytes_written()
    }

    /// Appends the rows as a row group, and frees each column's buffer once it is encoded.
    pub(super) fn write(&mut self, mut buffer: RowBuffer) -> Result<(), WriteError> {
        self.rows += u64::from(buffer.rows());
        self.split_offsets.push(self.writer.bytes_written() as u64);
        let mut group = self.writer.next_row_group()?;
        for (position, leaf) in self.leaves.iter_mut().enumerate() {
            let mut column = group.next_column()?.ok_or_else(|| leaf.mismatch())?;
            leaf.write(column.untyped(), buffer.take_column(position))?;
            column.close()?;
        }
        let written = group.close()?;
        for (leaf, chunk) in self.leaves.iter_mut().zip(written.columns()) {
            if let Some(metrics) = &mut leaf.metrics {
                metrics.add_size(chunk.compressed_size().unsigned_abs());
            }
        }
        Ok(())
    }

    pub(super) fn close(self) -> Result<DataFile, WriteError> {
        let mut bytes = self.writer.into_inner()?;
        bytes.shrink_to_fit();
        let columns = self.leaves.into_iter().filter_map(|leaf| leaf.metrics).map(Metrics::finish).collect();
        Ok(DataFile { bytes: bytes.into(), rows: self.rows, split_offsets: self.split_offsets, columns })
    }
}

/// Returns whether the footer may have the least and greatest values of a column.
///
/// Those of floats ignore NaN, and have an order that older readers do not know. The encoder cannot shorten a greatest
/// value that starts with the highest bytes or characters, so one record could make the footer too large to read.
fn has_safe_statistics(ty: Physical) -> bool {
    !matches!(ty, Physical::FLOAT | Physical::DOUBLE | Physical::BYTE_ARRAY)
}

fn collect_leaves(fields: &[Field], is_repeated: bool, leaves: &mut Vec<Leaf>) {
    for field in fields {
        match &field.ty {
            Type::Primitive(ty) => {
                leaves.push(Leaf { ty: *ty, metrics: (!is_repeated).then(|| Metrics::new(field.id, *ty)) });
            }
            Type::Struct(members) => collect_leaves(members, is_repeated, leaves),
            Type::List(_) | Type::Map(_) => collect_leaves(field.ty.children(), true, leaves),
        }
    }
}

impl Leaf {
    #[expect(
        clippy::cast_possible_truncation,
        reason = "a float column holds only values that came from an f32"
    )]
    fn write(&mut self, writer: &mut ColumnWriter<'_>, entries: Entries) -> Result<(), WriteError> {
        match writer {
            ColumnWriter::BoolColumnWriter(writer) => {
                self.encode(writer, entries, |value| integer(value).map(|integer| integer > 0))
            }
            ColumnWriter::Int32ColumnWriter(writer) => {
                self.encode(writer, entries, |value| i32::try_from(integer(value)?).ok())
            }
            ColumnWriter::Int64ColumnWriter(writer) => {
                self.encode(writer, entries, |value| i64::try_from(integer(value)?).ok())
            }
            ColumnWriter::FloatColumnWriter(writer) => {
                self.encode(writer, entries, |value| float(value).map(|float| float as f32))
            }
            ColumnWriter::DoubleColumnWriter(writer) => self.encode(writer, entries, float),
            ColumnWriter::ByteArrayColumnWriter(writer) => {
                self.encode(writer, entries, |value| match value {
                    Stored::Bytes(bytes) => Some(ByteArray::from(bytes)),
                    _ => None,
                })
            }
            ColumnWriter::FixedLenByteArrayColumnWriter(writer) => {
                let size = if let Primitive::Decimal { precision, .. } = self.ty {
                    decimal_bytes(precision)
                } else {
                    16
                };
                self.encode(writer, entries, |value| {
                    let bytes = integer(value)?.to_be_bytes();
                    Some(FixedLenByteArray::from(bytes.get(16 - usize::from(size)..)?.to_vec()))
                })
            }
            ColumnWriter::Int96ColumnWriter(_) => Err(self.mismatch()),
        }
    }

    fn encode<T: DataType>(
        &mut self,
        writer: &mut ColumnWriterImpl<'_, T>,
        entries: Entries,
        physical: impl Fn(Stored) -> Option<T::T>,
    ) -> Result<(), WriteError> {
        let mut values: Vec<T::T> = Vec::new();
        let mut definitions: Vec<i16> = Vec::new();
        let mut repetitions: Vec<i16> = Vec::new();
        for entry in entries {
            let continues_row = matches!(&entry, Entry::One(levels, _) if levels.repetition > 0);
            if definitions.len() >= BATCH_ENTRIES && !continues_row {
                writer.write_batch(
                    values.as_slice(),
                    Some(definitions.as_slice()),
                    Some(repetitions.as_slice()),
                )?;
                values.clear();
                definitions.clear();
                repetitions.clear();
            }
            match entry {
                Entry::NullRows(rows) => {
                    let length = definitions.len() + rows as usize;
                    definitions.resize(length, 0);
                    repetitions.resize(length, 0);
                    self.count_nulls(rows);
                }
                Entry::One(levels, value) => {
                    definitions.push(levels.definition.into());
                    repetitions.push(levels.repetition.into());
                    match value {
                        Some(value) => {
                            values.push(physical(self.measure(value)).ok_or_else(|| self.mismatch())?)
                        }
                        None => self.count_nulls(1),
                    }
                }
            }
        }
        writer.write_batch(values.as_slice(), Some(definitions.as_slice()), Some(repetitions.as_slice()))?;
        Ok(())
    }

    fn count_nulls(&mut self, count: u32) {
        if let Some(metrics) = &mut self.metrics {
            metrics.add_nulls(count.into());
        }
    }

    /// Adds a value to the metrics, and returns it in the column's final type.
    fn measure(&mut self, value: Stored) -> Stored {
        let value = match value {
            // The column was tentative, and a double holds this integer exactly.
            Stored::Integer(integer) if self.ty == Primitive::Double => Stored::Float(integer as f64),
            other => other,
        };
        if let Some(metrics) = &mut self.metrics {
            metrics.add_value(&value);
        }
        value
    }

    fn mismatch(&self) -> WriteError {
        WriteError::Encode(format!("a column of the type {} does not match its values", self.ty))
    }
}

fn integer(value: Stored) -> Option<i128> {
    if let Stored::Integer(integer) = value { Some(integer) } else { None }
}

fn float(value: Stored) -> Option<f64> {
    if let Stored::Float(float) = value { Some(float) } else { None }
}

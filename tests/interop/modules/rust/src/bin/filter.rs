//! Keeps tombstones, and the records whose value contains `"region":"eu"`. The manual shows this program, and the benchmark measures it.

use redpanda_transform_sdk::{RecordWriter, WriteError, WriteEvent, on_record_written};

fn main() {
    on_record_written(keep_european);
}

fn keep_european(event: WriteEvent, writer: &mut RecordWriter) -> Result<(), WriteError> {
    let wanted = br#""region":"eu""#;
    let is_european = |value: &[u8]| value.windows(wanted.len()).any(|window| window == wanted);
    // A tombstone has no value, and must pass.
    if event.record.value().map_or(true, is_european) {
        writer.write(event.record)?;
    }
    Ok(())
}

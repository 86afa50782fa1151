//! The imports from `redpanda_transform`, which read and write records. Each record is a batch of its own, so a failure
//! belongs to exactly one. A call that breaks the ABI traps: a guest could ignore an error code and lose a record.

use super::{
    encoding::{self, Malformed, Payload, Reader},
    guest::{self, Guest},
};
use crate::Spec;
use wasmi::{Caller, Error, Linker, errors::LinkerError};

pub(super) const MODULE: &str = "redpanda_transform";
/// The only key in the options of `write_record_with_options`.
const TOPIC_OPTION: u8 = 1;

pub(super) fn define(linker: &mut Linker<Guest>, spec: &Spec) -> Result<(), LinkerError> {
    let fuel = spec.limits.fuel;
    let outputs = spec.outputs.clone();
    // Version 2 only adds `write_record_with_options`.
    linker.func_wrap(MODULE, "check_abi_version_1", || {})?;
    linker.func_wrap(MODULE, "check_abi_version_2", || {})?;
    linker.func_wrap(
        MODULE,
        "read_batch_header",
        move |caller: Caller<'_, Guest>, a, b, c, d, e, f, g, h, i, j| {
            read_batch_header(caller, [a, b, c, d, e, f, g, h, i, j], fuel)
        },
    )?;
    linker.func_wrap(MODULE, "read_next_record", read_next_record)?;
    linker.func_wrap(MODULE, "write_record", |caller: Caller<'_, Guest>, payload, length| {
        write_record(caller, payload, length, 0)
    })?;
    linker.func_wrap(
        MODULE,
        "write_record_with_options",
        move |mut caller: Caller<'_, Guest>, payload, length, options: u32, options_length: u32| {
            let (memory, _) = guest::split(&mut caller)?;
            let topic = output_index(memory.get(options, options_length as usize)?, &outputs)?;
            write_record(caller, payload, length, topic)
        },
    )?;
    Ok(())
}

/// Completes the current record and waits for the next. Returns the size of its payload.
fn read_batch_header(mut caller: Caller<'_, Guest>, pointers: [u32; 10], fuel: u64) -> Result<i32, Error> {
    caller.set_fuel(fuel)?;
    let (mut memory, guest) = guest::split(&mut caller)?;
    guest.end_record();
    let input = guest.host.next();
    guest.payload.clear();
    encoding::put_payload(&mut guest.payload, &input);
    guest.unread = Some((input.offset, input.timestamp_ms));

    let [
        offset,
        count,
        leader_epoch,
        attributes,
        last_delta,
        first_time,
        last_time,
        producer,
        epoch,
        sequence,
    ] = pointers;
    memory.put(offset, &input.offset.to_le_bytes())?;
    memory.put(count, &1_i32.to_le_bytes())?;
    memory.put(leader_epoch, &(-1_i32).to_le_bytes())?;
    memory.put(attributes, &0_i16.to_le_bytes())?;
    memory.put(last_delta, &0_i32.to_le_bytes())?;
    memory.put(first_time, &input.timestamp_ms.to_le_bytes())?;
    memory.put(last_time, &input.timestamp_ms.to_le_bytes())?;
    memory.put(producer, &(-1_i64).to_le_bytes())?;
    memory.put(epoch, &(-1_i16).to_le_bytes())?;
    memory.put(sequence, &(-1_i32).to_le_bytes())?;
    guest::length(guest.payload.len())
}

fn read_next_record(
    mut caller: Caller<'_, Guest>,
    attributes_out: u32,
    timestamp_out: u32,
    offset_out: u32,
    buffer: u32,
    capacity: u32,
) -> Result<i32, Error> {
    let (mut memory, guest) = guest::split(&mut caller)?;
    let Some((offset, timestamp)) = guest.unread.take() else {
        return Err(Error::new("the module read past the end of its batch: call `read_batch_header` first"));
    };
    memory.put(attributes_out, &[0])?;
    memory.put(timestamp_out, &timestamp.to_le_bytes())?;
    memory.put(offset_out, &offset.to_le_bytes())?;
    memory.fill(buffer, capacity, &guest.payload)
}

fn write_record(
    mut caller: Caller<'_, Guest>,
    pointer: u32,
    length: u32,
    topic: usize,
) -> Result<i32, Error> {
    let (memory, guest) = guest::split(&mut caller)?;
    let payload = Payload::parse(memory.get(pointer, length as usize)?)
        .map_err(|problem| Error::new(format!("the module wrote a malformed record: {problem}")))?;
    guest.host.write(topic, payload.key, payload.value, payload.headers()).map_err(Error::new)?;
    Ok(length.cast_signed())
}

fn output_index(options: &[u8], outputs: &[String]) -> Result<usize, Error> {
    let topic = parse_options(options)
        .map_err(|problem| Error::new(format!("the module passed malformed write options: {problem}")))?;
    let Some(topic) = topic else { return Ok(0) };
    outputs.iter().position(|output| output == topic).ok_or_else(|| {
        Error::new(format!(
            "the module wrote to {topic:.249}, which is not one of the function's output topics"
        ))
    })
}

fn parse_options(options: &[u8]) -> Result<Option<&str>, Malformed> {
    match options {
        [] => Ok(None),
        [TOPIC_OPTION, rest @ ..] => {
            let mut reader = Reader(rest);
            let topic = reader.text()?;
            reader.finish()?;
            Ok(Some(topic))
        }
        _ => Err("the option's key is unknown"),
    }
}

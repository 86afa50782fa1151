//! The part of WASI preview 1 that language runtimes need: arguments, environment, clocks, random numbers, logging and
//! sleeping. Every call on a file or a socket fails with `EBADF`.

use super::guest::{self, Guest};
use crate::Spec;
use rustix::time::{ClockId, clock_gettime};
use std::{sync::Arc, time::Duration};
use wasmi::{Caller, Error, ExternType, Linker, Module, Val, ValType, errors::LinkerError};

const MODULE: &str = "wasi_snapshot_preview1";

const SUCCESS: i32 = 0;
const EBADF: i32 = 8;
const EINVAL: i32 = 28;

const STDOUT: u32 = 1;
const STDERR: u32 = 2;
/// The most buffers in one `fd_write`, and subscriptions in one `poll_oneoff`.
const ITEMS_MAX: u32 = 1024;

type Errno = Result<i32, Error>;

pub(super) fn define(linker: &mut Linker<Guest>, module: &Module, spec: &Spec) -> Result<(), LinkerError> {
    // The definitions below replace some of these.
    linker.allow_shadowing(true);
    define_file_calls(linker, module)?;
    define_strings(linker, "args", [spec.name.clone()])?;
    define_strings(linker, "environ", environment(spec))?;
    linker.func_wrap(MODULE, "clock_res_get", clock_res_get)?;
    linker.func_wrap(MODULE, "clock_time_get", clock_time_get)?;
    linker.func_wrap(MODULE, "fd_fdstat_get", fd_fdstat_get)?;
    linker.func_wrap(MODULE, "fd_write", fd_write)?;
    linker.func_wrap(MODULE, "poll_oneoff", poll_oneoff)?;
    linker.func_wrap(MODULE, "proc_exit", |status: i32| Err::<(), _>(Error::i32_exit(status)))?;
    linker.func_wrap(MODULE, "random_get", random_get)?;
    linker.func_wrap(MODULE, "sched_yield", || SUCCESS)?;
    Ok(())
}

fn define_file_calls(linker: &mut Linker<Guest>, module: &Module) -> Result<(), LinkerError> {
    for import in module.imports().filter(|import| import.module() == MODULE) {
        if let (ExternType::Func(signature), Some(("fd" | "path" | "sock", _))) =
            (import.ty(), import.name().split_once('_'))
            && signature.results() == [ValType::I32]
        {
            linker.func_new(MODULE, import.name(), signature.clone(), |_, _, results| {
                results.fill(Val::I32(EBADF));
                Ok(())
            })?;
        }
    }
    Ok(())
}

fn environment(spec: &Spec) -> impl Iterator<Item = String> {
    let mut variables = spec.env.clone();
    variables.insert("REDPANDA_INPUT_TOPIC".to_owned(), spec.input.clone());
    for (index, topic) in spec.outputs.iter().enumerate() {
        variables.insert(format!("REDPANDA_OUTPUT_TOPIC_{index}"), topic.clone());
    }
    variables.into_iter().map(|(name, value)| format!("{name}={value}"))
}

/// Defines `LIST_sizes_get` and `LIST_get`, which return a list of C strings.
fn define_strings(
    linker: &mut Linker<Guest>,
    list: &str,
    strings: impl IntoIterator<Item = String>,
) -> Result<(), LinkerError> {
    let strings: Arc<[String]> = strings.into_iter().map(|string| string + "\0").collect();
    let count = strings.len();
    let bytes = strings.iter().map(String::len).sum();
    let sizes = move |mut caller: Caller<'_, Guest>, count_out: u32, bytes_out: u32| -> Errno {
        let (mut memory, _) = guest::split(&mut caller)?;
        memory.put(count_out, &guest::length(count)?.to_le_bytes())?;
        memory.put(bytes_out, &guest::length(bytes)?.to_le_bytes())?;
        Ok(SUCCESS)
    };
    let get = move |mut caller: Caller<'_, Guest>, pointers_out: u32, mut buffer: u32| -> Errno {
        let (mut memory, _) = guest::split(&mut caller)?;
        let mut pointers = Vec::new();
        for string in strings.iter() {
            memory.put(buffer, string.as_bytes())?;
            pointers.extend(buffer.to_le_bytes());
            buffer = buffer.saturating_add_signed(guest::length(string.len())?);
        }
        memory.put(pointers_out, &pointers)?;
        Ok(SUCCESS)
    };
    linker.func_wrap(MODULE, &format!("{list}_sizes_get"), sizes)?;
    linker.func_wrap(MODULE, &format!("{list}_get"), get)?;
    Ok(())
}

/// Returns a clock's nanoseconds, or `None` for a clock that the guest does not have.
fn now(clock: u32) -> Option<u64> {
    let time = clock_gettime(match clock {
        0 => ClockId::Realtime,
        1 => ClockId::Monotonic,
        _ => return None,
    });
    u64::try_from(Duration::try_from(time).ok()?.as_nanos()).ok()
}

fn put_time(mut caller: Caller<'_, Guest>, pointer: u32, nanoseconds: Option<u64>) -> Errno {
    let Some(nanoseconds) = nanoseconds else { return Ok(EINVAL) };
    guest::split(&mut caller)?.0.put(pointer, &nanoseconds.to_le_bytes())?;
    Ok(SUCCESS)
}

fn clock_res_get(caller: Caller<'_, Guest>, clock: u32, resolution_out: u32) -> Errno {
    put_time(caller, resolution_out, now(clock).map(|_| 1_000))
}

fn clock_time_get(caller: Caller<'_, Guest>, clock: u32, _precision: u64, time_out: u32) -> Errno {
    put_time(caller, time_out, now(clock))
}

fn random_get(mut caller: Caller<'_, Guest>, buffer: u32, length: u32) -> Errno {
    let (mut memory, _) = guest::split(&mut caller)?;
    aws_lc_rs::rand::fill(memory.get_mut(buffer, length as usize)?)
        .map_err(|error| Error::new(format!("cannot generate random numbers: {error}")))?;
    Ok(SUCCESS)
}

/// Describes the log streams as terminals, so that a C library writes each line at once.
fn fd_fdstat_get(mut caller: Caller<'_, Guest>, descriptor: u32, status_out: u32) -> Errno {
    const CHARACTER_DEVICE: u64 = 2;
    const RIGHT_TO_WRITE: u64 = 1 << 6;
    if !matches!(descriptor, STDOUT | STDERR) {
        return Ok(EBADF);
    }
    let status = [CHARACTER_DEVICE, RIGHT_TO_WRITE, 0].map(u64::to_le_bytes);
    guest::split(&mut caller)?.0.put(status_out, status.as_flattened())?;
    Ok(SUCCESS)
}

fn fd_write(
    mut caller: Caller<'_, Guest>,
    descriptor: u32,
    buffers: u32,
    count: u32,
    written_out: u32,
) -> Errno {
    if !matches!(descriptor, STDOUT | STDERR) {
        return Ok(EBADF);
    }
    let (mut memory, guest) = guest::split(&mut caller)?;
    let mut written = 0_u32;
    // WASI allows a short write.
    for buffer in memory.array::<8>(buffers, count.min(ITEMS_MAX))? {
        let pointer = u32::from_le_bytes(field(buffer, 0));
        let length = u32::from_le_bytes(field(buffer, 4));
        let bytes = memory.get(pointer, length as usize)?;
        let Some(total) = written.checked_add(length) else { break };
        written = total;
        match descriptor {
            STDOUT => guest.logs.write_stdout(bytes, &mut guest.host),
            _ => guest.logs.write_stderr(bytes, &mut guest.host),
        }
    }
    memory.put(written_out, &written.to_le_bytes())?;
    Ok(SUCCESS)
}

/// Returns the bytes of a structure's field.
fn field<const BYTES: usize>(structure: &[u8], offset: usize) -> [u8; BYTES] {
    structure.get(offset..).and_then(<[u8]>::first_chunk).copied().unwrap_or([0; BYTES])
}

/// The event that a subscription of `poll_oneoff` produces.
struct Event {
    delay_nanoseconds: u64,
    encoded: [[u8; 8]; 4],
}

impl Event {
    fn of(subscription: &[u8; 48]) -> Self {
        const CLOCK: u8 = 0;
        const ABSOLUTE_TIME: u8 = 1;
        let [kind] = field(subscription, 8);
        let [flags] = field(subscription, 40);
        let source = u32::from_le_bytes(field(subscription, 16));
        let timeout = u64::from_le_bytes(field(subscription, 24));
        let (delay_nanoseconds, errno) = match (kind, now(source)) {
            (CLOCK, Some(now)) if flags & ABSOLUTE_TIME != 0 => (timeout.saturating_sub(now), SUCCESS),
            (CLOCK, Some(_)) => (timeout, SUCCESS),
            (CLOCK, None) => (0, EINVAL),
            _ if matches!(source, STDOUT | STDERR) => (0, SUCCESS),
            _ => (0, EBADF),
        };
        let result = i64::from(errno) | i64::from(kind) << 16;
        Self { delay_nanoseconds, encoded: [field(subscription, 0), result.to_le_bytes(), [0; 8], [0; 8]] }
    }
}

fn poll_oneoff(
    mut caller: Caller<'_, Guest>,
    subscriptions: u32,
    events_out: u32,
    count: u32,
    count_out: u32,
) -> Errno {
    if count > ITEMS_MAX {
        return Ok(EINVAL);
    }
    let (mut memory, guest) = guest::split(&mut caller)?;
    let events: Vec<_> = memory.array(subscriptions, count)?.iter().map(Event::of).collect();
    let Some(delay) = events.iter().map(|event| event.delay_nanoseconds).min() else { return Ok(EINVAL) };
    guest.host.sleep(Duration::from_nanos(delay)).map_err(Error::new)?;
    let due: Vec<_> =
        events.iter().filter(|event| event.delay_nanoseconds == delay).map(|event| event.encoded).collect();
    memory.put(events_out, due.as_flattened().as_flattened())?;
    memory.put(count_out, &guest::length(due.len())?.to_le_bytes())?;
    Ok(SUCCESS)
}

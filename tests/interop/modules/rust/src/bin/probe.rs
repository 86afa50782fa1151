//! Runs the command in each record's value. `check.py` has the expected results.

use std::arch::wasm32;
use std::cell::Cell;
use std::collections::HashSet;
use std::error::Error;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use std::{env, fs, process, thread};

use redpanda_transform_sdk::{BorrowedRecord, RecordWriter, WriteEvent, WriteOptions, on_record_written};

fn main() {
    let seen = Cell::new(0);
    on_record_written(|event, writer| {
        seen.set(seen.get() + 1);
        run(event, writer, seen.get())
    });
}

fn run(event: WriteEvent, writer: &mut RecordWriter, seen: u32) -> Result<(), Box<dyn Error>> {
    let record = event.record;
    let text = String::from_utf8_lossy(record.value().unwrap_or_default());
    let (command, argument) = text.split_once(' ').unwrap_or((&text, ""));
    if command == "fail" {
        // The host must discard this output.
        writer.write(&record)?;
    }
    let result = match command {
        "seen" => seen.to_string(),
        "env" => env::var(argument)?,
        "args" => env::args().count().to_string(),
        "timestamp" => record.timestamp().duration_since(UNIX_EPOCH)?.as_millis().to_string(),
        "clock" => SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs().to_string(),
        // A hash set requests random numbers.
        "distinct" => argument.split(' ').collect::<HashSet<_>>().len().to_string(),
        "file" => fs::read(argument).is_ok().to_string(),
        "compute" => compute(argument.parse()?).to_string(),
        "sleep" => {
            let started = Instant::now();
            let duration = Duration::from_millis(argument.parse()?);
            thread::sleep(duration);
            (started.elapsed() >= duration).to_string()
        }
        "log" => {
            println!("{argument} on stdout");
            eprintln!("{argument} on stderr");
            return Ok(());
        }
        "route" => return Ok(writer.write_with_options(&record, WriteOptions::to_topic(argument))?),
        "fail" => fail(argument, writer)?,
        _ => return Ok(writer.write(&record)?),
    };
    Ok(writer.write(BorrowedRecord::new(record.key(), Some(result.as_bytes())))?)
}

fn fail(how: &str, writer: &mut RecordWriter) -> Result<String, Box<dyn Error>> {
    let mut kept = Vec::new();
    loop {
        match how {
            "error" => return Err("the order has no customer".into()),
            "panic" => panic!("the amount is negative"),
            "exit" => process::exit(3),
            "stack" => return Ok(recurse(u32::MAX).to_string()),
            "memory" => kept.push(Vec::<u8>::with_capacity(1 << 20)),
            "output" => writer.write(BorrowedRecord::new(None, Some(&[b'x'; 1 << 16])))?,
            _ => {}
        }
    }
}

/// The rotation keeps the compiler from turning the calls into a loop.
#[inline(never)]
fn recurse(depth: u32) -> u32 {
    if depth == 0 { 0 } else { recurse(depth - 1).rotate_left(1) ^ depth }
}

/// A long loop over many kinds of instruction: direct, indirect and host calls, memory accesses and growth, divisions, floats
/// and SIMD. The interpreter's own stack must not grow with any of them. Returns `rounds`.
fn compute(rounds: u32) -> u32 {
    let mut bytes = vec![1_u8; 64];
    let mut sum = 0_f64;
    let mut done = 0;
    let steps: [fn(u32) -> u32; 2] = [recurse, u32::count_ones];
    for round in 1..=rounds {
        bytes.iter_mut().for_each(|byte| *byte = byte.wrapping_add(round as u8));
        bytes.copy_within(..round as usize % 32, 32);
        let mixed = (recurse(round % 2) + steps[usize::from(bytes[round as usize % 64] % 2)](1)) % round;
        sum += (f64::from(mixed) + wasm32::memory_grow(0, 0) as f64).sqrt();
        thread::yield_now();
        done += u32::from(sum >= 0.0);
    }
    done
}

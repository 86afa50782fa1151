//! A data directory that an earlier build of this version wrote must still open, verify and read back, byte for byte.
//!
//! `fixtures/data-v1` holds its files without trailing zeros, and `lengths.txt` has their original lengths. The fixture
//! was written by the same function that this test runs against the current build. Set `WRITE_FIXTURE=DIRECTORY` to
//! save its output there.
//!
//! The modules test feature levels, with the directories of each release in `fixtures/level-N` (`docs/internals/development.md`).

mod archive;
mod brokers;
mod bucket;
mod content;
mod fixtures;
mod level_two;
mod raise_faults;
mod release;

use crate::fixture;
use anyhow::{Context as _, Result, ensure};
use cairn_tests::{
    command_line::CommandLine,
    fixture::{Fixture, stop_cleanly},
    process::BrokerCommand,
    tree,
};
use std::{
    fs::{self, File},
    path::{Path, PathBuf},
};

const LENGTHS: &str = "lengths.txt";

fn fixture_directory() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures/data-v1")
}

fn broker(fixture: &Fixture) -> BrokerCommand {
    fixture.small_broker().argument("--reserve-bytes").argument("65536")
}

fn lines(from: usize, to: usize) -> Vec<u8> {
    let line = |number: usize| format!("key {}:value {number} {}\n", number % 7, "abc ".repeat(number % 50));
    (from..to).flat_map(|number| line(number).into_bytes()).collect()
}

/// A directory with rolled segments, deleted records, an altered and a deleted topic, every codec, an idempotent
/// producer's state, frames in the journal that no checkpoint covers, and no clean end.
fn write_directory(fixture: &Fixture) -> Result<()> {
    let running = broker(fixture).start()?;
    let cairn = fixture.cairn(&running);
    let run = |args: &str, input: &[u8]| cairn.run_with_input(args.split(' '), input)?.expect_code(0);
    run("topic create plain --partitions 3 --config segment.bytes=65536", b"")?;
    run("topic create codecs --config message.timestamp.type=LogAppendTime", b"")?;
    run("topic create gone", b"")?;
    run("produce plain --partition 0 --batch-bytes 8192", &lines(0, 2000))?;
    run("topic alter plain --config retention.ms=-1", b"")?;
    run("topic delete-records plain --partition 0 --before 100", b"")?;
    run("topic delete gone", b"")?;
    stop_cleanly(running)?;
    let running = broker(fixture).start()?;
    let cairn = fixture.cairn(&running);
    for codec in ["none", "gzip", "snappy", "lz4", "zstd"] {
        let args = ["produce", "codecs", "--compression", codec, "--key-delimiter", ":", "--header", "a=b"];
        cairn.run_with_input(args, &lines(0, 100))?.expect_code(0)?;
    }
    cairn.run_with_input(["produce", "plain", "--partition", "2"], &lines(5000, 5100))?.expect_code(0)?;
    running.kill()
}

/// Checks that the broker holds exactly what [`write_directory`] wrote.
fn read_back(cairn: &CommandLine) -> Result<()> {
    let read = |args: &str| -> Result<Vec<u8>> {
        Ok(cairn.run(args.split(' ').chain(["--exit-at-end"]))?.expect_code(0)?.output)
    };
    let first: usize = lines(0, 100).len();
    ensure!(read("consume plain --partition 0")? == lines(0, 2000)[first..], "plain/0");
    ensure!(read("consume plain --partition 1")?.is_empty(), "plain/1");
    ensure!(read("consume plain --partition 2")? == lines(5000, 5100), "plain/2");
    let codecs = cairn.run(["consume", "codecs", "--exit-at-end", "--format", "%k:%v\\n"])?.expect_code(0)?;
    ensure!(codecs.output == lines(0, 100).repeat(5), "codecs");
    let headers = cairn.run(["consume", "codecs", "--count", "1", "--format", "%o %h"])?.expect_code(0)?;
    ensure!(headers.output == b"0 a=b", "headers: {:?}", headers.text());
    let topics = cairn.run(["--output", "json", "topic", "list"])?.expect_code(0)?.json_lines()?;
    ensure!(topics.len() == 2, "{topics:?}");
    let plain = cairn.run(["--output", "json", "topic", "describe", "plain"])?.expect_code(0)?.json()?;
    ensure!(plain["partition_details"][0]["log_start_offset"] == 100, "{plain}");
    ensure!(plain["partition_details"][0]["high_watermark"] == 2000, "{plain}");
    Ok(())
}

fn check_directory(fixture: &Fixture) -> Result<()> {
    fixture.verify_clean()?;
    for _ in 0..2 {
        let running = broker(fixture).start()?;
        let cairn = fixture.cairn(&running);
        read_back(&cairn)?;
        cairn.run(["topic", "create", "new"])?.expect_code(0)?;
        cairn.run_with_input(["produce", "new"], b"goes on\n")?.expect_code(0)?;
        cairn.run(["topic", "delete", "new"])?.expect_code(0)?;
        stop_cleanly(running)?;
    }
    fixture.verify_clean()
}

#[test]
fn a_directory_of_this_build_reads_back() -> Result<()> {
    let fixture = fixture()?;
    write_directory(&fixture)?;
    if let Some(to) = std::env::var_os("WRITE_FIXTURE") {
        store(&fixture.data(), Path::new(&to))?;
    }
    check_directory(&fixture)
}

#[test]
fn the_kept_directory_of_format_1_reads_back() -> Result<()> {
    let fixture = fixture()?;
    restore(&fixture_directory(), &fixture.data())?;
    check_directory(&fixture)
}

#[test]
fn continuous_balancing_is_off_after_an_upgrade() -> Result<()> {
    let fixture = fixture()?;
    restore(&fixture_directory(), &fixture.data())?;
    let running = broker(&fixture).start()?;
    let status =
        fixture.cairn(&running).run(["--output", "json", "cluster", "balancer"])?.expect_code(0)?.json()?;
    ensure!(status["continuous"] == false && status["paused"].is_null(), "{status}");
    stop_cleanly(running)
}

/// Copies a directory without the zeros at the ends of its files.
fn store(directory: &Path, to: &Path) -> Result<()> {
    let mut lengths = String::new();
    for file in tree::files(directory)? {
        let from = directory.join(&file);
        let kept = to.join(&file);
        lengths.push_str(&format!("{} {}\n", from.metadata()?.len(), file.display()));
        fs::create_dir_all(kept.parent().context("below the directory")?)?;
        fs::copy(&from, &kept)?;
        File::options().write(true).open(&kept)?.set_len(tree::live_bytes(&from)?)?;
    }
    Ok(fs::write(to.join(LENGTHS), lengths)?)
}

fn restore(from: &Path, directory: &Path) -> Result<()> {
    for line in fs::read_to_string(from.join(LENGTHS))?.lines() {
        let (length, name) = line.split_once(' ').context("a length and a name")?;
        let file = directory.join(name);
        fs::create_dir_all(file.parent().context("below the directory")?)?;
        fs::copy(from.join(name), &file).with_context(|| name.to_owned())?;
        File::options().write(true).open(&file)?.set_len(length.parse()?)?;
    }
    Ok(())
}

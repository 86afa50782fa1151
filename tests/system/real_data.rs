//! Sends at least 200 MB of real text line by line through `cairn produce` while the broker is killed repeatedly. Then
//! `cairn consume` must return identical bytes from every partition.

use anyhow::{Context as _, Result, ensure};
use cairn_sim::seed;
use cairn_tests::{command_line::finish, fixture::stop_cleanly, process::BrokerCommand};
use rand::RngExt as _;
use std::{
    fs::{self, File},
    io::{BufWriter, Read as _, Write as _},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    thread::{scope, sleep},
    time::{Duration, Instant},
};

const PARTITIONS: usize = 4;
const BYTES_MIN: u64 = 200_000_000;
/// The limit on distinct text. The rest of the input repeats it with a counter as prefix.
const DISTINCT_BYTES_MAX: u64 = 60_000_000;
const KILLS_MIN: usize = 4;
const PRODUCE_TIMEOUT: Duration = Duration::from_secs(300);

/// Directories that contain text: toolchain and system documentation, and source code.
fn text_directories() -> Vec<PathBuf> {
    let sysroot = Command::new("rustc").args(["--print", "sysroot"]).output();
    let sysroot = sysroot.map(|output| PathBuf::from(String::from_utf8_lossy(&output.stdout).trim()));
    let mut text_directories: Vec<PathBuf> = sysroot.into_iter().map(|root| root.join("share")).collect();
    let home = std::env::var_os("CARGO_HOME").map(PathBuf::from);
    let home = home.or_else(|| Some(PathBuf::from(std::env::var_os("HOME")?).join(".cargo")));
    text_directories.extend(home.map(|home| home.join("registry/src")));
    text_directories.push("/usr/share/doc".into());
    text_directories.extend(Path::new(env!("CARGO_MANIFEST_DIR")).parent().map(Path::to_owned));
    text_directories
}

/// Appends the text files under a directory until the limit is reached.
fn collect(directory: &Path, into: &mut Vec<u8>) {
    let mut entries: Vec<_> = fs::read_dir(directory).into_iter().flatten().flatten().collect();
    entries.sort_by_key(std::fs::DirEntry::path);
    for entry in entries {
        if into.len() as u64 >= DISTINCT_BYTES_MAX {
            return;
        }
        let path = entry.path();
        let name = entry.file_name().to_string_lossy().into_owned();
        let Ok(kind) = entry.file_type() else { continue };
        if kind.is_dir() && name != "target" && !name.starts_with('.') {
            collect(&path, into);
        }
        let text =
            [".rs", ".txt", ".md", ".html", ".toml", "copyright"].iter().any(|end| name.ends_with(end));
        if kind.is_file() && text && entry.metadata().is_ok_and(|metadata| metadata.len() < 4_000_000) {
            let before = into.len();
            let read = File::open(&path).and_then(|mut file| file.read_to_end(into));
            let is_long = |bytes: &[u8]| bytes.len() > 200_000;
            let added = &into[before..];
            if read.is_err() || (is_long(added) && added.split(|byte| *byte == b'\n').any(is_long)) {
                into.truncate(before);
            } else if into.last().is_some_and(|byte| *byte != b'\n') {
                into.push(b'\n');
            }
        }
    }
}

/// Writes one input file per partition, each ending with a newline. Together they hold at least `BYTES_MIN` bytes.
fn write_inputs(directory: &Path, text: &[u8]) -> Result<Vec<PathBuf>> {
    let lines: Vec<&[u8]> = text.split_inclusive(|byte| *byte == b'\n').collect();
    let paths: Vec<_> = (0..PARTITIONS).map(|partition| directory.join(format!("{partition}.txt"))).collect();
    let mut files: Vec<_> =
        paths.iter().map(|path| File::create(path).map(BufWriter::new)).collect::<Result<_, _>>()?;
    let mut bytes = 0;
    for round in 0.. {
        for (number, line) in lines.iter().enumerate() {
            let file = &mut files[number * PARTITIONS / lines.len()];
            if round > 0 {
                write!(file, "{round}: ")?;
            }
            file.write_all(line)?;
        }
        files.iter_mut().try_for_each(BufWriter::flush)?;
        bytes = paths.iter().map(|path| path.metadata().map_or(0, |metadata| metadata.len())).sum();
        if bytes >= BYTES_MIN {
            break;
        }
    }
    println!("{} MB in {} lines, {} MB of them distinct", bytes >> 20, lines.len(), text.len() >> 20);
    Ok(paths)
}

/// Kills and restarts the broker until all commands have exited. Returns the number of kills.
fn kill_while_running(command: &BrokerCommand, address: &str, children: Vec<Child>) -> Result<usize> {
    let mut random = seed::random();
    scope(|threads| {
        let waiting: Vec<_> = children
            .into_iter()
            .map(|child| threads.spawn(move || finish(child, b"", PRODUCE_TIMEOUT)?.expect_code(0)))
            .collect();
        let mut kills = 0_usize;
        let mut broker = command.start_at(address)?;
        loop {
            // The intervals grow, so that the producers also make progress on a slow machine.
            let longest_ms = 350 + 20 * u64::try_from(kills)?;
            let until = Instant::now() + Duration::from_millis(random.random_range(80..longest_ms));
            while Instant::now() < until && !waiting.iter().all(|thread| thread.is_finished()) {
                sleep(Duration::from_millis(10));
            }
            if waiting.iter().all(|thread| thread.is_finished()) {
                break;
            }
            broker.kill()?;
            kills += 1;
            broker = command.start_at(address)?;
        }
        for thread in waiting {
            let finished = thread.join().ok().context("a thread panicked")??;
            ensure!(
                finished.json()?["records"].as_u64().is_some_and(|records| records > 0),
                "nothing was sent"
            );
        }
        stop_cleanly(broker)?;
        Ok(kills)
    })
}

#[test]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
fn real_text_round_trips_byte_for_byte() -> Result<()> {
    let fixture = crate::fixture()?;
    let mut text = Vec::new();
    text_directories().iter().for_each(|directory| collect(directory, &mut text));
    ensure!(text.len() > 100_000, "too little text found on this machine");
    let inputs = write_inputs(fixture.path(), &text)?;
    drop(text);
    // A kill between writing an index and the checkpoint that covers it makes recovery rebuild the index.
    let command = fixture.broker();
    let broker = command.start_restartable()?;
    let address = broker.grpc_address().to_owned();
    let cairn = fixture.cairn(&broker);
    cairn.run(["topic", "create", "text", "--partitions", "4"])?.expect_code(0)?;
    stop_cleanly(broker)?;

    let started = Instant::now();
    let mut children = Vec::new();
    let broker = command.start_at(&address)?;
    for (partition, input) in inputs.iter().enumerate() {
        let partition = partition.to_string();
        let args =
            ["--output", "json", "produce", "text", "--raw", "--partition", &partition].map(Into::into);
        let args = args.into_iter().chain([input.clone().into_os_string()]);
        children.push(cairn.command(args).stdin(Stdio::null()).spawn()?);
    }
    // A command retries only after it has connected, which its first record proves.
    for partition in 0..inputs.len() {
        let partition = partition.to_string();
        let first = ["consume", "text", "--partition", &partition, "--from", "beginning", "--count", "1"];
        cairn.run(first.into_iter().chain(["--format", "%o"]))?.expect_code(0)?;
    }
    broker.kill()?;
    let kills = 1 + kill_while_running(&command, &address, children)?;
    println!("produced in {:?} under {kills} kills", started.elapsed());
    ensure!(kills >= KILLS_MIN, "only {kills} kills: there was too little to send");

    let started = Instant::now();
    let broker = command.start_at(&address)?;
    for (partition, input) in inputs.iter().enumerate() {
        let output = fixture.path().join("back.txt");
        let partition = partition.to_string();
        let args = ["consume", "text", "--partition", &partition, "--from", "beginning", "--exit-at-end"];
        let child = cairn.command(args).stdout(File::create(&output)?).spawn()?;
        finish(child, b"", PRODUCE_TIMEOUT)?.expect_code(0)?;
        expect_same_bytes(input, &output).with_context(|| format!("partition {partition}"))?;
    }
    println!("read back in {:?}", started.elapsed());
    stop_cleanly(broker)?;
    fixture.verify_clean()
}

fn expect_same_bytes(sent: &Path, received: &Path) -> Result<()> {
    let sent = fs::read(sent)?;
    let received = fs::read(received)?;
    // An unoptimized loop over all bytes would take seconds.
    if sent == received {
        return Ok(());
    }
    let differs = sent.iter().zip(&received).position(|(a, b)| a != b);
    ensure!(differs.is_none(), "the bytes differ from byte {differs:?} on");
    ensure!(sent.len() == received.len(), "{} bytes were sent, {} came back", sent.len(), received.len());
    Ok(())
}

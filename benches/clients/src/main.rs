//! Compares `cairn-client` with rust-rdkafka: [`records`] in CPU time per record, and [`builds`] in the cost of a clean build.

mod broker;
mod builds;
mod cairn;
mod kafka;
mod records;
mod workload;

use anyhow::{Result, bail};

const USAGE: &str = "usage:
  cairn-client-bench records BROKER [ROUNDS]      CPU time per record; BROKER is the path of cairn-broker
  cairn-client-bench builds COMMIT [--release]    crates and CPU time of a clean build, at COMMIT and at HEAD";

fn main() -> Result<()> {
    let arguments: Vec<_> = std::env::args().skip(1).collect();
    match arguments.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["records", broker] => records::compare(broker, 5),
        ["records", broker, rounds] => records::compare(broker, rounds.parse()?),
        ["builds", commit] => builds::compare(commit, "dev"),
        ["builds", commit, "--release"] => builds::compare(commit, "release"),
        _ => bail!("{USAGE}"),
    }
}

//! A load generator that needs far less CPU time than a broker, and the floor: a server that only syncs and
//! acknowledges. Both use loopback only. `benches/peers/compare` runs them.

mod connection;
mod floor;
mod generator;
mod kafka;
mod nats;
mod options;

use std::path::Path;

use anyhow::{Result, bail};

use crate::options::{Options, USAGE};

fn main() -> Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match arguments.iter().map(String::as_str).collect::<Vec<_>>().as_slice() {
        ["produce", flags @ ..] => generator::run::<kafka::Produce>(&Options::parse(flags)?),
        ["fetch", flags @ ..] => generator::run::<kafka::Fetch>(&Options::parse(flags)?),
        ["publish", flags @ ..] => generator::run::<nats::Publish>(&Options::parse(flags)?),
        ["floor", file] => floor::serve(Path::new(file)),
        _ => bail!(USAGE),
    }
}

//! `cairn bench`: benchmarks a running broker as a client. The topic must already exist, because its partitions and
//! configuration are part of what is measured.

mod args;
mod consume;
mod end_to_end;
mod payload;
mod produce;
mod report;
mod schedule;

use crate::support::{failure::Failure, session::Session};
use clap::Subcommand;

/// Subcommands of `bench`.
#[derive(Debug, Subcommand)]
pub(crate) enum BenchCommand {
    /// Produce random records; latency runs from the send (with --rate, the scheduled send time) to the acknowledgement
    Produce(produce::ProduceBenchArgs),
    /// Consume records from the beginning of a topic; latency is the wait for each batch of records
    Consume(consume::ConsumeBenchArgs),
    /// Produce records and read them back; latency runs from the send (with --rate, the scheduled send time) to the
    /// arrival
    EndToEnd(end_to_end::EndToEndBenchArgs),
}

/// Runs the benchmark and prints its report.
pub(crate) async fn run(command: &BenchCommand, session: &Session) -> Result<(), Failure> {
    let measured = async {
        match command {
            BenchCommand::Produce(args) => produce::run(args, session).await,
            BenchCommand::Consume(args) => consume::run(args, session).await,
            BenchCommand::EndToEnd(args) => end_to_end::run(args, session).await,
        }
    };
    let report = session.unless_interrupted(Box::pin(measured)).await?;
    session.output.print(&report, || report.text())
}

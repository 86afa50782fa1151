//! `cairn function test`: runs a function on standard input, in the same sandbox as a worker. It writes to no topic.

mod record;

use super::code::CodeArgs;
use crate::support::{
    failure::Failure,
    lines::{InputError, LineBlocks, Lines},
    output::{self, Output},
};
use bytes::Bytes;
use cairn_client::SchemaRegistry;
use cairn_proto::record::schema_id::Part;
use cairn_sandbox::{Code, Error, Launcher, Outcome, Sandbox, Spec};
use clap::Args;
use record::InputFormat;
use serde_json::json;
use std::{
    io::{self, IsTerminal},
    thread,
};
use tokio::sync::mpsc;

/// The size of one read, and the amount of output after which the command prints.
const BLOCK_BYTES: usize = 256 << 10;
/// The maximum length of a line. It leaves room for a record of the largest size in base64.
const LINE_BYTES_MAX: usize = 64 << 20;

/// Arguments of `function test`.
#[derive(Debug, Args)]
pub(crate) struct TestArgs {
    #[command(flatten)]
    code: CodeArgs,
    /// Name of the input topic, as a module sees it
    #[arg(long, value_name = "TOPIC", default_value = "input")]
    from: String,
    /// Names of the output topics, separated by commas; they need not exist
    #[arg(long, value_name = "TOPIC", value_delimiter = ',', default_value = "output")]
    to: Vec<String>,
    /// What each line of standard input holds
    #[arg(long, value_enum, default_value = "lines")]
    input: InputFormat,
    /// Connect to the cluster's schema registry, to decode records that have a schema; implied by --schema
    #[arg(long)]
    registry: bool,
}

impl TestArgs {
    /// Returns whether the command needs a cluster.
    pub(crate) fn connects(&self) -> bool {
        self.registry || self.code.schema.is_some()
    }

    fn spec(&self) -> Result<Spec, Failure> {
        let loaded = self.code.load()?;
        let mut declared = cairn_pool::Spec::new("test", self.from.clone(), self.to.clone(), loaded.code);
        declared.env = loaded.env;
        declared.limits = loaded.limits;
        declared.validate().map_err(|invalid| Failure::usage(invalid.to_string()))?;
        Ok(Spec::of("test", &declared, loaded.module))
    }
}

pub(crate) async fn run(
    args: &TestArgs,
    registry: Option<SchemaRegistry>,
    output: Output,
) -> Result<(), Failure> {
    let spec = args.spec()?;
    let connects = registry.is_some();
    let is_jq = matches!(spec.code, Code::Jq(_));
    let mut sandbox = Sandbox::start(spec, Launcher::current(), registry).await.map_err(failure)?;
    let mut report =
        Report { output, topics: &args.to, buffer: Vec::new(), failed: 0, lacks_registry: false };
    report.logs(&mut sandbox)?;
    report.flush()?;
    if io::stdin().is_terminal() {
        output.print_note("type one record on each line; Ctrl-D ends the input");
    }
    let mut blocks = read_input();
    let mut line_number = 0;
    let mut records = 0u64;
    while let Some(block) = blocks.recv().await {
        let mut numbers = Vec::new();
        let mut invalid = None;
        let lines = Lines::new(block.map_err(|error| invalid_line(line_number + 1, error))?, LINE_BYTES_MAX);
        for line in lines {
            line_number += 1;
            match line.map_err(|error| error.to_string()).and_then(|line| args.input.parse(line, line_number))
            {
                Ok(None) => {}
                Ok(Some(input)) => {
                    let has_schema = input.value.as_ref().is_some_and(|value| value.starts_with(&[0]))
                        || input.headers.iter().any(|header| header.key == Part::Value.header());
                    report.lacks_registry |= has_schema && is_jq && !connects;
                    sandbox.submit([input]);
                    numbers.push(line_number);
                }
                Err(problem) => {
                    invalid = Some(invalid_line(line_number, problem));
                    break;
                }
            }
        }
        for number in numbers {
            let Some(outcome) = sandbox.next().await.map_err(failure)? else { break };
            report.logs(&mut sandbox)?;
            report.outcome(number, outcome)?;
            records += 1;
        }
        report.flush()?;
        invalid.map_or(Ok(()), Err)?;
    }
    report.result(records)
}

fn failure(error: Error) -> Failure {
    match error {
        Error::Invalid(message) => Failure::usage(message),
        other => Failure::failed(other.to_string()),
    }
}

fn invalid_line(number: i64, problem: impl std::fmt::Display) -> Failure {
    Failure::usage(format!("cannot read line {number}: {problem}"))
}

/// A read cannot be interrupted, so it runs on a thread that ends with the process.
fn read_input() -> mpsc::Receiver<Result<Bytes, InputError>> {
    let (sender, receiver) = mpsc::channel(1);
    thread::spawn(move || {
        let mut blocks = LineBlocks::new(io::stdin(), BLOCK_BYTES, LINE_BYTES_MAX);
        while blocks.next_block().transpose().is_some_and(|block| sender.blocking_send(block).is_ok()) {}
    });
    receiver
}

/// Prints outputs on standard output. Failures and logs go there as JSON, or to standard error as text.
struct Report<'a> {
    output: Output,
    topics: &'a [String],
    buffer: Vec<u8>,
    failed: u64,
    lacks_registry: bool,
}

impl Report<'_> {
    fn outcome(&mut self, line: i64, outcome: Outcome) -> Result<(), Failure> {
        let outputs = match outcome {
            Ok(outputs) => outputs,
            Err(reason) => {
                self.failed += 1;
                return self.note(
                    &json!({ "line": line, "error": reason }),
                    &format!("line {line} failed: {reason}"),
                );
            }
        };
        for record in outputs {
            let topic = self.topics.get(record.topic).map_or("", String::as_str);
            if self.output.is_json() {
                self.buffer.extend(output::json_line(&record::json(&record, topic, line))?);
            } else {
                record::write_text(&record, (self.topics.len() > 1).then_some(topic), &mut self.buffer);
            }
        }
        if self.buffer.len() > BLOCK_BYTES { self.flush() } else { Ok(()) }
    }

    fn logs(&mut self, sandbox: &mut Sandbox) -> Result<(), Failure> {
        sandbox.take_logs().iter().try_for_each(|line| self.note(&json!({ "log": line }), line))
    }

    fn note(&mut self, json: &serde_json::Value, text: &str) -> Result<(), Failure> {
        if self.output.is_json() {
            self.buffer.extend(output::json_line(json)?);
        }
        self.flush()?;
        self.output.print_note(text);
        Ok(())
    }

    fn flush(&mut self) -> Result<(), Failure> {
        output::print_bytes(&self.buffer)?;
        self.buffer.clear();
        Ok(())
    }

    fn result(&self, records: u64) -> Result<(), Failure> {
        let failure = Failure::failed(format!("{} of {records} records failed", self.failed));
        match self.failed {
            0 => Ok(()),
            _ if self.lacks_registry => {
                Err(failure.advise("to decode records that have a schema, add --registry"))
            }
            _ => Err(failure),
        }
    }
}

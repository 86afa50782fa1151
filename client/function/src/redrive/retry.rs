//! Runs a function's code on one dead letter, and decides what to write for it.

use crate::{
    PoolError, keyed_outputs::KeyedOutputs, letter::Letter, load_module, output_schemas::OutputSchemas,
    records::output_record,
};
use cairn_client::{
    AdminError, Client, ConsumeError, Record,
    dead_letter::{TrustedCopies, content_of, original_of},
    single_record::{ReadError, Stored, read_at},
};
use cairn_pool::Definition;
use cairn_sandbox::{Input, Launcher, Output, Sandbox};
use std::{collections::BTreeSet, sync::Arc};

/// The result of running the code on a letter.
#[derive(Debug)]
pub(super) enum Outcome {
    /// The outputs.
    Done(Vec<Produced>),
    /// Why the record has failed again.
    Failed(String),
    /// Why the letter cannot be retried: the record is unavailable, or its outputs might undo those of a later record.
    Missing(String),
}

/// A letter with its outcome.
#[derive(Debug)]
pub(super) struct Retry {
    pub(super) letter: Letter,
    pub(super) outcome: Outcome,
    /// The dead-letter topic has rejected the letter with its new reason.
    keeps_reason: bool,
    /// The key of the record that failed.
    pub(super) input_key: Option<Vec<u8>>,
    pub(super) is_tombstone: bool,
    /// How many outputs were removed, because they would undo a later record.
    pub(super) superseded: u64,
}

/// One output of a retried record.
#[derive(Debug)]
pub(super) struct Produced {
    pub(super) record: Record,
    pub(super) key: Option<Vec<u8>>,
    pub(super) is_tombstone: bool,
}

impl Retry {
    /// Returns nothing unless the code has succeeded.
    pub(super) fn outputs(&self) -> &[Produced] {
        match &self.outcome {
            Outcome::Done(outputs) => outputs,
            Outcome::Failed(_) | Outcome::Missing(_) => &[],
        }
    }

    /// Whether the input has a key, and one of its outputs is a tombstone that has this key or comes from a tombstone.
    pub(super) fn is_deletion(&self) -> bool {
        let deletes =
            |output: &Produced| output.is_tombstone && (self.is_tombstone || output.key == self.input_key);
        self.input_key.is_some() && self.outputs().iter().any(deletes)
    }

    pub(super) fn retain_outputs(&mut self, is_kept: impl FnMut(&Produced) -> bool) {
        if let Outcome::Done(outputs) = &mut self.outcome {
            let before = outputs.len();
            outputs.retain(is_kept);
            self.superseded += (before - outputs.len()) as u64;
        }
    }

    /// Discards the outputs, and keeps the letter for a later redrive.
    pub(super) fn postpone(&mut self, reason: &str) {
        self.outcome = Outcome::Missing(reason.to_owned());
    }

    /// Returns the outputs, or else the letter that a later redrive will retry.
    pub(super) fn records(&self) -> Vec<Record> {
        match &self.outcome {
            Outcome::Done(outputs) => outputs.iter().map(|output| output.record.clone()).collect(),
            Outcome::Failed(reason) if !self.keeps_reason => vec![self.letter.failed_again(reason)],
            Outcome::Failed(_) | Outcome::Missing(_) => vec![self.letter.unchanged()],
        }
    }

    /// Selects other records after a topic has rejected one of them. Returns false if there are none.
    pub(super) fn on_rejection(&mut self, reason: &str) -> bool {
        match self.outcome {
            Outcome::Done(_) => {
                self.outcome = Outcome::Failed(format!("an output topic rejected an output: {reason}"));
            }
            Outcome::Failed(_) if !self.keeps_reason => self.keeps_reason = true,
            Outcome::Failed(_) | Outcome::Missing(_) => return false,
        }
        true
    }
}

/// One version of a function in a sandbox.
#[derive(Debug)]
pub(super) struct Runner {
    client: Client,
    definition: Definition,
    outputs: Vec<Arc<str>>,
    spec: cairn_sandbox::Spec,
    sandbox: Sandbox,
    /// `None` in a dry run.
    schemas: Option<OutputSchemas>,
    trusted_copies: TrustedCopies,
}

impl Runner {
    pub(super) async fn start(
        client: &Client,
        pool: &str,
        name: &str,
        definition: Definition,
        shared_outputs: &BTreeSet<String>,
        trusted_copies: TrustedCopies,
        is_dry_run: bool,
    ) -> Result<Self, PoolError> {
        let module = Box::pin(load_module(client, pool, name, &definition)).await?;
        let mut spec = cairn_sandbox::Spec::of(name, &definition.spec, module);
        spec.keyed_outputs =
            KeyedOutputs::find(&client.admin(), &definition.spec, shared_outputs).await?.indexes;
        let schemas = (!is_dry_run).then(|| OutputSchemas::new(client.schemas(), &definition.spec));
        let sandbox = start_sandbox(client, &spec).await?;
        let outputs = definition.spec.outputs.iter().map(|topic| Arc::from(topic.as_str())).collect();
        Ok(Self { client: client.clone(), definition, outputs, spec, sandbox, schemas, trusted_copies })
    }

    /// Fails only for a cause that is not the record's fault, such as an outage.
    pub(super) async fn retry(&mut self, mut letter: Letter) -> Result<Retry, PoolError> {
        let input = match Box::pin(self.input(&mut letter)).await? {
            Ok(input) => input,
            Err(reason) => {
                let outcome = Outcome::Missing(reason);
                return Ok(Retry {
                    letter,
                    outcome,
                    keeps_reason: false,
                    input_key: None,
                    is_tombstone: false,
                    superseded: 0,
                });
            }
        };
        let timestamp_ms = input.timestamp_ms;
        let input_key = input.key.as_deref().map(<[u8]>::to_vec);
        let is_tombstone = input.value.is_none();
        self.sandbox.submit([input]);
        let next = self.sandbox.next().await;
        let outcome = match next {
            // The letter may have a foreign schema, which must not block the later ones.
            Err(cairn_sandbox::Error::Denied { message, .. }) => {
                self.sandbox = start_sandbox(&self.client, &self.spec).await?;
                Some(Err(message))
            }
            outcome => outcome?,
        };
        if let (Some(schemas), Some(Ok(outputs))) = (&mut self.schemas, &outcome) {
            let registered = schemas.register(outputs.iter(), |message| tracing::warn!("{message}")).await;
            let failed = |error| format!("cannot use the schema registry: {error}");
            registered.map_err(|error| cairn_sandbox::Error::Unavailable(failed(error)))?;
        }
        let produced = |output: &Output| {
            let record = output_record(&self.outputs, timestamp_ms, output)?;
            let key = output.key.as_deref().map(<[u8]>::to_vec);
            Some(Produced { record, key, is_tombstone: output.value.is_none() })
        };
        let outcome = match outcome {
            Some(Ok(outputs)) => Outcome::Done(outputs.iter().filter_map(produced).collect()),
            Some(Err(reason)) => Outcome::Failed(reason),
            None => Outcome::Failed("the sandbox returned no outcome".to_owned()),
        };
        Ok(Retry { letter, outcome, keeps_reason: false, input_key, is_tombstone, superseded: 0 })
    }

    /// Returns the record that failed, or why it is missing.
    async fn input(&self, letter: &mut Letter) -> Result<Result<Input, String>, PoolError> {
        let topic = self.definition.spec.input.as_str();
        let original = if let Some(copy) = letter.copy() {
            if self.trusted_copies == TrustedCopies::All {
                return Ok(Ok(copy));
            }
            let stored = Box::pin(self.read_original(letter)).await?;
            let verified =
                content_of(&letter.record).verify(topic, &original_of(&stored), self.trusted_copies);
            match (verified, stored) {
                (Err(reason), _) => return Ok(Err(reason)),
                (Ok(()), Stored::Record(original)) => original,
                (Ok(()), _) => return Ok(Ok(copy)),
            }
        } else {
            // Without the timestamp, a record of a recreated topic could pass for the original.
            let is_same_topic = letter.timestamp_ms.is_some()
                || self.client.admin().routed_topic_id(topic).await?.as_ref()
                    == Some(&self.definition.input_topic_id);
            let stored =
                if is_same_topic { Box::pin(self.read_original(letter)).await? } else { Stored::Absent };
            match stored {
                Stored::Record(original) if letter.is_about(&original) => original,
                // A missing letter is appended again, so a redrive after a repair retries it.
                _ => {
                    let reason =
                        "the dead letter has no copy of the record, and the input topic no longer has it";
                    return Ok(Err(reason.into()));
                }
            }
        };
        letter.timestamp_ms = Some(original.timestamp_ms);
        Ok(Ok(Input::from(&original)))
    }

    /// Reads what the input topic has at the offset of the record that failed.
    async fn read_original(&self, letter: &Letter) -> Result<Stored, PoolError> {
        match read_at(&self.client, &self.definition.spec.input, letter.partition, letter.offset).await {
            Ok(stored) => Ok(stored),
            Err(
                ReadError::Admin(AdminError::UnknownTopic { .. } | AdminError::UnknownPartition { .. })
                | ReadError::Consume(ConsumeError::UnknownTopic { .. } | ConsumeError::UnknownPartition { .. }),
            ) => Ok(Stored::Absent),
            Err(ReadError::Admin(error)) => Err(error.into()),
            Err(ReadError::Consume(error)) => Err(error.into()),
        }
    }
}

async fn start_sandbox(client: &Client, spec: &cairn_sandbox::Spec) -> Result<Sandbox, cairn_sandbox::Error> {
    Box::pin(Sandbox::start(spec.clone(), Launcher::current(), Some(client.schemas()))).await
}

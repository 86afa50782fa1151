//! The context of every command that talks to a broker: the client, the output and the Ctrl-C handler.

use crate::support::{
    exit::Exit, failure::Failure, global_args::GlobalArgs, interrupt::Interrupt, kafka_port, output::Output,
    tls_port, values::DurationArg,
};
use cairn_client::{Client, TopicDescription};
use cairn_values::text::operand;
use serde_json::Value;
use std::time::Duration;

/// How long to wait for the topic list that an error's suggestion needs.
const SUGGESTION_TIMEOUT: Duration = Duration::from_secs(2);

/// A connected client, with the output and Ctrl-C handler of the command.
#[derive(Debug)]
pub(crate) struct Session {
    /// The addresses and timeouts, for further connections.
    pub(crate) global: GlobalArgs,
    /// The connected client.
    pub(crate) client: Client,
    /// Prints results in the selected format.
    pub(crate) output: Output,
    /// Notifies the command of Ctrl-C.
    pub(crate) interrupt: Interrupt,
}

impl Session {
    /// Connects to the first broker that responds.
    pub(crate) async fn connect(global: &GlobalArgs, interrupt: Interrupt) -> Result<Self, Failure> {
        let client = tokio::select! {
            client = connect(global) => client?,
            () = interrupt.pressed() => return Err(Failure::interrupted()),
        };
        let output = Output::new(global.output);
        Ok(Self { global: global.clone(), client, output, interrupt })
    }

    /// Connects another client to the same brokers.
    pub(crate) async fn another_client(&self) -> Result<Client, Failure> {
        connect(&self.global).await
    }

    /// Runs `work`, or fails if Ctrl-C is pressed first.
    pub(crate) async fn unless_interrupted<T>(
        &self,
        work: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        tokio::select! {
            done = work => done,
            () = self.interrupt.pressed() => Err(Failure::interrupted()),
        }
    }

    /// Describes a topic. Fails if the topic, or the given partition of it, does not exist.
    pub(crate) async fn describe(
        &self,
        topic: &str,
        partition: Option<u32>,
    ) -> Result<TopicDescription, Failure> {
        let description = self.client.admin().describe_topic(topic).await?;
        let partitions = description.summary.partitions;
        match partition.filter(|partition| *partition >= partitions) {
            Some(partition) => {
                let topic = topic.to_owned();
                Err(cairn_client::ConsumeError::UnknownPartition { topic, partition, partitions }.into())
            }
            None => Ok(description),
        }
    }

    /// Like [`Self::describe`], before reading or writing records. Also fails if a leader's advertised address is unreachable.
    pub(crate) async fn describe_reachable(
        &self,
        topic: &str,
        partition: Option<u32>,
    ) -> Result<TopicDescription, Failure> {
        let description = self.describe(topic, partition).await?;
        Box::pin(self.client.admin().check_leader_addresses(topic, partition)).await?;
        Ok(description)
    }

    /// Adds advice to an unknown-topic failure: a similar topic name, if any, and the command that creates the topic.
    pub(crate) async fn explain(&self, failure: Failure) -> Failure {
        let topic = match (failure.exit, failure.details.get("topic"), &failure.advice) {
            (Exit::NotFound, Some(Value::String(topic)), None) => topic.clone(),
            _ => return failure,
        };
        let listed = tokio::time::timeout(SUGGESTION_TIMEOUT, self.client.admin().list_topics()).await;
        let topics = listed.ok().and_then(Result::ok).unwrap_or_default();
        let advice = advice_for(&topic, topics.iter().map(|topic| topic.name.as_str()));
        failure.advise(advice)
    }
}

/// Connects a client to the first of the given brokers that responds.
pub(crate) async fn connect(global: &GlobalArgs) -> Result<Client, Failure> {
    let mut builder = Client::builder(global.broker.as_slice())
        .client_id("cairn-cli")
        .software("cairn-cli", env!("CARGO_PKG_VERSION"));
    if let Some(DurationArg(timeout)) = global.connect_timeout {
        builder = builder.connect_timeout(timeout);
    }
    if let Some(DurationArg(timeout)) = global.silence_timeout {
        builder = builder.silence_timeout(timeout);
    }
    if let Some(DurationArg(timeout)) = global.request_timeout {
        builder = builder.request_timeout(timeout);
    }
    let mut failure = match builder.security(global.security.clone()).build().await {
        Ok(client) => return Ok(client),
        Err(error) => Failure::from(error),
    };
    if failure.exit == Exit::Unreachable {
        failure.advice = unreachable_advice(global).await.or(failure.advice);
    } else if let Some(warning) = &global.login_warning {
        // JSON output has no other place for a warning.
        failure = failure.detail("warning", warning.as_str());
    }
    Err(failure)
}

/// Explains a port that accepts connections but does not respond as expected.
pub(crate) async fn unreachable_advice(global: &GlobalArgs) -> Option<String> {
    let tls_advice = async {
        let uses_tls = !global.credentials.uses_tls() && tls_port::is_any_tls(&global.broker).await;
        uses_tls.then(|| {
            "this listener uses TLS: add --ca-file FILE or --tls, or use a profile that has it".to_owned()
        })
    };
    let port_advice = Box::pin(kafka_port::advice(&global.broker, &global.credentials));
    let (port, tls) = tokio::join!(port_advice, tls_advice);
    tls.or(port)
}

fn advice_for<'a>(topic: &str, known: impl Iterator<Item = &'a str> + Clone) -> String {
    let create = format!("create it with: cairn topic create {}", operand(topic));
    match cairn_values::nearest(topic, known.clone()) {
        Some(near) => format!("did you mean '{near}'? Otherwise {create}"),
        None if known.clone().next().is_none() => format!("no topics yet; {create}"),
        None => format!("list topics with: cairn topic list\n{create}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advice_depends_on_the_existing_topics() {
        let known = ["orders", "payments"];
        assert!(advice_for("order", known.into_iter()).starts_with("did you mean 'orders'?"));
        for typed in ["odrers", "Orders", "orders1"] {
            assert!(advice_for(typed, known.into_iter()).starts_with("did you mean 'orders'?"), "{typed}");
        }
        assert!(advice_for("x", known.into_iter()).contains("cairn topic list"));
        assert!(advice_for("x", [].into_iter()).contains("cairn topic create x"));
    }
}

//! Describes one topic, or many with few requests. If a broker rejects a batch as a whole, its topics are described one by one.

use super::{
    Admin, ConfigSource, TopicDescription, call_error, check_code, convert, denied, invalid,
    is_batch_rejection,
    leaders::{DESCRIBE_TIMEOUT, leaders_to_query, merge_from_leader},
};
use crate::{
    AdminError, BrokerChannel,
    config::DECODED_MESSAGE_BYTES_MAX,
    connection::{CallError, call},
};
use cairn_proto::v1::{self, DescribeTopicResponse, TopicDetail, batches_client::BatchesClient};
use futures_util::future::join_all;
use std::collections::BTreeMap;

/// The most topics that a broker describes in one response.
const TOPICS_PER_REQUEST: usize = 1000;
/// The most requests for single topics that are in flight.
const CONCURRENT_REQUESTS: usize = 16;

impl Admin {
    /// Returns a topic's configuration and the state of its partitions.
    ///
    /// # Errors
    /// See [`AdminError`].
    pub async fn describe_topic(&self, name: &str) -> Result<TopicDescription, AdminError> {
        let mut reply = self
            .request(true, |mut client| {
                let request = v1::DescribeTopicRequest { name: name.to_owned() };
                async move { client.describe_topic(request).await }
            })
            .await?;
        self.describe_at_leaders(name, &mut reply.partitions).await;
        description(name, reply)
    }

    /// Like [`describe_topic`](Self::describe_topic), but much faster for many topics. Returns one result for each name, in
    /// order. The settings lack their documentation.
    pub async fn describe_topics(&self, names: &[String]) -> Vec<Result<TopicDescription, AdminError>> {
        self.descriptions(names, TopicDetail::All).await
    }

    /// Like [`describe_topics`](Self::describe_topics), without the settings.
    pub async fn describe_partitions(&self, names: &[String]) -> Vec<Result<TopicDescription, AdminError>> {
        self.descriptions(names, TopicDetail::Partitions).await
    }

    /// Like [`describe_topics`](Self::describe_topics), without the partitions, and with only the settings that each topic
    /// overrides. A topic's result is an error if this client may not read its settings.
    pub async fn describe_own_settings(&self, names: &[String]) -> Vec<Result<TopicDescription, AdminError>> {
        self.descriptions(names, TopicDetail::OwnSettings).await
    }

    async fn descriptions(
        &self,
        names: &[String],
        detail: TopicDetail,
    ) -> Vec<Result<TopicDescription, AdminError>> {
        let mut results = Vec::with_capacity(names.len());
        while let Some(page) =
            names.get(results.len()..).and_then(|rest| rest.chunks(TOPICS_PER_REQUEST).next())
        {
            if page.len() > 1 {
                match Box::pin(self.describe_batch(page, detail)).await {
                    Ok(described) => {
                        results.extend(described);
                        continue;
                    }
                    Err(error) if is_batch_rejection(&error) => {}
                    Err(error) => {
                        results.resize(names.len(), Err(error));
                        break;
                    }
                }
            }
            for chunk in page.chunks(CONCURRENT_REQUESTS) {
                let described = join_all(chunk.iter().map(|name| self.describe_topic(name))).await;
                results.extend(described.into_iter().map(|result| reduced_to(detail, result?)));
            }
        }
        results
    }

    /// Describes at least the first of these topics.
    async fn describe_batch(
        &self,
        names: &[String],
        detail: TopicDetail,
    ) -> Result<Vec<Result<TopicDescription, AdminError>>, AdminError> {
        let call = self.request_with_quorum(true, |channel| {
            let request = v1::DescribeTopicsRequest { names: names.to_vec(), detail: detail.into() };
            async move { batches_client(channel).describe_topics(request).await }
        });
        let reply = call.await?;
        check_code("", reply.error, reply.message)?;
        let mut topics: Vec<_> = names.iter().zip(reply.topics).collect();
        if topics.is_empty() {
            return Err(invalid("the broker described no topic".into()));
        }
        self.describe_batch_at_leaders(&mut topics).await?;
        Ok(topics.into_iter().map(|(name, topic)| description(name, topic)).collect())
    }

    /// Like `describe_at_leaders`, with one request for each leader.
    async fn describe_batch_at_leaders(
        &self,
        topics: &mut [(&String, DescribeTopicResponse)],
    ) -> Result<(), AdminError> {
        // The index and the name of each topic in which a broker leads a partition.
        let mut led: BTreeMap<u32, (Vec<usize>, Vec<String>)> = BTreeMap::new();
        for (index, (name, topic)) in topics.iter().enumerate() {
            for leader in leaders_to_query(&topic.partitions) {
                let (indexes, names) = led.entry(leader).or_default();
                indexes.push(index);
                names.push(String::clone(name));
            }
        }
        // Any topic's route comes with the addresses of all brokers.
        if let Some(name) = led.values().next().and_then(|(_, names)| names.first()) {
            self.handle
                .core
                .route(name)
                .await
                .map_err(|_unroutable| invalid(format!("{name} has no route")))?;
        }
        let calls = led.iter().map(|(leader, (_, names))| self.describe_batch_at(*leader, names));
        let responses = join_all(calls).await;
        for ((leader, (indexes, _)), response) in led.into_iter().zip(responses) {
            let mut described = response?.into_iter();
            for index in indexes {
                let partitions = described.next().map(|topic| topic.partitions);
                if let Some((_, topic)) = topics.get_mut(index) {
                    merge_from_leader(&mut topic.partitions, leader, partitions);
                }
            }
        }
        Ok(())
    }

    /// Returns this broker's descriptions. They are empty if it has no gRPC address, and missing if it does not respond.
    async fn describe_batch_at(
        &self,
        broker: u32,
        names: &[String],
    ) -> Result<Vec<DescribeTopicResponse>, AdminError> {
        let core = &self.handle.core;
        let Some(address) = core.routing.table().address(broker).cloned() else {
            return Ok(vec![DescribeTopicResponse::default(); names.len()]);
        };
        let Ok(channel) = core.connections.channel_to(broker, &address) else { return Ok(Vec::new()) };
        let mut client = batches_client(channel);
        let request =
            v1::DescribeTopicsRequest { names: names.to_vec(), detail: TopicDetail::Partitions.into() };
        match call(&address, DESCRIBE_TIMEOUT, client.describe_topics(request)).await {
            Ok(reply) => Ok(reply.topics),
            Err(error @ CallError::Rejected(..)) => Err(call_error(&error)),
            Err(_) => Ok(Vec::new()),
        }
    }
}

fn batches_client(channel: BrokerChannel) -> BatchesClient<BrokerChannel> {
    BatchesClient::new(channel).max_decoding_message_size(DECODED_MESSAGE_BYTES_MAX)
}

fn description(name: &str, reply: DescribeTopicResponse) -> Result<TopicDescription, AdminError> {
    check_code(name, reply.error, reply.message)?;
    Ok(TopicDescription {
        summary: convert::summary(reply.topic.unwrap_or_default()),
        configs: reply.configs.into_iter().map(convert::config).collect(),
        partitions: reply.partitions.into_iter().map(convert::partition).collect(),
    })
}

/// Reduces a complete description to what a batch returns.
fn reduced_to(detail: TopicDetail, mut topic: TopicDescription) -> Result<TopicDescription, AdminError> {
    match detail {
        TopicDetail::All => {}
        TopicDetail::Partitions => topic.configs.clear(),
        // The broker omits all settings for a caller that may not read them.
        TopicDetail::OwnSettings if topic.configs.is_empty() => {
            return Err(denied(format!(
                "not authorized: describe-configs on topic {:?}",
                topic.summary.name
            )));
        }
        TopicDetail::OwnSettings => {
            topic.partitions.clear();
            topic.configs.retain(|entry| entry.source == ConfigSource::Topic);
        }
    }
    topic.configs.iter_mut().for_each(|entry| entry.documentation.clear());
    Ok(topic)
}

//! Describes and changes the cluster-wide defaults of topic settings.

use super::{Admin, call_error, check_code};
use crate::AdminError;
use cairn_proto::v1::{self, topic_defaults_client::TopicDefaultsClient};

/// The cluster-wide defaults of topic settings.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TopicDefaults {
    /// One entry for each setting that can have a default.
    pub defaults: Vec<TopicDefault>,
    /// Why defaults in the brokers' configuration are not in force. Empty if all are.
    pub pending: Vec<String>,
}

/// The value of a setting in every topic that does not set it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TopicDefault {
    /// The topic setting, such as `retention.ms`.
    pub name: String,
    /// Kafka's name for the default, such as `log.retention.ms`.
    pub broker_name: String,
    /// The value in force.
    pub value: String,
    /// Where the value comes from.
    pub source: TopicDefaultSource,
    /// The built-in default.
    pub built_in_value: String,
    /// A description of the setting, with its unit.
    pub documentation: String,
}

/// Where a default comes from, in order of precedence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum TopicDefaultSource {
    /// Set at run time, for example with [`Admin::alter_topic_defaults`].
    Cluster,
    /// The `topic-defaults` key in the brokers' configuration.
    Configuration,
    /// Built into the broker.
    BuiltIn,
}

impl Admin {
    /// Returns the cluster-wide defaults of topic settings.
    ///
    /// # Errors
    /// See [`AdminError`].
    pub async fn topic_defaults(&self) -> Result<TopicDefaults, AdminError> {
        let core = &self.handle.core;
        let call = core.request_any(true, |channel| async move {
            TopicDefaultsClient::new(channel)
                .describe_topic_defaults(v1::DescribeTopicDefaultsRequest {})
                .await
        });
        let reply = core.stop.run_until_cancelled(Box::pin(call)).await.ok_or(AdminError::Closed)?;
        let reply = reply.map_err(|error| call_error(&error))?;
        check_code("", reply.error, reply.message)?;
        Ok(TopicDefaults {
            defaults: reply.defaults.into_iter().map(convert).collect(),
            pending: reply.pending,
        })
    }

    /// Sets and resets cluster-wide defaults atomically. They apply at once to every topic that does not set the
    /// setting itself, so a shorter retention deletes records. A name is that of the topic setting, or Kafka's name
    /// for its default.
    ///
    /// # Errors
    /// The change would delete records, which only [`Admin::change_settings`] can allow, or see [`AdminError`].
    ///
    /// # Examples
    /// ```no_run
    /// # async fn example(admin: cairn_client::Admin) -> Result<(), cairn_client::Error> {
    /// // Keep records for 30 days in every topic that has no retention of its own.
    /// admin.alter_topic_defaults(&[("retention.ms", "2592000000")], &[]).await?;
    /// for default in admin.topic_defaults().await?.defaults {
    ///     println!("{}={} ({:?})", default.name, default.value, default.source);
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub async fn alter_topic_defaults(&self, set: &[(&str, &str)], reset: &[&str]) -> Result<(), AdminError> {
        let request = v1::AlterTopicDefaultsRequest {
            set: set.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect(),
            reset: reset.iter().map(|name| (*name).to_owned()).collect(),
        };
        let core = &self.handle.core;
        let call = core.request_any(false, |channel| {
            let request = request.clone();
            async move { TopicDefaultsClient::new(channel).alter_topic_defaults(request).await }
        });
        let reply = core.stop.run_until_cancelled(Box::pin(call)).await.ok_or(AdminError::Closed)?;
        let reply = reply.map_err(|error| call_error(&error))?;
        check_code("", reply.error, reply.message)
    }
}

fn convert(default: v1::TopicDefault) -> TopicDefault {
    let source = match default.source() {
        v1::TopicDefaultSource::BuiltIn => TopicDefaultSource::BuiltIn,
        v1::TopicDefaultSource::Configuration => TopicDefaultSource::Configuration,
        v1::TopicDefaultSource::Cluster => TopicDefaultSource::Cluster,
    };
    let v1::TopicDefault { name, broker_name, value, built_in_value, documentation, source: _ } = default;
    TopicDefault { name, broker_name, value, source, built_in_value, documentation }
}

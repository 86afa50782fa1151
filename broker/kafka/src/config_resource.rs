//! Parses config resources and maps settings to the protocol's codes, for the handlers that describe or alter settings.

use crate::{error_code::ApiError, names::broker_number};
use cairn_base::ids::BrokerId;
use cairn_metadata::is_topic_name;
use cairn_proto::kafka::ErrorCode;
use cairn_service::{ConfigSource, ConfigType};

/// The protocol's resource types.
pub(super) const TOPIC: i8 = 2;
pub(super) const BROKER: i8 = 4;
pub(super) const GROUP: i8 = 32;

/// A resource that has settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ConfigResource<'a> {
    Topic(&'a str),
    /// This broker.
    OwnBroker,
    /// The broker settings that are set for the whole cluster at run time.
    AllBrokers,
    Group(&'a str),
}

impl<'a> ConfigResource<'a> {
    /// Parses the resource that a request names. Fails if broker `own_id` cannot serve it.
    pub(super) fn parse(resource_type: i8, name: &'a str, own_id: BrokerId) -> Result<Self, ApiError> {
        let short_name: String = name.chars().take(260).collect();
        match resource_type {
            TOPIC if is_topic_name(name) => Ok(Self::Topic(name)),
            TOPIC => {
                Err((ErrorCode::INVALID_TOPIC_EXCEPTION, format!("{short_name:?} is not a valid topic name")))
            }
            BROKER if name.is_empty() => Ok(Self::AllBrokers),
            BROKER => match name.parse::<i32>() {
                Ok(number) if number == broker_number(own_id) => Ok(Self::OwnBroker),
                _ => {
                    let message = format!(
                        "this is broker {own_id}: it cannot access the settings of broker {short_name:?}"
                    );
                    Err((ErrorCode::INVALID_REQUEST, message))
                }
            },
            GROUP if name.is_empty() => Err((ErrorCode::INVALID_REQUEST, "the group id is empty".into())),
            GROUP => Ok(Self::Group(name)),
            other => {
                let message = format!(
                    "unsupported resource type {other}: expected topic ({TOPIC}), broker ({BROKER}) or group ({GROUP})"
                );
                Err((ErrorCode::INVALID_REQUEST, message))
            }
        }
    }
}

/// The protocol's code for a config source.
pub(super) fn source_number(source: ConfigSource) -> i8 {
    match source {
        ConfigSource::Topic => 1,
        ConfigSource::BrokerAtRunTime => 2,
        ConfigSource::Cluster => 3,
        ConfigSource::Broker => 4,
        ConfigSource::Default => 5,
        ConfigSource::Group => 8,
    }
}

/// The protocol's code for a config type.
pub(super) fn type_number(config_type: ConfigType) -> i8 {
    match config_type {
        ConfigType::Boolean => 1,
        ConfigType::Text => 2,
        ConfigType::Int => 3,
        ConfigType::Long => 5,
        ConfigType::Double => 6,
        ConfigType::List => 7,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_topic_group_own_broker_and_cluster_resources_parse() {
        let parse = |resource_type, name| ConfigResource::parse(resource_type, name, BrokerId(7));
        let code = |resource_type, name| parse(resource_type, name).map_err(|(code, _)| code);
        assert_eq!(parse(2, "orders"), Ok(ConfigResource::Topic("orders")));
        assert_eq!(parse(4, "7"), Ok(ConfigResource::OwnBroker));
        assert_eq!(parse(4, ""), Ok(ConfigResource::AllBrokers));
        assert_eq!(parse(32, "a b"), Ok(ConfigResource::Group("a b")));
        for name in ["", "..", "a b"] {
            assert_eq!(code(2, name), Err(ErrorCode::INVALID_TOPIC_EXCEPTION), "{name:?}");
        }
        for (resource_type, name) in [(4, "8"), (4, "x"), (4, "-1"), (0, "a"), (8, "7"), (16, "a"), (32, "")]
        {
            assert_eq!(
                code(resource_type, name),
                Err(ErrorCode::INVALID_REQUEST),
                "{resource_type} {name:?}"
            );
        }
        let long = "x".repeat(32_000);
        assert!(parse(4, &long).expect_err("no number").1.len() < 1000);
    }
}

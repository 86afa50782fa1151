//! `CreateTopics`: creates topics concurrently. In every version, a partition count or replication factor of -1 selects
//! the broker's default.

use super::{Call, alter_partition_reassignments::parse_brokers};
use crate::{
    config_resource::source_number,
    error_code::{ApiError, ToErrorCode as _, api_error},
};
use cairn_access::Operation;
use cairn_base::ids::TopicId;
use cairn_metadata::{BrokerSet, is_topic_name};
use cairn_proto::kafka::{
    ErrorCode,
    create_topics::{
        CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfigs, CreatableTopicResult,
        CreateTopicsRequest, CreateTopicsResponse,
    },
};
use cairn_service::{
    Access, AdmissionError, Context, CreatedTopic, DescribedConfig, NewTopic,
    admin::batches::CONCURRENT_CHANGES,
};
use futures_util::{StreamExt as _, stream};
use std::collections::{BTreeMap, BTreeSet};

/// The partition count and replication factor; `None` selects the default.
type Counts = (Option<u32>, Option<u32>);

/// The protocol's value for "use the default".
const DEFAULT: i32 = -1;

pub(super) async fn handle(
    call: &Call,
    request: CreateTopicsRequest,
) -> Result<CreateTopicsResponse, AdmissionError> {
    call.shared.broker.admission().admit(&call.context, Access::Authenticated)?;
    let too_many = call.shared.broker.admission().check_item_count(request.topics.len()).err();
    let context = call.context_with_timeout(request.timeout_ms);
    let mut seen = BTreeSet::new();
    let mut duplicates = BTreeSet::new();
    for topic in &request.topics {
        if !seen.insert(topic.name.clone()) {
            duplicates.insert(topic.name.clone());
        }
    }
    // A reply names each topic once.
    let distinct: Vec<_> = request.topics.into_iter().filter(|topic| seen.remove(&topic.name)).collect();
    let too_many = &too_many;
    let duplicates = &duplicates;
    let context = &context;
    let validate_only = request.validate_only;
    let create_one = |topic: CreatableTopic| async move {
        let name = topic.name.clone();
        let outcome = match too_many {
            Some(rejection) => Err((rejection.code(), rejection.to_string())),
            None if duplicates.contains(&name) => {
                Err((ErrorCode::INVALID_REQUEST, "the request names the topic twice".into()))
            }
            None => create(call, context, topic, validate_only).await,
        };
        outcome.unwrap_or_else(|(error_code, message)| CreatableTopicResult {
            name,
            error_code,
            error_message: Some(message),
            // Empty rather than null, which would mean that the settings are withheld.
            configs: Some(Vec::new()),
            ..Default::default()
        })
    };
    let topics = stream::iter(distinct).map(create_one).buffered(CONCURRENT_CHANGES).collect().await;
    Ok(CreateTopicsResponse { topics, ..Default::default() })
}

async fn create(
    call: &Call,
    context: &Context,
    topic: CreatableTopic,
    validate_only: bool,
) -> Result<CreatableTopicResult, ApiError> {
    let broker = &call.shared.broker;
    check_name(call, &topic.name)?;
    let (assignment, (partitions, replication_factor)) = match topic.assignments.as_slice() {
        [] => (Vec::new(), parse_counts(&topic)?),
        assignments => parse_assignments(&topic, assignments)?,
    };
    let mut configs = BTreeMap::new();
    for config in topic.configs {
        let no_value = || (ErrorCode::INVALID_CONFIG, format!("{} has no value", config.name));
        let value = config.value.ok_or_else(no_value)?;
        configs.insert(config.name, value);
    }
    let name = topic.name.clone();
    let own = configs.clone();
    let new =
        NewTopic { name: topic.name, partitions, replication_factor, assignment, configs, validate_only };
    let created = broker.admin().create_topic(context, new).await;
    let created = created.map_err(|error| (error.code(), error.to_string()))?;
    let CreatedTopic { topic: TopicId(topic_id), partitions, replication_factor } = created;
    if !broker
        .security()
        .permissions(&context.principal)
        .allows(Access::topic(Operation::DescribeConfigs, &name))
    {
        let topic_config_error_code = ErrorCode::TOPIC_AUTHORIZATION_FAILED;
        let configs = Some(Vec::new());
        return Ok(CreatableTopicResult {
            name,
            topic_id,
            topic_config_error_code,
            configs,
            ..Default::default()
        });
    }
    let listed =
        broker.admin().new_topic_configs(own, replication_factor).iter().map(encode_config).collect();
    Ok(CreatableTopicResult {
        name,
        topic_id,
        num_partitions: i32::try_from(partitions).unwrap_or(i32::MAX),
        replication_factor: i16::try_from(replication_factor).unwrap_or(i16::MAX),
        configs: Some(listed),
        ..Default::default()
    })
}

/// Checks the name first, so that creating an existing topic reports that it exists, whatever else is wrong with the
/// request. The metadata state machine makes the final check.
fn check_name(call: &Call, name: &str) -> Result<(), ApiError> {
    call.authorize(Access::CreateTopic(name)).map_err(api_error)?;
    let view = call.view().map_err(api_error)?;
    if !is_topic_name(name) {
        // Omit the name: it may already have the protocol's maximum string length, and the message would not fit.
        let message =
            "a topic name has 1 to 249 letters a-z A-Z, digits, '.', '_' and '-', and is not '.' or '..'";
        return Err((ErrorCode::INVALID_TOPIC_EXCEPTION, message.into()));
    }
    match view.visible_topic(name) {
        Some(_) => Err((ErrorCode::TOPIC_ALREADY_EXISTS, format!("topic {name} exists"))),
        None => Ok(()),
    }
}

/// Validates the requested partition count and replication factor.
fn parse_counts(topic: &CreatableTopic) -> Result<Counts, ApiError> {
    let partitions = count(topic.num_partitions).map_err(|given| {
        (ErrorCode::INVALID_PARTITIONS, format!("{given} partitions: at least 1, or -1 for the default"))
    })?;
    let replicas = count(topic.replication_factor.into()).map_err(|given| {
        (
            ErrorCode::INVALID_REPLICATION_FACTOR,
            format!("{given} replicas: at least 1, or -1 for the default"),
        )
    })?;
    Ok((partitions, replicas))
}

fn count(given: i32) -> Result<Option<u32>, i32> {
    match given {
        DEFAULT => Ok(None),
        _ => u32::try_from(given).ok().filter(|count| *count > 0).map(Some).ok_or(given),
    }
}

/// Validates an explicit assignment and derives the counts from it. All partitions need the same number of replicas.
fn parse_assignments(
    topic: &CreatableTopic,
    assignments: &[CreatableReplicaAssignment],
) -> Result<(Vec<BrokerSet>, Counts), ApiError> {
    if topic.num_partitions != DEFAULT || i32::from(topic.replication_factor) != DEFAULT {
        let message = "with a replica assignment, the partition count and replication factor must be -1";
        return Err((ErrorCode::INVALID_REQUEST, message.into()));
    }
    let by_index: BTreeMap<i32, Option<BrokerSet>> =
        assignments.iter().map(|entry| (entry.partition_index, parse_brokers(&entry.broker_ids))).collect();
    let in_order = (0..).zip(by_index.keys()).all(|(expected, index)| expected == *index);
    let sets: Option<Vec<BrokerSet>> = by_index.values().cloned().collect();
    let replicas = sets.iter().flatten().next().map_or(0, BrokerSet::len);
    let sets = sets.filter(|sets| in_order && sets.len() == assignments.len());
    let sets = sets.filter(|sets| sets.iter().all(|set| set.len() == replicas));
    let sets = sets.ok_or_else(|| {
        let message =
            "assign partitions 0, 1, 2, …, exactly once each, to the same number of distinct brokers";
        (ErrorCode::INVALID_REPLICA_ASSIGNMENT, message.to_owned())
    })?;
    let count = |count: usize| u32::try_from(count).ok();
    let counts = (count(sets.len()), count(replicas));
    Ok((sets, counts))
}

fn encode_config(config: &DescribedConfig) -> CreatableTopicConfigs {
    CreatableTopicConfigs {
        name: config.name.to_owned(),
        value: Some(config.value().to_owned()),
        read_only: config.read_only,
        config_source: source_number(config.source()),
        // None of the settings is a secret.
        is_sensitive: false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn topic(num_partitions: i32, replication_factor: i16) -> CreatableTopic {
        CreatableTopic { num_partitions, replication_factor, ..Default::default() }
    }

    #[test]
    fn minus_one_selects_the_default_and_zero_is_rejected() {
        assert_eq!(parse_counts(&topic(-1, -1)), Ok((None, None)));
        assert_eq!(parse_counts(&topic(3, 1)), Ok((Some(3), Some(1))));
        let code = |topic| parse_counts(&topic).expect_err("refused").0;
        assert_eq!(code(topic(0, 1)), ErrorCode::INVALID_PARTITIONS);
        assert_eq!(code(topic(-2, 1)), ErrorCode::INVALID_PARTITIONS);
        assert_eq!(code(topic(1, 0)), ErrorCode::INVALID_REPLICATION_FACTOR);
    }

    #[test]
    fn assignment_needs_each_partition_once_with_equal_replica_counts() {
        let assign = |rows: &[(i32, &[i32])]| {
            let row = |(index, brokers): &(i32, &[i32])| CreatableReplicaAssignment {
                partition_index: *index,
                broker_ids: brokers.to_vec(),
            };
            let rows: Vec<_> = rows.iter().map(row).collect();
            parse_assignments(&topic(-1, -1), &rows).map(|(_, counts)| counts).map_err(|(code, _)| code)
        };
        assert_eq!(assign(&[(1, &[7]), (0, &[7])]), Ok((Some(2), Some(1))));
        assert_eq!(assign(&[(0, &[7, 8])]), Ok((Some(1), Some(2))));
        let wrong: [&[(i32, &[i32])]; 5] =
            [&[(1, &[7])], &[(0, &[7]), (0, &[7])], &[(0, &[8, 8])], &[(0, &[7]), (1, &[7, 8])], &[(0, &[])]];
        for rows in wrong {
            assert_eq!(assign(rows), Err(ErrorCode::INVALID_REPLICA_ASSIGNMENT), "{rows:?}");
        }
        let both = parse_assignments(&topic(1, -1), &[CreatableReplicaAssignment::default()]);
        assert_eq!(both.expect_err("refused").0, ErrorCode::INVALID_REQUEST);
    }
}

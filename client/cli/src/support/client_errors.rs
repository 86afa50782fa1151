//! Maps client library errors to an exit code, a message and advice on what to run next.

use crate::support::{exit::Exit, failure::Failure};
use cairn_client::{
    AdminError, ConnectError, ConsumeError, GroupError, ProduceError, SchemaError, UnreachableCause,
    single_record::ReadError,
};
use cairn_values::text::{operand, operand_with};

/// Advice for when no broker responds. It insists on the original options because a cluster's broker that is started
/// without them creates a new, empty cluster.
const START_BROKER_ADVICE: &str = "\
restart the broker with its original options, or connect to another with --broker HOST:PORT
if you have no broker yet, run `cairn-broker` to start one on this machine";

/// Advice for when a gRPC server responds, but has no service for clients.
const INTERNAL_PORT_ADVICE: &str = "this may be the internal port, which only brokers use; use the broker's gRPC port, which is 9095 by default";

/// Advice for when some brokers respond but the one that the request needs does not.
const CHECK_CLUSTER_ADVICE: &str = "check the brokers with: cairn cluster status";

fn unreachable(message: String) -> Failure {
    Failure::new(Exit::Unreachable, message).advise(CHECK_CLUSTER_ADVICE)
}

/// The failure for an unknown topic. `Session::explain` adds the advice, because it can list the existing topics.
fn unknown_topic(topic: &str) -> Failure {
    Failure::new(Exit::NotFound, format!("topic '{topic}' does not exist")).detail("topic", topic)
}

fn unknown_partition(topic: &str, partition: u32, partitions: u32) -> Failure {
    let message =
        format!("topic '{topic}' has no partition {partition}: it has {partitions}, numbered from 0");
    Failure::new(Exit::NotFound, message).detail("partition", partition)
}

impl From<ConnectError> for Failure {
    fn from(error: ConnectError) -> Self {
        match error {
            ConnectError::Unreachable { cause, .. } => {
                let failure = unreachable(error.to_string());
                match cause {
                    UnreachableCause::NoResponse => failure.advise(START_BROKER_ADVICE),
                    UnreachableCause::NoClientService => failure.advise(INTERNAL_PORT_ADVICE),
                    // A restart would not help a broker that runs.
                    _ => failure,
                }
            }
            error if error.is_client_certificate_rejection() => {
                Failure::failed(error.to_string()).advise("check --cert-file and --key-file")
            }
            ConnectError::Tls(reason) => Failure::failed(reason)
                .advise("check --ca-file, and that the broker's certificate names this host"),
            ConnectError::Authentication(reason) => Failure::failed(reason)
                .advise("log in with --username, --token-file or --cert-file, or use a profile that does"),
            _ => Failure::usage(error.to_string()),
        }
    }
}

impl From<ReadError> for Failure {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::Admin(error) => error.into(),
            ReadError::Consume(error) => error.into(),
        }
    }
}

impl From<AdminError> for Failure {
    fn from(error: AdminError) -> Self {
        match &error {
            AdminError::UnknownTopic { topic, .. } => unknown_topic(topic),
            AdminError::UnknownPartition { topic, partition, partitions } => {
                unknown_partition(topic, *partition, *partitions)
            }
            AdminError::TopicExists { topic } => Failure::failed(error.to_string())
                .advise(format!("inspect it with: cairn topic describe {}", operand(topic)))
                .detail("topic", topic.as_str()),
            AdminError::Unreachable(_) => unreachable(error.to_string()),
            AdminError::OutcomeUnknown { .. } => Failure::new(Exit::OutcomeUnknown, error.to_string()),
            _ => Failure::failed(error.to_string()),
        }
    }
}

impl From<SchemaError> for Failure {
    fn from(error: SchemaError) -> Self {
        let failure = match error {
            SchemaError::Request(error) => return error.into(),
            _ if error.is_not_found() => Failure::new(Exit::NotFound, error.to_string())
                .advise("list subjects or versions with: cairn schema list [SUBJECT]"),
            _ => Failure::failed(error.to_string()),
        };
        failure.detail("error_code", error.code())
    }
}

impl From<ProduceError> for Failure {
    fn from(error: ProduceError) -> Self {
        match &error {
            ProduceError::InvalidOptions(_) => Failure::usage(error.to_string()),
            ProduceError::UnknownTopic { topic } => unknown_topic(topic),
            ProduceError::UnknownPartition { topic, partition, partitions } => {
                unknown_partition(topic, *partition, *partitions)
            }
            ProduceError::Unreachable(_) => unreachable(error.to_string()),
            ProduceError::OutcomeUnknown { .. } => Failure::new(Exit::OutcomeUnknown, error.to_string()),
            ProduceError::RecordTooLarge { limit: ProduceError::TOPIC_LIMIT, .. } => {
                Failure::failed(error.to_string())
                    .advise("raise the limit with: cairn topic config TOPIC --set max.message.bytes=BYTES")
            }
            _ => Failure::failed(error.to_string()),
        }
    }
}

impl From<ConsumeError> for Failure {
    fn from(error: ConsumeError) -> Self {
        match &error {
            ConsumeError::InvalidOptions(_) => Failure::usage(error.to_string()),
            ConsumeError::UnknownTopic { topic } => unknown_topic(topic),
            ConsumeError::UnknownPartition { topic, partition, partitions } => {
                unknown_partition(topic, *partition, *partitions)
            }
            ConsumeError::Unreachable(_) => unreachable(error.to_string()),
            ConsumeError::Group(error) => error.clone().into(),
            ConsumeError::OffsetOutOfRange { topic, partition, offset, log_start, high_watermark } => {
                out_of_range(topic, *partition, *offset, *log_start, *high_watermark)
            }
            ConsumeError::Damaged { topic, partition, damaged_from, damaged_to, reason } => {
                let range =
                    format!("offsets {damaged_from} to {damaged_to} (exclusive) of partition {partition}");
                let options = format!("--partition {partition} --from {damaged_to}");
                let next = format!("cairn consume {}", operand_with(topic, &options));
                Failure::failed(format!("{range} of '{topic}' are corrupt on the broker's disk: {reason}"))
                    .advise(format!("no assigned replica has them; skip them with: {next}"))
                    .detail("partition", *partition)
                    .detail("damaged_from", *damaged_from)
                    .detail("damaged_to", *damaged_to)
            }
            _ => Failure::failed(error.to_string()),
        }
    }
}

impl From<GroupError> for Failure {
    fn from(error: GroupError) -> Self {
        let text = error.to_string();
        match error {
            GroupError::InvalidOptions(_) => Failure::usage(text),
            GroupError::Unknown { group } => {
                Failure::new(Exit::NotFound, format!("group '{group}' does not exist"))
                    .advise("list groups with: cairn group list")
                    .detail("group", group)
            }
            GroupError::NotEmpty { group } => Failure::failed(format!("group '{group}' has active members"))
                .advise(format!("stop them first; list them with: cairn group describe {}", operand(&group)))
                .detail("group", group),
            GroupError::OtherKind { group } => Failure::failed(format!(
                "group '{group}' is a queue or has members that use the Kafka protocol"
            ))
            .advise("stop them first, or use a different group name")
            .detail("group", group),
            GroupError::Unreachable(_) => unreachable(text),
            _ => Failure::failed(text),
        }
    }
}

fn out_of_range(topic: &str, partition: u32, offset: i64, start: i64, end: i64) -> Failure {
    let range = match (start, end) {
        (0.., 0..) => format!(": valid offsets are {start} to {end} (exclusive)"),
        (0.., _) => format!(": the log starts at offset {start}"),
        (_, 0..) => format!(": the log ends at offset {end}"),
        _ => String::new(),
    };
    Failure::failed(format!("offset {offset} is out of range for partition {partition} of '{topic}'{range}"))
        .advise("use --from beginning, --from end, or an offset within the valid range")
        .detail("partition", partition)
        .detail("offset", offset)
        .detail("log_start", start)
        .detail("high_watermark", end)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_of_error_has_its_exit_code() {
        let topic = || "t".to_owned();
        let cases = [
            (Failure::from(ConnectError::NoAddress), Exit::Usage),
            (
                ConnectError::Unreachable { attempts: topic(), cause: UnreachableCause::NoResponse }.into(),
                Exit::Unreachable,
            ),
            (AdminError::UnknownTopic { topic: topic(), reason: topic() }.into(), Exit::NotFound),
            (
                AdminError::UnknownPartition { topic: topic(), partition: 9, partitions: 4 }.into(),
                Exit::NotFound,
            ),
            (AdminError::Unreachable(topic()).into(), Exit::Unreachable),
            (AdminError::OutcomeUnknown { reason: topic() }.into(), Exit::OutcomeUnknown),
            (AdminError::TopicExists { topic: topic() }.into(), Exit::Failed),
            (ProduceError::InvalidOptions(topic()).into(), Exit::Usage),
            (ProduceError::UnknownTopic { topic: topic() }.into(), Exit::NotFound),
            (
                ProduceError::UnknownPartition { topic: topic(), partition: 9, partitions: 4 }.into(),
                Exit::NotFound,
            ),
            (ProduceError::OutcomeUnknown { reason: topic() }.into(), Exit::OutcomeUnknown),
            (ProduceError::Closed.into(), Exit::Failed),
            (ConsumeError::UnknownTopic { topic: topic() }.into(), Exit::NotFound),
            (ConsumeError::Closed.into(), Exit::Failed),
            (GroupError::Unknown { group: topic() }.into(), Exit::NotFound),
            (GroupError::NotEmpty { group: topic() }.into(), Exit::Failed),
            (ConsumeError::Group(GroupError::Unreachable(topic())).into(), Exit::Unreachable),
        ];
        for (failure, exit) in cases {
            assert_eq!(failure.exit, exit, "{failure:?}");
        }
    }

    #[test]
    fn advice_to_start_a_broker_appears_only_when_none_is_reachable() {
        let reason = || "broker 7 is the controller, and takes no clients like this one".to_owned();
        let failure =
            |cause| Failure::from(ConnectError::Unreachable { attempts: "10.0.0.1:9095: no".into(), cause });
        assert!(!failure(UnreachableCause::Busy).text().contains("restart"));
        let no_broker = failure(UnreachableCause::NoResponse);
        assert!(no_broker.text().contains("with its original options"), "{}", no_broker.text());
        let internal = failure(UnreachableCause::NoClientService).text();
        assert!(internal.contains("internal port") && !internal.contains("restart"), "{internal}");
        let failures: [Failure; 4] = [
            AdminError::Unreachable(reason()).into(),
            ProduceError::Unreachable(reason()).into(),
            ConsumeError::Unreachable(reason()).into(),
            GroupError::Unreachable(reason()).into(),
        ];
        for failure in failures {
            let text = failure.text();
            assert!(text.contains("cairn cluster status") && !text.contains("cairn-broker"), "{text}");
        }
    }

    #[test]
    fn corruption_error_shows_how_to_skip_the_range() {
        let topic = "orders".to_owned();
        let error = ConsumeError::Damaged {
            topic,
            partition: 2,
            damaged_from: 10,
            damaged_to: 20,
            reason: "checksum".into(),
        };
        let failure = Failure::from(error);
        assert_eq!(failure.exit, Exit::Failed);
        assert!(
            failure.text().contains("cairn consume orders --partition 2 --from 20"),
            "{}",
            failure.text()
        );
    }
}

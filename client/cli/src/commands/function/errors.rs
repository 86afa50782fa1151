//! Maps the errors of reading and changing a pool to an exit code and advice.

use crate::support::{exit::Exit, failure::Failure, position};
use cairn_client::{GroupError, TransactionError};
use cairn_function::PoolError;
use cairn_values::text::{operand, operand_with, shell_word};

const PERMISSION_ADVICE: &str = "\
reading a pool needs read on the topics cairn-functions-POOL and cairn-function-status-POOL
changing it also needs write on the topic and on the transactional id cairn-functions-POOL, read on the function's input and group,
describe on its outputs, and create on any missing topic; grant them with: cairn acl allow";

impl From<PoolError> for Failure {
    fn from(error: PoolError) -> Self {
        let message = error.to_string();
        let is_denial = error.is_denial();
        let failure = match error {
            PoolError::Invalid(_)
            | PoolError::InternalTopic(_)
            | PoolError::InvalidColumn(_)
            | PoolError::Code(cairn_sandbox::Error::Invalid(_)) => invalid(&message),
            PoolError::ProbableTime(probable) => position::time_as_offset("--start", &probable),
            PoolError::StartRequired(_) => Self::usage(message)
                .advise("add --start beginning to process those records, or --start end to skip them; a file has the key start"),
            PoolError::UnknownFunction(name) => Self::new(Exit::NotFound, message)
                .advise("list a pool's functions with: cairn function list [--pool POOL]")
                .detail("function", name),
            PoolError::UnknownTable(name) => Self::new(Exit::NotFound, message)
                .advise("list a pool's tables with: cairn table list [--pool POOL]")
                .detail("table", name),
            PoolError::UnreadableTable(_) => Self::failed(message).advise("create the table again, or delete it"),
            PoolError::Unreadable(_) => {
                Self::failed(message).advise("deploy the function again, or delete it")
            }
            PoolError::NoDeadLetters(_) => Self::new(Exit::NotFound, message)
                .advise("to keep failed records from now on, deploy the function with --on-error dead-letter"),
            PoolError::UnknownRedrivePosition(_) | PoolError::MissingRedrivePosition { .. } => Self::failed(message)
                .advise("add --all to retry every dead letter in the topic; that can repeat outputs of earlier redrives"),
            PoolError::RestrictedTopic(_) => Self::failed(message).advise("review it with cairn function describe; to run it anyway, add --trust-definition"),
            PoolError::MirroredLetters(_) => Self::failed(message).advise(
                "add --mirrored-since with a time shortly before the last complete redrive in that cluster, such as 3d\n\
                 if that cluster ran none, add --mirrored-since 1970-01-01",
            ),
            PoolError::UnusableTopic(topic) => Self::failed(message)
                .advise(format!("inspect it with: cairn topic describe {}", operand(&topic))),
            PoolError::ExpiringLetters { topic, limits } => {
                let options: Vec<String> = limits.iter().map(|name| format!("--config {name}=-1")).collect();
                let arguments = operand_with(&topic, &options.join(" "));
                Self::failed(message).advise(format!("let a user with alter-configs run: cairn topic alter {arguments}"))
            }
            PoolError::UnknownLetterRetention(topic) => Self::failed(message).advise(format!(
                "grant that with: cairn acl allow USER --operation describe-configs --topic={}",
                shell_word(&topic)
            )),
            PoolError::Group(GroupError::NotEmpty { group }) => Self::failed(format!(
                "group '{group}' still has members, so the function cannot get its start offsets"
            ))
            .advise(format!("list them with: cairn group describe {}", operand(&group))),
            PoolError::Admin(error) => error.into(),
            PoolError::Consume(error) => error.into(),
            PoolError::Group(error) => error.into(),
            PoolError::Transaction(error) if error.may_have_committed() => Self::new(
                Exit::OutcomeUnknown,
                "the cluster did not confirm the change, which may have taken effect",
            )
            .advise("run the command again; repeating it is safe"),
            PoolError::Transaction(TransactionError::Fenced { .. }) => {
                Self::failed("other commands kept changing the pool; nothing was changed")
                    .advise("run the command again")
            }
            PoolError::Transaction(TransactionError::Produce(error)) => error.into(),
            PoolError::Timeout(_) | PoolError::Transaction(TransactionError::Unreachable(_)) => {
                Self::new(Exit::Unreachable, message).advise("check the brokers with: cairn cluster status")
            }
            _ => Self::failed(message),
        };
        if is_denial { failure.advise(PERMISSION_ADVICE) } else { failure }
    }
}

/// A compiler's report may have several lines, which only the advice can show.
fn invalid(report: &str) -> Failure {
    match report.split_once('\n') {
        Some((first, rest)) => Failure::usage(first).advise(rest),
        None => Failure::usage(report),
    }
}

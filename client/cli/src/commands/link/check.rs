//! `cairn link check`: reports what would not work after a move to Cairn, and writes the source's users and quotas.

mod report;
mod schemas;

use crate::{
    commands::{apply::access_file, topic::config::plain_value},
    support::{
        failure::Failure,
        global_args::GlobalArgs,
        output::Output,
        session,
        table::counted,
        values::{key_value, whole_name},
    },
};
use cairn_link::{
    Options, Origin,
    check::{self, Access, Severity},
};
use cairn_proto::v1::{BrokerReportRequest, peer_probes_client::PeerProbesClient};
use cairn_values::text::shell_word;
use clap::Args;
use regex_lite::Regex;
use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{self, Write as _},
    path::{Path, PathBuf},
    time::Duration,
};
use tokio::time::timeout;

const REPORT_TIMEOUT: Duration = Duration::from_secs(10);
const REPORT_BYTES_MAX: usize = 64 << 20;

/// Arguments of `link check`, apart from the source.
#[derive(Clone, Debug, Args)]
pub(crate) struct CheckArgs {
    /// Topics to check [default: all, unless --regex is given]
    #[arg(value_name = "TOPIC", value_delimiter = ',')]
    topics: Vec<String>,
    /// Also check the topics whose whole name matches
    #[arg(long, value_name = "PATTERN", value_parser = whole_name)]
    regex: Option<Regex>,
    /// Omit the topics whose whole name matches, unless they are named
    #[arg(long, value_name = "PATTERN", value_parser = whole_name)]
    exclude: Option<Regex>,
    /// Check the copies with this setting instead of the source's, or without it for KEY=; may be repeated
    #[arg(short, long, value_name = "KEY=VALUE", value_parser = key_value)]
    config: Vec<(String, String)>,
    /// Check only the groups whose whole name matches
    #[arg(long, value_name = "PATTERN", value_parser = whole_name)]
    groups: Option<Regex>,
    /// Write the source's users and quotas to this file, for `cairn apply`
    #[arg(long, value_name = "FILE")]
    access_file: Option<PathBuf>,
}

impl CheckArgs {
    /// Returns the options of a link that copies what the arguments select.
    fn options(&self) -> Result<Options, Failure> {
        let mut settings = BTreeMap::new();
        for (key, value) in &self.config {
            let value = if value.is_empty() { Ok(String::new()) } else { plain_value(key, value) };
            settings.insert(key.clone(), value.map_err(|failure| Failure::usage(failure.message))?);
        }
        let all_topics = || Regex::new("").ok().filter(|_| self.topics.is_empty());
        Ok(Options {
            topics: self.topics.clone(),
            include: self.regex.clone().or_else(all_topics),
            exclude: self.exclude.clone(),
            uses_regex: None,
            imports_schemas: Some(false),
            settings,
            groups: self.groups.clone(),
            copies_acls: Some(true),
            replace: Vec::new(),
            reset_settings: Vec::new(),
            bytes_per_second_max: None,
            buffer_bytes: 0,
            refresh_interval: Duration::ZERO,
        })
    }
}

/// Prints the report, and fails if it has a blocker. `target` selects the Cairn cluster, which need not be reachable.
pub(super) async fn run(
    args: &CheckArgs,
    source: &Origin,
    target: &GlobalArgs,
    output: Output,
) -> Result<(), Failure> {
    let options = args.options()?;
    let (target, creates_topics) =
        tokio::join!(Box::pin(session::connect(target)), Box::pin(creates_topics(target)));
    let target = target.as_ref().map_err(|failure| failure.message.clone());
    let mut assessment = Box::pin(check::run(source, target, creates_topics, &options)).await?;
    schemas::check_records(&assessment.schema_records, &mut assessment.findings);
    output.print(&assessment, || report::render(&assessment))?;
    if let Some(path) = &args.access_file {
        write_access(path, &assessment.access)?;
        let file = shell_word(path.display());
        output.print_note(&format!(
            "wrote {file}: add the passwords that it names, and run `cairn apply -f {file}`"
        ));
    }
    match assessment.findings.count(Severity::Blocker) {
        0 => Ok(()),
        count => Err(Failure::failed(format!("the check found {}", counted(count, "blocker")))
            .detail("blockers", count)),
    }
}

/// Returns `auto-create-topics` of the first broker that reports it.
async fn creates_topics(target: &GlobalArgs) -> Option<bool> {
    for address in &target.broker {
        let channel = target.security.channel(address, "cairn-cli").ok()?;
        let mut client = PeerProbesClient::new(channel).max_decoding_message_size(REPORT_BYTES_MAX);
        if let Ok(Ok(report)) =
            timeout(REPORT_TIMEOUT, client.get_report(BrokerReportRequest::default())).await
        {
            return report.get_ref().settings.get("auto-create-topics")?.parse().ok();
        }
    }
    None
}

/// Keeps a file with other contents, because the operator may have edited it.
#[expect(clippy::disallowed_methods, reason = "the user's file is not broker data")]
fn write_access(path: &Path, access: &Access) -> Result<(), Failure> {
    let failed = |reason: String| Failure::failed(format!("cannot write {}: {reason}", path.display()));
    let text = access_file(&access.users, &access.quotas).map_err(|error| failed(error.to_string()))?;
    match File::create_new(path).and_then(|mut file| file.write_all(text.as_bytes())) {
        Ok(()) => Ok(()),
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => Err(failed(error.to_string())),
        Err(_) if fs::read(path).is_ok_and(|existing| existing == text.as_bytes()) => Ok(()),
        Err(_) => {
            Err(failed("it exists, and has other contents".to_owned())
                .advise("delete it, or name another file"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn access_file_can_be_written_again_but_not_replaced() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("access.toml");
        let of = |user: &str| Access { users: [user.to_owned()].into(), ..Access::default() };
        write_access(&path, &of("shop")).unwrap();
        write_access(&path, &of("shop")).unwrap();
        assert!(write_access(&path, &of("billing")).unwrap_err().message.contains("other contents"));
        write_access(&path, &of("shop")).unwrap();
    }
}

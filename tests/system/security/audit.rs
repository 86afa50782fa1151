//! Sends every changing operation of every interface, and finds its user and its resources in the audit log. An operation that is
//! neither sent nor listed as a read or as data traffic fails the test.

mod cluster;
mod http;

use super::{PASSWORD, Secured, USER, cairn, grpc_rules, kafka_rules};
use anyhow::Result;
use cairn_tests::{command_line::CommandLine, waiting::eventually};
use serde_json::Value;
use std::{collections::BTreeSet, fmt::Debug};

/// Requests have this text wherever a user may put a secret.
pub(super) const SECRET: &str = "do-not-log-this-text";

/// A broker on which [`USER`] is a superuser, and the results of the operations so far.
pub(super) struct Audited {
    pub(super) secured: Secured,
    lines_read: usize,
    covered: BTreeSet<String>,
    problems: Vec<String>,
}

impl Audited {
    pub(super) async fn start(arguments: &[&str]) -> Result<Self> {
        let secured = Secured::start(&[arguments, &["--super-users=User:app"]].concat()).await?;
        Ok(Self { secured, lines_read: 0, covered: BTreeSet::new(), problems: Vec::new() })
    }

    pub(super) fn command_line(&self) -> CommandLine {
        cairn(self.secured.broker.grpc_address())
            .with_variable("CAIRN_CA_FILE", self.secured.files.0.join("clients/ca.pem"))
            .with_variable("CAIRN_USERNAME", USER)
            .with_variable("CAIRN_PASSWORD", PASSWORD)
    }

    /// Returns the user's lines since the last call, as `ACTION RESOURCE OUTCOME DETAIL SETTINGS`.
    pub(super) async fn new_lines(&mut self) -> Result<Vec<String>> {
        // The broker writes lines in order, so the line of this rejected request follows all earlier ones.
        let marker = format!("marker-{}-", self.lines_read);
        let [_, _, admin] = self.secured.http()?;
        admin.send("POST topics", &format!(r#"{{"name": "{marker}", "replication_factor": 3}}"#)).await?;
        let text = eventually("the marker is in the audit log", async || {
            Ok(Some(self.secured.files.read("audit.jsonl")?)
                .filter(|text| text.contains(&marker) && text.ends_with('\n')))
        })
        .await?;
        let mut lines = Vec::new();
        for line in text.lines().skip(self.lines_read) {
            self.lines_read += 1;
            if line.contains(SECRET) || line.contains(PASSWORD) {
                self.problems.push(format!("a secret is in {line}"));
            }
            let line: Value = serde_json::from_str(line)?;
            if line["principal"] == "User:app" && line["action"] != "login" {
                let fields = ["action", "resource", "outcome", "detail"].map(|field| line[field].as_str());
                let settings = line.get("settings").map(|settings| settings.to_string().replace('"', ""));
                lines.push(Vec::from_iter(fields.into_iter().flatten().chain(settings.as_deref())).join(" "));
            }
        }
        Ok(lines)
    }

    /// Checks the lines of the operation that has just returned `response`. In `expected`, ` & ` separates the patterns of several
    /// lines, and `*` matches any text. An empty one expects no line.
    pub(super) async fn check(
        &mut self,
        operation: &str,
        response: impl Debug,
        expected: &str,
    ) -> Result<()> {
        let lines = self.new_lines().await?;
        let is_found = |pattern: &str| {
            lines.iter().any(|line| {
                pattern
                    .split('*')
                    .try_fold(line.as_str(), |rest, part| Some(rest.split_once(part)?.1))
                    .is_some()
            })
        };
        let is_right =
            if expected.is_empty() { lines.is_empty() } else { expected.split(" & ").all(is_found) };
        if !is_right {
            self.problems
                .push(format!("{operation}: expected {expected:?} in {lines:?}, after {response:?}"));
        }
        if !expected.is_empty() {
            self.covered.insert(operation.to_owned());
        }
        Ok(())
    }

    /// Returns all problems, including each of these operations that was not checked.
    pub(super) fn finish(mut self, changing: impl IntoIterator<Item = String>) -> Vec<String> {
        for operation in changing.into_iter().filter(|operation| !self.covered.contains(operation)) {
            self.problems
                .push(format!("{operation}: check its audit lines, or list it as a read or as data traffic"));
        }
        self.problems
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_change_names_its_user_and_its_resources() {
    let results = [
        Box::pin(grpc_rules::audit::problems()).await,
        Box::pin(kafka_rules::audit::problems()).await,
        Box::pin(http::problems()).await,
        Box::pin(cluster::check()).await.map(|()| Vec::new()),
    ];
    let problems = results.map(|result| result.unwrap_or_else(|error| vec![format!("{error:?}")])).concat();
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}

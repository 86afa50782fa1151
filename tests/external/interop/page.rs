//! Renders the client compatibility page from the reports alone.

use super::{
    report::{Outcome, Report, capabilities},
    share_group::ACTIONS,
};
use std::fmt::Write as _;

const HEAD: &str = "\
# Kafka clients

A [test](README.md) runs each client against a real broker, compares the records byte for byte, and generates this page.
A dash marks a feature that the client lacks; its number refers to the reason below.
";

const NOTES: &str = "\
* *consume in a group of three*: three processes share six partitions while records come in; the one that has the first partition is
  killed (`SIGKILL`). With a session timeout of 6 s the other two take over, all records are seen, everything is committed when they leave.
* *commit and continue*: a member reads 8 of 20 records and ends; its successor begins with the ninth.
* *produce …*: a batch is stored with that codec; *idempotently*: the batches are numbered.
* *KIP-848*: while records arrive, a KIP-848 member joins a classic member, with a pattern that the broker resolves if the client can send
  one. A second KIP-848 member then replaces the classic one. Each pair shares six partitions, and all records are seen and committed.
* *commit* and *abort a transaction*: the client writes to two partitions, and both get the right marker.
* *commit offsets in a transaction*: a group member's offset takes effect at the commit, and neither before it nor after an abort.
* *fence a producer*: the client aborts the transaction that its predecessor left open. After a successor has started, the client's own
  commit fails with a fencing error and its records are aborted. @platformatic/kafka can reuse a transactional id only with the options
  `producerId: -1n` and `producerEpoch: -1`.
* *consume with read_committed*: the client returns no record of an aborted or open transaction, and continues after a log that ended in markers.
";

const SHARE_GROUPS: &str = "
## Share groups

These clients have a share consumer. Each reads a [queue](../../docs/build/queues.md) alone, and then all read one together. Every member performs each
action that its whole group supports. The test checks the count of every delivery, the delivery limit, the dead letters and the final start offsets.

";

/// The cells, and the reasons that they refer to.
#[derive(Default)]
struct Reasons(Vec<String>);

impl Reasons {
    fn cell(&mut self, client: &str, outcome: Option<&Outcome>) -> String {
        match outcome {
            Some(Outcome::Passed) => "yes".into(),
            Some(Outcome::Unsupported(cause)) => {
                let reason = format!("{client}: {cause}");
                let known = self.0.iter().position(|known| *known == reason);
                let number = known.unwrap_or_else(|| {
                    self.0.push(reason);
                    self.0.len() - 1
                });
                format!("– {}", number + 1)
            }
            Some(Outcome::Failed(_)) => "FAILED".into(),
            None => "NOT TRIED".into(),
        }
    }
}

/// Renders the page.
pub(crate) fn render(reports: &[Report]) -> String {
    let mut page = String::from(HEAD);
    page += "\n## Versions\n\n| client | version | language |\n|---|---|---|\n";
    for Report { info, .. } in reports {
        let _ = writeln!(page, "| {} | {} | {} |", info.client, info.version, info.language);
    }
    page += "\n## Features\n\n";
    let mut reasons = Reasons::default();
    page += &render_table(reports, "", &capabilities(), |report, name| {
        reasons.cell(&report.info.client, report.capabilities.get(name))
    });
    page.push('\n');
    for (index, reason) in reasons.0.iter().enumerate() {
        let _ = writeln!(page, "{}. {reason}", index + 1);
    }
    page.push('\n');
    page += NOTES;
    page += &render_share_groups(reports);
    page += "\n## Reading across clients\n\nEach client reads the records of each writer, within the limits above.\n\n";
    let writers: Vec<String> = reports.iter().map(|report| report.info.client.clone()).collect();
    page += &render_table(reports, "written by", &writers, |report, writer| {
        Reasons::default().cell(&report.info.client, report.reads.get(writer))
    });
    for report in reports.iter().filter(|report| !report.info.tools.is_empty()) {
        let _ = writeln!(page, "\n## {}\n\n| tool | |\n|---|---|", report.info.client);
        for tool in &report.info.tools {
            let cell = Reasons::default().cell(&report.info.client, report.tools.get(tool));
            let _ = writeln!(page, "| {tool} | {cell} |");
        }
    }
    page
}

fn render_share_groups(reports: &[Report]) -> String {
    let mut section = format!(
        "{SHARE_GROUPS}| client | {} |\n|---|{}\n",
        ACTIONS.join(" | "),
        "---|".repeat(ACTIONS.len())
    );
    for Report { info, acknowledgements, .. } in
        reports.iter().filter(|report| report.info.has_share_consumer())
    {
        let cells = ACTIONS.map(|action| match info.has_acknowledgement(action) {
            true => Reasons::default().cell(&info.client, acknowledgements.get(action)),
            false => "–".into(),
        });
        let _ = writeln!(section, "| {} | {} |", info.client, cells.join(" | "));
    }
    section
}

/// Renders a table with one column per client. Rows that every client passes are listed in a sentence instead.
fn render_table(
    reports: &[Report],
    corner: &str,
    rows: &[String],
    mut cell: impl FnMut(&Report, &str) -> String,
) -> String {
    let clients: Vec<_> = reports.iter().map(|report| report.info.client.as_str()).collect();
    let mut passed = Vec::new();
    let mut table = String::new();
    for row in rows {
        let cells: Vec<_> = reports.iter().map(|report| cell(report, row)).collect();
        if cells.iter().all(|text| text == "yes") {
            passed.push(row.as_str());
        } else {
            let _ = writeln!(table, "| {row} | {} |", cells.join(" | "));
        }
    }
    let summary = format!("Every client passes: {}.\n", passed.join(", "));
    if table.is_empty() {
        return summary;
    }
    format!(
        "{summary}\n| {corner} | {} |\n|---|{}\n{table}",
        clients.join(" | "),
        "---|".repeat(clients.len())
    )
}

//! `cairn mirror status`: prints each mirrored topic's lag, losses and errors.

use super::{
    args::{StatusArgs, check_password_variable, cluster},
    connection::connect,
};
use crate::support::{
    exit::Exit,
    failure::Failure,
    global_args::CommonOptions,
    output::Output,
    table::{
        Align::{Left, Right},
        Table, duration, printable,
    },
    values::format_timestamp,
};
use cairn_mirror::{MirrorReport, Side};

/// The text shows this many of a topic's latest losses.
const LOSSES_SHOWN: usize = 5;

/// Prints one report for each mirror.
pub(super) async fn run(args: &StatusArgs, line: &mut CommonOptions, output: Output) -> Result<(), Failure> {
    let target = cluster(line, Side::Target, &args.target, args.target_profile.as_deref())?;
    let mut source = None;
    if !args.lag_from.is_empty() || args.lag_from_profile.is_some() {
        let global = cluster(line, Side::Source, &args.lag_from, args.lag_from_profile.as_deref())?;
        if args.target_profile.is_some() || args.lag_from_profile.is_some() {
            check_password_variable([&global, &target])?;
        }
        source = Some(connect(&global, Side::Source, false, output).await?);
    }
    let target = connect(&target, Side::Target, false, output).await?;
    let reports = MirrorReport::fetch(&target, args.name.as_deref(), source.as_ref()).await?;
    if reports.is_empty() {
        return Err(Failure::new(Exit::NotFound, "the target has no such mirror")
            .advise("check the clusters and --name, and that you may read the topics cairn-mirror-*"));
    }
    reports.iter().try_for_each(|report| output.print(report, || render(report)))
}

fn render(report: &MirrorReport) -> String {
    let time = |ms: u64| format_timestamp(i64::try_from(ms).unwrap_or(0));
    let lag_heading = if report.lag_is_current { "LAG" } else { "LAG AT LAST COMMIT" };
    let mut table = Table::new(&[
        ("TOPIC", Left),
        ("COPY", Left),
        (lag_heading, Right),
        ("LOSSES", Right),
        ("STATE", Left),
    ]);
    let mut notes = Vec::new();
    for topic in &report.topics {
        let state = match (topic.dropped, topic.errors.is_empty()) {
            (true, _) => "dropped",
            (false, true) => "ok",
            (false, false) => "failing",
        };
        let lag = topic.lag.map_or_else(|| "-".to_owned(), |lag| lag.to_string());
        let losses = topic.losses.len();
        table.row([
            topic.topic.clone(),
            topic.target_topic.clone(),
            lag,
            losses.to_string(),
            state.to_owned(),
        ]);
        let latest = topic.losses.iter().skip(losses.saturating_sub(LOSSES_SHOWN));
        notes.extend(latest.map(|stored| format!("loss at {}: {}", time(stored.timestamp_ms), stored.loss)));
    }
    let errors = report.topics.iter().flat_map(|topic| &topic.errors).chain(&report.group_errors);
    notes.extend(errors.map(|problem| format!("error since {}: {problem}", time(problem.since_ms))));
    let age = duration(report.commit_age_ms);
    let heading =
        format!("mirror {} from cluster {}, last commit {age} ago", report.name, report.source_cluster);
    let notes: String = notes.iter().map(|note| printable(note) + "\n").collect();
    format!("{}\n{}{notes}", printable(&heading), table.render())
}

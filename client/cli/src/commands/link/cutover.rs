//! `cairn link verify`, `promote`, `revert`, `acknowledge` and `run --dry-run`: shows their progress, and prints their report.

use super::{
    args::{PromoteArgs, RevertArgs, RunArgs, VerifyArgs},
    connection::Clusters,
};
use crate::support::{
    failure::Failure,
    output::Output,
    progress::Progress,
    prompt,
    table::{
        Align::{Left, Right},
        Table, printable,
    },
};
use cairn_link::{Event, Link, LinkError, PromoteOptions, Report, RevertOptions, Status, VerifyOptions};

pub(super) async fn plan(args: &RunArgs, clusters: &Clusters, output: Output) -> Result<(), Failure> {
    let options = args.options()?;
    let source = Box::pin(clusters.connect_source()).await?;
    perform(&args.name, clusters, output, async |link: &Link| link.plan(&source, &options).await).await
}

pub(super) async fn acknowledge(
    name: &str,
    topics: &[String],
    clusters: &Clusters,
    output: Output,
) -> Result<(), Failure> {
    perform(name, clusters, output, async |link: &Link| link.acknowledge(topics).await).await
}

pub(super) async fn verify(args: &VerifyArgs, clusters: &Clusters, output: Output) -> Result<(), Failure> {
    let options = VerifyOptions { topics: args.topics.clone(), repeats: args.all, is_dry_run: args.dry_run };
    let source = Box::pin(clusters.connect_source()).await?;
    perform(&args.name, clusters, output, async |link: &Link| link.verify(&source, &options).await).await
}

pub(super) async fn promote(args: &PromoteArgs, clusters: &Clusters, output: Output) -> Result<(), Failure> {
    let options = PromoteOptions {
        topics: args.topics.clone(),
        fences: !args.no_fence,
        allows_reads: args.allow_reads,
        skipped_groups: args.skip_groups.clone(),
        skips_schemas: args.skip_schemas,
        accepts_data_loss: args.accept_data_loss,
        timeout: args.timeout.0,
        is_dry_run: args.dry_run,
    };
    if args.force {
        return perform(&args.name, clusters, output, async |link: &Link| {
            link.force_promotion(&options).await
        })
        .await;
    }
    let source = Box::pin(clusters.connect_source()).await?;
    let may_ask = !args.fence && !args.dry_run && prompt::is_interactive();
    let mut question = None;
    let promote = async |link: &Link| {
        let result = link.promote(&source, &options).await;
        if let Err(error @ LinkError::Unfenceable(_)) = &result {
            question = Some(unfenced_question(error));
        }
        result
    };
    let result = perform(&args.name, clusters, output, promote).await;
    // Only now is the progress bar gone, which would overwrite the question.
    if let Some(question) = question.filter(|_| may_ask)
        && prompt::confirm(question).await
    {
        let options = PromoteOptions { fences: false, ..options };
        let promote = async |link: &Link| link.promote(&source, &options).await;
        return perform(&args.name, clusters, output, promote).await;
    }
    result
}

fn unfenced_question(error: &LinkError) -> String {
    format!(
        "{}\nThe source would still acknowledge records, which the link no longer copies. Have you stopped all of its producers? [y/N] ",
        printable(&error.to_string())
    )
}

pub(super) async fn revert(args: &RevertArgs, clusters: &Clusters, output: Output) -> Result<(), Failure> {
    let options = RevertOptions {
        topics: args.topics.clone(),
        replaces: args.replace,
        is_forced: args.force,
        accepts_data_loss: args.accept_data_loss,
        skipped_groups: args.skip_groups.clone(),
        timeout: args.timeout.0,
        is_dry_run: args.dry_run,
    };
    let source = Box::pin(clusters.connect_source()).await?;
    perform(&args.name, clusters, output, async |link: &Link| link.revert(&source, &options).await).await
}

async fn perform(
    name: &str,
    clusters: &Clusters,
    output: Output,
    command: impl AsyncFnOnce(&Link) -> Result<Report, LinkError>,
) -> Result<(), Failure> {
    let target = Box::pin(clusters.connect_target()).await?;
    let bar = Progress::steps();
    let link = Link::new(name, target, Status::new(move |event| show(&event, &bar, output)));
    let result = Box::pin(command(&link)).await;
    let result = result.map_err(|error| {
        let mut failure = Failure::from(error);
        if let Some((advice, way_out)) = failure.advice.as_mut().zip(link.way_out()) {
            *advice = format!("{advice}; {way_out}");
        }
        failure
    });
    // This removes the bar.
    drop(link);
    let report = result?;
    output.print(&report, || render(&report))
}

fn show(event: &Event, bar: &Progress, output: Output) {
    let text = printable(&event.to_string());
    match event {
        _ if event.is_warning() => return output.print_note(&format!("warning: {text}")),
        Event::Progress { step, done, total } => {
            bar.set(*done, *total);
            bar.message(format!("offsets {step}"));
        }
        _ => bar.message(text.clone()),
    }
    output.print_progress(&text);
}

fn render(report: &Report) -> String {
    let mut table =
        Table::new(&[("TOPIC", Left), ("PARTITIONS", Right), ("OFFSETS", Right), ("RESULT", Left)]);
    for topic in &report.topics {
        let partitions = if topic.ends.is_empty() { "-".to_owned() } else { topic.ends.len().to_string() };
        table.row([topic.topic.clone(), partitions, topic.offsets.to_string(), topic.result.to_owned()]);
    }
    let mut lines = Vec::new();
    if !report.groups.is_empty() {
        lines.push(format!(
            "groups: {}",
            report.groups.iter().map(String::as_str).collect::<Vec<_>>().join(", ")
        ));
    }
    let verb = if report.dry_run { "would move" } else { "moved" };
    lines.extend(report.moved.iter().map(|name| format!("{verb}: {name}")));
    lines.extend(report.waits_for.iter().map(|obstacle| format!("would wait: {obstacle}")));
    lines.extend(report.notes.iter().map(|note| format!("note: {note}")));
    if report.dry_run {
        lines.push("dry run: nothing was changed".to_owned());
    }
    table.render() + &lines.iter().map(|line| printable(line) + "\n").collect::<String>()
}

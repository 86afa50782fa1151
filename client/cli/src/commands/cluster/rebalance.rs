//! `cairn cluster rebalance`: evens out the brokers' disk use and traffic, or shows what that would move. The controller does
//! the work, so interrupting the command does not stop the rebalance.

use crate::support::{
    failure::Failure,
    progress::Progress,
    reassignment::{list, with_retries},
    session::Session,
    table::{self, Align, Table},
};
use cairn_client::{Admin, BalancerStatus, BrokerUsage, PlannedBroker, PlannedMove, RebalancePlan};
use serde_json::{Value, json};
use std::{collections::HashMap, fmt::Write as _, time::Duration};

/// How often the command polls the progress.
const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// The number of moves that the text of a dry run lists.
const MOVES_SHOWN_MAX: usize = 50;

/// Arguments of `cluster rebalance`.
#[derive(Debug, clap::Args)]
#[group(multiple = false)]
pub(crate) struct RebalanceArgs {
    /// Show the planned moves and each broker's load before and after them, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Return once the rebalance has started instead of waiting for it to finish
    #[arg(long)]
    no_wait: bool,
    /// Cancel the rebalance in progress; moves that have started still complete
    #[arg(long)]
    cancel: bool,
}

/// Runs the command.
pub(super) async fn run(args: &RebalanceArgs, session: &Session) -> Result<(), Failure> {
    let admin = session.client.admin();
    let output = session.output;
    if args.dry_run {
        let plan = admin.plan_rebalance().await?;
        if let Some(reason) = &plan.paused {
            let failure = Failure::failed(format!("cannot plan a rebalance: {}", table::printable(reason)));
            return Err(failure.advise("see the details with: cairn cluster status"));
        }
        return output.print(&plan_json(&plan), || plan_text(&plan));
    }
    if args.cancel {
        admin.cancel_rebalance().await?;
        return output.print(&json!({ "state": "cancelled" }), || "no further moves will start\n".into());
    }
    if args.no_wait {
        admin.start_rebalance().await?;
        let text = || "the rebalance has started; check progress with: cairn cluster balancer\n".into();
        return output.print(&json!({ "state": "rebalancing" }), text);
    }
    let before = placements(&admin).await;
    let started = admin.start_rebalance().await?;
    let status = wait(started, session).await?;
    let after = placements(&admin).await;
    // The controller counts only the moves of its own term. The placements survive a change of controller, but show one
    // move for a partition that moved twice, and none for a topic that this client may not describe.
    let moved = before.iter().filter(|(key, from)| after.get(*key).is_some_and(|to| to != *from)).count();
    let moves_done = status.moves_done.max(moved as u64);
    if status.cancelled {
        return Err(Failure::failed("the rebalance was cancelled").detail("moves_done", moves_done));
    }
    // The rebalance has succeeded. If this request fails, the output only omits the brokers.
    let brokers = admin.plan_rebalance().await.map(|plan| plan.brokers).unwrap_or_default();
    let usage =
        |broker: &PlannedBroker| json!({ "broker_id": broker.broker_id, "usage": usage_json(broker.before) });
    let usages: Vec<Value> = brokers.iter().map(usage).collect();
    output.print(&json!({ "state": "finished", "moves_done": moves_done, "brokers": usages }), || {
        let moves = table::counted(moves_done, "move");
        format!("{}\nthe rebalance finished after {moves}\n", brokers_text(&brokers, |broker| broker.before))
    })
}

/// Returns the replicas of each partition by topic id and partition, without those that a reassignment is still adding.
/// Omits the topics that cannot be described, because a rebalance does not depend on them.
async fn placements(admin: &Admin) -> HashMap<(String, u32), Vec<u32>> {
    let topics = admin.list_topics().await.unwrap_or_default();
    let names: Vec<String> = topics.into_iter().map(|topic| topic.name).collect();
    let mut placements = HashMap::new();
    for topic in admin.describe_partitions(&names).await.into_iter().flatten() {
        for mut partition in topic.partitions {
            partition.replicas.retain(|broker| !partition.adding.contains(broker));
            placements.insert((topic.summary.topic_id.clone(), partition.partition), partition.replicas);
        }
    }
    placements
}

/// Waits until the rebalance that was requested at metadata index `started` has ended.
async fn wait(started: u64, session: &Session) -> Result<BalancerStatus, Failure> {
    let bar = Progress::moves();
    let mut last_line = String::new();
    loop {
        let status = with_retries(session, async |admin| admin.balancer_status().await).await?;
        if status.metadata_index >= started && !status.rebalancing {
            return Ok(status);
        }
        let paused = status.paused.as_ref().map(|reason| format!("paused: {}", table::printable(reason)));
        bar.set(status.moves_done, status.moves_planned);
        bar.message(paused.clone().unwrap_or_default());
        let line = match status.moves_planned {
            0 => "waiting for a plan".into(),
            planned if planned == status.moves_done => {
                format!("{planned} moves done; waiting for the leaders to move")
            }
            planned => format!("{} of {planned} moves done", status.moves_done),
        };
        let line = paused.unwrap_or(line);
        if line != last_line {
            session.output.print_progress(&line);
            last_line = line;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn usage_json(usage: BrokerUsage) -> Value {
    json!({
        "disk_bytes": usage.disk_bytes,
        "bytes_per_second": usage.bytes_per_second,
        "replicas": usage.replicas,
        "leaders": usage.leaders,
    })
}

fn plan_json(plan: &RebalancePlan) -> Value {
    let broker = |PlannedBroker { broker_id, before, after, .. }: &PlannedBroker| json!({ "broker_id": broker_id, "before": usage_json(*before), "after": usage_json(*after) });
    let planned = |PlannedMove { topic, partition, from, to, copy_bytes, .. }: &PlannedMove| json!({ "topic": topic, "partition": partition, "from": from, "to": to, "copy_bytes": copy_bytes });
    json!({
        "state": "planned",
        "move_count": plan.move_count,
        "copy_bytes": plan.copy_bytes,
        "moves": plan.moves.iter().map(planned).collect::<Vec<_>>(),
        "brokers": plan.brokers.iter().map(broker).collect::<Vec<_>>(),
    })
}

fn plan_text(plan: &RebalancePlan) -> String {
    let brokers = brokers_text(&plan.brokers, |broker| broker.after);
    if plan.move_count == 0 {
        return format!("{brokers}\nno move would improve the balance\n");
    }
    let mut moves = Table::new(&[
        ("PARTITION", Align::Left),
        ("FROM", Align::Left),
        ("TO", Align::Left),
        ("COPIES", Align::Right),
    ]);
    for PlannedMove { topic, partition, from, to, copy_bytes, .. } in plan.moves.iter().take(MOVES_SHOWN_MAX)
    {
        moves.row([format!("{topic}/{partition}"), list(from), list(to), table::bytes(*copy_bytes)]);
    }
    let mut text = moves.render();
    if let Some(more @ 1..) = plan.move_count.checked_sub(MOVES_SHOWN_MAX as u64) {
        let _ = writeln!(text, "and {more} more");
    }
    let count = table::counted(plan.move_count, "move");
    let bytes = table::bytes(plan.copy_bytes);
    format!("{text}\n{brokers}\n{count} would copy {bytes}; nothing was changed\n")
}

/// A table of the brokers' usage. A cell also shows the value in `after` if that differs.
fn brokers_text(brokers: &[PlannedBroker], after: impl Fn(&PlannedBroker) -> BrokerUsage) -> String {
    let mut table =
        Table::new(&["BROKER", "DISK", "TRAFFIC", "REPLICAS", "LEADERS"].map(|name| (name, Align::Right)));
    let cells = |usage: BrokerUsage| {
        let traffic = format!("{}/s", table::bytes(usage.bytes_per_second));
        [table::bytes(usage.disk_bytes), traffic, usage.replicas.to_string(), usage.leaders.to_string()]
    };
    let change = |(before, after): (String, String)| {
        if before == after { before } else { format!("{before} -> {after}") }
    };
    for broker in brokers {
        let changes = cells(broker.before).into_iter().zip(cells(after(broker))).map(change);
        table.row(std::iter::once(broker.broker_id.to_string()).chain(changes));
    }
    table.render()
}

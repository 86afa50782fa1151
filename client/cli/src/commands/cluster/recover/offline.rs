//! Opens the data directory for `cairn cluster recover`, and prints and applies the recovery plan.

use super::args::RecoverArgs;
use crate::{
    commands::verify::offline::require_data_directory,
    support::{
        failure::Failure,
        output::Output,
        reassignment::list,
        table::{Align, Table},
    },
};
use cairn_base::{clock::SystemClock, ids::BrokerId};
use cairn_disk::{DirectoryError, DiskErrorKind, OsDisk};
use cairn_metadata::BrokerSet;
use cairn_quorum::recovery::{
    Generation, PartitionOutcome, PartitionPlan, Recovery, RecoveryError, RecoveryOptions, RecoveryPlan,
};
use serde_json::{Value, json};
use std::fmt::Write as _;

/// Prints the plan, after applying it if the operator confirmed.
pub(crate) fn run(args: &RecoverArgs, output: Output) -> Result<(), Failure> {
    let disk = OsDisk::shared();
    require_data_directory(&*disk, &args.data_dir)?;
    let brokers = |ids: &[u32]| ids.iter().copied().map(BrokerId).collect();
    let options = RecoveryOptions {
        intact: brokers(&args.intact),
        lost: brokers(&args.lost),
        joined: brokers(&args.joined),
        generation: args.generation.map(Generation),
        extra_directories: args.extra_data_dirs.clone(),
    };
    let recovery =
        Recovery::prepare(disk, SystemClock::shared(), &args.data_dir, &options).map_err(failure)?;
    let applied = args.accept_data_loss;
    let plan = match applied {
        true => recovery
            .apply()
            .map_err(|error| failure(error).advise("fix the cause and run the command again"))?,
        false => recovery.plan().clone(),
    };
    output.print(&plan_json(&plan, applied), || plan_text(&plan, applied))
}

fn failure(error: RecoveryError) -> Failure {
    match error {
        RecoveryError::Directory(DirectoryError::Disk(error)) if error.kind == DiskErrorKind::Locked => {
            Failure::failed(format!("the data directory is in use: {error}")).advise("stop the broker first")
        }
        RecoveryError::Invalid(problem) => Failure::usage(problem),
        other => Failure::failed(other.to_string()),
    }
}

fn ids(brokers: &BrokerSet) -> Vec<u32> {
    brokers.iter().map(BrokerId::get).collect()
}

fn outcome_name(outcome: &PartitionOutcome) -> &'static str {
    match outcome {
        PartitionOutcome::InSync => "in-sync",
        PartitionOutcome::Behind => "behind",
        PartitionOutcome::Adopted => "adopted",
        PartitionOutcome::Waits(_) => "waits",
        PartitionOutcome::Lost => "lost",
    }
}

fn plan_json(plan: &RecoveryPlan, applied: bool) -> Value {
    let partitions = plan.partitions.iter().map(|entry| {
        json!({
            "topic": entry.topic,
            "partition": entry.partition,
            "outcome": outcome_name(&entry.outcome),
            "log_start_offset": entry.offsets.as_ref().map(|offsets| offsets.start),
            "log_end_offset": entry.offsets.as_ref().map(|offsets| offsets.end),
            "waits_for": if let PartitionOutcome::Waits(brokers) = &entry.outcome { ids(brokers) } else { Vec::new() },
        })
    });
    json!({
        "applied": applied,
        "cluster_id": plan.cluster.to_string(),
        "survivor": plan.survivor,
        "generation": plan.generation.0,
        "metadata_index": plan.metadata_index,
        "voters": ids(&plan.voters),
        "lost_brokers": ids(&plan.lost),
        "intact_brokers": ids(&plan.intact),
        "compares_all_logs": plan.compares_all_logs,
        "partitions": partitions.collect::<Vec<_>>(),
    })
}

fn consequence(partition: &PartitionPlan) -> String {
    let end = partition.offsets.as_ref().map_or(0, |offsets| offsets.end.get());
    match &partition.outcome {
        PartitionOutcome::InSync => format!("records from offset {end} on, if any, are lost"),
        PartitionOutcome::Behind => format!("records from offset {end} on are lost"),
        PartitionOutcome::Adopted => "the topic's name and settings are lost".into(),
        PartitionOutcome::Waits(brokers) => {
            format!("the most recent log on brokers {} leads", list(&ids(brokers)))
        }
        PartitionOutcome::Lost => "all records are lost".into(),
    }
}

fn election_note(plan: &RecoveryPlan) -> &'static str {
    if plan.compares_all_logs {
        "No partition gets a leader until all intact brokers have reported their logs. Check that list: correct it with \
         --intact, --lost and --joined."
    } else {
        "Below feature level 3, only the replicas that were in sync here can be elected. Other replicas truncate their logs to \
         match, and unassigned logs are kept but not served. Copy the directories of the other intact brokers first."
    }
}

fn plan_text(plan: &RecoveryPlan, applied: bool) -> String {
    let RecoveryPlan { cluster, survivor, generation, metadata_index, .. } = plan;
    let lost = if plan.lost.is_empty() { "none".into() } else { list(&ids(&plan.lost)) };
    let mut text = format!(
        "cluster {cluster}   survivor broker {survivor}   generation {generation}\nvoters {}   intact brokers {}   lost brokers {lost}\n\n",
        list(&ids(&plan.voters)),
        list(&ids(&plan.intact))
    );
    let mut table = Table::new(&[
        ("TOPIC", Align::Left),
        ("PARTITION", Align::Right),
        ("OFFSETS HERE", Align::Left),
        ("OUTCOME", Align::Left),
        ("CONSEQUENCE", Align::Left),
    ]);
    for entry in &plan.partitions {
        let offsets = entry
            .offsets
            .as_ref()
            .map_or("-".into(), |offsets| format!("{}..{}", offsets.start, offsets.end));
        let outcome = outcome_name(&entry.outcome).into();
        table.row([entry.topic.clone(), entry.partition.to_string(), offsets, outcome, consequence(entry)]);
    }
    text.push_str(&table.render());
    // Writing into a String cannot fail.
    let _ = writeln!(
        text,
        "\nMetadata changes after index {metadata_index} are lost. If the other voters went on without broker {survivor}, \
         it may lack records even where it was in sync, and partitions may have moved to other brokers. {}\n",
        election_note(plan)
    );
    let _ = match applied {
        true => writeln!(
            text,
            "Recovered. Start broker {survivor}, then the other brokers. Voters need an empty data directory or, if they are \
             intact, one without its subdirectory `metadata`. They regain their votes automatically."
        ),
        false => {
            writeln!(text, "This was a dry run. To recover, stop all brokers and add --accept-data-loss.")
        }
    };
    text
}

//! Rehearsals, and `cairn tier adopt` after a restore or a recovery.

use super::{
    FLAGS, Tiered, compacted_topic, expect_records, files, produce, restored_range, tiered_topic, write_keyed,
};
use anyhow::{Context as _, Result, ensure};
use cairn_client::{AdoptOptions, Client};
use cairn_tests::{command_line::CommandLine, waiting::eventually};
use serde_json::json;
use std::{fs, process::Command};
use tokio::task::block_in_place;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn rehearsal_harms_neither_cluster_and_cannot_adopt() -> Result<()> {
    let mut real = Tiered::start(1, FLAGS).await?;
    for topic in ["kept", "dropped"] {
        real.client.admin().create_topic(tiered_topic(topic)).await?;
        produce(&real.client, topic, 0, 0..40).await?;
        real.wait_stored(topic, 40).await?;
    }
    real.client.admin().delete_records("kept", 0, Some(3)).await?;
    let source = real.wait_backed_up().await?;
    let rehearsal = real.sibling().await?;
    let admin = rehearsal.client.admin();
    let restore = format!("cluster restore --from {source}");
    admin.create_topic(tiered_topic("other")).await?;
    let errors = rehearsal.run_line(&restore, 1)?.errors;
    ensure!(
        errors.contains("needs an empty cluster") && errors.contains("--auto-create-topics false"),
        "{errors}"
    );
    ensure!(rehearsal.run_line("cluster restore --from x", 1)?.errors.contains("not a cluster id"));
    ensure!(real.run_line(&restore, 1)?.errors.contains("comes from this cluster"));
    admin.delete_topic("other").await?;
    ensure!(restored_range(&rehearsal.run_json(&restore, 0)?, "kept")? == (3, 40));

    admin.delete_topic("dropped").await?;
    for (tiered, end) in [(&rehearsal, 50), (&real, 60)] {
        produce(&tiered.client, "kept", 0, 40..end).await?;
        tiered.wait_stored("kept", end).await?;
        expect_records(&tiered.client, "kept", 3..end).await?;
    }
    ensure!(rehearsal.run_line("tier adopt", 1)?.errors.contains("is still running"));
    real.run_line("tier verify", 0)?;
    expect_records(&real.client, "dropped", 0..40).await?;

    real.wait_backed_up().await?;
    real.cluster.kill_all()?;
    // Without a heartbeat, adoption does not wait for the next one.
    fs::remove_file(real.bucket.join(&source).join("metadata/heartbeat"))?;
    ensure!(rehearsal.run_line("tier adopt", 1)?.errors.contains("has changed since this restore"));
    ensure!(rehearsal.run_json("tier adopt --force", 0)?["applied"] == true);
    rehearsal.run_line("tier verify", 0)?;
    expect_records(&rehearsal.client, "kept", 3..50).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn adoption_after_a_recovery_brings_back_later_uploads() -> Result<()> {
    let mut tiered = Tiered::start(1, FLAGS).await?;
    for topic in ["behind", "current"] {
        tiered.client.admin().create_topic(tiered_topic(topic)).await?;
        produce(&tiered.client, topic, 0, 0..10).await?;
    }
    for topic in ["table", "written"] {
        tiered.client.admin().create_topic(compacted_topic(topic)).await?;
        write_keyed(&tiered.client, topic, 0).await?;
    }
    let data = tiered.cluster.data(1)?;
    let copy = tiered.fixture.path().join("copy");
    tiered.wait_backed_up().await?;
    tiered.cluster.stop(1)?;
    ensure!(Command::new("cp").arg("-a").args([&data, &copy]).status()?.success());
    tiered.start_again().await?;
    produce(&tiered.client, "behind", 0, 10..40).await?;
    write_keyed(&tiered.client, "table", 1).await?;
    write_keyed(&tiered.client, "written", 99).await?;
    tiered.client.admin().create_topic(tiered_topic("later")).await?;
    produce(&tiered.client, "later", 0, 0..2).await?;
    for (topic, end) in [("behind", 40), ("table", 2), ("written", 2), ("later", 2)] {
        tiered.wait_stored(topic, end).await?;
    }
    tiered.wait_stored("current", 10).await?;
    let backups = tiered.bucket.join(tiered.wait_backed_up().await?).join("metadata");
    tiered.cluster.kill_all()?;
    for index in 0..20 {
        fs::write(backups.join(format!("{:020}-{index}.backup", 0)), "old")?;
    }
    let before = files(&backups, "backup")?;
    fs::remove_dir_all(&data)?;
    fs::rename(copy, &data)?;
    tiered
        .cairn()
        .run(["cluster", "recover", "--accept-data-loss", "--data-dir", &data.to_string_lossy()])?
        .expect_code(0)?;
    tiered.start_again().await?;
    expect_records(&tiered.client, "behind", 0..10).await?;
    produce(&tiered.client, "current", 0, 10..12).await?;
    write_keyed(&tiered.client, "written", 1).await?;
    eventually("the dry run keeps the log with a new record", async || {
        let report = tiered.run_json("tier adopt --force --dry-run", 0)?;
        Ok((report["abandoned"][1]["topic"] == "written").then_some(()))
    })
    .await?;

    let mut rejected = tiered.run_json("tier adopt --force", 1)?;
    rejected["replaced"].as_array_mut().context("no list")?.sort_by_key(|log| log["topic"].to_string());
    ensure!(
        rejected["replaced"]
            == json!([{ "topic": "behind", "partition": 0, "end_offset": 40 }, { "topic": "table", "partition": 0, "end_offset": 2 }]),
        "{rejected}"
    );
    let abandoned =
        ["later", "written"].map(|topic| json!({ "topic": topic, "partition": 0, "end_offset": 2 }));
    ensure!(rejected["abandoned"] == json!(abandoned), "{rejected}");
    ensure!(files(&backups, "backup")? == before, "a recovered cluster changed the store");
    let manifest = files(&tiered.folder_of("behind").await?, "manifest")?.pop().context("no manifest")?;
    let intact = fs::read(&manifest)?;
    let copies = [manifest.with_extension("spare"), manifest];
    copies.iter().try_for_each(|copy| fs::write(copy, "corrupt"))?;
    ensure!(
        tiered.run_line("tier adopt --force --accept-data-loss", 1)?.errors.contains("is corrupt: retry")
    );
    copies.iter().try_for_each(|copy| fs::write(copy, &intact))?;
    let adopted = tiered.run_line("tier adopt --accept-data-loss", 0)?;
    ensure!(!adopted.errors.contains("warning"), "{}", adopted.errors);
    produce(&tiered.client, "behind", 0, 40..42).await?;
    write_keyed(&tiered.client, "table", 2).await?;
    eventually("the diverged backup is abandoned", async || {
        let report = tiered.run_json("tier abandon written --accept-data-loss", 0)?;
        Ok((report["partitions"] == json!([0])).then_some(()))
    })
    .await?;
    write_keyed(&tiered.client, "written", 2).await?;
    for (topic, end) in [("behind", 42), ("current", 12), ("table", 3), ("written", 3)] {
        tiered.wait_stored(topic, end).await?;
        expect_records(&tiered.client, topic, 0..end).await?;
    }
    eventually(
        "old backups are deleted",
        async || Ok((files(&backups, "backup")?.len() == 10).then_some(())),
    )
    .await?;
    tiered.run_line("tier verify", 0).map(drop)
}

/// Three brokers, recovered from a copy that has 10 of the 40 stored records of the topic `behind`. Its only replica is frozen.
struct FrozenLeader {
    tiered: Tiered,
    leader: u8,
    /// The address of a broker that runs, and its client.
    address: String,
    client: Client,
}

impl FrozenLeader {
    async fn start() -> Result<Self> {
        let mut tiered = Tiered::start(3, FLAGS).await?;
        tiered.client.admin().create_topic(tiered_topic("behind").replication_factor(1)).await?;
        produce(&tiered.client, "behind", 0, 0..10).await?;
        let leader =
            u8::try_from(tiered.client.admin().describe_topic("behind").await?.partitions[0].replicas[0])?;
        let data = tiered.cluster.data(leader)?;
        let copy = tiered.fixture.path().join("copy");
        tiered.wait_backed_up().await?;
        tiered.cluster.kill_all()?;
        ensure!(Command::new("cp").arg("-a").args([&data, &copy]).status()?.success());
        tiered.start_again().await?;
        produce(&tiered.client, "behind", 0, 10..40).await?;
        tiered.wait_stored("behind", 40).await?;
        tiered.cluster.kill_all()?;
        tiered.cluster.ids().into_iter().try_for_each(|id| tiered.cluster.wipe(id))?;
        fs::rename(copy, &data)?;
        tiered.run_line(&format!("cluster recover --accept-data-loss --data-dir {}", data.display()), 0)?;
        tiered.start_again().await?;
        expect_records(&tiered.client, "behind", 0..10).await?;

        let address = tiered.cluster.addresses().swap_remove(usize::from(leader % 3));
        let client = Client::builder(&address).build().await?;
        let admin = client.admin();
        eventually("all voters", async || {
            Ok((admin.describe_quorum().await?.voters.len() == 3).then_some(()))
        })
        .await?;
        tiered.run_line("cluster health --wait 50s", 0)?;
        tiered.cluster.pause(leader, true)?;
        eventually("another controller", async || {
            Ok(admin.describe_quorum().await?.leader.filter(|controller| *controller != u32::from(leader)))
        })
        .await?;
        Ok(Self { tiered, leader, address, client })
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn adoption_waits_for_a_leader_with_older_metadata() -> Result<()> {
    let FrozenLeader { tiered, leader, client, .. } = FrozenLeader::start().await?;
    let mut options = AdoptOptions::default();
    options.force = true;
    options.accept_data_loss = true;
    let mut thawed = None;
    let admin = client.admin();
    let adoption = admin.adopt_store(options, |progress| {
        if progress.step == "logs replaced" {
            thawed.get_or_insert_with(|| tiered.cluster.pause(leader, false));
        }
    });
    let report = adoption.await?;
    thawed.context("the call did not wait for the leader")??;
    ensure!(report.replaced.len() == 1 && report.warning.is_none(), "{report:?}");
    produce(&tiered.client, "behind", 0, 40..42).await?;
    expect_records(&tiered.client, "behind", 0..42).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn adoption_warns_about_a_leader_that_does_not_respond() -> Result<()> {
    let FrozenLeader { tiered, leader, address, .. } = FrozenLeader::start().await?;
    let cairn = CommandLine::new(crate::programs::cairn(), address);
    let line = "tier adopt --force --accept-data-loss --output json";
    let adopt = || block_in_place(|| cairn.run(line.split(' ')))?.expect_code(0)?.json();
    for call in ["first", "repeated"] {
        let report = adopt()?;
        ensure!(
            report["warning"].as_str().is_some_and(|warning| warning.ends_with(": behind/0")),
            "{call} call: {report}"
        );
    }
    tiered.cluster.pause(leader, false)?;
    let report = adopt()?;
    ensure!(report["warning"].is_null(), "{report}");
    produce(&tiered.client, "behind", 0, 40..42).await?;
    expect_records(&tiered.client, "behind", 0..42).await
}

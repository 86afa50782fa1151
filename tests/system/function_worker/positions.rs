//! A function's position through a pause, deleted records, lost offsets, added partitions and a recreated input topic.

use super::Site;
use anyhow::Result;
use cairn_client::{Record, TopicAlteration};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn function_follows_changes_to_its_input_and_never_guesses_a_lost_position() -> Result<()> {
    let site = Site::start().await?;
    let admin = site.client.admin();
    site.create(&["in", "out"]).await?;
    site.run("cairn function deploy f --from in --to out --jq .")?;
    let worker = site.worker("")?;
    site.write("in", 0..3).await?;
    site.expect("out", 0..3).await?;

    // While the function is paused, its offset moves back to 2, and the records before 5 are deleted.
    site.run("cairn function pause f")?;
    site.wait_until_empty("f").await?;
    site.write("in", 3..7).await?;
    site.run("cairn group reset-offsets cairn-function-f --topic in --to 2")?;
    admin.delete_records("in", 0, Some(5)).await?;
    // The function passes the loss only once the status topic has stored it.
    let status_topic = || TopicAlteration::of("cairn-function-status-default");
    admin.alter_topic(status_topic().config("max.message.bytes", "200")).await?;
    site.run("cairn function resume f")?;
    worker.wait_for("failing").await?;
    assert_eq!(admin.describe_group("cairn-function-f").await?.offsets[0].offset, 2);
    admin.alter_topic(status_topic().reset_config("max.message.bytes")).await?;
    site.expect("out", [0, 1, 2, 5, 6]).await?;
    let loss = &site.wait_for("f", "/counters/lost", 3).await?["last_loss"];
    assert!(loss["from"] == 2 && loss["to"] == 5, "{loss}");
    worker.wait_for("loss").await?;

    admin.alter_topic(TopicAlteration::of("in").partitions(2)).await?;
    site.send([Record::to("in").partition(1).value("7")]).await?;
    site.expect("out", [0, 1, 2, 5, 6, 7]).await?;

    // Expiry deletes the group, as this does.
    site.run("cairn function pause f")?;
    site.wait_until_empty("f").await?;
    admin.delete_group("cairn-function-f").await?;
    admin.delete_records("in", 0, None).await?;
    site.run("cairn function resume f")?;
    let stopped = site.wait_for("f", "/state", "stopped").await?;
    site.expect("out", [0, 1, 2, 5, 6, 7]).await?;
    site.follow_advice(&stopped)?;
    site.expect("out", [0, 1, 2, 5, 6, 7, 7]).await?;

    admin.delete_topic("in").await?;
    site.wait_for("f", "/state", "failing").await?;
    site.create(&["in"]).await?;
    site.write("in", 8..10).await?;
    site.expect("out", [0, 1, 2, 5, 6, 7, 7, 8, 9]).await?;
    site.wait_for("f", "/state", "running").await?;
    worker.terminate()
}

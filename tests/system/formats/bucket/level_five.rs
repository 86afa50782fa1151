//! What the cluster with a store has from level 5 on: a queue's dead letter, and a function's.

use super::{Site, numbers};
use anyhow::{Context as _, Result, ensure};

/// The job that the queue's worker rejects, and that the function fails on.
const FAILED: &str = "1";

pub(super) async fn create(site: &Site) -> Result<()> {
    site.run("topic create tasks done")?;
    site.run("queue config mailer --dead-letter-topic tasks.dead --set share.auto.offset.reset=earliest")?;
    site.run(&format!(
        "function deploy picky --from tasks --to done --jq select(.!={FAILED})//error --start beginning"
    ))?;
    site.run("topic alter picky-dead-letters -c retention.ms=-1")?;
    site.produce("tasks", &numbers(0..3))?;

    let client = site.brokers.client().await?;
    let mut queue = client.queue("mailer").topics(["tasks"]).build().await?;
    for _ in 0..3 {
        let job = queue.next_message().await.context("the queue has ended")??;
        let has_failed = job.record().value_str()? == Some(FAILED);
        if has_failed { job.reject() } else { job.accept() }.await?;
    }
    site.expect("tasks.dead", &format!("{FAILED}\n")).await?;
    queue.close().await;
    client.close().await;
    Ok(())
}

/// Waits until the function has processed all of its input.
pub(super) async fn expect_function_output(site: &Site) -> Result<()> {
    site.expect("done", "0\n2\n").await?;
    site.expect("picky-dead-letters", &format!("{FAILED}\n")).await
}

pub(super) async fn check_stored_state(site: &Site) -> Result<()> {
    expect_function_output(site).await?;
    site.expect("tasks.dead", &format!("{FAILED}\n")).await?;
    let queue = site.json("queue describe mailer")?;
    ensure!(queue["partitions"][0]["dead"] == 1, "{queue}");
    Ok(())
}

/// Retries the letters that the release wrote. Other readers of the input see no repeat.
pub(super) async fn redrive(site: &Site) -> Result<()> {
    site.run("queue redrive mailer --from-letters --yes")?;
    let delivered = site.run("consume tasks --queue mailer --count 1")?;
    ensure!(delivered == format!("{FAILED}\n"), "the queue delivered {delivered:?}");

    site.run("function deploy picky --from tasks --to done --jq .")?;
    site.run("function redrive picky")?;
    site.expect("done", &format!("0\n2\n{FAILED}\n")).await?;
    site.expect("tasks", &numbers(0..3)).await
}

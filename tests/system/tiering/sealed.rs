//! Sealed records verify, and can be proved, when only the store has them.

use super::{Tiered, produce, tiered_topic};
use crate::seal_audit::Auditor;
use anyhow::Result;
use serde_json::json;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_that_were_sealed_locally_verify_from_the_store() -> Result<()> {
    let tiered = Tiered::start(1, &[("--offsets-topic-partitions", "1")]).await?;
    let auditor = Auditor::new(&tiered.cluster, tiered.fixture.path())?;
    tiered.client.admin().create_topic(tiered_topic("t")).await?;
    produce(&tiered.client, "t", 0, 0..8).await?;
    auditor.seal()?;
    produce(&tiered.client, "t", 0, 8..80).await?;
    tiered.wait_remote_only("t", 0, 40).await?;
    auditor.seal()?;
    let report = auditor.verify("--forbid-removal", 0)?;
    assert_eq!((&report["records"], &report["partitions"][0]["findings"]), (&json!(80), &json!([])));
    auditor.prove("t/0@5")?;
    assert_eq!(auditor.check()?["offset"], 5);
    Ok(())
}

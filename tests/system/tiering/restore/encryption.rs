//! A bucket whose policy demands the encryption header, and whose key is disabled for a while.

use super::{Tiered, expect_records, produce, tiered_topic};
use anyhow::{Result, ensure};
use cairn_cli::object_server::{ObjectServer, StoreFault};
use cairn_tests::waiting::eventually;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn encrypted_bucket_supports_a_restore_and_a_disabled_key_skips_nothing() -> Result<()> {
    let directory = crate::fixture()?;
    let server = ObjectServer::start(directory.path())?;
    server.set_fault(Some(StoreFault::EncryptionRequired));
    let url = format!("{}&encryption=kms&kms-key=alias/cairn", server.url());
    let credentials = server.credentials().to_string_lossy();
    let flags = [("--remote-store", url.as_str()), ("--remote-store-credentials", &*credentials)];

    let mut source = Tiered::start(1, &flags).await?;
    source.client.admin().create_topic(tiered_topic("events")).await?;
    produce(&source.client, "events", 0, 0..48).await?;
    source.wait_uploaded("events", 0, 48).await?;
    let id = source.wait_backed_up().await?;
    // A rejected heartbeat would stop nothing else.
    ensure!(directory.path().join("bucket").join(&id).join("metadata/heartbeat").exists());
    source.cluster.kill_all()?;

    let restored = Tiered::start(1, &flags).await?;
    restored.run_line(&format!("cluster restore --from {id}"), 0)?;
    restored.run_line("tier adopt --force", 0)?;
    server.set_fault(Some(StoreFault::KeyDisabled));
    let report_and_enable = async {
        eventually("the status names the key's error", async || {
            let broker = &restored.run_json("tier status", 0)?["brokers"][0];
            let is_named = broker.to_string().contains("KMS.DisabledException");
            Ok((broker["condition"] == "denied" && is_named).then_some(()))
        })
        .await?;
        server.set_fault(Some(StoreFault::EncryptionRequired));
        Ok(())
    };
    tokio::try_join!(
        Box::pin(expect_records(&restored.client, "events", 0..48)),
        Box::pin(report_and_enable)
    )?;
    produce(&restored.client, "events", 0, 48..56).await?;
    restored.wait_uploaded("events", 0, 56).await
}

//! A restore between two secure clusters.

use super::{Secured, TOPIC};
use anyhow::{Result, ensure};
use cairn_client::{Acl, AclFilter, AclMode, Operation, Pattern, QuotaEntity, QuotaKey, RestoreOptions};
use cairn_tests::waiting::eventually;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restore_brings_back_users_acls_and_quotas_and_keeps_the_administrator() -> Result<()> {
    let bucket = crate::fixture()?;
    let store = format!("--remote-store=file://{}", bucket.path().display());
    let flags = [store.as_str(), "--remote-upload-interval-ms=200"];
    let lost = Secured::start(&flags).await?;
    let new = Secured::start(&flags).await?;
    let password = "the reader's password";
    lost.admin.create_user("reader", password).await?;
    lost.admin.create_acls(&[Acl::allow("User:reader", Operation::Read, Pattern::topic(TOPIC))]).await?;
    lost.admin
        .alter_quotas(&QuotaEntity::user("reader"), &[(QuotaKey::RequestPercentage, 50.0)], &[])
        .await?;
    let source = eventually("the metadata is backed up", async || {
        let status = lost.admin.tier_status().await?;
        Ok(status.backup_is_current.then_some(status.cluster_id))
    })
    .await?;

    new.admin.delete_topic(TOPIC).await?;
    new.grant(&[(Operation::Alter, Pattern::cluster()), (Operation::AlterConfigs, Pattern::cluster())])
        .await?;
    let mut dry_run = RestoreOptions::default();
    dry_run.dry_run = true;
    let plan = new.user_client().await?.admin().restore_cluster(&source, dry_run, |_| {}).await?;
    ensure!(plan.partitions.len() == 1 && !format!("{plan:?}").contains(TOPIC), "{plan:?}");

    new.grant(&[]).await?;
    new.admin.set_acl_mode(AclMode::Audit).await?;
    ensure!(
        new.admin.restore_cluster(&source, RestoreOptions::default(), |_| {}).await?.partitions[0].topic
            == TOPIC
    );
    let admin = new.connect(new.files.login("admin", &new.files.admin_password()?)?).await?.admin();
    assert_eq!(
        admin.list_acls(AclFilter::default()).await?,
        lost.admin.list_acls(AclFilter::default()).await?
    );
    assert_eq!(admin.list_quotas().await?, lost.admin.list_quotas().await?);
    let reader = new.connect(new.files.login("reader", password)?).await?.admin();
    eventually("the reader sees its topic", async || Ok(Some(reader.describe_topic(TOPIC).await?))).await?;
    ensure!(reader.delete_topic(TOPIC).await.is_err(), "the ACLs are not enforced");

    // The restored cluster knows all that the bucket has, which must not suffice to sign a login of its source.
    let [at_source, ..] = lost.http()?;
    let [at_copy, ..] = new.http()?;
    let login = serde_json::json!({"user": "reader", "password": password}).to_string();
    let cookie = at_copy.send("POST session", &login).await?.cookies();
    at_copy.with("Cookie", &cookie).ok("GET topics", "").await?;
    assert_eq!(at_source.with("Cookie", &cookie).error("GET topics", "").await?, "401 NOT_AUTHENTICATED");
    eventually("the restore is audited", async || {
        let is_restore =
            |line: &str| ["restore_cluster", "User:admin", &source].iter().all(|part| line.contains(part));
        Ok(new.files.read("audit.jsonl")?.lines().any(is_restore).then_some(()))
    })
    .await
}

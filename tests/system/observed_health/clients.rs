//! Faults of clients. The findings take time to appear and to clear, so each test has several at once.

use super::{TOPIC, options, secure, start};
use crate::fixture;
use anyhow::{Result, ensure};
use cairn_client::{Channel, Client, NewTopic, OffsetReset, Record, Security, Tls};
use cairn_proto::v1::{
    AvailabilityRequest, BackupHealthRequest, HealthReportRequest, backup_health_client::BackupHealthClient,
    observed_health_client::ObservedHealthClient,
};
use cairn_tests::{
    doctor::{Doctor, SteadyLoad},
    waiting::eventually,
};
use futures_util::TryFutureExt as _;
use std::{fs, time::Duration};
use tokio::{
    task::{JoinSet, block_in_place},
    time::sleep,
};

const PAUSE: Duration = Duration::from_millis(200);
const MISPLACED_PASSWORD: &str = "password-in-the-user-field";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn departed_and_slow_consumers_are_told_apart() -> Result<()> {
    let fixture = fixture()?;
    let (mut cluster, doctor) = start(&fixture, &options(1)).await?;
    let client = cluster.client().await?;
    let member = |group: &str| {
        client.consumer().group(group).topics([TOPIC]).offset_reset(OffsetReset::Earliest).build()
    };
    for group in ["billing", "search", "never-joined"] {
        client.admin().set_group_offsets(group, [(TOPIC.to_owned(), 0, 0)]).await?;
    }
    // The restarted coordinator has not seen this member.
    member("billing").await?.close().await?;
    block_in_place(|| cluster.stop(1))?;
    block_in_place(|| cluster.start_one(1))?;
    let _load = SteadyLoad::start(&client, TOPIC, 1, 100).await?;
    let mut slow = member("search").await?;
    let mut readers = JoinSet::new();
    let (is_slow, watched) = tokio::sync::watch::channel(true);
    readers.spawn(async move {
        while slow.next_record().await.is_some() {
            if *watched.borrow() {
                sleep(PAUSE).await;
            }
        }
    });

    doctor.finds("consumer-gone", "billing").await?;
    let restart = async {
        let mut restarted = member("billing").await?;
        readers.spawn(async move { while restarted.next_record().await.is_some() {} });
        Ok(())
    };
    doctor.resolve("consumer-gone", restart).await?;
    doctor.finds("consumer-slow", "search").await?;
    doctor.resolve("consumer-slow", async { Ok(is_slow.send(false)?) }).await?;
    doctor.finds_nothing().await
}

/// Repeats a request, whatever its result, until `tasks` is dropped.
fn repeat<F: Future<Output = Result<()>> + Send>(
    tasks: &mut JoinSet<()>,
    request: impl Fn() -> F + Send + 'static,
) {
    tasks.spawn(async move {
        loop {
            let response = request();
            drop(response.await);
            sleep(PAUSE).await;
        }
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn throttled_denied_and_rejected_clients_are_named() -> Result<()> {
    let fixture = fixture()?;
    let files = fixture.path().join("security");
    let (mut cluster, cairn) = secure(&fixture, 1, &files)?;
    block_in_place(|| cluster.start_all())?;
    let tls = Tls::trusting(&fs::read(files.join("clients/ca.pem"))?)?;
    let addresses = cluster.addresses();
    let security = |user: &str, password: &str| Security::default().tls(tls.clone()).password(user, password);
    let login =
        |user: &str, password: &str| Client::builder(addresses.clone()).security(security(user, password));
    let connect = async |user: &str, password: &str| {
        eventually("a login", async || Ok(Some(login(user, password).build().await?))).await
    };
    let root = connect("admin", fs::read_to_string(files.join("clients/admin.password"))?.trim()).await?;
    let admin = root.admin();
    let doctor = Doctor::new(cairn.clone());
    admin.create_topic(NewTopic::named(TOPIC)).await?;
    admin.create_topic(NewTopic::named("keyed").config("cleanup.policy", "compact")).await?;
    for user in ["shop", "audit"] {
        admin.create_user(user, "the right password").await?;
    }
    let setup = "cairn quota set --user shop producer_byte_rate=5500 && cairn acl allow shop --operation write --topic orders \
        && cairn acl allow audit --operation describe --cluster";
    block_in_place(|| cairn.run_in_shell(setup))?.expect_code(0)?;

    let mut tasks = JoinSet::new();
    let audit = connect("audit", "the right password").await?;
    repeat(&mut tasks, move || {
        let admin = audit.admin();
        async move { Ok(admin.describe_topic(TOPIC).await.map(drop)?) }
    });
    let mut rejected = JoinSet::new();
    for user in ["audit", MISPLACED_PASSWORD] {
        let builder = login(user, "an old password");
        repeat(&mut rejected, move || builder.clone().build().map_ok(drop).err_into());
    }
    repeat(&mut rejected, move || {
        let builder = root.producer();
        async move { Ok(builder.build().await?.send(Record::to("keyed").value("no key")).await?.await.map(drop)?) }
    });
    let shop = connect("shop", "the right password").await?.producer().build().await?;
    // At most 10.1 KB/s, which the doubled quota allows.
    repeat(&mut tasks, move || {
        let producer = shop.clone();
        async move {
            sleep(PAUSE * 3).await;
            Ok(producer.send(Record::to(TOPIC).value(vec![7; 8000])).await?.await.map(drop)?)
        }
    });

    doctor.finds("client-denied", "User:audit").await?;
    doctor.finds("client-throttled", "shop").await?;
    for client in ["User:audit at 127.", "a client at 127.", "User:admin with client id"] {
        doctor.finds("client-rejected", client).await?;
    }
    let channel_of = |user: &str| Ok(security(user, "the right password").channel(&addresses[0], "test")?);
    eventually("each user sees its part", async || check_permissions(&channel_of).await.map(Some)).await?;
    let stop = async {
        rejected.abort_all();
        doctor.resolve("client-denied", doctor.follow_advice("client-throttled")).await
    };
    Box::pin(doctor.resolve("client-rejected", stop)).await
}

/// `shop` may describe one of two topics, and `audit` may describe the cluster but not its quotas.
async fn check_permissions(channel_of: impl Fn(&str) -> Result<Channel>) -> Result<()> {
    let [mut shop, mut audit] = [channel_of("shop")?, channel_of("audit")?].map(ObservedHealthClient::new);
    ensure!(shop.get_health(HealthReportRequest {}).await.is_err(), "shop sees other clients");
    assert_eq!(shop.get_availability(AvailabilityRequest {}).await?.into_inner().partitions, 1);
    let seen = format!("{:?}", audit.get_health(HealthReportRequest {}).await?.into_inner().clients);
    ensure!(
        seen.contains("keyed") && !seen.contains("producer_byte_rate") && !seen.contains(MISPLACED_PASSWORD),
        "{seen}"
    );
    let mut backups = BackupHealthClient::new(channel_of("audit")?);
    let report =
        backups.get_backup_report(BackupHealthRequest {}).await?.into_inner().tiering.unwrap_or_default();
    ensure!(report.topics.is_empty() && report.hidden_topics == 2, "{report:?}");
    Ok(())
}

//! Faults of clients. The findings take time to appear and to clear, so each test has several at once.

use super::{TOPIC, options, secure, start};
use crate::fixture;
use anyhow::Result;
use cairn_client::{Client, NewTopic, OffsetReset, Record, Security, Tls};
use cairn_proto::v1::{HealthReportRequest, observed_health_client::ObservedHealthClient};
use cairn_tests::{
    doctor::{Doctor, SteadyLoad},
    waiting::eventually,
    wire,
};
use std::{fs, time::Duration};
use tokio::{
    task::{JoinSet, block_in_place},
    time::sleep,
};

const PAUSE: Duration = Duration::from_millis(200);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn departed_and_slow_consumers_are_told_apart() -> Result<()> {
    let fixture = fixture()?;
    let (cluster, doctor) = start(&fixture, &options(1)).await?;
    let client = cluster.client().await?;
    let member = |group: &str| {
        client.consumer().group(group).topics([TOPIC]).offset_reset(OffsetReset::Earliest).build()
    };
    let _load = SteadyLoad::start(&client, TOPIC, 1, 100).await?;
    for group in ["billing", "search"] {
        client.admin().set_group_offsets(group, [(TOPIC.to_owned(), 0, 0)]).await?;
    }
    let (leaving, mut slow) = (member("billing").await?, member("search").await?);
    let (mut readers, (is_slow, watched)) = (JoinSet::new(), tokio::sync::watch::channel(true));
    readers.spawn(async move {
        while slow.next_record().await.is_some() {
            if *watched.borrow() {
                sleep(PAUSE).await;
            }
        }
    });
    let health = ObservedHealthClient::new(wire::channel(&cluster.addresses()[0]).await?);
    eventually("the broker has sampled the member", async || {
        let groups = health.clone().get_health(HealthReportRequest {}).await?.into_inner().groups;
        Ok(groups.iter().find(|group| group.name == "billing").and_then(|group| group.last_member_age_ms))
    })
    .await?;
    leaving.close().await?;

    doctor.run_command_of(&doctor.finds("consumer-gone", "billing").await?)?;
    doctor.run_command_of(&doctor.finds("consumer-slow", "search").await?)?;
    is_slow.send_replace(false);
    let mut restarted = member("billing").await?;
    readers.spawn(async move { while restarted.next_record().await.is_some() {} });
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
async fn throttled_denied_and_rejected_clients_are_named() -> Result<()> {
    let fixture = fixture()?;
    let files = fixture.path().join("security");
    let (mut cluster, cairn) = secure(&fixture, 1, &files)?;
    block_in_place(|| cluster.start_all())?;
    let (tls, addresses) = (Tls::trusting(&fs::read(files.join("clients/ca.pem"))?)?, cluster.addresses());
    let login = |user: &str, password: &str| {
        Client::builder(addresses.clone())
            .security(Security::default().tls(tls.clone()).password(user, password))
    };
    let root =
        login("admin", fs::read_to_string(files.join("clients/admin.password"))?.trim()).build().await?;
    let (admin, doctor) = (root.admin(), Doctor::new(cairn.clone()));
    admin.create_topic(NewTopic::named(TOPIC)).await?;
    admin.create_topic(NewTopic::named("keyed").config("cleanup.policy", "compact")).await?;
    for user in ["shop", "audit"] {
        admin.create_user(user, "the right password").await?;
    }
    // The load is between 11 and 17 KB/s, depending on the size of its batches.
    let setup = "cairn quota set --user shop producer_byte_rate=9500 && cairn acl allow shop --operation write --topic orders";
    block_in_place(|| cairn.run_in_shell(setup))?.expect_code(0)?;

    let (mut tasks, audit) = (JoinSet::new(), login("audit", "the right password").build().await?);
    repeat(&mut tasks, move || {
        let admin = audit.admin();
        async move { Ok(admin.describe_topic(TOPIC).await.map(drop)?) }
    });
    let mut rejected = JoinSet::new();
    let outdated = login("audit", "an old password");
    repeat(&mut rejected, move || {
        let builder = outdated.clone();
        async move { Ok(builder.build().await.map(drop)?) }
    });
    repeat(&mut rejected, move || {
        let builder = root.producer();
        async move { Ok(builder.build().await?.send(Record::to("keyed").value("no key")).await?.await.map(drop)?) }
    });
    let shop = login("shop", "the right password").build().await?;
    let _load = SteadyLoad::start(&shop, TOPIC, 1, 100).await?;

    doctor.run_command_of(&doctor.finds("client-denied", "User:audit").await?)?;
    doctor.run_command_of(&doctor.finds("client-rejected", "User:audit at 127.").await?)?;
    doctor.run_command_of(&doctor.finds("client-rejected", "User:admin with client id").await?)?;
    drop(rejected);
    doctor.run_command_of(&doctor.finds("client-throttled", "shop").await?)?;
    doctor.finds_nothing().await
}

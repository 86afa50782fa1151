//! Changes that miss a broker, and logins on a broker without the quorum.

use super::{Directory, PASSWORD, TOPIC, USER, basic, command_line::as_admin, sasl};
use anyhow::{Context as _, Result};
use cairn_client::{AccessChange, Acl, Client, NewTopic, Operation, Pattern};
use cairn_proto::v1::{self, records_client::RecordsClient};
use cairn_tests::{
    cluster::{Cluster, ClusterOptions},
    fixture::Fixture,
    http::Http,
    kafka::KafkaConnection,
    waiting::eventually,
};
use tokio::task::block_in_place;

fn start_cluster(fixture: &Fixture) -> Result<(Cluster, Directory)> {
    let options = ClusterOptions::of(3).expecting_warnings().argument("--login-quorum-timeout-ms", "3s");
    let mut cluster = Cluster::stopped(fixture, &options)?;
    let hosts = cluster.addresses().join(",").replace(":9095", "");
    let files = Directory::init(fixture.path().join("security"), &["--hosts", &hosts])?;
    for id in cluster.ids() {
        let folder = files.0.join(format!("broker-{id}"));
        cluster.set_command(id, cluster.command_of(id)?.argument("--security-dir").argument(folder))?;
    }
    cluster.start_all()?;
    Ok((cluster, files))
}

/// Everything that `cairn cluster status` prints for the superuser.
fn cluster_status(files: &Directory, broker: &str) -> Result<String> {
    let printed = block_in_place(|| as_admin(files, broker, &["cluster", "status"]))?;
    Ok(String::from_utf8(printed.output)? + &printed.errors)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn broker_without_the_quorum_serves_only_open_connections_and_diagnosis() -> Result<()> {
    let fixture = crate::fixture()?;
    let (mut cluster, files) = block_in_place(|| start_cluster(&fixture))?;
    let grpc = cluster.addresses().remove(0);
    let kafka = cluster.kafka_addresses().remove(0);
    let superuser = files.login("admin", &files.admin_password()?)?;
    let user = files.login(USER, PASSWORD)?;
    let admin = Client::builder(&grpc).security(superuser.clone()).build().await?.admin();
    admin.create_topic(NewTopic::named(TOPIC).partitions(3).replication_factor(1)).await?;
    assert_eq!(admin.change_access(AccessChange::CreateUser(USER, PASSWORD), false).await?.notes, [].into());
    admin.create_acls(&[Acl::allow("User:app", Operation::Write, Pattern::topic(TOPIC))]).await?;
    let partitions = admin.describe_topic(TOPIC).await?.partitions;
    let partition = partitions
        .iter()
        .find(|partition| partition.replicas == [1])
        .context("a partition on broker 1")?
        .partition;
    let records = vec![v1::NewRecord { partition: Some(partition), ..Default::default() }];
    let request = v1::SendRecordsRequest { topic: TOPIC.into(), records };
    let mut open_grpc = RecordsClient::new(user.channel(&grpc, "test")?);
    open_grpc.send(request.clone()).await?;
    let connect = async || KafkaConnection::open_tls(&kafka, files.raw_tls()?).await;
    let mut open_kafka = connect().await?;
    sasl::plain(&mut open_kafka, USER, PASSWORD).await?;

    cluster.kill(3)?;
    let change =
        async || Ok(admin.change_access(AccessChange::SetPassword(USER, PASSWORD), false).await.ok());
    let notes = eventually("the quorum accepts a change", change).await?.notes;
    assert!(notes.first().context("a note")?.starts_with("broker 3 did not confirm"), "{notes:?}");

    cluster.kill(2)?;
    let log_in = async || sasl::plain(&mut connect().await?, USER, PASSWORD).await;
    eventually("new logins are rejected", async || Ok(log_in().await.err())).await?;
    assert!(sasl::plain(&mut open_kafka, USER, PASSWORD).await?.error_code.is_none());
    assert_eq!(open_grpc.send(request.clone()).await?.get_ref().error(), v1::ErrorCode::None);
    for security in [&user, &superuser] {
        let mut fresh = RecordsClient::new(security.channel(&grpc, "test")?);
        for _ in 0..2 {
            assert_eq!(fresh.send(request.clone()).await.unwrap_err().code(), tonic::Code::ResourceExhausted);
        }
    }
    let http = Http::new(cluster.broker(1)?.http_address(), Some(files.raw_tls()?));
    assert_eq!(http.with("Authorization", &basic(USER, PASSWORD)).send("GET topics", "").await?.status, 429);
    let operator = http.with("Authorization", &basic("admin", &files.admin_password()?));
    assert_eq!(operator.raw("GET /metrics", "\r\n").await?.status, 200);
    assert_eq!(
        operator
            .send(&format!("GET topics/{TOPIC}/partitions/{partition}/records/0/value"), "")
            .await?
            .status,
        429
    );
    let status = cluster_status(&files, &grpc)?;
    assert!(status.contains("has no majority"), "{status}");

    block_in_place(|| cluster.start_some(&[2, 3]))?;
    eventually("new logins work again", async || Ok(log_in().await.ok())).await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn broker_that_restarts_without_the_quorum_reports_that_instead_of_a_wrong_password() -> Result<()> {
    let fixture = crate::fixture()?;
    let (mut cluster, files) = block_in_place(|| start_cluster(&fixture))?;
    let grpc = cluster.addresses().remove(0);
    cluster.kill_all()?;
    let command = cluster.command_of(1)?;
    let address = grpc.clone();
    let waiting = tokio::task::spawn_blocking(move || command.start_at(&address));
    let reported = eventually("the status names the lost quorum", async || {
        Ok(cluster_status(&files, &grpc)?.contains("has no majority").then_some(()))
    })
    .await;
    block_in_place(|| cluster.start_some(&[2, 3]))?;
    waiting.await??;
    reported
}

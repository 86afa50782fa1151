//! Follows docs/operate/security.md to secure a running cluster and to replace its authorities, under load that checks every record.

use super::{Directory, PASSWORD, USER, sasl};
use anyhow::{Context as _, Result, ensure};
use cairn_cli::{
    history::Recorder,
    workload::{self, Workload, WorkloadOptions},
};
use cairn_client::{Acl, AclMode, Client, NewTopic, Operation, Pattern, Security, Tls};
use cairn_proto::v1::{self, records_client::RecordsClient};
use cairn_tests::{
    cluster::{Cluster, ClusterOptions},
    fixture::check_history,
    kafka::{KafkaConnection, metadata_request},
    kafka_load::KafkaLoad,
    process::BrokerCommand,
    waiting::eventually,
};
use std::{fs, time::Duration};
use tokio::task::block_in_place;

const PARTITIONS: u32 = 3;

/// A workload of its own topic.
pub(super) struct Load(Workload, Recorder);

impl Load {
    pub(super) async fn start(client: &Client, topic: &str) -> Result<Self> {
        let options =
            WorkloadOptions { partitions: PARTITIONS, records_per_second: 100, ..WorkloadOptions::to(topic) };
        client.admin().create_topic(workload::topic(&options).replication_factor(3)).await?;
        let recorder = Recorder::default();
        Ok(Self(Workload::start(client, options, &recorder).await?, recorder))
    }

    pub(super) async fn finish(self) -> Result<()> {
        let report = check_history(self.0, &self.1).await?;
        ensure!(
            report.failed + report.unknown == 0
                && report.produce_errors.is_empty()
                && report.group_errors.is_empty(),
            "{report:?}"
        );
        Ok(())
    }
}

struct Rollout {
    cluster: Cluster,
    /// Each broker's host, and its command without security.
    brokers: Vec<(String, BrokerCommand)>,
    files: Directory,
}

impl Rollout {
    /// Restarts one broker after the other. `listeners` has `HOST` for the broker's address.
    async fn roll(&mut self, client: &Client, internal_tls: &str, listeners: &str) -> Result<()> {
        for (id, (host, command)) in (1..).zip(&self.brokers) {
            let command = command
                .clone()
                .argument("--security-dir")
                .argument(self.files.0.join(format!("broker-{id}")));
            let command = command
                .argument(format!("--internal-tls={internal_tls}"))
                .argument(format!("--listeners={}", listeners.replace("HOST", host)));
            self.cluster.set_command(id, command)?;
            block_in_place(|| self.cluster.stop(id).and_then(|()| self.cluster.start_one(id)))?;
            let is_healthy =
                async || Ok((client.admin().cluster_status().await?.degraded_partitions == 0).then_some(()));
            eventually("every replica is in sync", is_healthy).await?;
        }
        Ok(())
    }

    fn addresses(&self, port: u16) -> Vec<String> {
        self.brokers.iter().map(|(host, _)| format!("{host}:{port}")).collect()
    }

    /// Replaces files in each broker's folder, and waits until the brokers use them.
    async fn replace(&self, names: &[&str], contents: impl Fn(&str) -> Result<String>) -> Result<()> {
        let reloads =
            |id| anyhow::Ok(self.cluster.broker(id)?.output().matches("certificates_reloaded").count());
        let before = [reloads(1)?, reloads(2)?, reloads(3)?];
        for path in (1..=3).flat_map(|id| names.iter().map(move |name| format!("broker-{id}/{name}"))) {
            fs::write(self.files.0.join(&path), contents(&path)?)?;
        }
        let sets = names.iter().filter(|name| name.ends_with(".pem")).count();
        for (id, before) in (1..).zip(before) {
            eventually("the broker reloads its certificates", async || {
                Ok((reloads(id)? >= before + sets).then_some(()))
            })
            .await?;
        }
        Ok(())
    }

    /// Checks that each broker names only the secure listeners, and forwards plain records to the leaders.
    async fn check_secure_listeners(&self, security: &Security) -> Result<()> {
        for (kafka, grpc) in self.addresses(9192).into_iter().zip(self.addresses(9195)) {
            let mut connection = KafkaConnection::open_tls(&kafka, self.files.raw_tls()?).await?;
            ensure!(sasl::plain(&mut connection, USER, PASSWORD).await?.error_code.is_none());
            let brokers = connection.call(12, &metadata_request("app-plain", false)).await?.brokers;
            assert_eq!(brokers.iter().map(|broker| broker.port).collect::<Vec<_>>(), [9192; 3]);
            let records = (0..PARTITIONS)
                .map(|partition| v1::NewRecord { partition: Some(partition), ..Default::default() })
                .collect();
            let sent = RecordsClient::new(security.channel(&grpc, "test")?)
                .send(v1::SendRecordsRequest { topic: "app-plain".into(), records })
                .await?;
            ensure!(sent.get_ref().error() == v1::ErrorCode::None, "{sent:?}");
        }
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn cluster_is_secured_and_its_authorities_are_replaced_without_a_client_error() -> Result<()> {
    const SECURE: &str = "kafka://HOST:9192?name=secure grpc://HOST:9195?name=secure";
    let fixture = crate::fixture()?;
    let mut options = ClusterOptions::of(3).expecting_warnings().argument("--offsets-topic-partitions", "3");
    options.expected_warnings.extend(["not authorized".into(), "previous certificates".into()]);
    let cluster = block_in_place(|| Cluster::start(&fixture, &options))?;
    let hosts: Vec<String> = cluster.addresses().iter().map(|address| address.replace(":9095", "")).collect();
    let init = |name| {
        Directory::init(fixture.path().join(name), &["--hosts", &hosts.join(","), "--acl-mode", "audit"])
    };
    let files = init("security")?;
    let next = init("next")?;
    let brokers = (1..)
        .zip(&hosts)
        .map(|(id, host)| Ok((host.clone(), cluster.command_of(id)?)))
        .collect::<Result<_>>()?;
    let open = cluster.client().await?;
    let open_load = Load::start(&open, "open").await?;
    let kafka_load = KafkaLoad::start(cluster.kafka_addresses(), "open", PARTITIONS, 100, &open_load.1);
    let mut rollout = Rollout { cluster, brokers, files };

    let both = format!("{SECURE} kafka://HOST:9092?tls=off&auth=none grpc://HOST:9095?tls=off&auth=none");
    for step in ["accept", "dial", "require"] {
        rollout.roll(&open, step, &both).await.context(step)?;
    }
    let trusted =
        Tls::trusting((rollout.files.read("clients/ca.pem")? + &next.read("clients/ca.pem")?).as_bytes())?;
    let login =
        |user: &str, password: &str| Security::default().tls(trusted.clone()).password(user, password);
    let connect = |addresses, security| {
        Client::builder(addresses).wait_for_broker(Duration::from_secs(30)).security(security).build()
    };
    let admin = connect(rollout.addresses(9195), login("admin", &rollout.files.admin_password()?)).await?;
    admin.admin().create_user(USER, PASSWORD).await?;
    let acls = [Pattern::topic("app-").prefixed(), Pattern::group("*")]
        .map(|pattern| Acl::allow("User:app", Operation::All, pattern));
    admin.admin().create_acls(&acls).await?;
    admin.admin().create_topic(NewTopic::named("app-plain").partitions(PARTITIONS)).await?;
    let secure_load =
        Load::start(&connect(rollout.addresses(9195), login(USER, PASSWORD)).await?, "app-events").await?;
    kafka_load.finish().await?;
    open_load.finish().await?;
    admin.admin().set_acl_mode(AclMode::Enforce).await?;
    assert_eq!(super::code(open.admin().describe_topic("open").await), "NOT_AUTHORIZED");
    rollout.check_secure_listeners(&login(USER, PASSWORD)).await?;

    rollout.replace(&["internal-ca.pem"], |path| Ok(rollout.files.read(path)? + &next.read(path)?)).await?;
    rollout
        .replace(&["server.pem", "server.key", "internal.pem", "internal.key"], |path| next.read(path))
        .await?;
    for address in rollout.addresses(9192) {
        KafkaConnection::open_tls(&address, next.raw_tls()?).await?;
        assert!(KafkaConnection::open_tls(&address, rollout.files.raw_tls()?).await.is_err());
    }
    // Each restart also makes the brokers that have only reloaded their certificates connect again.
    rollout.roll(&admin, "require", SECURE).await?;
    secure_load.finish().await
}

//! Listeners, TLS, logins, ACLs and quotas, on brokers that `cairn security init` has set up.

mod acl_forms;
mod apply;
mod audit;
mod bad_input;
mod batches;
mod before_login;
mod command_line;
mod functions;
mod grpc_rules;
mod http_api;
mod issuer;
mod kafka_rules;
mod logins;
mod mutation_quota;
mod names;
mod patterns;
mod permissions;
mod pools;
mod queues;
mod quorum_loss;
mod quotas;
mod renewal;
mod restore;
mod revocation;
mod rollout;
mod sasl;
mod single_sign_on;
mod token_groups;
mod tokens;

use anyhow::{Context as _, Result, ensure};
use cairn_client::{Acl, AclFilter, Admin, Client, NewTopic, Operation, Pattern, Security, Tls};
use cairn_security::rustls::ClientConfig;
use cairn_tests::{
    command_line::CommandLine,
    fixture::Fixture,
    http::Http,
    kafka::KafkaConnection,
    process::{BrokerCommand, BrokerProcess},
};
use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

/// A user without any ACL, and a topic of one partition.
const USER: &str = "app";
const PASSWORD: &str = "pass word:of,the=app";
const TOPIC: &str = "present";

/// The permissions that a call needs.
type Needs = Vec<(Operation, Pattern)>;

/// A directory from `cairn security init`.
pub(crate) struct Directory(PathBuf);

impl Directory {
    pub(crate) fn init(path: PathBuf, arguments: &[&str]) -> Result<Self> {
        let command = ["security", "init", path.to_str().context("UTF-8")?];
        cairn("").run(command.iter().chain(arguments))?.expect_code(0)?;
        Ok(Self(path))
    }

    pub(crate) fn read(&self, name: impl AsRef<Path>) -> Result<String> {
        Ok(std::fs::read_to_string(self.0.join(name))?)
    }

    fn tls(&self) -> Result<Tls> {
        Ok(Tls::trusting(self.read("clients/ca.pem")?.as_bytes())?)
    }

    pub(crate) fn raw_tls(&self) -> Result<Arc<ClientConfig>> {
        Ok(Arc::new(cairn_security::tls::client_config(self.read("clients/ca.pem")?.as_bytes())?))
    }

    pub(crate) fn login(&self, user: &str, password: &str) -> Result<Security> {
        Ok(Security::default().tls(self.tls()?).password(user, password))
    }

    pub(crate) fn admin_password(&self) -> Result<String> {
        Ok(self.read("clients/admin.password")?.trim().to_owned())
    }

    /// Presents the certificate `STEM.pem` of `issuer`.
    fn certificate(&self, issuer: &Self, stem: &str) -> Result<Security> {
        let chain = issuer.read(format!("{stem}.pem"))?;
        let key = issuer.read(format!("{stem}.key"))?;
        Ok(Security::default().tls(self.tls()?.identity(chain.as_bytes(), key.as_bytes())?))
    }
}

fn cairn(broker: &str) -> CommandLine {
    CommandLine::new(crate::programs::cairn(), if broker.is_empty() { "127.0.0.1:1" } else { broker })
}

/// One secure broker with [`USER`] and [`TOPIC`]. It writes an audit log.
struct Secured {
    broker: BrokerProcess,
    client: Client,
    admin: Admin,
    files: Directory,
    fixture: Fixture,
}

impl Secured {
    async fn start(arguments: &[&str]) -> Result<Self> {
        Self::start_with(|command, _| Ok(arguments.iter().fold(command, BrokerCommand::argument))).await
    }

    async fn start_with(
        change: impl FnOnce(BrokerCommand, &Directory) -> Result<BrokerCommand>,
    ) -> Result<Self> {
        let fixture = crate::fixture()?;
        let files = Directory::init(
            fixture.path().join("security"),
            &["--hosts", "localhost", "--client", "machine"],
        )?;
        let command = fixture.broker().argument("--security-dir").argument(files.0.join("broker-1"));
        let command = command
            .argument("--audit-log")
            .argument(files.0.join("audit.jsonl"))
            .argument("--offsets-topic-partitions=1");
        let expected = [
            "not authorized",
            "failed to authenticate",
            "TLS handshake failed",
            "Kafka connection closed",
            "a queue gave up on records",
            "lines",
        ];
        let broker =
            expected.into_iter().fold(change(command, &files)?, BrokerCommand::expecting_warning).start()?;
        let client = Client::builder(broker.grpc_address())
            .security(files.login("admin", &files.admin_password()?)?)
            .build()
            .await?;
        let admin = client.admin();
        admin.create_user(USER, PASSWORD).await?;
        admin.create_topic(NewTopic::named(TOPIC)).await?;
        Ok(Self { broker, client, admin, files, fixture })
    }

    async fn connect(&self, security: Security) -> Result<Client, cairn_client::ConnectError> {
        Client::builder(self.broker.grpc_address()).security(security).build().await
    }

    async fn user_client(&self) -> Result<Client> {
        Ok(self.connect(self.files.login(USER, PASSWORD)?).await?)
    }

    /// A Kafka connection that has not logged in.
    async fn kafka(&self) -> Result<KafkaConnection> {
        KafkaConnection::open_tls(self.broker.kafka_address(), self.files.raw_tls()?).await
    }

    async fn user_kafka(&self) -> Result<KafkaConnection> {
        let mut connection = self.kafka().await?;
        ensure!(sasl::plain(&mut connection, USER, PASSWORD).await?.error_code.is_none());
        Ok(connection)
    }

    /// Replaces all ACLs with these for [`USER`].
    async fn grant(&self, needs: &[(Operation, Pattern)]) -> Result<()> {
        self.admin.delete_acls(AclFilter::default()).await?;
        let acls: Vec<_> = needs
            .iter()
            .map(|(operation, pattern)| Acl::allow(format!("User:{USER}"), *operation, pattern.clone()))
            .collect();
        Ok(self.admin.create_acls(&acls).await?)
    }

    /// Checks that a call is denied without any one of `needs`, that a denial changes nothing, and that `needs` suffice.
    async fn check_rule(
        &self,
        name: &str,
        needs: &Needs,
        mut is_denied: impl AsyncFnMut() -> Result<bool>,
    ) -> Result<()> {
        let state = async || -> Result<_> {
            let end = self.admin.describe_topic(TOPIC).await?.partitions[0].high_watermark;
            Ok((
                self.admin.cluster_status().await?.metadata_index,
                end,
                self.admin.describe_group("readers").await?.offsets,
            ))
        };
        for missing in needs {
            self.grant(&needs.iter().filter(|need| *need != missing).cloned().collect::<Vec<_>>()).await?;
            // The test's own setup, such as the creation of the offsets topic, may still be changing the metadata.
            let mut before = state().await?;
            loop {
                tokio::time::sleep(std::time::Duration::from_millis(50)).await;
                let now = state().await?;
                if std::mem::replace(&mut before, now) == before {
                    break;
                }
            }
            ensure!(is_denied().await.context(name.to_owned())?, "{name} works without {missing:?}");
            let after = state().await?;
            ensure!(after == before, "{name} was denied but changed {before:?} to {after:?}");
        }
        self.grant(needs).await?;
        ensure!(!is_denied().await.context(name.to_owned())?, "{name} needs more than {needs:?}");
        Ok(())
    }

    /// The address of a named listener, such as `kafka/outside`.
    fn listener(&self, name: &str) -> Result<String> {
        let output = self.broker.output();
        let (_, rest) = output.split_once(&format!("{name}=")).context("no such listener")?;
        Ok(rest.split([' ', '"']).next().unwrap_or_default().to_owned())
    }

    /// Returns the status and the body.
    async fn get(&self, path: &str, authorization: &str) -> Result<(u16, String)> {
        let http = Http::new(self.broker.http_address(), Some(self.files.raw_tls()?));
        http.with("Authorization", authorization).get(path).await
    }
}

pub(crate) fn basic(user: &str, password: &str) -> String {
    use base64::Engine as _;
    format!("Basic {}", base64::engine::general_purpose::STANDARD.encode(format!("{user}:{password}")))
}

/// The `code` of a rejection, or else the whole result.
fn code<T: std::fmt::Debug>(result: Result<T, impl Into<cairn_client::Error>>) -> String {
    use cairn_client::{AdminError, ConsumeError, Error, GroupError, ProduceError};
    match result.map_err(Into::into) {
        Err(
            Error::Admin(AdminError::Rejected { code, .. })
            | Error::Produce(ProduceError::Rejected { code, .. })
            | Error::Group(GroupError::Rejected { code, .. })
            | Error::Consume(
                ConsumeError::Rejected { code, .. } | ConsumeError::Group(GroupError::Rejected { code, .. }),
            ),
        ) => code.to_string(),
        other => format!("{other:?}"),
    }
}

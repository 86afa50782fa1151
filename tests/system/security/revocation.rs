//! Taking access away: old passwords, waiting reads, mistaken ACLs and the last administrator.

use super::{PASSWORD, Secured, TOPIC, USER, code, command_line::as_admin, sasl};
use anyhow::{Context as _, Result, bail};
use cairn_access::Mechanism::{self, ScramSha256, ScramSha512};
use cairn_client::{Acl, AclFilter, Operation, Pattern, Record};
use cairn_proto::{
    kafka::{
        ErrorCode, ResponseBody, SecretBytes,
        fetch::{FetchRequest, PartitionData},
        scram_credentials::{
            AlterUserScramCredentialsRequest, ScramCredentialDeletion, ScramCredentialUpsertion,
        },
    },
    v1::{self, records_client::RecordsClient},
};
use cairn_security::scram;
use cairn_tests::kafka::{Fetch, KafkaConnection};
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// Long enough for a read to reach the broker and begin its wait.
const ARRIVAL: Duration = Duration::from_millis(500);
const WAITING_FETCH: Fetch<'_> = Fetch {
    topic: TOPIC,
    topic_id: uuid::Uuid::nil(),
    offset: 0,
    min_bytes: 1,
    max_wait_ms: 600_000,
    max_bytes: 1 << 20,
};

async fn alter_credentials(
    secured: &Secured,
    request: AlterUserScramCredentialsRequest,
) -> Result<Vec<ErrorCode>> {
    let mut connection = secured.kafka().await?;
    sasl::plain(&mut connection, "admin", &secured.files.admin_password()?).await?;
    match connection.call_any(0, request).await? {
        ResponseBody::AlterUserScramCredentials(response) => {
            Ok(response.results.iter().map(|result| result.error_code).collect())
        }
        other => bail!("{other:?}"),
    }
}

fn deletion(names: &[&str], mechanisms: &[Mechanism]) -> AlterUserScramCredentialsRequest {
    let deletions = names.iter().flat_map(|name| {
        mechanisms.iter().map(move |mechanism| ScramCredentialDeletion {
            name: (*name).into(),
            mechanism: mechanism.code(),
        })
    });
    AlterUserScramCredentialsRequest { deletions: deletions.collect(), ..Default::default() }
}

async fn receive_fetch(connection: &mut KafkaConnection) -> Result<PartitionData> {
    let (_, mut response) =
        timeout(Duration::from_secs(20), connection.receive::<FetchRequest>(12)).await??;
    Ok(response.responses.remove(0).partitions.remove(0))
}

fn upsertion(mechanism: Mechanism, password: &str) -> AlterUserScramCredentialsRequest {
    let upsertions = vec![ScramCredentialUpsertion {
        name: USER.into(),
        mechanism: mechanism.code(),
        iterations: 4096,
        salt: SecretBytes("salt".into()),
        salted_password: SecretBytes(scram::salted_password(mechanism, 4096, b"salt", password).into()),
    }];
    AlterUserScramCredentialsRequest { upsertions, ..Default::default() }
}

#[tokio::test]
async fn only_replacing_or_deleting_a_mechanism_revokes_the_password_for_all() -> Result<()> {
    let secured = Secured::start(&[]).await?;
    alter_credentials(&secured, upsertion(ScramSha512, "new")).await?;
    let old = sasl::scram(&mut secured.kafka().await?, ScramSha256, USER, PASSWORD).await?;
    assert_eq!(old.error_code, ErrorCode::SASL_AUTHENTICATION_FAILED);
    assert!(secured.user_client().await.is_err());
    secured.connect(secured.files.login(USER, "new")?).await?;

    // A client repeats the request if it loses the response.
    for _ in 0..2 {
        assert_eq!(alter_credentials(&secured, upsertion(ScramSha256, PASSWORD)).await?, [ErrorCode::NONE]);
    }
    for (mechanism, password) in [(ScramSha256, PASSWORD), (ScramSha512, "new")] {
        let login = sasl::scram(&mut secured.kafka().await?, mechanism, USER, password).await?;
        assert_eq!(login.error_code, ErrorCode::NONE, "{mechanism}");
    }
    Ok(())
}

#[tokio::test]
async fn new_user_name_with_an_invisible_edge_is_rejected_by_kafka_and_grpc() -> Result<()> {
    let secured = Secured::start(&[]).await?;
    for name in ["bob ", " bob", "bob\u{a0}", "\u{feff}bob"] {
        let mut request = upsertion(ScramSha512, PASSWORD);
        request.upsertions[0].name = name.into();
        assert_eq!(alter_credentials(&secured, request).await?, [ErrorCode::INVALID_REQUEST], "{name:?}");
        let created = as_admin(&secured.files, secured.broker.grpc_address(), &["user", "create", name])?;
        assert!(created.expect_code(1)?.errors.contains("starts or ends with a space"), "{name:?}");
    }
    Ok(())
}

#[tokio::test]
async fn deleting_one_mechanism_keeps_the_other() -> Result<()> {
    let secured = Secured::start(&[]).await?;
    assert_eq!(alter_credentials(&secured, deletion(&[USER], &[ScramSha256])).await?, [ErrorCode::NONE]);
    for (mechanism, expected) in
        [(ScramSha256, ErrorCode::SASL_AUTHENTICATION_FAILED), (ScramSha512, ErrorCode::NONE)]
    {
        let login = sasl::scram(&mut secured.kafka().await?, mechanism, USER, PASSWORD).await?;
        assert_eq!(login.error_code, expected, "{mechanism}");
    }
    secured.user_client().await?;

    assert_eq!(alter_credentials(&secured, deletion(&[USER], &[ScramSha512])).await?, [ErrorCode::NONE]);
    assert!(secured.user_client().await.is_err());
    Ok(())
}

/// Starts a waiting read on each protocol, runs `revoke` and writes a record. Checks that no read returns it.
async fn check_waiting_reads(
    revoke: impl AsyncFnOnce(&Secured) -> Result<()>,
    kafka_code: ErrorCode,
    http_error: &str,
) -> Result<()> {
    let secured = Secured::start(&[]).await?;
    let [_, user, admin] = secured.http()?;
    secured
        .grant(&[Operation::Read, Operation::Describe].map(|operation| (operation, Pattern::topic(TOPIC))))
        .await?;
    let mut kafka = secured.user_kafka().await?;
    kafka.send(12, &WAITING_FETCH.request()).await?;
    let mut stream = user.send("GET topics/present/stream", "").await?;
    stream.paragraph().await?;
    let mut grpc = RecordsClient::new(
        secured.files.login(USER, PASSWORD)?.channel(secured.broker.grpc_address(), "test")?,
    );
    let read =
        grpc.read(v1::ReadRecordsRequest { topic: TOPIC.into(), wait_ms: 60_000, ..Default::default() });
    let change = async {
        sleep(ARRIVAL).await;
        revoke(&secured).await?;
        admin.ok("POST topics/present/records", r#"{"records": [{}]}"#).await
    };
    let (read, poll, changed) =
        tokio::join!(read, user.error("GET topics/present/records?wait_ms=60000", ""), change);
    changed?;
    match read {
        Ok(response) => assert!(response.get_ref().message.starts_with("not authorized"), "{response:?}"),
        Err(status) => assert_eq!(status.code(), tonic::Code::Unauthenticated),
    }
    assert_eq!(poll?, http_error);
    assert!(stream.paragraph().await?.starts_with("event: problem"));
    let fetched = receive_fetch(&mut kafka).await?;
    assert_eq!((fetched.error_code, fetched.records.unwrap_or_default().len()), (kafka_code, 0));
    Ok(())
}

#[tokio::test]
async fn waiting_reads_return_nothing_to_a_deleted_user() -> Result<()> {
    let revoke = async |secured: &Secured| Ok(secured.admin.delete_user(USER).await?);
    check_waiting_reads(revoke, ErrorCode::NONE, "401 NOT_AUTHENTICATED").await
}

#[tokio::test]
async fn waiting_reads_return_nothing_after_a_change_of_the_password() -> Result<()> {
    let revoke = async |secured: &Secured| Ok(secured.admin.set_password(USER, "another").await?);
    check_waiting_reads(revoke, ErrorCode::NONE, "401 NOT_AUTHENTICATED").await
}

#[tokio::test]
async fn waiting_reads_are_denied_after_their_acl_is_removed() -> Result<()> {
    let mut filter = AclFilter::default();
    filter.operation = Some(Operation::Read);
    let revoke = async |secured: &Secured| Ok(secured.admin.delete_acls(filter).await.map(drop)?);
    check_waiting_reads(revoke, ErrorCode::TOPIC_AUTHORIZATION_FAILED, "403 NOT_AUTHORIZED").await
}

#[tokio::test]
async fn waiting_reads_end_with_their_session() -> Result<()> {
    let secured = Secured::start(&["--auth-session-ms-max", "2s"]).await?;
    secured.grant(&[(Operation::Read, Pattern::topic(TOPIC))]).await?;
    let [_, user, _] = secured.http()?;
    let mut kafka = secured.user_kafka().await?;
    kafka.send(12, &WAITING_FETCH.request()).await?;
    assert_eq!(user.error("GET topics/present/records?wait_ms=20000", "").await?, "401 NOT_AUTHENTICATED");
    assert_eq!(receive_fetch(&mut kafka).await?.error_code, ErrorCode::NONE);
    assert_eq!(sasl::plain(&mut kafka, USER, PASSWORD).await?.error_code, ErrorCode::NONE);
    Ok(())
}

#[tokio::test]
async fn mistaken_acl_is_rejected_or_gets_a_note() -> Result<()> {
    let secured = Secured::start(&[]).await?;
    let run = |line: &str| {
        as_admin(&secured.files, secured.broker.grpc_address(), &Vec::from_iter(line.split(' ')))
    };
    assert!(
        run("acl deny app --operation write --topic pay*")?.expect_code(1)?.errors.contains("--prefixed")
    );
    assert!(!run("acl deny app --operation write --topic pay")?.expect_code(0)?.errors.contains("no user"));
    assert!(
        run("acl deny ap --operation write --topic pay")?.expect_code(0)?.errors.contains("no user \"ap\"")
    );
    let [_, _, admin] = secured.http()?;
    let response = admin
        .send("POST acls", r#"{"principal": "User:é", "operation": "all", "resource_type": "cluster"}"#)
        .await?;
    assert_eq!(response.status, 204);
    assert!(response.header("cairn-note").context("a note")?.contains(r#"no user "\u{e9}""#));
    Ok(())
}

#[tokio::test]
async fn last_administrator_is_removed_only_by_force() -> Result<()> {
    let secured = Secured::start(&[]).await?;
    secured.admin.create_acls(&[Acl::allow("User:gone", Operation::Alter, Pattern::cluster())]).await?;
    assert_eq!(code(secured.admin.delete_user("admin").await), "INVALID_REQUEST");
    secured.grant(&[(Operation::Alter, Pattern::cluster())]).await?;
    let both = alter_credentials(&secured, deletion(&["admin", USER], &[ScramSha256, ScramSha512])).await?;
    assert_eq!(both, [ErrorCode::NONE, ErrorCode::INVALID_REQUEST]);

    let last = secured.user_client().await?.admin();
    assert_eq!(code(last.delete_acls(AclFilter::default()).await), "INVALID_REQUEST");
    assert_eq!(
        code(last.create_acls(&[Acl::deny("User:*", Operation::All, Pattern::cluster())]).await),
        "INVALID_REQUEST"
    );
    last.create_user("admin", &secured.files.admin_password()?).await?;
    last.delete_user(USER).await?;
    as_admin(&secured.files, secured.broker.grpc_address(), &["user", "delete", "admin", "--force"])?
        .expect_code(0)
        .map(drop)
}

#[tokio::test]
async fn resource_can_be_open_until_an_acl_covers_it() -> Result<()> {
    let secured = Secured::start(&["--allow-everyone-if-no-acl-found=true"]).await?;
    let client = secured.user_client().await?;
    let cover = async |pattern| {
        secured.admin.create_acls(&[Acl::allow("User:other", Operation::Describe, pattern)]).await
    };
    client.admin().list_users().await?;
    cover(Pattern::cluster()).await?;
    cover(Pattern::group("*")).await?;
    assert_eq!(code(client.admin().list_users().await), "NOT_AUTHORIZED");
    client.producer().build().await?.send_and_wait(Record::to(TOPIC).value("open")).await?;
    cover(Pattern::topic("pre").prefixed()).await?;
    assert_eq!(code(client.admin().describe_topic(TOPIC).await), "NOT_AUTHORIZED");
    secured.grant(&[]).await?;
    client.admin().describe_topic(TOPIC).await?;
    Ok(())
}

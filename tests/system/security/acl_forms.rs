//! ACLs that name subnets, and ACLs that match nothing.

use super::{Secured, TOPIC, USER, cairn, code, command_line::as_admin, sasl};
use anyhow::{Result, bail};
use cairn_client::{Acl, Operation, Pattern};
use cairn_proto::kafka::{
    ErrorCode, ResponseBody,
    acls::{AclCreation, CreateAclsRequest},
};
use cairn_tests::doctor::Doctor;

async fn create_over_kafka(secured: &Secured, acls: &[Acl]) -> Result<Vec<ErrorCode>> {
    let creations = acls.iter().map(|acl| AclCreation {
        resource_type: acl.pattern.resource_type.code(),
        resource_name: acl.pattern.name.clone(),
        pattern_type: acl.pattern.pattern_type.code(),
        principal: acl.principal.clone(),
        host: acl.host.clone(),
        operation: acl.operation.code(),
        permission_type: acl.permission.code(),
    });
    let request = CreateAclsRequest { creations: creations.collect() };
    let mut connection = secured.kafka().await?;
    sasl::plain(&mut connection, "admin", &secured.files.admin_password()?).await?;
    match connection.call_any(3, request).await? {
        ResponseBody::CreateAcls(response) => {
            Ok(response.results.iter().map(|result| result.error_code).collect())
        }
        other => bail!("{other:?}"),
    }
}

fn denial(topic: &str, host: &str) -> Acl {
    Acl::deny(format!("User:{USER}"), Operation::All, Pattern::topic(topic)).host(host)
}

#[tokio::test]
async fn subnet_decides_by_the_clients_address() -> Result<()> {
    let secured = Secured::start(&[]).await?;
    let user = secured.user_client().await?.admin();
    let allowance = Acl::allow("User:*", Operation::Read, Pattern::topic(TOPIC)).host("127.0.0.0/8");
    secured.admin.create_acls(&[allowance, denial(TOPIC, "10.0.0.0/8")]).await?;
    user.describe_topic(TOPIC).await?;
    assert_eq!(create_over_kafka(&secured, &[denial(TOPIC, "0.0.0.0/0")]).await?, [ErrorCode::NONE]);
    assert_eq!(code(user.describe_topic(TOPIC).await), "NOT_AUTHORIZED");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn programs_store_unmatchable_acls_and_the_doctors_advice_deletes_only_those() -> Result<()> {
    let secured = Secured::start(&[]).await?;
    let run = |line: &str| {
        let arguments = Vec::from_iter(line.split(' ').chain(["--output", "json"]));
        as_admin(&secured.files, secured.broker.grpc_address(), &arguments)?.expect_code(0)
    };
    let lower_case = Acl::deny(format!("user:{USER}"), Operation::All, Pattern::topic("shop/money.proto"));
    let unmatchable = [denial("pay*", "*"), denial(TOPIC, "localhost"), lower_case];
    assert_eq!(create_over_kafka(&secured, &unmatchable).await?, [ErrorCode::NONE; 3]);
    secured.admin.create_acls(&[denial("a,b", "*")]).await?;
    let [_, _, admin] = secured.http()?;
    let body = r#"{"principal": "User:app", "operation": "all", "resource_type": "topic", "name": "pay*"}"#;
    assert_eq!(admin.error("POST acls", body).await?, "400 INVALID_REQUEST");
    run("acl deny app --operation all --topic shop/money.proto")?;

    assert_eq!(run("acl list --unmatchable")?.json_lines()?.len(), 4);
    let as_superuser = cairn(secured.broker.grpc_address())
        .with_variable("CAIRN_PROFILES_FILE", secured.files.0.join("clients/profiles.toml"))
        .with_variable("CAIRN_PROFILE", "admin");
    let delete = async { run("acl delete --unmatchable").map(drop) };
    Doctor::new(as_superuser).resolve("acl-unmatchable", delete).await?;
    let left = run("acl list")?.json()?;
    assert!(left["principal"] == "User:app" && left["name"] == "shop/money.proto", "{left}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn grant_for_one_links_state_resolves_the_doctors_finding() -> Result<()> {
    let secured = Secured::start(&[]).await?;
    let run = |line: &str| {
        let arguments = Vec::from_iter(line.split(' '));
        as_admin(&secured.files, secured.broker.grpc_address(), &arguments)?.expect_code(0)
    };
    run("acl allow app --operation write --topic cairn-link- --prefixed")?;
    let as_superuser = cairn(secured.broker.grpc_address())
        .with_variable("CAIRN_PROFILES_FILE", secured.files.0.join("clients/profiles.toml"))
        .with_variable("CAIRN_PROFILE", "admin");
    let narrow = async {
        run("acl allow app --operation write --topic cairn-link-old")?;
        run("acl delete app --topic cairn-link- --prefixed").map(drop)
    };
    Doctor::new(as_superuser).resolve("acl-too-wide", narrow).await?;
    Ok(())
}

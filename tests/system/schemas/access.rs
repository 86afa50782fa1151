//! Permissions that depend on the registry's contents, and the audit log. `security::grpc_rules` has each method's own rule.

use super::{Registry, avro};
use crate::security::{Directory, basic};
use anyhow::{Result, ensure};
use cairn_client::{Acl, AclFilter, Client, Operation, Pattern};
use cairn_tests::{
    cluster::{Cluster, ClusterOptions},
    fixture::Fixture,
    http::Http,
    waiting::eventually,
};
use serde_json::{Value, json};
use tokio::task::block_in_place;

const PASSWORD: &str = "the password of app";

/// Starts three secure brokers, each with an audit log.
pub(crate) fn start_cluster(fixture: &Fixture) -> Result<(Cluster, Directory)> {
    let mut cluster = Cluster::stopped(fixture, &ClusterOptions::of(3).expecting_warnings())?;
    let hosts = cluster.addresses().join(",").replace(":9095", "");
    let path = fixture.path().join("security");
    let files = Directory::init(path.clone(), &["--hosts", &hosts])?;
    for id in cluster.ids() {
        let command =
            cluster.command_of(id)?.argument("--security-dir").argument(path.join(format!("broker-{id}")));
        cluster.set_command(
            id,
            command.argument("--audit-log").argument(path.join(format!("audit-{id}.jsonl"))),
        )?;
    }
    cluster.start_all()?;
    Ok((cluster, files))
}

/// A record with one field of the type `inner`, which is version 1 of `subject`.
fn wrapper(name: &str, inner: &str, subject: &str) -> Value {
    let schema = json!({"type": "record", "name": name, "fields": [{"name": "inner", "type": inner}]});
    json!({"schema": schema.to_string(), "references": [{"name": inner, "subject": subject, "version": 1}]})
}

async fn denial(user: &Registry, request: &str, body: &Value) -> Result<String> {
    let (code, message) = user.error(request, body).await?;
    ensure!(code == 40301, "{request}: {code} {message}");
    Ok(message)
}

/// `orders-key` references the type `Salary`, which only the owner may read.
async fn conflict_hides_referenced_fields(owner: &Registry, user: &Registry) -> Result<()> {
    let guess = json!({"type": "record", "name": "Salary", "fields": [{"name": "amount", "type": "string"}]});
    let key = json!({"type": "record", "name": "Key", "fields": [{"name": "inner", "type": guess}]});
    let body = json!({"schema": key.to_string()});
    for (caller, sees_type) in [(owner, true), (user, false)] {
        let (code, message) = caller.error("POST /subjects/orders-key/versions", &body).await?;
        ensure!(code == 40901 && message.contains("long") == sees_type, "{message}");
    }
    Ok(())
}

async fn await_status(user: &Registry, request: &str, status: u16) -> Result<()> {
    eventually(request, async || Ok((user.send(request, &Value::Null).await?.0 == status).then_some(())))
        .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn every_broker_applies_the_callers_permissions_and_audits_its_changes() -> Result<()> {
    let fixture = crate::fixture()?;
    let (cluster, files) = block_in_place(|| start_cluster(&fixture))?;
    let login = |id, name, password: &str| -> Result<_> {
        let http = Http::new(cluster.broker(id)?.http_address(), Some(files.raw_tls()?));
        Ok(Registry { http: http.with("Authorization", &basic(name, password)) })
    };
    let password = files.admin_password()?;
    let admin = Client::builder(&cluster.addresses()[0])
        .security(files.login("admin", &password)?)
        .build()
        .await?
        .admin();
    admin.create_user("app", PASSWORD).await?;
    admin
        .create_acls(
            &[Operation::Write, Operation::Delete]
                .map(|operation| Acl::allow("User:app", operation, Pattern::topic("orders"))),
        )
        .await?;
    let owner = login(1, "admin", &password)?;
    let secret = avro("Salary", &["amount"]);
    let by_id = format!("GET /schemas/ids/{}", owner.register("payroll-value", &secret).await?);
    owner.register("orders-key", &wrapper("Key", "Salary", "payroll-value")).await?;

    let users = [login(1, "app", PASSWORD)?, login(2, "app", PASSWORD)?, login(3, "app", PASSWORD)?];
    for user in &users {
        await_status(user, "GET /subjects/orders-key/versions", 200).await?;
    }
    for (id, user) in (1..).zip(&users) {
        login(id, "admin", &password)?.ok(&by_id, &Value::Null).await?;
        for request in [by_id.clone(), format!("{by_id}/versions")] {
            let message = denial(user, &request, &Value::Null).await?;
            assert!(!message.contains("payroll"), "{message}");
        }
        assert_eq!(user.get("/subjects").await?, json!(["orders-key"]));
        assert_eq!(user.get("/schemas?offset=1").await?, json!([]));
        // A direct reference, an indirect one, and one to a subject that does not exist.
        for (inner, subject) in [("Salary", "payroll-value"), ("Key", "orders-key"), ("Other", "absent")] {
            denial(user, "POST /subjects/orders-value/versions", &wrapper("Order", inner, subject)).await?;
        }
    }

    conflict_hides_referenced_fields(&owner, &users[0]).await?;

    // Each broker has cached the id with only its first subject.
    for user in &users {
        user.register("orders-value", &secret).await?;
        user.ok(&by_id, &Value::Null).await?;
        assert_eq!(user.ok(&format!("{by_id}/subjects"), &Value::Null).await?, json!(["orders-value"]));
    }
    users[1].send("DELETE /subjects/orders-value", &Value::Null).await?;
    await_audit(&files, 1, "register_schema", "subject orders-value, version 1, id ").await?;
    let lines = await_audit(&files, 2, "delete_schema", "subject orders-value, all versions, soft").await?;
    let is_registration =
        |line: &Value| line["action"] == "register_schema" && line["outcome"] == "succeeded";
    assert!(!lines.iter().any(is_registration), "a repeated registration is not a change: {lines:?}");

    admin.delete_acls(AclFilter::default()).await?;
    for user in &users {
        await_status(user, &by_id, 403).await?;
    }
    Ok(())
}

/// Waits until a broker's audit log has a change by the user, and returns all its lines.
async fn await_audit(files: &Directory, broker: u8, action: &str, detail: &str) -> Result<Vec<Value>> {
    eventually(action, async || {
        let text = files.read(format!("audit-{broker}.jsonl"))?;
        let lines: Vec<Value> = text.lines().map(serde_json::from_str).collect::<Result<_, _>>()?;
        let is_found = lines.iter().any(|line| {
            [&line["principal"], &line["action"], &line["resource"]] == ["User:app", action, "topic:orders"]
                && line["detail"].as_str().is_some_and(|text| text.starts_with(detail))
        });
        Ok(is_found.then_some(lines))
    })
    .await
}

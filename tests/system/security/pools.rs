//! The doctor and the console read a pool of functions with their caller's permissions.

use super::{PASSWORD, Secured, TOPIC, USER, cairn};
use anyhow::{Result, ensure};
use cairn_client::{NewTopic, Operation, Pattern, PatternType, ResourceType};
use cairn_tests::command_line::CommandLine;
use serde_json::{Value, json};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pool_that_the_caller_may_not_read_is_named_and_not_examined() -> Result<()> {
    let secured = Secured::start(&[]).await?;
    let [_, user, admin] = secured.http()?;
    let login = |name: &str, password: &str| -> CommandLine {
        cairn(secured.broker.grpc_address())
            .with_variable("CAIRN_CA_FILE", secured.files.0.join("clients/ca.pem"))
            .with_variable("CAIRN_USERNAME", name)
            .with_variable("CAIRN_PASSWORD", password)
    };
    secured.admin.create_topic(NewTopic::named("out")).await?;
    let deploy = format!("function deploy f --from {TOPIC} --to out --jq . --env TOKEN=hunter2");
    login("admin", &secured.files.admin_password()?).run(deploy.split(' '))?.expect_code(0)?;
    let doctor = || login(USER, PASSWORD).run(["doctor", "--output", "json"])?.json();
    let has_finding = |report: &Value| report["findings"].to_string().contains("function-no-worker");
    let pool_topics = Pattern::new(ResourceType::Topic, "cairn-function", PatternType::Prefixed);

    let cluster = (Operation::Describe, Pattern::cluster());
    secured.grant(&[cluster.clone(), (Operation::Describe, pool_topics.clone())]).await?;
    let report = doctor()?;
    let health = user.ok("GET cluster/health", "").await?;
    ensure!(!has_finding(&report) && report["unexamined_pools"]["default"].is_string(), "{report}");
    ensure!(!has_finding(&health) && health["unexamined_pools"][0]["pool"] == "default", "{health}");
    let listed = user.ok("GET functions", "").await?;
    ensure!(listed["total"] == 0 && listed["unexamined_pools"][0]["pool"] == "default", "{listed}");
    assert_eq!(user.error("GET functions/default/f", "").await?, "403 NOT_AUTHORIZED");
    let page = String::from_utf8(user.raw("GET /console/functions", "\r\n").await?.bytes().await?)?;
    ensure!(page.contains("does not refresh") && !page.contains("data-live"), "{page}");

    secured.grant(&[cluster, (Operation::Read, pool_topics)]).await?;
    ensure!(has_finding(&doctor()?));
    let described = user.ok("GET functions/default/f", "").await?;
    assert_eq!((&described["env_names"], &described["lag"]), (&json!(["TOKEN"]), &Value::Null));
    ensure!(!described.to_string().contains("hunter2"), "{described}");
    assert_eq!(admin.error("GET functions/default/g", "").await?, "404 NOT_FOUND");
    Ok(())
}

//! The command line, the doctor and the console read a pool of functions with their caller's permissions.

use super::{PASSWORD, Secured, TOPIC, USER, cairn};
use crate::function_deploy::{Background, expect, run};
use anyhow::{Result, ensure};
use cairn_client::{NewTopic, Operation, Pattern, PatternType, ResourceType};
use cairn_tests::{command_line::CommandLine, waiting::eventually};
use serde_json::{Value, json};

fn login(secured: &Secured, name: &str, password: &str) -> CommandLine {
    cairn(secured.broker.grpc_address())
        .with_variable("CAIRN_CA_FILE", secured.files.0.join("clients/ca.pem"))
        .with_variable("CAIRN_USERNAME", name)
        .with_variable("CAIRN_PASSWORD", password)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pool_that_the_caller_may_not_read_is_named_and_not_examined() -> Result<()> {
    let secured = Secured::start(&[]).await?;
    let [_, user, admin] = secured.http()?;
    secured.admin.create_topic(NewTopic::named("out")).await?;
    let deploy = format!("function deploy f --from {TOPIC} --to out --jq . --start end --env TOKEN=hunter2");
    login(&secured, "admin", &secured.files.admin_password()?).run(deploy.split(' '))?.expect_code(0)?;
    let doctor = || login(&secured, USER, PASSWORD).run(["doctor", "--output", "json"])?.json();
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

    secured.grant(&[cluster.clone(), (Operation::Read, pool_topics.clone())]).await?;
    ensure!(has_finding(&doctor()?));
    let described = user.ok("GET functions/default/f", "").await?;
    assert_eq!((&described["env_names"], &described["lag"]), (&json!(["TOKEN"]), &Value::Null));
    ensure!(!described.to_string().contains("hunter2"), "{described}");
    assert_eq!(admin.error("GET functions/default/g", "").await?, "404 NOT_FOUND");

    let has_button = async || -> Result<bool> {
        Ok(user.get("/console/functions/default/f").await?.1.contains(">Pause</button>"))
    };
    ensure!(!has_button().await?);
    assert_eq!(user.error("PUT functions/default/f/pause", "").await?, "403 NOT_AUTHORIZED");
    let deployer =
        Pattern::new(ResourceType::TransactionalId, "cairn-functions-default", PatternType::Literal);
    let changes = [
        cluster,
        (Operation::Read, pool_topics.clone()),
        (Operation::Write, pool_topics),
        (Operation::Write, deployer),
    ];
    secured.grant(&changes).await?;
    ensure!(has_button().await?);
    user.ok("PUT functions/default/f/pause", "").await?;
    assert_eq!(user.ok("GET functions/default/f", "").await?["state"], "paused");
    // A worker must not read and write topics for a user who may not.
    assert_eq!(user.error("POST functions/default/f/redrive", "").await?, "403 NOT_AUTHORIZED");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn errors_and_logs_quote_only_the_inputs_that_the_caller_may_read() -> Result<()> {
    const CARD: &str = "4000-1234";
    const NOTE: &str = "gift-wrap";
    let secured = Secured::start(&[]).await?;
    let [_, http, _] = secured.http()?;
    let admin = &login(&secured, "admin", &secured.files.admin_password()?);
    let user = &login(&secured, USER, PASSWORD);
    run(admin, "cairn topic create cards notes out")?;
    for (topic, value) in [("cards", CARD), ("notes", NOTE)] {
        let deploy = format!("cairn function deploy {topic} --from {topic} --to out --on-error stop");
        run(admin, &format!(r#"{deploy} --jq 'debug | error' && echo '"{value}"' | cairn produce {topic}"#))?;
    }
    let _worker = Background::start(admin, "function worker")?;
    let mut grants = vec![
        (Operation::Describe, Pattern::cluster()),
        (Operation::Read, Pattern::topic("cairn-function").prefixed()),
        (Operation::Describe, Pattern::topic("cards")),
        (Operation::Read, Pattern::topic("notes")),
    ];
    secured.grant(&grants).await?;
    // Each log has the line from `debug`, and the error.
    let shows_twice = |name: &str, value: &str| {
        expect(user, &format!("test $(cairn function logs {name} | grep -c {value}) = 2"), 0, "").map(Some)
    };
    eventually("the log of notes", async || shows_twice("notes", NOTE)).await?;
    let summary = "offset 0: the function failed on the record";
    eventually(summary, async || expect(user, "cairn function logs cards", 0, summary).map(Some)).await?;

    let commands = [
        "cairn function logs cards && cairn function logs notes",
        "cairn function describe cards && cairn function describe notes",
        "cairn function list --output json",
        "cairn doctor --output json || true",
    ];
    let mut texts = Vec::new();
    for command in commands {
        texts.push(run(user, command)?);
    }
    for route in ["GET functions", "GET cluster/health"] {
        texts.push(http.ok(route, "").await?.to_string());
    }
    let described = [
        http.ok("GET functions/default/cards", "").await?,
        http.ok("GET functions/default/notes", "").await?,
    ];
    texts.push(json!([described[0]["logs"], described[1]["logs"]]).to_string());
    for text in texts {
        ensure!(!text.contains(CARD) && text.contains(NOTE), "{text}");
    }
    let stored = run(user, "cairn consume cairn-function-status-default --exit-at-end")?;
    ensure!(stored.contains("encrypted") && !stored.contains(CARD) && !stored.contains(NOTE), "{stored}");

    grants.push((Operation::Read, Pattern::topic("cards")));
    secured.grant(&grants).await?;
    eventually("the log of cards", async || shows_twice("cards", CARD)).await
}

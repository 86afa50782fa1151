//! Logins, permissions and quotas in the HTTP API.

use super::{PASSWORD, Secured, TOPIC, USER, basic};
use anyhow::Result;
use cairn_client::{Operation, Pattern, PatternType, ResourceType};
use cairn_tests::http::Http;
use serde_json::json;

const RECORDS: &str = "topics/present/records";

impl Secured {
    /// Returns clients without credentials, for [`USER`] and for the superuser.
    pub(super) fn http(&self) -> Result<[Http; 3]> {
        let anonymous = Http::new(self.broker.http_address(), Some(self.files.raw_tls()?));
        let user = anonymous.with("Authorization", &basic(USER, PASSWORD));
        let admin = anonymous.with("Authorization", &basic("admin", &self.files.admin_password()?));
        Ok([anonymous, user, admin])
    }
}

fn topic(operation: Operation) -> (Operation, Pattern) {
    (operation, Pattern::new(ResourceType::Topic, TOPIC, PatternType::Literal))
}

/// The rest of a request that is valid apart from the caller's permissions: its query and its body.
fn arguments(operation: &str) -> (&'static str, &'static str) {
    match operation {
        "produce" => ("", r#"{"records": [{}]}"#),
        "find_key" => ("?key=k", ""),
        "create_topic" => ("", r#"{"name": "new"}"#),
        "alter_topic" | "alter_topic_defaults" => ("", r#"{"set": {"retention.ms": "9000000"}}"#),
        "delete_records" => ("?before=0", ""),
        "set_offsets" => ("", r#"{"reset": {"to": "end"}}"#),
        "receive" => ("", r#"{"topics": ["present"]}"#),
        "acknowledge" => ("", r#"{"accept": ["present:0:0:0:1"]}"#),
        "alter_queue_settings" => ("", r#"{"set": {"share.delivery.count.limit": "3"}}"#),
        "redrive_queue" | "discard_dead_jobs" => ("", "{}"),
        "deploy_function" => ("", r#"{"from": "present", "to": ["out"], "jq": ".", "start": "end"}"#),
        "delete_offsets" => ("?topic=present", ""),
        "alter_balancer" => ("", r#"{"continuous": false}"#),
        "set_log_level" => ("", r#"{"level": "off"}"#),
        "start_reassignment" => ("", r#"{"topic": "present", "partition": 0}"#),
        "create_user" => ("", r#"{"name": "new", "password": "a long password"}"#),
        "set_password" => ("", r#"{"password": "a long password"}"#),
        "create_acl" => ("", r#"{"principal": "User:app", "operation": "all", "resource_type": "cluster"}"#),
        "grant_role" => ("", r#"{"principal": "User:app", "role": "produce", "topic": "present"}"#),
        "delete_acl" => ("?principal=User:app&operation=all&resource_type=cluster", ""),
        "set_acl_mode" => ("", r#"{"mode": "off"}"#),
        "alter_quota" => ("", r#"{"entity": {"user": "a"}, "set": {"producer_byte_rate": 1}}"#),
        _ => ("", ""),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_operation_needs_a_login_and_a_permission() -> Result<()> {
    let secured = Secured::start(&[]).await?;
    let [anonymous, user, admin] = secured.http()?;
    admin.ok("PUT groups/1/offsets", r#"{"reset": {"to": "end", "topics": ["present"]}}"#).await?;
    let document = anonymous.ok("GET openapi.json", "").await?;
    let mut checked = 0;
    for (path, item) in
        document["paths"].as_object().unwrap().iter().filter(|(path, _)| !path.ends_with("/session"))
    {
        let segments = path.split('/').skip(3).map(|segment| match segment {
            "{topic}" => TOPIC,
            "{user}" => USER,
            "{field}" => "value",
            "{partition}" => "0",
            _ if segment.starts_with('{') => "1",
            _ => segment,
        });
        let path = segments.collect::<Vec<_>>().join("/");
        for (method, operation) in item.as_object().unwrap() {
            let name = operation["operationId"].as_str().unwrap();
            let (query, body) = arguments(name);
            let request = format!("{} {path}{query}", method.to_uppercase());
            assert_eq!(anonymous.error(&request, body).await?, "401 NOT_AUTHENTICATED", "{request}");
            let lists = ["topics", "groups", "queues", "functions", "tables", "mirrors", "transactions"];
            if name.strip_prefix("list_").is_some_and(|noun| lists.contains(&noun)) {
                assert_eq!(user.ok(&request, body).await?["total"], 0, "{request}");
            } else {
                assert_eq!(user.error(&request, body).await?, "403 NOT_AUTHORIZED", "{request}");
            }
            checked += 1;
        }
    }
    assert!(checked > 40);

    secured.grant(&[topic(Operation::Write)]).await?;
    user.ok(&format!("POST {RECORDS}"), r#"{"records": [{}]}"#).await?;
    assert_eq!(user.error(&format!("GET {RECORDS}"), "").await?, "403 NOT_AUTHORIZED");
    secured.grant(&[topic(Operation::Read)]).await?;
    assert_eq!(user.ok(&format!("GET {RECORDS}"), "").await?["records"][0]["offset"], 0);
    assert_eq!(user.error(&format!("POST {RECORDS}"), r#"{"records": [{}]}"#).await?, "403 NOT_AUTHORIZED");
    // A diagnosis that was made for the superuser does not reach other users.
    admin.ok("GET cluster/health", "").await?;
    assert_eq!(user.get("/console/findings?about=Topics").await?.0, 403);
    assert_eq!(user.raw("GET /console/", "\r\n").await?.header("location"), Some("/console/topics"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_grant_suffices_to_produce_or_to_consume() -> Result<()> {
    let secured = Secured::start(&[]).await?;
    let [_, user, admin] = secured.http()?;
    let grant = |role: &str, group: Option<&str>| {
        json!({"principal": "User:app", "role": role, "topic": TOPIC, "group": group}).to_string()
    };
    assert_eq!(admin.error("POST acls/grants", &grant("consume", None)).await?, "400 INVALID_REQUEST");
    admin.ok("POST acls/grants", &grant("produce", None)).await?;
    user.ok(&format!("POST {RECORDS}"), r#"{"records": [{}]}"#).await?;
    assert_eq!(user.error(&format!("GET {RECORDS}"), "").await?, "403 NOT_AUTHORIZED");
    admin.ok("POST acls/grants", &grant("consume", Some("own"))).await?;
    user.ok(&format!("GET {RECORDS}"), "").await?;
    let reset = r#"{"reset": {"to": "end", "topics": ["present"]}}"#;
    user.ok("PUT groups/own/offsets", reset).await?;
    assert_eq!(user.error("PUT groups/other/offsets", reset).await?, "403 NOT_AUTHORIZED");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cookie_and_its_streams_end_when_the_password_changes() -> Result<()> {
    let secured = Secured::start(&[]).await?;
    let [anonymous, _, admin] = secured.http()?;
    secured.grant(&[topic(Operation::Read)]).await?;
    let page = anonymous.raw("GET /console/topics?search=a", "\r\n").await?;
    assert_eq!(page.header("location"), Some("/console/login?next=%2Fconsole%2Ftopics%3Fsearch%3Da"));
    let login = |password| json!({"user": USER, "password": password}).to_string();
    assert_eq!(anonymous.error("POST session", &login("wrong")).await?, "401 NOT_AUTHENTICATED");
    let response = anonymous.send("POST session", &login(PASSWORD)).await?;
    let (cookie, attributes) = response.header("set-cookie").unwrap().split_once("; ").unwrap();
    assert_eq!(attributes, "Path=/; Max-Age=28800; HttpOnly; SameSite=Strict; Secure");
    let browser = anonymous.with("Cookie", &format!("other=é; {cookie}"));
    let mut stream = browser.send("GET topics/present/stream", "").await?;
    assert!(stream.paragraph().await?.starts_with("id: "));
    let as_admin = cookie.replacen("YXBw", "YWRtaW4", 1);
    assert_ne!(as_admin, cookie);
    assert_eq!(anonymous.with("Cookie", &as_admin).error("GET topics", "").await?, "401 NOT_AUTHENTICATED");

    admin.ok(&format!("PATCH users/{USER}"), r#"{"password": "another password"}"#).await?;
    assert_eq!(browser.error("GET topics", "").await?, "401 NOT_AUTHENTICATED");
    admin.ok(&format!("POST {RECORDS}"), r#"{"records": [{}]}"#).await?;
    let rest = stream.paragraph().await?;
    assert!(rest.contains("event: problem") && rest.contains("NOT_AUTHENTICATED"), "{rest}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn quota_limits_http_producers() -> Result<()> {
    let secured = Secured::start(&["--request-timeout-ms=1500"]).await?;
    let [_, user, admin] = secured.http()?;
    secured.grant(&[topic(Operation::Write)]).await?;
    admin.ok("PATCH quotas", r#"{"entity": {"user": "app"}, "set": {"producer_byte_rate": 1000}}"#).await?;
    let quota = json!({"entity": {"user": "app"}, "values": {"producer_byte_rate": 1000.0}});
    assert_eq!(admin.ok("GET quotas", "").await?["items"], json!([quota]));
    let request = format!("POST {RECORDS}");
    let body = json!({"records": [{"value": {"text": "x".repeat(100_000)}}]}).to_string();
    user.ok(&request, &body).await?;
    assert_eq!(user.error(&request, &body).await?, "429 THROTTLED");
    assert_eq!(admin.ok(&request, &body).await?["results"][0]["offset"], 1);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn usage_shows_only_what_the_caller_may_describe() -> Result<()> {
    let secured = Secured::start(&[]).await?;
    let [_, user, admin] = secured.http()?;
    admin.ok("PUT groups/hidden/offsets", r#"{"reset": {"to": "end", "topics": ["present"]}}"#).await?;
    assert_eq!(user.error("GET groups?topic=present", "").await?, "403 NOT_AUTHORIZED");
    secured.grant(&[topic(Operation::Describe), (Operation::Describe, Pattern::cluster())]).await?;
    assert_eq!(user.ok("GET groups?topic=present", "").await?["total"], 0);
    assert_eq!(user.ok("GET brokers/1/topics", "").await?["total"], 1);
    for (http, is_shown) in [(user, false), (admin, true)] {
        let listed = http.ok("GET topics?search=present&usage=true", "").await?;
        assert_eq!(listed["items"][0]["usage"]["retention"].is_object(), is_shown);
    }
    Ok(())
}

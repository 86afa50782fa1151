//! Administration through any broker.

use super::{column, create, produce, start, wait_for_topic};
use crate::fixture;
use anyhow::Result;
use cairn_tests::waiting::eventually;
use serde_json::json;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_broker_reports_and_resets_every_group() -> Result<()> {
    let fixture = fixture()?;
    let (cluster, brokers) = start::<3>(&fixture, &[]).await?;
    create(&brokers[0], "t", 3).await?;
    wait_for_topic(&brokers, "t").await?;
    for partition in 0..3 {
        produce(&brokers[1], "t", partition, &["a", "b", "c", "d"]).await?;
    }
    let groups = ["a", "b", "c", "d%2F%3Ci%3E%20e"];
    for (group, http) in groups.iter().zip(brokers.iter().cycle()) {
        http.ok(&format!("PUT groups/{group}/offsets"), r#"{"reset": {"to": "1", "topics": ["t"]}}"#).await?;
    }
    for http in &brokers {
        let topic = http.ok("GET topics/t", "").await?;
        assert_eq!(column(&topic["partitions"], "/high_watermark"), json!([4, 4, 4]));
        let listed = http.ok("GET groups", "").await?["items"].take();
        assert_eq!(column(&listed, "/name"), json!(["a", "b", "c", "d/<i> e"]));
        assert_eq!(column(&listed, "/lag"), json!([9, 9, 9, 9]));
        assert!(listed[0]["lag_ms"].as_u64().unwrap() > 0);
        assert_ne!(listed[0]["coordinator"], listed[1]["coordinator"]);
    }
    let [first, second, third] = &brokers;
    let preview = first.ok("PUT groups/a/offsets", r#"{"reset": {"to": "+2"}, "dry_run": true}"#).await?;
    assert_eq!(preview[2], json!({"topic": "t", "partition": 2, "previous": 1, "offset": 3}));
    assert_eq!(column(&second.ok("GET groups/a/offsets", "").await?, "/lag"), json!([3, 3, 3]));
    third.ok("PUT groups/a/offsets", r#"{"reset": {"to": "end"}}"#).await?;
    assert_eq!(column(&first.ok("GET groups/a/offsets", "").await?, "/lag"), json!([0, 0, 0]));
    let page = first.ok("GET groups?offset=1&limit=2", "").await?;
    assert_eq!((column(&page["items"], "/name"), &page["total"]), (json!(["b", "c"]), &json!(4)));
    assert_eq!(first.ok("GET groups?search=%3CI", "").await?["total"], 1);

    let client = cluster.client().await?;
    let _member = client.consumer().group("b").topics(["t"]).build().await?;
    eventually("a member", async || Ok(first.ok("GET groups/b", "").await?["members"].get(0).map(drop)))
        .await?;
    assert_eq!(
        second.error("PUT groups/b/offsets", r#"{"reset": {"to": "end"}}"#).await?,
        "409 GROUP_NOT_EMPTY"
    );
    second.ok("DELETE groups/c/offsets?topic=t", "").await?;
    assert_eq!(first.ok("GET groups?search=c", "").await?["items"][0]["lag"].as_u64().unwrap_or(0), 0);
    second.ok("DELETE groups/a", "").await?;
    assert_eq!(third.error("GET groups/a", "").await?, "404 UNKNOWN_GROUP");

    eventually("the lag in the history", async || {
        let points = first.ok("GET cluster/history", "").await?["points"].take();
        Ok(points.as_array().unwrap().last().filter(|point| point["lag"].as_u64() >= Some(9)).map(drop))
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn topics_brokers_and_reassignments_change() -> Result<()> {
    let fixture = fixture()?;
    let (_cluster, [first, second, third]) = start(&fixture, &[]).await?;
    first
        .ok(
            "POST topics",
            r#"{"name": "t", "replication_factor": 1, "settings": {"retention.ms": "5000000"}}"#,
        )
        .await?;
    wait_for_topic([&second, &third], "t").await?;
    assert_eq!(second.error("POST topics", r#"{"name": "t"}"#).await?, "409 TOPIC_EXISTS");
    assert_eq!(
        second.error("PATCH topics/t", r#"{"set": {"retention.ms": "soon"}}"#).await?,
        "400 INVALID_CONFIG"
    );
    let retention = async || -> Result<_> {
        let settings = second.ok("GET topics/t", "").await?["settings"].take();
        let found =
            settings.as_array().unwrap().iter().find(|setting| setting["name"] == "retention.ms").unwrap();
        Ok(json!([found["value"], found["source"]]))
    };
    assert_eq!(retention().await?, json!(["5000000", "topic"]));
    second.ok("PATCH topic-defaults", r#"{"set": {"retention.ms": "6000000"}}"#).await?;
    second.ok("PATCH topics/t", r#"{"reset": ["retention.ms"]}"#).await?;
    assert_eq!(retention().await?, json!(["6000000", "cluster"]));

    let replicas = async || {
        Ok::<_, anyhow::Error>(third.ok("GET topics/t", "").await?["partitions"][0]["replicas"].take())
    };
    let target = replicas().await?[0].as_u64().unwrap() % 3 + 1;
    first
        .ok("POST reassignments", &json!({"topic": "t", "partition": 0, "replicas": [target]}).to_string())
        .await?;
    eventually("the move", async || Ok((replicas().await? == json!([target])).then_some(()))).await?;
    assert_eq!(third.ok("GET reassignments", "").await?["total"], 0);
    first.ok(&format!("PUT brokers/{target}/drain"), "").await?;
    eventually("the drain", async || Ok((replicas().await? != json!([target])).then_some(()))).await?;
    first.ok(&format!("DELETE brokers/{target}/drain"), "").await?;
    first.ok("PATCH cluster/balancer", r#"{"continuous": false}"#).await?;
    assert_eq!(first.ok("GET cluster/balancer", "").await?["continuous"], false);
    first.ok("PUT cluster/rebalance", "").await?;
    first.ok("DELETE cluster/rebalance", "").await?;
    assert_eq!(first.ok("GET cluster/events?search=rebalance_started", "").await?["total"], 1);
    assert_eq!(first.error("PUT brokers/9/drain", "").await?, "404 NOT_FOUND");
    let cluster = second.ok("GET cluster", "").await?;
    assert_eq!(cluster["voters"], json!([1, 2, 3]));
    // The broker that receives these requests is not the controller.
    let (id, http) = if cluster["controller"] == 1 { (2, &second) } else { (1, &first) };
    http.ok(&format!("DELETE cluster/voters/{id}"), "").await?;
    http.ok(&format!("PUT cluster/voters/{id}"), "").await?;
    assert_eq!(second.ok("GET cluster/events?search=topic_created", "").await?["total"], 1);
    Ok(())
}

/// Only the broker whose level is requested checks this permission, so the call must reach it as the caller.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_broker_authorizes_and_audits_a_call_as_its_sender() -> Result<()> {
    let fixture = fixture()?;
    let (_cluster, [first, second, _]) = start(&fixture, &[("--super-users", "User:admin")]).await?;
    first.ok("PUT brokers/2/log-level", r#"{"level": "info,h2=off"}"#).await?;
    assert_eq!(second.ok("GET brokers/2/log-level", "").await?["level"], "info,h2=off");
    assert_eq!(second.ok("GET brokers/1/log-level", "").await?["level"], "info");
    let event = first.ok("GET cluster/events?search=set_log_level", "").await?["items"][0].take();
    assert_eq!((&event["broker"], &event["fields"]["protocol"]), (&json!(2), &json!("http")), "{event}");

    let acl = |operation, permission| {
        json!({"principal": "User:ANONYMOUS", "resource_type": "cluster", "operation": operation, "permission": permission}).to_string()
    };
    first.ok("PUT acls/mode", r#"{"mode": "audit"}"#).await?;
    first.ok("POST acls", &acl("all", "allow")).await?;
    first.ok("POST acls", &acl("alter-configs", "deny")).await?;
    first.ok("PUT acls/mode", r#"{"mode": "enforce"}"#).await?;
    assert_eq!(first.error("PUT brokers/2/log-level", r#"{"level": ""}"#).await?, "403 NOT_AUTHORIZED");
    first.ok("DELETE acls?principal=User:ANONYMOUS&resource_type=cluster&operation=alter-configs&permission=deny", "").await?;
    assert_eq!(first.ok("PUT brokers/2/log-level", r#"{"level": ""}"#).await?["level"], "info");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reset_follows_the_rules_of_the_command_line() -> Result<()> {
    const REQUEST: &str = "PUT groups/g/offsets";
    let fixture = fixture()?;
    let (cluster, [http]) = start(&fixture, &[]).await?;
    create(&http, "t", 1).await?;
    produce(&http, "t", 0, &["a", "b"]).await?;
    let client = cluster.client().await?;
    let mut producer = client.producer().transactional("open").build().await?;
    let mut transaction = producer.begin();
    transaction.send_with_delivery(cairn_client::Record::to("t").value("c")).await?.await?;

    let reset = |to: &str| json!({"reset": {"to": to, "topics": ["t"]}}).to_string();
    // Only `end` stops before the open transaction.
    for (to, offset) in [("end", 2), ("99999999", 3), ("OLDEST", 0), ("+1", 1)] {
        assert_eq!(http.ok(REQUEST, &reset(to)).await?[0]["offset"], offset, "{to}");
    }

    // Only a recent date is rejected, so the year follows the clock.
    let year = 1970 + std::time::UNIX_EPOCH.elapsed()?.as_secs() / (366 * 86_400);
    let date = year * 10_000 + 131;
    let (status, problem) = http.send(REQUEST, &reset(&date.to_string())).await?.json().await?;
    assert_eq!(status, 400, "{problem}");
    for advice in ["looks like a time", &format!("{year}-01-31"), "\"offsets\""] {
        assert!(problem["detail"].as_str().unwrap().contains(advice), "{problem}");
    }
    assert_eq!(http.error(REQUEST, &reset(&format!("@{date}"))).await?, "400 INVALID_REQUEST");
    let read = format!("GET topics/t/records?from={date}");
    assert_eq!(http.error(&read, "").await?, "410 OFFSET_OUT_OF_RANGE");

    let exact = json!({"offsets": [{"topic": "t", "partition": 0, "offset": date}]});
    let changed = http.ok(REQUEST, &exact.to_string()).await?;
    assert_eq!(changed, json!([{"topic": "t", "partition": 0, "previous": 1, "offset": date}]));
    Ok(())
}

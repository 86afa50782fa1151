//! Requests that change or describe many topics, ACLs and quotas.

use super::{Secured, TOPIC, USER, basic};
use anyhow::Result;
use cairn_client::{
    Acl, AclFilter, AdminError, Change, ErrorCode, NewTopic, Operation, Pattern, QuotaEntity, QuotaKey,
};

/// Returns `ok`, or the kind of the error, for each result.
fn kinds<T>(results: &[Result<T, AdminError>]) -> Vec<&'static str> {
    let kind = |result: &Result<T, AdminError>| match result {
        Ok(_) => "ok",
        Err(AdminError::TopicExists { .. }) => "exists",
        Err(AdminError::UnknownTopic { .. }) => "unknown",
        Err(AdminError::Rejected { code: ErrorCode::NotAuthorized, .. }) => "denied",
        Err(AdminError::Rejected { .. }) => "rejected",
        Err(_) => "failed",
    };
    results.iter().map(kind).collect()
}

#[tokio::test]
async fn each_topic_of_a_batch_has_its_own_permission_and_result() -> Result<()> {
    let secured = Secured::start(&[]).await?;
    let own = Pattern::topic("own").prefixed();
    secured.grant(&[(Operation::All, own), (Operation::Describe, Pattern::topic(TOPIC))]).await?;
    let admin = secured.user_client().await?.admin();
    let topics = vec![
        NewTopic::named("own-a").partitions(2),
        NewTopic::named("other"),
        NewTopic::named("own-b").config("deletion.protection", "true"),
        NewTopic::named("own-c").config("retention.ms", "never"),
        NewTopic::named("own-d").validate_only(),
    ];
    let created = admin.create_topics(topics.clone()).await;
    assert_eq!(kinds(&created), ["ok", "denied", "ok", "rejected", "ok"]);
    assert_eq!(kinds(&admin.create_topics(topics).await), ["exists", "denied", "exists", "rejected", "ok"]);

    // The repeated name ends the first response.
    let names = ["own-a", "own-b", "own-a", TOPIC, "own-d", "other"].map(String::from);
    let described = admin.describe_topics(&names).await;
    assert_eq!(kinds(&described), ["ok", "ok", "ok", "ok", "unknown", "denied"]);
    let mut alone = admin.describe_topic("own-a").await?;
    alone.configs.iter_mut().for_each(|entry| entry.documentation.clear());
    assert_eq!(alone.summary.topic_id, created[0].clone()?.topic_id);
    assert_eq!(described[2], Ok(alone));
    assert!(described[3].clone()?.configs.is_empty());
    let settings = admin.describe_own_settings(&names).await;
    assert_eq!(kinds(&settings), ["ok", "ok", "ok", "denied", "unknown", "denied"]);
    assert!(settings[1].clone()?.configs.iter().map(|entry| &entry.name).eq(["deletion.protection"]));
    assert_eq!(admin.describe_own_settings(&names[1..2]).await, settings[1..2]);

    let deleted = admin.delete_topics(&["own-b", TOPIC, "own-d", "own-a"].map(String::from)).await;
    assert_eq!(kinds(&deleted), ["rejected", "denied", "unknown", "ok"]);
    Ok(())
}

#[tokio::test]
async fn many_changes_take_one_call_and_deleted_acls_one_commit() -> Result<()> {
    let secured = Secured::start(&[]).await?;
    let admin = &secured.admin;
    let names = Vec::from_iter((0..20).map(|number| format!("t{number}")));
    let acl = |name: &String| Acl::allow(format!("User:{USER}"), Operation::Read, Pattern::topic(name));
    admin.create_acls(&Vec::from_iter(names.iter().map(acl))).await?;
    let before = admin.cluster_status().await?.metadata_index;
    let deletions = Vec::from_iter(names[1..].iter().map(acl).map(Change::DeleteAcl));
    assert_eq!(kinds(&admin.make_changes(&deletions).await), ["ok"; 19]);
    // The broker may commit a few commands of its own meanwhile.
    assert!(admin.cluster_status().await?.metadata_index < before + 10);
    assert_eq!(admin.list_acls(AclFilter::default()).await?.acls, [acl(&names[0])]);

    let quota = |name: &String| {
        Change::AlterQuotas(QuotaEntity::user(name), vec![(QuotaKey::ConnectionsMax, 1.0)], Vec::new())
    };
    assert_eq!(kinds(&admin.make_changes(&Vec::from_iter(names.iter().map(quota))).await), ["ok"; 20]);
    assert_eq!(admin.list_quotas().await?.len(), 20);
    assert_eq!(kinds(&admin.create_topics(names.iter().map(NewTopic::named).collect()).await), ["ok"; 20]);
    assert_eq!(kinds(&admin.describe_partitions(&names).await), ["ok"; 20]);
    assert_eq!(kinds(&admin.delete_topics(&names).await), ["ok"; 20]);
    let (_, metrics) = secured.get("/metrics", &basic("admin", &secured.files.admin_password()?)).await?;
    for (api, calls) in [("MakeChanges", 4), ("DescribeTopics", 1), ("CreateTopic", 1)] {
        let line = format!("cairn_requests_total{{listener=\"grpc\",api=\"{api}\"}} {calls}");
        assert!(metrics.lines().any(|found| found == line), "{line} is not in {metrics}");
    }
    Ok(())
}

#[tokio::test]
async fn batch_keeps_the_partition_limit_and_an_oversized_one_is_sent_singly() -> Result<()> {
    let secured = Secured::start(&["--partitions-max=35", "--offset-queries-max=4"]).await?;
    let topics = |names: &[&str], partitions| {
        names.iter().map(|name| NewTopic::named(*name).partitions(partitions)).collect()
    };
    let created = secured.admin.create_topics(topics(&["a", "b", "c", "d"], 10)).await;
    assert_eq!(kinds(&created), ["ok", "ok", "ok", "rejected"]);
    let created = secured.admin.create_topics(topics(&["a", "b", "e", "c", "f"], 1)).await;
    assert_eq!(kinds(&created), ["exists", "exists", "ok", "exists", "ok"]);
    Ok(())
}

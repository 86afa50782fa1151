//! The search by key on several brokers: over HTTP, in the console and with the Rust client.

use crate::{
    fixture,
    http_api::{column, create, start, wait_for_topic},
};
use anyhow::Result;
use cairn_client::{Isolation, Record, SearchKey};
use serde_json::json;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn search_resumes_on_any_broker_and_reports_what_it_could_not_compare() -> Result<()> {
    let fixture = fixture()?;
    let (cluster, [first, second, third]) = start(&fixture, &[]).await?;
    create(&first, "t", 2).await?;
    wait_for_topic([&first, &second, &third], "t").await?;
    let client = cluster.client().await?;
    let record =
        |partition, value: &'static str| Record::to("t").partition(partition).key("ada").value(value);
    let producer = client.producer().build().await?;
    producer.send_and_wait(record(0, "old").timestamp_ms(1)).await?;
    producer.send_and_wait(record(1, "new").timestamp_ms(2)).await?;
    producer.send_and_wait(record(1, "other").key("adam")).await?;
    let mut transactional = client.producer().transactional("x").build().await?;
    let mut transaction = transactional.begin();
    transaction.send(record(0, "aborted")).await?;
    transaction.flush().await?;
    let (_, page) = first.get("/console/topics/t/records?key=ada").await?;
    assert!(
        page.contains(r#"data-gap="an open transaction hides the newest records of partition 0""#),
        "{page}"
    );
    let (_, page) = first.get("/console/topics/t/records").await?;
    assert!(page.contains("an open transaction hid the newest records of partition 0."), "{page}");
    transaction.abort().await?;

    let page = first.ok("GET topics/t/search?key=ada&limit=1", "").await?;
    assert_eq!((column(&page["records"], "/value/text"), &page["complete"]), (json!(["new"]), &json!(false)));
    let rest = format!("GET topics/t/search?key=ada&cursor={}", page["cursor"].as_str().unwrap());
    let page = second.ok(&rest, "").await?;
    assert_eq!((column(&page["records"], "/value/text"), &page["complete"]), (json!(["old"]), &json!(true)));
    let latest = second.ok("GET topics/t/search?key_base64=YWRh&latest=true", "").await?;
    assert_eq!(
        (column(&latest["records"], "/value/text"), &latest["cursor"]),
        (json!(["new"]), &json!(null))
    );
    assert_eq!(first.error("GET topics/t/search", "").await?, "400 INVALID_REQUEST");
    for from in ["", "beginning"] {
        let (_, page) = first.get(&format!("/console/topics/t/records?key=ada&from={from}")).await?;
        assert_eq!(page.matches(r#"<details class="record">"#).count(), 2, "{page}");
    }

    // Erasure needs the aborted record too.
    let key = SearchKey::Text("ada".into());
    let mut search =
        client.admin().find_key("t", &[0], key, Isolation::ReadUncommitted).await?.without_values();
    let mut found = Vec::new();
    while let Some(records) = search.next().await? {
        found
            .extend(records.into_iter().map(|record| (record.offset, record.value.map(|value| value.len()))));
    }
    assert_eq!(found, [(0, Some(0)), (1, Some(0))]);

    producer.send_and_wait(record(1, "unknown").key("\0\0\0\0\x63")).await?;
    let page = first.ok("GET topics/t/search?key=ada", "").await?;
    assert_eq!((&page["cursor"], &page["complete"]), (&json!(null), &json!(false)));
    assert!(page["undecoded"].as_str().unwrap().contains("offset 2 of partition 1"));
    assert!(first.get("/console/topics/t/records?key=ada").await?.1.contains("data-gap"));
    Ok(())
}

//! What the console's pages do without a browser.

use super::{create, start, wait_for_topic};
use crate::fixture;
use anyhow::Result;
use cairn_tests::http::Http;
use serde_json::json;

pub(super) async fn page(http: &Http, path: &str) -> Result<String> {
    let response = http.raw(&format!("GET /console/{path}"), "\r\n").await?;
    assert_eq!((response.status, response.header("cache-control")), (200, Some("no-store")), "{path}");
    Ok(String::from_utf8(response.bytes().await?)?)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn browser_may_keep_only_the_assets_of_this_release() -> Result<()> {
    let fixture = fixture()?;
    let (_cluster, [http]) = start(&fixture, &[]).await?;
    let topics = page(&http, "topics").await?;
    let own = topics.split('"').find(|value| value.ends_with("/console.css")).unwrap();
    for (path, caching) in
        [(own, "max-age=31536000, immutable"), ("/console/assets/0/console.css", "no-store")]
    {
        let response = http.raw(&format!("GET {path}"), "\r\n").await?;
        assert_eq!((response.status, response.header("cache-control")), (200, Some(caching)));
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn pages_of_a_long_timeline_show_each_event_once() -> Result<()> {
    let fixture = fixture()?;
    let (_cluster, [http, _, _]) = start(&fixture, &[]).await?;
    for index in 0..150 {
        create(&http, &format!("t{index}"), 1).await?;
    }
    let mut created = Vec::new();
    let mut pages = Vec::new();
    while pages.last().is_none_or(|last: &String| last.contains(">Next</a>")) {
        let text = page(&http, &format!("events?offset={}", 50 * pages.len())).await?;
        let events = text.split("<dd>topic_created</dd>").skip(1);
        let numbers =
            events.map(|event| event.split("<dt>topic</dt><dd>t").nth(1)?.split('<').next()?.parse().ok());
        created.extend(numbers.map(Option::<u32>::unwrap));
        pages.push(text);
    }
    created.sort_unstable();
    assert_eq!(created, Vec::from_iter(0..150));
    // The first page did not request all events, so it shows no total.
    assert!(pages[0].contains("<span>1–50</span>"), "{}", pages[0]);
    let total = http.ok("GET cluster/events", "").await?["total"].take();
    assert!(pages.last().unwrap().contains(&format!(" of {total}</span>")));
    assert!(page(&http, "events?search=topic_created").await?.contains("1–50 of 150"));
    Ok(())
}

/// Follows the record browser to its end as its script does, and returns the keys.
async fn browse(http: &Http, query: &str) -> Result<Vec<u32>> {
    let mut query = query.to_owned();
    let mut keys = Vec::new();
    loop {
        let text = page(http, &format!("topics/t/records{query}")).await?;
        for rest in text.split(r#"<pre class="key"><code>"#).skip(1) {
            keys.push(rest.split('<').next().unwrap().parse()?);
        }
        if text.contains(r#"data-remaining="0""#) {
            return Ok(keys);
        }
        query = text.split(r#"data-next=""#).nth(1).unwrap().split('"').next().unwrap().replace("&amp;", "&");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn record_browser_shows_each_record_once_and_the_newest_first() -> Result<()> {
    let fixture = fixture()?;
    let (_cluster, [http]) = start(&fixture, &[]).await?;
    http.ok("POST topics", r#"{"name": "t", "partitions": 4, "settings": {"retention.ms": "-1"}}"#).await?;
    wait_for_topic([&http], "t").await?;
    // The partitions are uneven, one is empty, and the large values do not fit into one read.
    let record = |key: u32| {
        let value = if key % 97 == 1 {
            "Needle".into()
        } else {
            "x".repeat(if (200..210).contains(&key) { 200_000 } else { 1 })
        };
        let partition = if key < 20 { 2 } else { u32::from(key.is_multiple_of(7)) };
        json!({"key": key.to_string(), "value": value, "partition": partition, "timestamp_ms": key})
    };
    for keys in [0..204, 204..208, 208..400] {
        http.ok("POST topics/t/records", &json!({"records": Vec::from_iter(keys.map(record))}).to_string())
            .await?;
    }
    assert_eq!(browse(&http, "").await?, Vec::from_iter((0..400).rev()));
    assert_eq!(browse(&http, "?filter=needle").await?, [389, 292, 195, 98, 1]);
    http.ok("DELETE topics/t/partitions/2/records?before=17", "").await?;
    assert_eq!(browse(&http, "?partitions=2").await?, [19, 18, 17]);
    assert_eq!(browse(&http, "?partitions=2&from=beginning").await?, [17, 18, 19]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn forward_search_shows_each_match_once_if_a_large_step_has_too_many() -> Result<()> {
    let fixture = fixture()?;
    let (_cluster, [http]) = start(&fixture, &[]).await?;
    create(&http, "t", 2).await?;
    // The first step finds nothing, and the second finds more than it may show.
    let record = |key: u32| json!({"key": key.to_string(), "value": if key < 600 { "hay" } else { "needle" }, "partition": key % 2});
    let records = Vec::from_iter((0..1200).map(record));
    http.ok("POST topics/t/records", &json!({"records": records}).to_string()).await?;
    let mut keys = browse(&http, "?from=beginning&filter=needle").await?;
    keys.sort_unstable();
    assert_eq!(keys, Vec::from_iter(600..1200));
    Ok(())
}

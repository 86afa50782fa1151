//! What the console's pages do without a browser.

use super::{create, start};
use crate::fixture;
use anyhow::Result;
use cairn_tests::http::Http;

async fn page(http: &Http, path: &str) -> Result<String> {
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
async fn pages_of_a_long_timeline_show_each_event_once() -> Result<()> {
    let fixture = fixture()?;
    let (_cluster, [http, _, _]) = start(&fixture, &[]).await?;
    for index in 0..150 {
        create(&http, &format!("t{index}"), 1).await?;
    }
    let (mut created, mut pages) = (Vec::new(), Vec::new());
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

//! Bad input, foreign pages and slow clients.

use super::{create, produce, read, start};
use crate::fixture;
use anyhow::Result;
use cairn_tests::{http::Http, process_status::anonymous_bytes};
use serde_json::json;

const PRODUCE: &str = "POST topics/t/records";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bad_requests_get_a_problem_and_write_nothing() -> Result<()> {
    let fixture = fixture()?;
    let (_cluster, [http]) = start(&fixture, &[]).await?;
    create(&http, "t", 1).await?;
    let deep = format!(
        r#"{{"records": [{{"value": {{"json": {}{}}}}}]}}"#,
        "[".repeat(100_000),
        "]".repeat(100_000)
    );
    let many = |count| format!(r#"{{"records": [{}{{}}]}}"#, "{},".repeat(count));
    let cases = [
        (PRODUCE, deep.as_str(), "400 INVALID_REQUEST"),
        (PRODUCE, &many(10_000), "400 INVALID_REQUEST"),
        (PRODUCE, &many(300_000), "413 REQUEST_TOO_LARGE"),
        (PRODUCE, r#"{"records": []}"#, "400 INVALID_REQUEST"),
        (PRODUCE, r#"{"records": [{}, {"value": 5}]}"#, "400 INVALID_REQUEST"),
        (PRODUCE, r#"{"records": [{}, {"vaule": {"text": "a"}}]}"#, "400 INVALID_REQUEST"),
        (PRODUCE, r#"{"records": [{}, {"value": {"base64": "!"}}]}"#, "400 INVALID_REQUEST"),
        (PRODUCE, r#"{"records": [{}, {"partition": 1}]}"#, "404 UNKNOWN_TOPIC_OR_PARTITION"),
        ("POST topics", r#"{"name": "<b>"}"#, "400 INVALID_TOPIC"),
        ("POST topics", r#"{"name": "u", "partitions": 0}"#, "400 INVALID_REQUEST"),
        ("GET topics/t/records?form=end", "", "400 INVALID_REQUEST"),
        ("GET topics/t/records?cursor=AAAA", "", "400 INVALID_REQUEST"),
        ("GET topics/t/records?limit=0", "", "400 INVALID_REQUEST"),
        ("GET topics/t/records?partitions=0-4000000000", "", "400 INVALID_REQUEST"),
        ("GET topics/%ff", "", "400 INVALID_REQUEST"),
        ("GET nothing", "", "404 NOT_FOUND"),
        ("PUT topics", "", "405 INVALID_REQUEST"),
    ];
    for (request, body, expected) in cases {
        assert_eq!(http.error(request, body).await?, expected, "{request} {body:.80}");
    }
    // The broker rejects this before any of the body arrives.
    let oversized = "Content-Type: application/json\r\nContent-Length: 8388609\r\n\r\n";
    assert_eq!(
        http.raw("POST /api/v1/topics/t/records", oversized).await?.error().await?,
        "413 REQUEST_TOO_LARGE"
    );
    let stalled = "Content-Type: application/json\r\nContent-Length: 17\r\n\r\n{\"records\":[{}]}";
    assert_eq!(http.raw("POST /api/v1/topics/t/records", stalled).await?.error().await?, "408 TIMED_OUT");
    let form = "Content-Type: text/plain\r\nContent-Length: 16\r\n\r\n{\"records\":[{}]}";
    assert_eq!(http.raw("POST /api/v1/topics/t/records", form).await?.error().await?, "415 INVALID_REQUEST");
    assert_eq!(read(&http, "t", "").await?.0, json!([]));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn foreign_hosts_and_origins_are_rejected() -> Result<()> {
    let fixture = fixture()?;
    let (_cluster, [http]) =
        start(&fixture, &[("--http-hosts", "cairn.test"), ("--http-origins", "https://app.test")]).await?;
    let rebound = http.with("Host", "evil.test:9644");
    let own = http.with("Host", "cairn.test:9644");
    assert_eq!(rebound.error("GET topics", "").await?, "403 FOREIGN_HOST");
    assert_eq!(rebound.raw("GET /console/", "\r\n").await?.status, 403);
    assert_eq!(rebound.raw("GET /metrics", "\r\n").await?.status, 200);
    for origin in ["http://evil.test", "http://cairn.test:1", "null"] {
        assert_eq!(
            own.with("Origin", origin).error("POST topics", r#"{"name": "t"}"#).await?,
            "403 FOREIGN_ORIGIN"
        );
    }
    create(&own.with("Origin", "http://cairn.test:9644"), "t", 1).await?;
    let partner = own.with("Origin", "https://app.test");
    for (request, status) in [("OPTIONS topics", 204), ("GET topics", 200)] {
        let response = partner.send(request, "").await?;
        assert_eq!(
            (response.status, response.header("access-control-allow-origin")),
            (status, Some("https://app.test"))
        );
    }
    let page = own.raw("GET /console/topics/%3Cscript%3E", "\r\n").await?;
    assert_eq!((page.status, page.header("x-content-type-options")), (404, Some("nosniff")));
    assert!(
        page.header("content-security-policy")
            .unwrap()
            .starts_with("default-src 'self'; frame-ancestors 'none'")
    );
    let text = String::from_utf8(page.bytes().await?)?;
    assert!(text.contains("&lt;script&gt;") && !text.contains("<script>"), "{text}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn api_off_leaves_only_probes_and_metrics() -> Result<()> {
    let fixture = fixture()?;
    let broker = fixture.broker().argument("--api=off").start()?;
    let http = Http::new(broker.http_address(), None);
    for (path, status) in
        [("/livez", 200), ("/metrics", 200), ("/api/v1/topics", 404), ("/console/", 404), ("/", 404)]
    {
        assert_eq!(http.raw(&format!("GET {path}"), "\r\n").await?.status, status, "{path}");
    }
    let (status, error) = http.raw("GET /subjects", "\r\n").await?.json().await?;
    assert!(status == 404 && error["message"].as_str().unwrap().contains("CAIRN_API=on"), "{error}");
    assert!(!broker.output().contains("/console/"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn stalled_streams_hold_little_memory_and_block_nobody() -> Result<()> {
    let fixture = fixture()?;
    // This leaves room for four streams.
    let (cluster, [http]) = start(&fixture, &[("--connections-max", "16")]).await?;
    create(&http, "t", 1).await?;
    let large = json!({"records": [{"partition": 0, "value": {"text": "x".repeat(500_000)}}]}).to_string();
    for _ in 0..120 {
        http.ok(PRODUCE, &large).await?;
    }
    let before = anonymous_bytes(cluster.broker(1)?.id())?;
    let mut stalled = Vec::new();
    for _ in 0..4 {
        stalled.push(http.send("GET topics/t/stream?limit=1", "").await?);
    }
    assert_eq!(http.error("GET topics/t/stream", "").await?, "429 THROTTLED");
    assert_eq!(http.raw("GET /readyz", "\r\n").await?.status, 200);
    produce(&http, "t", 0, &["last"]).await?;
    assert_eq!(read(&http, "t", "from=-1").await?.0, json!(["last"]));
    // One stream reads all 60 MB meanwhile.
    for offset in 0..=120 {
        assert!(stalled[0].paragraph().await?.contains(&format!("\"offset\":{offset},")));
    }
    let grown = anonymous_bytes(cluster.broker(1)?.id())?.saturating_sub(before);
    assert!(grown < 60 << 20, "three stalled streams hold {grown} bytes");
    Ok(())
}

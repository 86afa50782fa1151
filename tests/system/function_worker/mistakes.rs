//! A version that cannot start does not replace a working one.

use super::Site;
use anyhow::Result;
use cairn_tests::http::Http;
use serde_json::{Value, json};

#[tokio::test(flavor = "multi_thread")]
async fn http_api_keeps_the_working_version_after_a_mistake() -> Result<()> {
    const PUT: &str = "PUT functions/default/f";
    let site = Site::start().await?;
    let http = Http::new(site.cluster.broker(1).unwrap().http_address(), None);
    let version = |mut fields: Value| {
        fields["from"] = json!("in");
        fields["to"] = json!(["out"]);
        fields.to_string()
    };
    site.create(&["in", "out"]).await?;
    assert_eq!(http.error(PUT, &version(json!({"jq": "select("}))).await?, "400 INVALID_REQUEST");
    let first = version(json!({"jq": ". * 10", "replace": false}));
    assert_eq!(http.ok(PUT, &first).await?["result"], "created");
    assert_eq!(http.ok(PUT, &first).await?["result"], "unchanged");
    // No worker runs, so none could find the mistakes.
    for fields in [
        json!({"jq": "select(.id != null"}),
        json!({"jq": "selekt(.id)"}),
        json!({"jq": ".", "key": "$kye"}),
        json!({"jq": ".", "route": "out"}),
        json!({"jq": ".", "schema": "7"}),
        json!({"jq": ".", "schema": "latest"}),
        json!({"jq": ".", "schema": "id:7"}),
        json!({"jq": ".", "message": "Order"}),
        json!({"jq": "(".repeat(60_000)}),
        json!({"jq": ". as $a ?// $b | ".repeat(60) + "."}),
    ] {
        assert_eq!(http.error(PUT, &version(fields.clone())).await?, "400 INVALID_REQUEST", "{fields}");
    }
    assert_eq!(http.error(PUT, &version(json!({"jq": ".", "replace": false}))).await?, "409 FUNCTION_EXISTS");
    let _worker = site.worker("")?;
    site.write("in", [1]).await?;
    site.expect("out", [10]).await?;
    assert_eq!(http.ok("GET groups", "").await?["items"][0]["internal"], true);
    assert!(http.get("/console/group?name=cairn-function-f").await?.1.contains("the function stops"));

    site.client.schemas().register("out-value", &cairn_client::Schema::new("JSON", "{}")).await?;
    assert_eq!(http.ok(PUT, &version(json!({"jq": ".", "schema": "latest"}))).await?["version"], 2);
    Ok(())
}

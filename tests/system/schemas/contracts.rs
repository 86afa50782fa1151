//! Metadata, rules and GUIDs in the registry's routes.

use super::{avro, start};
use crate::fixture;
use anyhow::Result;
use serde_json::{Value, json};

const REGISTER: &str = "POST /subjects/s/versions";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn responses_have_the_metadata_the_rules_and_the_guid() -> Result<()> {
    let fixture = fixture()?;
    let (_cluster, [registry]) = start(&fixture, &[]).await?;
    let rule = json!({"name": "hide", "kind": "TRANSFORM", "mode": "WRITEREAD", "type": "ENCRYPT", "disabled": false});
    let rules = json!({"domainRules": [rule]});
    registry.ok("PUT /config/s", &json!({"defaultRuleSet": rules, "alias": null})).await?;
    assert_eq!(
        registry.get("/config/s").await?,
        json!({"compatibilityLevel": "BACKWARD", "defaultRuleSet": rules})
    );

    let plain = avro("Order", &[]);
    let first = registry.ok(REGISTER, &plain).await?;
    assert_eq!(first["ruleSet"], rules, "a serializer learns of the rules that it must execute");
    let metadata = json!({"properties": {"owner": "risk"}});
    let second = registry.ok(REGISTER, &json!({"metadata": metadata})).await?;
    assert_eq!((&second["version"], &second["schema"]), (&json!(2), &first["schema"]));
    assert_ne!(second["guid"], first["guid"]);
    assert_eq!(registry.error("POST /subjects/s", &plain).await?.0, 40403, "the sender would not encrypt");
    let ruled = json!({"schema": plain["schema"], "ruleSet": rules, "metadata": metadata});
    assert_eq!(registry.ok("POST /subjects/s", &ruled).await?["version"], 2);

    let guid = second["guid"].as_str().unwrap();
    let by_id = format!("/schemas/ids/{}", second["id"]);
    for path in
        [by_id.clone(), format!("/schemas/guids/{guid}"), "/subjects/s/metadata?key=owner&value=risk".into()]
    {
        let found = registry.get(&path).await?;
        assert_eq!(
            [&found["metadata"], &found["ruleSet"], &found["guid"]],
            [&metadata, &rules, &second["guid"]],
            "{path}"
        );
    }
    assert_eq!(registry.error("GET /subjects/s/metadata?key=owner&value=x", &Value::Null).await?.0, 40403);
    let (_, old_java) =
        registry.http.raw(&format!("GET {by_id}"), "User-Agent: Java/1.8.0\r\n\r\n").await?.json().await?;
    assert!(old_java["schema"].is_string() && old_java.get("guid").is_none(), "{old_java}");

    registry.http.ok("POST topics", r#"{"name": "t"}"#).await?;
    let record = json!({"records": [{"value": {"schema_id": second["id"], "json": {}}}]});
    let error = registry.http.ok("POST topics/t/records", &record.to_string()).await.unwrap_err();
    assert!(error.to_string().contains("encryption rules"), "{error}");
    Ok(())
}

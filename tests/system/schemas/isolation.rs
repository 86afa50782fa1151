//! S4: a schema cannot make the broker read a file or open a connection.

use super::start;
use crate::fixture;
use anyhow::{Result, ensure};
use serde_json::json;
use std::{fs, io::ErrorKind, net::TcpListener};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn references_resolve_only_inside_the_registry() -> Result<()> {
    let fixture = fixture()?;
    let (_cluster, [registry]) = start(&fixture, &[]).await?;
    let listener = TcpListener::bind("127.0.0.1:0")?;
    listener.set_nonblocking(true)?;
    let [proto, json] = ["a.proto", "a.json"].map(|name| fixture.path().join(name));
    fs::write(&proto, "syntax = 'proto3'; message A {}")?;
    fs::write(&json, "{}")?;
    for (format, schema) in [
        ("PROTOBUF", format!("syntax = 'proto3'; import '{}'; message B {{ A a = 1; }}", proto.display())),
        ("JSON", json!({"$ref": format!("file://{}", json.display())}).to_string()),
        ("JSON", json!({"$ref": format!("http://{}/a.json", listener.local_addr()?)}).to_string()),
    ] {
        let request = json!({"schemaType": format, "schema": schema});
        assert_eq!(registry.error("POST /subjects/s/versions", &request).await?.0, 42201, "{schema}");
    }
    ensure!(listener.accept().is_err_and(|error| error.kind() == ErrorKind::WouldBlock));
    Ok(())
}

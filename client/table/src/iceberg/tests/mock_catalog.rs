//! A REST catalog on loopback with the table `shop.eu.t`. It applies updates to plain JSON, without the code under test.

use std::sync::Arc;

use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use super::faults::{Fault, Faults};

pub(super) struct MockCatalog {
    pub(super) table: Mutex<Option<Value>>,
    /// The only valid token.
    pub(super) token: Mutex<String>,
    pub(super) faults: Arc<Faults>,
}

impl MockCatalog {
    pub(super) async fn serve(self: Arc<Self>, listener: TcpListener) {
        let mut connections = JoinSet::new();
        loop {
            let (socket, _) = listener.accept().await.unwrap();
            connections.spawn(Arc::clone(&self).exchange(socket));
        }
    }

    async fn exchange(self: Arc<Self>, socket: TcpStream) {
        let mut socket = BufReader::new(socket);
        let mut head = String::new();
        while socket.read_line(&mut head).await.unwrap() > 2 {}
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse::<u64>().ok());
        let mut body = String::new();
        (&mut socket).take(length.unwrap_or(0)).read_to_string(&mut body).await.unwrap();
        let (status, response) = match self.faults.next_request().await {
            Some(Fault::Fail) => (503, json!({})),
            // A proxy repeats the request, so a commit that succeeded returns a conflict.
            Some(Fault::LoseResponse) => {
                self.respond(&head, &body);
                self.respond(&head, &body)
            }
            Some(Fault::Stall) | None => self.respond(&head, &body),
        };
        let response = response.to_string();
        let message = format!("HTTP/1.1 {status} \r\ncontent-length: {}\r\n\r\n{response}", response.len());
        socket.write_all(message.as_bytes()).await.unwrap();
    }

    fn respond(&self, head: &str, body: &str) -> (u16, Value) {
        let call = head.split_once(" HTTP/").unwrap().0;
        let token = self.token.lock().clone();
        if call == "POST /v1/oauth/tokens" {
            let is_known =
                body == "grant_type=client_credentials&client_id=id&client_secret=hunter2&scope=catalog";
            return if is_known {
                (200, json!({"access_token": token}))
            } else {
                (400, json!({"error": body}))
            };
        }
        if !head.contains(&format!("authorization: Bearer {token}\r\n")) {
            return (401, json!({"error": {"message": head}}));
        }
        let request = serde_json::from_str::<Value>(body).unwrap_or_default();
        let mut table = self.table.lock();
        let status = match call {
            "GET /v1/config?warehouse=main" => return (200, json!({"overrides": {"prefix": "p"}})),
            "POST /v1/p/namespaces" => 409,
            "POST /v1/p/namespaces/shop%1Feu/tables" if table.is_some() => 409,
            "POST /v1/p/namespaces/shop%1Feu/tables" => {
                *table = Some(create(&request));
                200
            }
            "GET /v1/p/namespaces/shop%1Feu/tables/t" => table.as_ref().map_or(404, |_| 200),
            "POST /v1/p/namespaces/shop%1Feu/tables/t" => {
                table.as_mut().map_or(404, |table| commit(table, &request))
            }
            _ => panic!("unexpected request: {call}"),
        };
        (status, if status == 200 { json!({"metadata": table.clone()}) } else { json!({}) })
    }
}

/// Renumbers the only column, as catalogs do.
fn create(request: &Value) -> Value {
    assert_eq!(request["properties"]["format-version"], "2");
    let mut schema = request["schema"].clone();
    schema["fields"][0]["id"] = json!(7);
    json!({
        "format-version": 2,
        "table-uuid": uuid::Uuid::new_v4().to_string(),
        "location": "file:/lake/t/",
        "last-sequence-number": 0,
        "last-updated-ms": 0,
        "last-column-id": 7,
        "current-schema-id": 0,
        "schemas": [schema],
        "partition-specs": [{"spec-id": 0, "fields": []}],
        "default-spec-id": 0,
        "last-partition-id": 999,
        "properties": null,
        "snapshots": [],
    })
}

fn commit(table: &mut Value, request: &Value) -> u16 {
    let holds = |required: &Value| match required["type"].as_str().unwrap() {
        "assert-table-uuid" => table["table-uuid"] == required["uuid"],
        "assert-ref-snapshot-id" => table["refs"]["main"]["snapshot-id"] == required["snapshot-id"],
        "assert-current-schema-id" => table["current-schema-id"] == required["current-schema-id"],
        "assert-last-assigned-field-id" => table["last-column-id"] == required["last-assigned-field-id"],
        "assert-default-spec-id" => table["default-spec-id"] == required["default-spec-id"],
        "assert-last-assigned-partition-id" => {
            table["last-partition-id"] == required["last-assigned-partition-id"]
        }
        other => panic!("unexpected requirement: {other}"),
    };
    if !request["requirements"].as_array().unwrap().iter().all(holds) {
        return 409;
    }
    for update in request["updates"].as_array().unwrap() {
        apply(table, update);
    }
    200
}

fn apply(table: &mut Value, update: &Value) {
    match update["action"].as_str().unwrap() {
        "add-schema" => {
            table["schemas"].as_array_mut().unwrap().push(update["schema"].clone());
            table["last-column-id"] = update["last-column-id"].clone();
        }
        "set-current-schema" => {
            assert_eq!(update["schema-id"], -1);
            let added = table["schemas"].as_array().unwrap().len() - 1;
            table["current-schema-id"] = json!(added);
        }
        "add-spec" => {
            table["partition-specs"].as_array_mut().unwrap().push(update["spec"].clone());
            let field_id = update["spec"]["fields"][0]["field-id"].as_i64();
            table["last-partition-id"] = json!(field_id.max(table["last-partition-id"].as_i64()));
        }
        "set-default-spec" => table["default-spec-id"] = update["spec-id"].clone(),
        "add-snapshot" => {
            table["snapshots"].as_array_mut().unwrap().push(update["snapshot"].clone());
            table["last-sequence-number"] = update["snapshot"]["sequence-number"].clone();
        }
        "set-snapshot-ref" => {
            let mut branch = update.as_object().unwrap().clone();
            branch.retain(|key, _| key != "action" && key != "ref-name");
            table["refs"][update["ref-name"].as_str().unwrap()] = Value::Object(branch);
            table["current-snapshot-id"] = table["refs"]["main"]["snapshot-id"].clone();
        }
        "set-properties" => {
            for (key, value) in update["updates"].as_object().unwrap() {
                table["properties"][key] = value.clone();
            }
        }
        "remove-snapshots" => {
            let snapshots = table["snapshots"].as_array_mut().unwrap();
            snapshots.retain(|snapshot| snapshot["snapshot-id"] != update["snapshot-ids"][0]);
        }
        other => panic!("unexpected update: {other}"),
    }
}

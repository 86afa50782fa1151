//! Tests that the remote store delays neither startup nor shutdown.

use super::{Config, Node, StartError, client::get, config, runtime};
use std::{io::Write as _, time::Duration};
use tokio::{io::AsyncReadExt as _, net::TcpListener, time::timeout};

#[test]
fn broker_needs_credentials_but_no_response_from_its_store() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut credentials = tempfile::NamedTempFile::new().expect("a file");
    runtime().block_on(async {
        let store = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let config = Config {
            remote_store: format!("s3://logs?endpoint=http://{}", store.local_addr().expect("an address")),
            remote_store_credentials: credentials.path().into(),
            remote_upload_interval_ms: 100,
            ..config(&directory.path().join("data"))
        };
        writeln!(credentials, "AWS_ACCESS_KEY_ID=id").expect("written");
        let error = Node::start(config.clone()).await.err().expect("is rejected");
        assert!(
            matches!(&error, StartError::Address(text) if text.contains("AWS_SECRET_ACCESS_KEY")),
            "{error}"
        );
        assert!(!config.data_dir.exists());

        writeln!(credentials, "AWS_SECRET_ACCESS_KEY=secret").expect("written");
        // The first request is the marker's write, which times out after a minute.
        let lifetime = async {
            let node = Node::start(config).await.expect("starts");
            let (mut hung, _) = store.accept().await.expect("a request");
            assert!(get(&node, "/readyz").await.0.contains("200"));
            node.shutdown().await.expect("a clean shutdown");
            hung.read_to_end(&mut Vec::new()).await.expect("the broker closes the connection");
        };
        timeout(Duration::from_secs(55), Box::pin(lifetime)).await.expect("nothing waits for the store");
    });
}

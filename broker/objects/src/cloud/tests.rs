//! Tests each provider against scripted responses on loopback. `.ci/extended tiering` uses real servers.

#![expect(clippy::disallowed_methods, reason = "a credentials file is not broker data")]

mod listings;
mod writes;

use std::time::Duration;

use object_store::client::HttpRequestBody;
use tempfile::NamedTempFile;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};

use super::*;
use crate::Backend;

type SchemeAndCredentials = (&'static str, &'static str);

const S3: SchemeAndCredentials = ("s3", "AWS_ACCESS_KEY_ID=hunter2id\nAWS_SECRET_ACCESS_KEY=hunter2secret");
const AZURE: SchemeAndCredentials =
    ("az", "AZURE_STORAGE_ACCOUNT=test\nAZURE_STORAGE_SAS_TOKEN=sv=1&sig=hunter2");
const GCS: SchemeAndCredentials =
    ("gs", r#"{"private_key": "hunter2", "private_key_id": "", "client_email": "", "disable_oauth": true}"#);

struct Fixture {
    listener: TcpListener,
    file: NamedTempFile,
    backend: Backend,
    store: Arc<dyn Store>,
}

impl Fixture {
    async fn new(provider: SchemeAndCredentials, options: &str) -> Self {
        let (scheme, credentials) = provider;
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let file = NamedTempFile::new().unwrap();
        std::fs::write(&file, credentials).unwrap();
        let url = format!("{scheme}://logs/main?endpoint=http://{}{options}", listener.local_addr().unwrap());
        let settings = Settings { credentials_file: Some(file.path().into()), ..Settings::default() };
        let backend = Backend::open(&url.parse().unwrap(), settings).unwrap();
        Self { listener, file, store: backend.store(), backend }
    }

    async fn receive(&self) -> (String, BufReader<TcpStream>) {
        let mut request = String::new();
        let mut socket = BufReader::new(self.listener.accept().await.unwrap().0);
        while socket.read_line(&mut request).await.unwrap() > 2 {}
        let length = request.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
        (&mut socket).take(length.unwrap_or(0)).read_to_string(&mut request).await.unwrap();
        (request, socket)
    }

    /// Responds to one request and returns it. Headers may follow the status.
    async fn respond(&self, status: &str, body: &str) -> String {
        let (request, mut socket) = self.receive().await;
        let head =
            format!("HTTP/1.1 {status}\r\nconnection: close\r\netag: 1\r\ncontent-length: {}", body.len());
        socket.write_all(format!("{head}\r\n\r\n{body}").as_bytes()).await.unwrap();
        request
    }

    /// Runs `call` against these responses, each a status and a body. Returns its result and its requests.
    async fn script<T>(
        &self,
        call: StoreFuture<'_, T>,
        responses: &[(&str, &str)],
    ) -> (Result<T, Error>, Vec<String>) {
        let mut requests = Vec::new();
        let server = async {
            for (status, body) in responses {
                requests.push(self.respond(status, body).await);
            }
            self.receive().await.0
        };
        let result = tokio::select! {
            result = call => result,
            request = server => panic!("unexpected request: {request}"),
        };
        assert_eq!(requests.len(), responses.len(), "{requests:?}");
        (result, requests)
    }

    async fn upload(&self) -> String {
        let (result, request) = tokio::join!(
            self.store.put("a", vec!["1234".into(), "56789".into()]),
            self.respond("200 OK", "")
        );
        result.unwrap();
        request
    }
}

/// The expected values are the standard check values of the algorithms.
#[tokio::test]
async fn upload_carries_the_checksum_of_its_provider() {
    for (provider, options, header) in [
        (S3, "", "x-amz-checksum-crc64nvme: rosUhgp5mIg="),
        (S3, "&checksum=sha256", "x-amz-content-sha256: 15e2b0d3c33891eb"),
        (GCS, "", "x-goog-hash: crc32c=4waSgw=="),
        (AZURE, "", "x-ms-content-crc64: iJh5CoYUi64="),
    ] {
        let request = Fixture::new(provider, options).await.upload().await.replace("%2F", "/");
        assert!(
            request.starts_with("PUT /logs/main/a") && request.ends_with("\r\n\r\n123456789"),
            "{request}"
        );
        assert!(request.contains(header), "{request}");
    }
}

#[tokio::test]
async fn read_back_fails_an_upload_that_changed_in_transit() {
    let fixture = Fixture::new(S3, "&read-back=true").await;
    for stored in ["123", "1x3", "12"] {
        let server = async {
            fixture.respond("200 OK", "").await;
            fixture.respond("200 OK", stored).await
        };
        let (result, _) = tokio::join!(fixture.store.put("a", vec!["123".into()]), server);
        assert_eq!(result.is_ok(), stored == "123", "{result:?}");
    }
}

#[test]
fn read_back_is_the_default_for_plain_http_to_another_host() {
    let bucket = Bucket::parse(crate::location::Provider::S3, "s3://logs").unwrap();
    let endpoints = ["http://store.invalid", "https://store.invalid", "http://[::1]:1", "http://localhost"];
    assert_eq!(endpoints.map(|endpoint| bucket.reads_back(endpoint)), [true, false, false, false]);
}

#[tokio::test]
async fn rejections_are_classified_and_quote_no_credentials() {
    for provider in [S3, GCS, AZURE] {
        let fixture = Fixture::new(provider, "").await;
        assert!(!format!("{:?}", fixture.backend).contains("hunter2"));
        for (status, code, kind) in [
            ("404", "NoSuchKey", ErrorKind::NotFound),
            ("404 \r\nx-ms-error-code: BlobNotFound", "", ErrorKind::NotFound),
            ("404", "NoSuchBucket", ErrorKind::NoBucket),
            ("404", "", ErrorKind::Rejected),
            ("403", "SignatureDoesNotMatch", ErrorKind::Denied),
            ("403", "QuotaExceeded", ErrorKind::Full),
            ("409 \r\nx-ms-error-code: BlobImmutableDueToPolicy", "", ErrorKind::Denied),
            ("409 \r\nx-ms-error-code: BlobImmutableDueToLegalHold", "", ErrorKind::Denied),
            ("403", "RetentionPolicyNotMet", ErrorKind::Denied),
            ("403", "InvalidObjectState", ErrorKind::Archived),
            ("409 \r\nx-ms-error-code: BlobArchived", "", ErrorKind::Archived),
            ("409 \r\nx-ms-error-code: BlobBeingRehydrated", "", ErrorKind::Archived),
            ("507", "", ErrorKind::Full),
            ("400", "KMS.DisabledException", ErrorKind::Denied),
        ] {
            let body = format!("<Error><Code>{code}</Code><Message>hunter2</Message></Error>");
            let store = &fixture.store;
            let respond = || fixture.respond(status, &body);
            let errors = [
                tokio::join!(store.get("a"), respond()).0.err(),
                tokio::join!(store.put("a", Vec::new()), respond()).0.err(),
            ];
            let listed = tokio::join!(store.list("a"), respond()).0.unwrap_err().kind();
            assert_eq!(listed, if kind == ErrorKind::NotFound { ErrorKind::Rejected } else { kind });
            for error in errors.map(Option::unwrap) {
                assert!(error.kind() == kind && !error.to_string().contains("hunter2"), "{code}: {error:?}");
            }
            let deleted = tokio::join!(store.delete("a"), respond()).0.map_err(|error| error.kind());
            assert_eq!(deleted, if kind == ErrorKind::NotFound { Ok(()) } else { Err(kind) });
        }
    }
}

#[tokio::test]
async fn range_beyond_the_object_is_corrupt() {
    let fixture = Fixture::new(S3, "").await;
    for status in ["206 \r\ncontent-range: bytes 2-3/4", "416"] {
        let (result, _) = tokio::join!(fixture.store.get_range("a", 2..9), fixture.respond(status, "cd"));
        assert_eq!(result.unwrap_err().kind(), ErrorKind::Corrupt);
    }
}

#[tokio::test]
async fn reload_takes_new_keys_and_survives_a_broken_file() {
    let fixture = Fixture::new(S3, "").await;
    assert_eq!(fixture.backend.reload(), Ok(false));
    std::fs::write(&fixture.file, "AWS_ACCESS_KEY_ID=new").unwrap();
    assert!(fixture.backend.reload().unwrap_err().contains("AWS_SECRET_ACCESS_KEY"));
    assert!(fixture.upload().await.contains("Credential=hunter2id/"));
    std::fs::write(&fixture.file, "AWS_ACCESS_KEY_ID=new\nAWS_SECRET_ACCESS_KEY=x").unwrap();
    assert_eq!(fixture.backend.reload(), Ok(true));
    assert!(fixture.upload().await.contains("Credential=new/"));
}

#[tokio::test]
async fn request_is_repeated_after_a_closed_connection() {
    let fixture = Fixture::new(S3, "").await;
    let server = async {
        drop(fixture.receive().await);
        fixture.respond("200 OK", "abc").await
    };
    assert_eq!(tokio::join!(fixture.store.get("a"), server).0.unwrap(), "abc");
}

#[tokio::test]
async fn stalled_response_times_out() {
    for sent in ["", "HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\nabc"] {
        let fixture = Fixture::new(S3, "").await;
        let mut transport = Transport::new(&Authorities::default()).unwrap();
        transport.reads.timeout = Duration::from_millis(100);
        let url = format!("http://{}", fixture.listener.local_addr().unwrap());
        let request = hyper::Request::get(url).body(HttpRequestBody::empty()).unwrap();
        let server = async {
            let (_, mut socket) = fixture.receive().await;
            let _ = socket.write_all(sent.as_bytes()).await;
            std::future::pending::<!>().await
        };
        tokio::select! {
            result = transport.exchange(request) => assert_eq!(result.unwrap_err().kind(), ErrorKind::Timeout),
            never = server => match never {},
        }
    }
}

#[tokio::test]
async fn listing_repeats_only_the_throttled_page() {
    let fixture = Fixture::new(S3, "").await;
    let page = |name: &str, next: &str| {
        let time = "<LastModified>1970-01-01T00:00:00Z</LastModified>";
        let object = format!("<Contents><Key>main/{name}</Key><Size>1</Size>{time}</Contents>");
        format!("<ListBucketResult>{object}{next}</ListBucketResult>")
    };
    let first = page("a", "<NextContinuationToken>next</NextContinuationToken>");
    let last = page("b", "");
    let (objects, requests) =
        fixture.script(fixture.store.list(""), &[("200", &first), ("503", ""), ("200", &last)]).await;
    assert_eq!(objects.unwrap().len(), 2);
    assert!(requests[2].contains("continuation-token=next"), "{}", requests[2]);
}

#[tokio::test]
async fn lasting_throttling_is_an_outage() {
    let fixture = Fixture::new(S3, "").await;
    let (result, _) = fixture.script(fixture.store.get("a"), &[("503", ""); 5]).await;
    assert_eq!(result.unwrap_err().kind(), ErrorKind::Unavailable);
}

#[tokio::test]
async fn rejected_or_missing_token_is_denied() {
    let entra = r#"{"error": "invalid_request", "error_description": "AADSTS700213: hunter2"}"#;
    let sts = "<ErrorResponse><Error><Code>ExpiredTokenException</Code></Error></ErrorResponse>";
    let azure = "AZURE_STORAGE_ACCOUNT=a\nAZURE_CLIENT_ID=b\nAZURE_TENANT_ID=c\n\
                 AZURE_FEDERATED_TOKEN_FILE=TOKEN_PATH\nAZURE_AUTHORITY_HOST=ISSUER";
    let aws = "AWS_ROLE_ARN=a\nAWS_WEB_IDENTITY_TOKEN_FILE=TOKEN_PATH\nAWS_ENDPOINT_URL_STS=ISSUER";
    for (provider, variables, body, code) in
        [(AZURE, azure, entra, "AADSTS700213"), (S3, aws, sts, "ExpiredTokenException")]
    {
        let fixture = Fixture::new(provider, "").await;
        let token = NamedTempFile::new().unwrap();
        let issuer = format!("http://{}", fixture.listener.local_addr().unwrap());
        let variables = variables.replace("ISSUER", &issuer);
        std::fs::write(&fixture.file, variables.replace("TOKEN_PATH", token.path().to_str().unwrap()))
            .unwrap();
        assert_eq!(fixture.backend.reload(), Ok(true));
        let error = fixture.script(fixture.store.get("a"), &[("400", body)]).await.0.unwrap_err();
        assert!(error.kind() == ErrorKind::Denied && error.to_string().contains(code), "{error:?}");
        drop(token);
        let error = fixture.script(fixture.store.get("a"), &[]).await.0.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Denied, "{error}");
    }
}

#[tokio::test]
async fn server_with_another_protocol_is_no_outage() {
    let fixture = Fixture::new(S3, "").await;
    for scheme in ["http", "https"] {
        let url = format!("s3://logs/main?endpoint={scheme}://{}", fixture.listener.local_addr().unwrap());
        let settings = Settings { credentials_file: Some(fixture.file.path().into()), ..Settings::default() };
        let backend = Backend::open(&url.parse().unwrap(), settings).unwrap();
        let store = backend.store();
        let greet = async {
            let mut socket = fixture.listener.accept().await.unwrap().0;
            socket.read_u8().await.unwrap();
            socket.write_all(b"SSH-2.0-other\r\n\r\n").await.unwrap();
            socket
        };
        let (result, _socket) = tokio::join!(store.get("a"), greet);
        let error = result.unwrap_err();
        assert!(error.kind() == ErrorKind::Rejected && error.to_string().contains("TLS settings"), "{error}");
    }
}

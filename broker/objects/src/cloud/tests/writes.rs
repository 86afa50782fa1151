//! Tests conditional, repeated and encrypted uploads.

use super::*;

/// A scheme with credentials, or a status with a body.
type Pair = (&'static str, &'static str);

/// Each provider with the header of its conditional write, and its response if the name is taken.
const PROVIDERS: [(Pair, &str, Pair); 3] = [
    (S3, "if-none-match: *", ("412", "<Code>PreconditionFailed</Code>")),
    (GCS, "x-goog-if-generation-match: 0", ("412", "<Code>PreconditionFailed</Code>")),
    (AZURE, "if-none-match: *", ("409 \r\nx-ms-error-code: BlobAlreadyExists", "")),
];
const STORED: (&str, &str) = ("200", "");
const MISSING: (&str, &str) = ("404", "<Code>NoSuchKey</Code>");

/// The response to a download.
fn object(content: &str) -> (&str, &str) {
    ("200 \r\nlast-modified: Thu, 01 Jan 2026 00:00:00 GMT", content)
}

impl Fixture {
    /// Creates an object with the content `abc`.
    async fn create(&self, responses: &[(&str, &str)]) -> (Result<(), ErrorKind>, Vec<String>) {
        let (result, requests) = self.script(self.store.create("a", vec!["abc".into()]), responses).await;
        (result.map_err(|error| error.kind()), requests)
    }
}

#[tokio::test]
async fn create_is_conditional_and_put_is_not() {
    for (provider, condition, taken) in PROVIDERS {
        let fixture = Fixture::new(provider, "").await;
        let (result, requests) = fixture.create(&[STORED]).await;
        assert!(result.is_ok() && requests[0].contains(condition), "{result:?} {requests:?}");
        assert_eq!(fixture.create(&[taken]).await.0, Err(ErrorKind::Exists));
        assert!(!fixture.upload().await.contains(condition));
    }
}

#[tokio::test]
async fn repeated_create_succeeds_only_if_it_finds_its_own_bytes() {
    for (provider, _, taken) in PROVIDERS {
        let fixture = Fixture::new(provider, "").await;
        for (stored, expected) in [("abc", Ok(())), ("abd", Err(ErrorKind::Exists))] {
            assert_eq!(fixture.create(&[("500", ""), taken, object(stored)]).await.0, expected);
        }
    }
}

#[tokio::test]
async fn store_that_fails_every_tenth_request_receives_at_most_a_fifth_more_bytes() {
    const OBJECTS: usize = 27;
    let fixture = Fixture::new(S3, "").await;
    let body = "0123456789".repeat(100);
    let mut received = 0;
    let server = async {
        for number in 1..usize::MAX {
            let status = if number % 10 == 1 { "503" } else { "200" };
            received += fixture.respond(status, "").await.matches(&body).count();
        }
    };
    let uploads = async {
        for number in 0..OBJECTS {
            fixture.store.create(&number.to_string(), vec![body.clone().into()]).await.unwrap();
        }
    };
    tokio::select! {
        () = uploads => {}
        () = server => unreachable!("the server never stops"),
    }
    assert!(received > OBJECTS && received * 5 <= OBJECTS * 6, "{received}");
}

#[tokio::test]
async fn conflict_or_damaged_transfer_is_repeated_with_the_condition() {
    let fixture = Fixture::new(S3, "").await;
    for failure in [("409", "<Code>ConditionalRequestConflict</Code>"), ("400", "<Code>BadDigest</Code>")] {
        let (result, requests) = fixture.create(&[failure, STORED]).await;
        assert!(result.is_ok() && requests[1].contains("if-none-match"), "{result:?} {requests:?}");
    }
}

#[tokio::test]
async fn server_that_rejects_the_condition_gets_a_check_and_a_plain_upload() {
    for (provider, condition, _) in PROVIDERS {
        for rejection in [("501", "<Code>NotImplemented</Code>"), ("400", "<Code>InvalidArgument</Code>")] {
            let fixture = Fixture::new(provider, "").await;
            let (result, requests) = fixture.create(&[rejection, MISSING, STORED]).await;
            assert!(result.is_ok() && !requests[2].contains(condition), "{result:?} {requests:?}");
            // Later uploads are sent only once.
            assert_eq!(fixture.create(&[MISSING, STORED]).await.0, Ok(()));
            assert_eq!(fixture.create(&[object("old")]).await.0, Err(ErrorKind::Exists));
        }
    }
}

#[tokio::test]
async fn atomic_create_never_omits_the_condition() {
    let rejection = ("501", "<Code>NotImplemented</Code>");
    for (provider, condition, taken) in PROVIDERS {
        let fixture = Fixture::new(provider, "").await;
        assert_eq!(fixture.create(&[rejection, MISSING, STORED]).await.0, Ok(()));
        for (response, kind) in [(rejection, ErrorKind::Rejected), (taken, ErrorKind::Exists)] {
            let call = fixture.store.create_atomically("a", vec!["abc".into()]);
            let (result, requests) = fixture.script(call, &[response]).await;
            assert_eq!(result.unwrap_err().kind(), kind);
            assert!(requests[0].contains(condition), "{requests:?}");
        }
    }
}

#[tokio::test]
async fn rejection_for_another_reason_keeps_the_condition() {
    let fixture = Fixture::new(S3, "").await;
    let rejection = ("400", "<Code>InvalidRequest</Code>");
    assert_eq!(fixture.create(&[rejection, MISSING, rejection]).await.0, Err(ErrorKind::Rejected));
    assert!(fixture.create(&[STORED]).await.1[0].contains("if-none-match"));
}

#[tokio::test]
async fn only_uploads_name_their_encryption_and_sign_it() {
    let arn = "arn:aws:kms:eu-west-1:1:key/a-b";
    for (options, headers) in [
        ("&encryption=aes256".into(), vec![": AES256".into()]),
        ("&encryption=kms".into(), vec![": aws:kms".into()]),
        (
            format!("&encryption=kms&kms-key={arn}"),
            vec![": aws:kms".into(), format!("-aws-kms-key-id: {arn}")],
        ),
    ] {
        let fixture = Fixture::new(S3, &options).await;
        for request in [fixture.upload().await, fixture.create(&[STORED]).await.1.remove(0)] {
            let sent = request.lines().filter_map(|line| line.strip_prefix("x-amz-server-side-encryption"));
            let mut sent: Vec<_> = sent.collect();
            sent.sort_by_key(|header| header.len());
            assert_eq!(sent, headers);
            assert!(request.contains(";x-amz-server-side-encryption"), "{request}");
        }
        let (_, requests) = fixture.script(fixture.store.get("a"), &[object("abc")]).await;
        assert!(!requests[0].contains("encryption"), "{requests:?}");
    }
}

#[tokio::test]
async fn denied_upload_suggests_encryption_unless_it_has_some() {
    for (options, is_suggested) in [("", true), ("&encryption=kms", false)] {
        let fixture = Fixture::new(S3, options).await;
        let upload = fixture.store.put("a", Vec::new());
        let error = fixture.script(upload, &[("403", "<Code>AccessDenied</Code>")]).await.0.unwrap_err();
        assert_eq!(error.to_string().contains("encryption=kms"), is_suggested, "{error}");
    }
}

#[tokio::test]
async fn crc_mismatch_on_gcs_keeps_the_condition() {
    let fixture = Fixture::new(GCS, "").await;
    for responses in [&[("400", "<Code>CrcMismatch</Code>"), STORED][..], &[STORED]] {
        let (result, requests) = fixture.create(responses).await;
        assert_eq!(result, Ok(()));
        assert!(requests.iter().all(|request| request.contains("if-generation-match")), "{requests:?}");
    }
}

#[tokio::test]
async fn denied_plain_upload_brings_the_condition_back() {
    let fixture = Fixture::new(S3, "").await;
    assert_eq!(fixture.create(&[("501", ""), MISSING, STORED]).await.0, Ok(()));
    let (result, requests) = fixture.create(&[MISSING, ("403", "<Code>AccessDenied</Code>"), STORED]).await;
    assert!(result.is_ok() && requests[2].contains("if-none-match"), "{result:?} {requests:?}");
    assert_eq!(fixture.create(&[STORED]).await.0, Ok(()));
}

//! Tests which lookups the cache sends to the registry.

use crate::typed::{
    SchemaCache, TypedError,
    cache::{ENTRIES_MAX, FAILURE_LIFETIME},
};
use crate::{AdminError, ResolvedSchema, Schema, SchemaError};
use cairn_proto::{
    record::schema_id::{Part, SchemaId},
    schemas::code,
};
use std::cell::Cell;

type Response = Result<ResolvedSchema, SchemaError>;

#[derive(Default)]
struct Fixture {
    cache: SchemaCache,
    requests: Cell<usize>,
}

impl Fixture {
    async fn get(&self, id: usize, response: Response) -> Result<(), TypedError> {
        let fetch = async {
            self.requests.update(|count| count + 1);
            tokio::task::yield_now().await;
            response
        };
        let key = ("orders".into(), Part::Value, SchemaId::Number(id.try_into().unwrap()));
        self.cache.get_or_fetch(key, fetch).await.map(|_| ())
    }
}

fn found() -> Response {
    Ok(ResolvedSchema {
        schema: Schema::new("AVRO", r#""int""#),
        dependencies: Vec::new(),
        id: 1,
        guid: None,
        context: String::new(),
        version: None,
        encrypts: false,
        has_encoding_rules: false,
    })
}

fn unknown() -> Response {
    Err(SchemaError::Rejected { code: code::SCHEMA_NOT_FOUND, message: "no such schema".into() })
}

#[tokio::test]
async fn concurrent_and_later_lookups_share_one_request() {
    let fixture = Fixture::default();
    assert_eq!(tokio::join!(fixture.get(1, found()), fixture.get(1, found())), (Ok(()), Ok(())));
    fixture.get(1, unknown()).await.unwrap();
    assert_eq!(fixture.requests.get(), 1);
}

#[tokio::test(start_paused = true)]
async fn unknown_id_is_looked_up_again_after_a_while() {
    let fixture = Fixture::default();
    for response in [unknown(), found()] {
        let error = fixture.get(1, response).await.unwrap_err();
        assert!(matches!(error, TypedError::UnknownSchema { .. }) && !error.retryable(), "{error:?}");
    }
    tokio::time::advance(FAILURE_LIFETIME).await;
    fixture.get(1, found()).await.unwrap();
}

#[tokio::test]
async fn outage_is_retryable_and_not_cached() {
    let fixture = Fixture::default();
    for error in
        [AdminError::Unreachable("down".into()), AdminError::OutcomeUnknown { reason: "reset".into() }]
    {
        assert!(fixture.get(1, Err(error.into())).await.unwrap_err().retryable());
    }
    fixture.get(1, found()).await.unwrap();
}

#[tokio::test]
async fn cache_is_bounded_and_unknown_ids_evict_no_schema() {
    let fixture = Fixture::default();
    fixture.get(0, found()).await.unwrap();
    for id in 1..3 * ENTRIES_MAX {
        fixture.get(id, unknown()).await.unwrap_err();
    }
    fixture.get(0, unknown()).await.unwrap();
    for id in 3 * ENTRIES_MAX..5 * ENTRIES_MAX {
        fixture.get(id, found()).await.unwrap();
    }
    assert_eq!(fixture.cache.len(), ENTRIES_MAX);
}

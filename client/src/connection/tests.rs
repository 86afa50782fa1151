//! Tests addresses, the sharing of connections and the classification of failed calls.

use super::*;

#[test]
fn invalid_address_error_shows_expected_format() {
    for address in ["localhost", ":9095", "localhost:", "localhost:99999", "localhost:0", "a b:1"] {
        let error = check_address(address).unwrap_err();
        assert!(error.to_string().contains("HOST:PORT"), "{error}");
    }
    for address in ["localhost:9095", "127.0.0.1:1", "[::1]:9095"] {
        check_address(address).unwrap();
    }
}

#[test]
fn rejection_gets_its_code_from_the_status_and_not_from_the_message() {
    for (status, expected) in [
        (Status::permission_denied("no"), ErrorCode::NotAuthorized),
        (Status::unauthenticated("no"), ErrorCode::Unauthenticated),
        (Status::invalid_argument("not authorized: no"), ErrorCode::InvalidRequest),
    ] {
        assert!(
            matches!(classify("host:1", &status), CallError::Rejected(code, _) if code == expected),
            "{status}"
        );
    }
}

#[tokio::test]
async fn streams_share_a_connection_up_to_the_limit() {
    let connections =
        Connections::new("test".to_owned(), Timeouts::default(), Security::default(), Handle::current());
    let open = || connections.channel_for_stream("127.0.0.1:1", Traffic::Control).unwrap();
    let mut streams: Vec<Arc<BrokerChannel>> = (0..3 * STREAMS_PER_CONNECTION_MAX).map(|_| open()).collect();
    let sharing =
        |channel: &Arc<BrokerChannel>| streams.iter().filter(|other| Arc::ptr_eq(channel, other)).count();
    assert!(streams.iter().all(|stream| sharing(stream) <= STREAMS_PER_CONNECTION_MAX));
    assert!(sharing(&streams[0]) > STREAMS_PER_CONNECTION_MAX / 2);
    let first = Arc::downgrade(&streams[0]);
    let last = Arc::downgrade(&streams[streams.len() - 1]);
    streams.clear();
    assert!(first.upgrade().is_some(), "the first connection stays open for unary calls");
    assert!(last.upgrade().is_none(), "an overflow connection closes with its last stream");
    assert!(Arc::ptr_eq(&open(), &first.upgrade().unwrap()));
}

#[tokio::test]
async fn refused_connection_is_classified_as_not_sent() {
    // A socket that does not listen refuses connections, and keeps other tests from taking its port.
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let address = socket.local_addr().unwrap().to_string();
    let channel =
        Connections::new("test".to_owned(), Timeouts::default(), Security::default(), Handle::current())
            .channel(&address)
            .unwrap();
    let mut client = cluster_client(channel);
    let status = client.status(cairn_proto::v1::StatusRequest {});
    match call(&address, Duration::from_secs(5), status).await {
        Err(CallError::NotSent(reason)) => assert!(reason.contains("refused"), "{reason}"),
        other => panic!("{other:?}"),
    }
}

//! Tests the native API over real gRPC, against a complete in-memory node.

mod leaderless;
mod support;
mod tables;
mod transactions;

use std::time::Duration;

use kv_grpc::{MESSAGE_BYTES_MAX, authorization};
use kv_proto::kv::*;
use prost::Message;
use support::{IntoValue as _, Server, detail, item, key, number, reason, strong, text};
use tonic::{Code, Request};

fn put(id: &str, n: &str) -> PutRequest {
    PutRequest {
        table: "hash".into(),
        item: Some(item(&[("a", text(id)), ("n", number(n))])),
        ..Default::default()
    }
}

fn get(id: &str) -> GetRequest {
    GetRequest {
        table: "hash".into(),
        key: Some(key(id)),
        consistency: Some(strong()),
        ..Default::default()
    }
}

fn values(pairs: &[(&str, Value)]) -> Placeholders {
    Placeholders {
        values: item(pairs).attributes,
        ..Default::default()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn items_round_trip() {
    let mut server = Server::start(&[]).await;
    let all = item(&[
        ("a", text("k")),
        ("n", number("12.5")),
        ("b", value::Kind::B(vec![0, 255].into()).into_value()),
        ("t", value::Kind::Bool(true).into_value()),
        ("z", value::Kind::Null(true).into_value()),
        (
            "m",
            value::Kind::M(item(&[("x\"\n", text("é"))])).into_value(),
        ),
        (
            "l",
            value::Kind::L(List {
                values: vec![text("1"), number("2")],
            })
            .into_value(),
        ),
        (
            "ss",
            value::Kind::Ss(Strings {
                values: vec!["p".into(), "q".into()],
            })
            .into_value(),
        ),
        (
            "ns",
            value::Kind::Ns(Strings {
                values: vec!["1".into(), "2".into()],
            })
            .into_value(),
        ),
        (
            "bs",
            value::Kind::Bs(Binaries {
                values: vec![vec![1].into()],
            })
            .into_value(),
        ),
    ]);
    let sent = PutRequest {
        item: Some(all.clone()),
        ..put("k", "1")
    };
    let written = server.kv.put(sent).await.expect("put");
    assert_eq!(
        written.metadata().get("x-request-id").expect("an id").len(),
        52
    );
    let got = server.kv.get(get("k")).await.expect("got").into_inner();
    assert_eq!(got.item, Some(all));
    let none = server
        .kv
        .get(get("other"))
        .await
        .expect("a response")
        .into_inner();
    assert_eq!(none.item, None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn updates_conditions_and_returns_work_as_over_http() {
    let mut server = Server::start(&[]).await;
    server.kv.put(put("k", "1")).await.expect("put");
    let update = UpdateRequest {
        table: "hash".into(),
        key: Some(key("k")),
        update: "ADD n :d".into(),
        condition: "n = :old".into(),
        placeholders: Some(values(&[(":d", number("2")), (":old", number("1"))])),
        return_values: ReturnValues::UpdatedNew.into(),
        return_on_failure: true,
        return_consumed: true,
        ..Default::default()
    };
    let updated = server
        .kv
        .update(update.clone())
        .await
        .expect("updated")
        .into_inner();
    assert_eq!(updated.attributes, Some(item(&[("n", number("3"))])));
    let consumed = updated.consumed.expect("it was requested");
    assert_eq!((consumed.table.as_str(), consumed.units), ("hash", 1.0));

    let error = server.kv.update(update).await.expect_err("n is 3 now");
    assert_eq!(error.code(), Code::FailedPrecondition);
    assert_eq!(reason(&error), "ConditionalCheckFailedException");
    let failed = detail(&error, "ringkv.kv.v1.ConditionFailed").expect("it was requested");
    let failed = ConditionFailed::decode(&failed[..]).expect("a message");
    assert_eq!(
        failed.item,
        Some(item(&[("a", text("k")), ("n", number("3"))]))
    );

    let delete = DeleteRequest {
        table: "hash".into(),
        key: Some(key("k")),
        return_values: ReturnValues::AllOld.into(),
        ..Default::default()
    };
    let deleted = server
        .kv
        .delete(delete)
        .await
        .expect("deleted")
        .into_inner();
    assert_eq!(deleted.attributes, failed.item);
    assert_eq!(
        server
            .kv
            .get(get("k"))
            .await
            .expect("got")
            .into_inner()
            .item,
        None
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rejects_invalid_requests_as_over_http() {
    let mut server = Server::start(&[]).await;
    let cases = [
        (
            PutRequest {
                item: None,
                ..put("k", "1")
            },
            "1 validation error detected: Value null at 'item' failed to satisfy constraint: Member must not be null",
        ),
        (
            PutRequest {
                item: Some(item(&[("a", number("1"))])),
                ..put("k", "1")
            },
            "One or more parameter values were invalid: Type mismatch for key a expected: S actual: N",
        ),
        (
            PutRequest {
                item: Some(item(&[("a", Value { kind: None })])),
                ..put("k", "1")
            },
            "1 validation error detected: Supplied AttributeValue is empty, must contain exactly one of the supported datatypes",
        ),
        (
            PutRequest {
                return_values: ReturnValues::AllNew.into(),
                ..put("k", "1")
            },
            "1 validation error detected: ReturnValues can only be ALL_OLD or NONE",
        ),
        (
            PutRequest {
                return_values: 99,
                ..put("k", "1")
            },
            "99 is not a valid ReturnValues",
        ),
        (
            PutRequest {
                context: vec![0; 4097].into(),
                ..put("k", "1")
            },
            "A context must not exceed 4096 bytes, but has 4097",
        ),
    ];
    for (request, message) in cases {
        let error = server.kv.put(request).await.expect_err(message);
        assert_eq!(
            (error.code(), error.message()),
            (Code::InvalidArgument, message)
        );
        assert_eq!(reason(&error), "ValidationException");
        assert!(error.metadata().contains_key("x-request-id"));
    }
    let nowhere = GetRequest {
        table: "nowhere".into(),
        ..get("k")
    };
    let error = server.kv.get(nowhere).await.expect_err("no such table");
    assert_eq!(
        (error.code(), reason(&error).as_str()),
        (Code::NotFound, "ResourceNotFoundException")
    );
    let both = BatchRequest {
        reads: [("hash".to_owned(), Reads::default())].into(),
        writes: [("hash".to_owned(), Writes::default())].into(),
        ..Default::default()
    };
    let error = server.kv.batch(both).await.expect_err("both");
    assert_eq!(error.code(), Code::InvalidArgument);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rejects_quorums_and_accepts_contexts() {
    let mut server = Server::start(&[]).await;
    let quorum = || {
        let level = consistency::Level::Quorum(Quorum { r: 2, w: 2 });
        Some(Consistency { level: Some(level) })
    };
    let read = server
        .kv
        .get(GetRequest {
            consistency: quorum(),
            ..get("k")
        })
        .await;
    let write = server
        .kv
        .put(PutRequest {
            consistency: quorum(),
            ..put("k", "1")
        })
        .await;
    assert_eq!(
        read.expect_err("a Raft table has no quorums").code(),
        Code::InvalidArgument
    );
    assert_eq!(
        write.expect_err("a Raft table has no quorums").code(),
        Code::InvalidArgument
    );
    let context = vec![7; 4096].into();
    server
        .kv
        .put(PutRequest {
            context,
            ..put("k", "1")
        })
        .await
        .expect("put");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn batches_queries_and_streamed_scans() {
    let mut server = Server::start(&[]).await;
    let write = |n: u32| BatchWrite {
        write: Some(batch_write::Write::Put(item(&[
            ("a", text("k")),
            ("b", number(&n.to_string())),
            ("pad", text(&"x".repeat(100_000))),
        ]))),
        ..Default::default()
    };
    for chunk in [0..10, 10..20, 20..25] {
        let writes = Writes {
            writes: chunk.map(write).collect(),
        };
        let batch = BatchRequest {
            writes: [("range".to_owned(), writes)].into(),
            ..Default::default()
        };
        let reply = server.kv.batch(batch).await.expect("written").into_inner();
        assert!(reply.unprocessed_writes.is_empty());
    }
    let keys = (0..30).map(|n| item(&[("a", text("k")), ("b", number(&n.to_string()))]));
    let reads = Reads {
        keys: keys.collect(),
        projection: "#b".into(),
        names: [("#b".to_owned(), "b".to_owned())].into(),
        consistency: Some(strong()),
    };
    let batch = BatchRequest {
        reads: [("range".to_owned(), reads)].into(),
        ..Default::default()
    };
    let reply = server.kv.batch(batch).await.expect("read").into_inner();
    assert_eq!(reply.items["range"].items.len(), 25);

    let mut query = QueryRequest {
        table: "range".into(),
        key_condition: "a = :a AND b < :b".into(),
        placeholders: Some(values(&[(":a", text("k")), (":b", number("20"))])),
        backwards: true,
        limit: 7,
        consistency: Some(strong()),
        ..Default::default()
    };
    let mut sizes = Vec::new();
    loop {
        let page = server
            .kv
            .query(query.clone())
            .await
            .expect("a page")
            .into_inner();
        sizes.push(page.items.len());
        query.start_key = page.last_key;
        if query.start_key.is_none() {
            break;
        }
    }
    assert_eq!(sizes, [7, 7, 6]);

    let scan = ScanRequest {
        table: "range".into(),
        consistency: Some(strong()),
        ..Default::default()
    };
    let mut stream = server
        .kv
        .scan(scan.clone())
        .await
        .expect("a stream")
        .into_inner();
    let (mut pages, mut items) = (0, 0);
    while let Some(page) = stream.message().await.expect("a page") {
        pages += 1;
        items += page.items.len();
    }
    // 2.5 MB in pages of 1 MiB.
    assert_eq!((pages, items), (3, 25));

    let limited = ScanRequest {
        limit: 12,
        ..scan.clone()
    };
    let mut stream = server
        .kv
        .scan(limited)
        .await
        .expect("a stream")
        .into_inner();
    let (mut scanned, mut last) = (0, None);
    while let Some(page) = stream.message().await.expect("a page") {
        scanned += page.scanned;
        last = page.last_key;
    }
    assert_eq!(scanned, 12);
    assert_eq!(last.expect("there is more").attributes["b"], number("11"));

    let wrong = ScanRequest {
        segment: 3,
        total_segments: 2,
        ..scan
    };
    let mut stream = server.kv.scan(wrong).await.expect("a stream").into_inner();
    let error = stream.message().await.expect_err("no such segment");
    assert_eq!(error.code(), Code::InvalidArgument);
}

/// Returns the current time in seconds since 1970.
fn now() -> u64 {
    let elapsed = std::time::UNIX_EPOCH.elapsed();
    elapsed.expect("after 1970").as_secs()
}

fn with_authorization<M>(message: M, value: &str) -> Request<M> {
    let mut request = Request::new(message);
    let value = value.parse().expect("ASCII");
    request.metadata_mut().insert("authorization", value);
    request
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_signature_does_not_authorize_another_message() {
    let mut server = Server::start(&[("me", "s3cret")]).await;
    let captured = authorization("me", "s3cret", "Put", now(), &put("k", "1").encode_to_vec());
    // The large message arrives in many frames.
    for forged in [
        put("k", "2"),
        put(&"k".repeat(1 << 20), "1"),
        PutRequest::default(),
    ] {
        let response = server.kv.put(with_authorization(forged, &captured)).await;
        let error = response.expect_err("another message");
        assert_eq!(error.code(), Code::Unauthenticated, "{error:?}");
        assert_eq!(reason(&error), "InvalidSignatureException");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_message_is_not_decoded_before_the_call_is_authenticated() {
    /// Field 1 has another wire type than in `GetRequest`, so the server cannot decode this.
    #[derive(Clone, PartialEq, Message)]
    struct Malformed {
        #[prost(uint64, tag = "1")]
        number: u64,
    }
    let server = Server::start(&[("me", "s3cret")]).await;
    let message = Malformed { number: 1 };
    let sign = |bytes: &[u8]| authorization("me", "s3cret", "Get", now(), bytes);
    for (value, code) in [
        (sign(&message.encode_to_vec()), Code::Internal),
        (sign(b"another message"), Code::Unauthenticated),
        ("none".to_owned(), Code::Unauthenticated),
    ] {
        let mut client = tonic::client::Grpc::new(server.channel.clone());
        client.ready().await.expect("a connection");
        let path = "/ringkv.kv.v1.Kv/Get".parse().expect("a path");
        let codec = tonic_prost::ProstCodec::<Malformed, GetResponse>::default();
        let response = client.unary(with_authorization(message.clone(), &value), path, codec);
        assert_eq!(
            response.await.expect_err("an error").code(),
            code,
            "{value}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn with_keys_calls_must_be_signed() {
    let mut server = Server::start(&[("me", "s3cret")]).await;
    let error = server.kv.get(get("k")).await.expect_err("unsigned");
    assert_eq!(error.code(), Code::Unauthenticated);
    assert_eq!(reason(&error), "MissingAuthenticationTokenException");
    let signed = |secret: &str| {
        let message = put("k", "1");
        let value = authorization("me", secret, "Put", now(), &message.encode_to_vec());
        with_authorization(message, &value)
    };
    let error = server
        .kv
        .put(signed("wrong"))
        .await
        .expect_err("another secret");
    assert_eq!(reason(&error), "InvalidSignatureException");
    // The call is authenticated, but the key's account has no such table.
    let response = server
        .kv
        .put(signed("s3cret"))
        .await
        .expect_err("no table there");
    assert_eq!(response.code(), Code::NotFound);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn messages_and_time_are_bounded() {
    let mut server = Server::start(&[]).await;
    let large = PutRequest {
        item: Some(item(&[("a", text(&"x".repeat(MESSAGE_BYTES_MAX)))])),
        ..put("k", "1")
    };
    let error = server.kv.put(large).await.expect_err("too large");
    assert_eq!(error.code(), Code::OutOfRange);
    let too_large_for_an_item = PutRequest {
        item: Some(item(&[("a", text("k")), ("b", text(&"x".repeat(500_000)))])),
        ..put("k", "1")
    };
    let error = server
        .kv
        .put(too_large_for_an_item)
        .await
        .expect_err("too large");
    assert_eq!(
        error.message(),
        "1 validation error detected: Item size has exceeded the maximum allowed size"
    );

    let mut hurried = Request::new(put("k", "1"));
    hurried.set_timeout(Duration::from_nanos(1));
    let error = server.kv.put(hurried).await.expect_err("no time");
    assert!(
        matches!(error.code(), Code::DeadlineExceeded | Code::Cancelled),
        "{error:?}"
    );
    // This timeout is longer than leaders allow.
    let mut patient = Request::new(put("k", "1"));
    patient.set_timeout(Duration::from_secs(300));
    let written = tokio::time::timeout(Duration::from_secs(30), server.kv.put(patient));
    written.await.expect("it does not hang").expect("put");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn health_and_reflection_are_served() {
    use tonic_health::pb::{HealthCheckRequest, health_client::HealthClient};
    use tonic_reflection::pb::v1::{
        ServerReflectionRequest, server_reflection_client::ServerReflectionClient,
        server_reflection_request::MessageRequest, server_reflection_response::MessageResponse,
    };
    let server = Server::start(&[]).await;
    let mut health = HealthClient::new(server.channel.clone());
    let request = HealthCheckRequest {
        service: "ringkv.kv.v1.Kv".into(),
    };
    let response = health
        .check(request)
        .await
        .expect("a response")
        .into_inner();
    assert_eq!(response.status, 1, "serving");
    let long = "a".repeat(5000);
    let request = HealthCheckRequest {
        service: long.clone(),
    };
    let error = health.check(request).await.expect_err("too long");
    assert_eq!(error.code(), Code::OutOfRange);
    let mut reflection = ServerReflectionClient::new(server.channel.clone());
    let request = ServerReflectionRequest {
        host: long,
        message_request: Some(MessageRequest::ListServices(String::new())),
    };
    let mut responses = reflection
        .server_reflection_info(tokio_stream::once(request))
        .await
        .expect("a response")
        .into_inner();
    let response = responses.message().await;
    assert!(!matches!(response, Ok(Some(_))), "too long: {response:?}");
    let request = ServerReflectionRequest {
        host: String::new(),
        message_request: Some(MessageRequest::ListServices(String::new())),
    };
    let mut responses = reflection
        .server_reflection_info(tokio_stream::once(request))
        .await
        .expect("a response")
        .into_inner();
    let response = responses
        .message()
        .await
        .expect("a response")
        .expect("a response");
    let Some(MessageResponse::ListServicesResponse(list)) = response.message_response else {
        panic!("{response:?}");
    };
    assert!(
        list.service
            .iter()
            .any(|service| service.name == "ringkv.kv.v1.Kv")
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_regional_table_has_no_conflicts() {
    let mut server = Server::start(&[]).await;
    let request = |table: &str| ListConflictsRequest {
        table: table.into(),
        limit: u32::MAX,
    };
    let listed = server.kv.list_conflicts(request("hash")).await.unwrap();
    assert_eq!(listed.into_inner(), ListConflictsResponse::default());
    for (table, code) in [("none", Code::NotFound), ("", Code::InvalidArgument)] {
        let status = server.kv.list_conflicts(request(table)).await.unwrap_err();
        assert_eq!(status.code(), code, "{status}");
    }
}

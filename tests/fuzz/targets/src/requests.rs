//! Targets for HTTP requests: body validation and signature verification.

use http::Request;

use kv_access::config::User;
use kv_access::{Access, Config};
use kv_dynamo::Error;
use kv_dynamo::Verifier;
use kv_dynamo::input::{self, Structure};

fn input_of(operation: &str) -> Option<&'static Structure> {
    Some(match operation {
        "GetItem" => &input::GET_ITEM,
        "PutItem" => &input::PUT_ITEM,
        "UpdateItem" => &input::UPDATE_ITEM,
        "DeleteItem" => &input::DELETE_ITEM,
        "Query" => &input::QUERY,
        "Scan" => &input::SCAN,
        "BatchGetItem" => &input::BATCH_GET_ITEM,
        "BatchWriteItem" => &input::BATCH_WRITE_ITEM,
        "CreateTable" => &input::CREATE_TABLE,
        "UpdateTable" => &input::UPDATE_TABLE,
        "ListTables" => &input::LIST_TABLES,
        "ExecuteStatement" => &input::EXECUTE_STATEMENT,
        "BatchExecuteStatement" => &input::BATCH_EXECUTE_STATEMENT,
        "GetRecords" => &input::GET_RECORDS,
        "GetShardIterator" => &input::GET_SHARD_ITERATOR,
        other => return input::of_generated(other).ok(),
    })
}

/// The input is a line with the operation name, followed by the body. An error response must be
/// valid JSON and must not be much larger than the request.
pub fn shape(bytes: &[u8]) {
    let end = bytes.iter().position(|byte| *byte == b'\n');
    let (name, body) = bytes.split_at(end.unwrap_or(bytes.len()));
    let Some(input) = std::str::from_utf8(name).ok().and_then(input_of) else {
        return;
    };
    // Repairing a body must be idempotent.
    let repaired = input::replace_lone_surrogates(body);
    assert!(repaired.is_none_or(|body| input::replace_lone_surrogates(&body).is_none()));
    if let Err(error) = input::check(input, body) {
        let mut response = Vec::new();
        error.write(&mut response);
        let parsed = serde_json::from_slice::<serde_json::Value>(&response);
        assert!(parsed.is_ok_and(|response| response.is_object()));
        assert!(response.len() <= 16 * bytes.len() + 64 * 1024);
    }
}

/// The time at which the corpus requests were signed: 2026-01-01 00:00 UTC.
const NOW: i64 = 1_767_225_600;
const ID: &str = "AKIDEXAMPLE";

/// The input is `METHOD URI`, `name: value` header lines, an empty line and the body. An accepted
/// request must use the only configured access key.
pub fn signature(bytes: &[u8]) {
    let Some(request) = request(bytes) else {
        return;
    };
    let (parts, body) = request.into_parts();
    let verifier = |users| {
        let access = Access::new(&Config::with_users(users)).expect("valid");
        Verifier::new(
            access.into(),
            "000000000000".into(),
            "us-east-1".into(),
            true,
        )
    };
    let secret = "wJalrXUtnFEMI/K7MDENG+bPxRfiCYEXAMPLEKEY";
    let strict = verifier(vec![User::admin(ID, secret, "123456789012")]);
    match strict.verify(&parts, body, NOW) {
        Ok(principal) => assert_eq!(principal.user, ID),
        Err(error) => check_error_response(&error),
    }
    let lax = verifier(Vec::new());
    if let Err(error) = lax.verify(&parts, body, NOW) {
        check_error_response(&error);
    }
}

fn check_error_response(error: &Error) {
    let mut response = Vec::new();
    error.write(&mut response);
    assert!(serde_json::from_slice::<serde_json::Value>(&response).is_ok());
}

fn request(bytes: &[u8]) -> Option<Request<&[u8]>> {
    let mut rest = bytes;
    let mut line = || {
        let end = rest.iter().position(|byte| *byte == b'\n')?;
        let line = &rest[..end];
        rest = &rest[end + 1..];
        Some(line)
    };
    let first = std::str::from_utf8(line()?).ok()?;
    let (method, uri) = first.split_once(' ')?;
    let mut request = Request::builder().method(method).uri(uri);
    loop {
        let line = line()?;
        if line.is_empty() {
            break;
        }
        let colon = line.iter().position(|byte| *byte == b':')?;
        request = request.header(&line[..colon], line[colon + 1..].trim_ascii());
    }
    request.body(rest).ok()
}

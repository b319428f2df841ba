//! The target for resource-based policies. A parsed policy must evaluate without panicking.

use kv_dynamo::policy::RequestContext;
use kv_dynamo::policy::{Document, Kind};

pub fn policy(bytes: &[u8]) {
    let Ok(text) = std::str::from_utf8(bytes) else {
        return;
    };
    for kind in [Kind::Table, Kind::Stream] {
        let Ok(document) = Document::parse(text, kind) else {
            continue;
        };
        for resource in ["table/rides", "table/rides/index/x", "table/rides/stream/1"] {
            for action in ["GetItem", "GetRecords", "PutResourcePolicy"] {
                let context = RequestContext {
                    account: "222222222222",
                    user: "AKID",
                    action,
                    owner: "111111111111",
                    resource,
                };
                let decision = document.decision(&context);
                // Surrounding whitespace must not change the result.
                let trimmed =
                    Document::parse(text.trim(), kind).map(|trimmed| trimmed.decision(&context));
                assert_eq!(trimmed, Ok(decision));
            }
        }
    }
}

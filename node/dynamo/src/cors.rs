//! Decides which web pages may call the API from a browser (Fetch Standard, "CORS protocol").

use http::header::{self, HeaderMap, HeaderValue};

use super::Config;

/// The entry of [`Config::cors_origins`] that matches every origin.
const ANY_ORIGIN: &str = "*";

/// The body of the response to a request from an origin that is not allowed.
pub(super) const FORBIDDEN: &str = "Requests from this web origin are not allowed. To allow them, \
    start kv-node with --cors-origin ORIGIN, or configure access keys.\n";

/// Returns whether a request may be served, judging by its `Origin` header.
///
/// With access keys, every origin is allowed by default, as in DynamoDB, because a page cannot sign
/// without a key. Without keys, any page could use the tables, so its origin must be listed.
///
/// The caller must reject the request itself. Omitting the CORS headers is not enough, because a
/// browser skips its check if the page's host name has been rebound to this node's address.
pub(super) fn allows(config: &Config, request: &HeaderMap) -> bool {
    let Some(origin) = request.get(header::ORIGIN) else {
        return true;
    };
    if config.cors_origins.is_empty() {
        return config.access.current().requires_keys;
    }
    let mut allowed = config.cors_origins.iter();
    allowed.any(|one| one == ANY_ORIGIN || one.as_bytes().eq_ignore_ascii_case(origin.as_bytes()))
}

/// Adds the headers that let an allowed page read the response.
pub(super) fn expose(request: &HeaderMap, response: &mut HeaderMap) {
    if request.contains_key(header::ORIGIN) {
        // Other origins never get this far, so the wildcard grants nothing more.
        let exposed = "x-amzn-RequestId,x-amzn-ErrorType,x-amzn-ErrorMessage,Date";
        for (name, value) in [
            (header::ACCESS_CONTROL_ALLOW_ORIGIN, ANY_ORIGIN),
            (header::ACCESS_CONTROL_EXPOSE_HEADERS, exposed),
        ] {
            response.insert(name, HeaderValue::from_static(value));
        }
    }
}

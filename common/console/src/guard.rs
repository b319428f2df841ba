//! Decides whether a request comes from the console's own page.

use std::net::IpAddr;

use hyper::HeaderMap;
use hyper::header::{AUTHORIZATION, HOST, HeaderName, ORIGIN};
use hyper::http::uri::Authority;
use subtle::ConstantTimeEq as _;

/// A random secret of 256 bits, in hex.
pub(crate) struct Token(String);

impl Token {
    pub(crate) fn generate() -> Token {
        // The thread's generator is cryptographically secure, and the system seeds it.
        Token(hex::encode(rand::random::<[u8; 32]>()))
    }

    pub(crate) fn reveal(&self) -> &str {
        &self.0
    }

    /// Whether the request has the header `Authorization: Bearer <token>`.
    pub(crate) fn authorizes(&self, headers: &HeaderMap) -> bool {
        let sent = single(headers, AUTHORIZATION).and_then(|it| it.strip_prefix("Bearer "));
        sent.is_some_and(|sent| sent.as_bytes().ct_eq(self.0.as_bytes()).into())
    }
}

/// Checks that a request names this machine, and that no other page has sent it. With DNS
/// rebinding, another page reaches this port under its own name.
///
/// # Errors
/// Returns a message for the user.
pub(crate) fn check_origin(headers: &HeaderMap) -> Result<(), &'static str> {
    let Some(host) = single(headers, HOST).filter(|host| is_loopback(host)) else {
        return Err("Open the console as localhost or 127.0.0.1, through a tunnel if necessary.");
    };
    let origin = single(headers, ORIGIN).and_then(|origin| origin.strip_prefix("http://"));
    if headers.contains_key(ORIGIN) && origin != Some(host) {
        return Err("The console does not accept requests from other pages.");
    }
    Ok(())
}

/// Returns the value of a header that occurs exactly once.
fn single(headers: &HeaderMap, name: HeaderName) -> Option<&str> {
    let mut values = headers.get_all(name).iter();
    let first = values.next().filter(|_| values.next().is_none())?;
    first.to_str().ok()
}

/// Any port is accepted, because a tunnel or a container may map it.
fn is_loopback(host: &str) -> bool {
    let Some(authority) = host
        .parse::<Authority>()
        .ok()
        .filter(|_| !host.contains('@'))
    else {
        return false;
    };
    let name = authority.host();
    let address = name.trim_matches(['[', ']']).parse::<IpAddr>();
    name.eq_ignore_ascii_case("localhost") || address.is_ok_and(|address| address.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(pairs: &[(HeaderName, &str)]) -> HeaderMap {
        let pair = |(name, value): &(HeaderName, &str)| (name.clone(), value.parse().unwrap());
        pairs.iter().map(pair).collect()
    }

    #[test]
    fn accepts_only_names_of_this_machine() {
        for host in ["localhost", "LOCALHOST:1", "127.0.0.2:8099", "[::1]:80"] {
            assert_eq!(check_origin(&headers(&[(HOST, host)])), Ok(()), "{host}");
        }
        for host in [
            "",
            "example.com",
            "localhost.example.com",
            "127.0.0.1.example.com",
            "example.com@localhost",
            "0.0.0.0:8099",
            "10.0.0.1",
        ] {
            assert!(check_origin(&headers(&[(HOST, host)])).is_err(), "{host}");
        }
        assert!(check_origin(&headers(&[])).is_err());
        assert!(check_origin(&headers(&[(HOST, "localhost"), (HOST, "a")])).is_err());
    }

    #[test]
    fn the_origin_must_match_the_host_and_the_port() {
        let check = |origin| check_origin(&headers(&[(HOST, "localhost:1"), (ORIGIN, origin)]));
        assert_eq!(check("http://localhost:1"), Ok(()));
        for origin in ["http://localhost:2", "http://127.0.0.1:1", "null", ""] {
            assert!(check(origin).is_err(), "{origin}");
        }
    }

    #[test]
    fn only_the_whole_token_is_accepted() {
        let token = Token::generate();
        let check = |value: &str| token.authorizes(&headers(&[(AUTHORIZATION, value)]));
        assert!(check(&format!("Bearer {}", token.reveal())));
        assert!(!check(&format!("Bearer {}", &token.reveal()[..63])));
        assert!(!check(&format!("Bearer {}", Token::generate().reveal())));
        assert!(!check("Bearer "));
        assert!(!token.authorizes(&headers(&[])));
    }
}

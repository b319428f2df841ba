//! Selects the proxy for the API server as kubectl does (Go's `golang.org/x/net/http/httpproxy`).
//! The kubeconfig's proxy always applies. Otherwise the environment's proxy applies, except for
//! loopback addresses and hosts that match `NO_PROXY`.

use std::net::IpAddr;

use hyper::Uri;
use hyper::http::uri::InvalidUri;

/// Returns the proxy for `server`, if any. `configured` is the kubeconfig's `proxy-url`, and
/// `environment` looks up environment variables.
pub fn proxy(
    configured: Option<&str>,
    server: &Uri,
    environment: impl Fn(&str) -> Option<String>,
) -> Result<Option<Uri>, InvalidUri> {
    let variable = |name: &str| {
        let mut values = [name.to_uppercase(), name.to_owned()].into_iter();
        values.find_map(|name| environment(&name).filter(|value| !value.is_empty()))
    };
    let from_environment = || {
        let scheme = server.scheme_str().unwrap_or("https");
        let proxy = variable(&format!("{scheme}_proxy"))?;
        let is_direct = is_direct(server, &variable("no_proxy").unwrap_or_default());
        (!is_direct).then_some(proxy)
    };
    let configured = configured
        .filter(|configured| !configured.is_empty())
        .map(str::to_owned);
    let Some(proxy) = configured.or_else(from_environment) else {
        return Ok(None);
    };
    // The scheme is often omitted.
    let proxy = if proxy.contains("://") {
        proxy
    } else {
        format!("http://{proxy}")
    };
    proxy.parse().map(Some)
}

fn is_direct(server: &Uri, no_proxy: &str) -> bool {
    let host = server.host().unwrap_or_default();
    let host = host.trim_matches(['[', ']']).to_lowercase();
    let ip: Option<IpAddr> = host.parse().ok();
    let port = match server.scheme_str() {
        Some("http") => 80,
        _ => 443,
    };
    let port = server.port_u16().unwrap_or(port);
    let mut entries = no_proxy.split(',').map(|entry| entry.trim().to_lowercase());
    host == "localhost"
        || ip.is_some_and(|ip| ip.is_loopback())
        || entries.any(|entry| entry_matches(&entry, &host, ip, port))
}

/// Returns whether a `NO_PROXY` entry matches a host. An entry is `*`, a CIDR range, an IP address,
/// or a domain with its subdomains. The last two may have a port.
fn entry_matches(entry: &str, host: &str, ip: Option<IpAddr>, port: u16) -> bool {
    if entry == "*" {
        return true;
    }
    if let Some((net, bits)) = entry.split_once('/') {
        return ip.is_some_and(|ip| is_within(ip, net, bits));
    }
    let (name, entry_port) = match entry.rsplit_once(':') {
        // Any other colon is part of an IPv6 address.
        Some((name, port)) if !name.contains(':') || name.ends_with(']') => {
            (name, port.parse().ok())
        }
        _ => (entry, None),
    };
    if entry_port.is_some_and(|expected_port: u16| expected_port != port) {
        return false;
    }
    let name = name.trim_matches(['[', ']']);
    if let Some(ip) = ip {
        return name.parse() == Ok(ip);
    }
    let suffix = name.strip_prefix('*').unwrap_or(name);
    match suffix.strip_prefix('.') {
        Some(_) => host.ends_with(suffix),
        None => !name.is_empty() && (host == name || host.ends_with(&format!(".{name}"))),
    }
}

fn is_within(ip: IpAddr, net: &str, bits: &str) -> bool {
    let Ok(bits) = bits.parse::<u32>() else {
        return false;
    };
    // Shift out the host bits and compare the rest. A prefix length of 0 overflows the shift, and
    // matches every address.
    match (ip, net.parse()) {
        (IpAddr::V4(ip), Ok(IpAddr::V4(net))) if bits <= 32 => {
            let differs = ip.to_bits() ^ net.to_bits();
            differs.checked_shr(32 - bits).unwrap_or(0) == 0
        }
        (IpAddr::V6(ip), Ok(IpAddr::V6(net))) if bits <= 128 => {
            let differs = ip.to_bits() ^ net.to_bits();
            differs.checked_shr(128 - bits).unwrap_or(0) == 0
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(
        configured: Option<&str>,
        server: &str,
        environment: &[(&str, &str)],
    ) -> Option<String> {
        let server: Uri = server.parse().expect("a URL");
        let variable = |name: &str| {
            let mut all = environment.iter();
            all.find(|(key, _)| *key == name)
                .map(|(_, value)| (*value).to_owned())
        };
        let proxy = proxy(configured, &server, variable).expect("a URL");
        proxy.map(|proxy| proxy.to_string())
    }

    #[test]
    fn kubeconfig_proxy_overrides_the_environment() {
        let server = "https://k8s.corp:6443";
        let environment = [("HTTPS_PROXY", "proxy.corp:3128"), ("NO_PROXY", "*")];
        assert_eq!(
            found(None, server, &environment[..1]).as_deref(),
            Some("http://proxy.corp:3128/")
        );
        assert_eq!(found(None, server, &environment), None);
        let configured = Some("socks5://127.0.0.1:1080");
        let configured_proxy = found(configured, server, &environment);
        assert_eq!(
            configured_proxy.as_deref(),
            Some("socks5://127.0.0.1:1080/")
        );
        assert_eq!(found(Some(""), server, &[]), None);
        let lower = [("https_proxy", "http://a:1"), ("http_proxy", "http://b:2")];
        assert_eq!(found(None, server, &lower).as_deref(), Some("http://a:1/"));
        assert_eq!(
            found(None, "http://k8s.corp", &lower).as_deref(),
            Some("http://b:2/")
        );
    }

    #[test]
    fn bypasses_the_proxy_for_loopback_and_no_proxy() {
        let is_direct = |server: &str, no_proxy: &str| {
            // A common setup: the proxy itself runs on this machine.
            let environment = [
                ("HTTPS_PROXY", "http://127.0.0.1:3128"),
                ("NO_PROXY", no_proxy),
            ];
            found(None, server, &environment).is_none()
        };
        for loopback in [
            "https://127.0.0.1:40321",
            "https://localhost:6443",
            "https://[::1]:6443",
        ] {
            assert!(is_direct(loopback, ""), "{loopback}");
        }
        for (server, no_proxy, expected) in [
            ("https://10.1.2.3:6443", "127.0.0.1,localhost", false),
            ("https://10.1.2.3:6443", "localhost, 10.0.0.0/8", true),
            ("https://11.1.2.3:6443", "10.0.0.0/8,0.0.0.0/0x", false),
            ("https://11.1.2.3:6443", "0.0.0.0/0", true),
            ("https://10.1.2.3:6443", "10.1.2.3:6443", true),
            ("https://10.1.2.3:6443", "10.1.2.3:443,", false),
            ("https://[fd00::7]", "fd00::/8", true),
            ("https://[fd00::7]", "[fd00::7]:443", true),
            ("https://[fd00::7]", "fd00::8", false),
            ("https://K8s.corp", "corp", true),
            ("https://k8s.corp", ".corp", true),
            ("https://k8s.corp", "*.corp:443", true),
            ("https://k8s.corp", "*.corp:80", false),
            ("https://corp", ".corp", false),
            ("https://k8s.corp", "8s.corp,,", false),
        ] {
            assert_eq!(is_direct(server, no_proxy), expected, "{server} {no_proxy}");
        }
    }
}

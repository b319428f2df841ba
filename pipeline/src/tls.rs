//! The TLS settings and the HTTP clients of all outgoing connections.

use std::sync::Arc;
use std::time::Duration;

use rustls::pki_types::pem::{self, PemObject as _};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, RootCertStore};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Invalid TLS settings.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("a certificate or a key is not valid PEM")]
    Pem(#[from] pem::Error),
    #[error("a certificate or a key is invalid")]
    Rustls(#[from] rustls::Error),
    #[error("cannot create an HTTP client")]
    Http(#[from] reqwest::Error),
}

fn certificates(pem: &str) -> Result<Vec<CertificateDer<'static>>, pem::Error> {
    let found = CertificateDer::pem_slice_iter(pem.as_bytes()).collect::<Result<Vec<_>, _>>()?;
    match found.is_empty() {
        true => Err(pem::Error::NoItemsFound),
        false => Ok(found),
    }
}

/// Returns settings that trust the CAs in `ca_pem`, or else those of the system. `identity` is a
/// client certificate and its key.
pub fn config(
    ca_pem: Option<&str>,
    identity: Option<(String, String)>,
) -> Result<ClientConfig, Error> {
    let mut roots = RootCertStore::empty();
    match ca_pem {
        Some(pem) => certificates(pem)?
            .into_iter()
            .try_for_each(|ca| roots.add(ca))?,
        None => {
            roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        }
    }
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let builder = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots);
    let Some((chain, key)) = identity else {
        return Ok(builder.with_no_client_auth());
    };
    let key = PrivateKeyDer::from_pem_slice(key.as_bytes())?;
    Ok(builder.with_client_auth_cert(certificates(&chain)?, key)?)
}

/// Returns an HTTP client. It follows no redirects, which would send data to another host.
pub fn http_client(ca_pem: Option<&str>, timeout: Duration) -> Result<reqwest::Client, Error> {
    let builder = reqwest::Client::builder()
        .tls_backend_preconfigured(config(ca_pem, None)?)
        .redirect(reqwest::redirect::Policy::none())
        .user_agent(concat!("kv-pipeline/", env!("CARGO_PKG_VERSION")))
        .connect_timeout(CONNECT_TIMEOUT)
        .timeout(timeout);
    Ok(builder.build()?)
}

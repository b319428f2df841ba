//! The certificate policy of a cluster and the public state of its CAs.

use std::time::Duration;

use crate::crd::{KvClusterSpec, duration};

/// How long certificates of nodes and of the operator are good for where the spec says nothing.
const CERTIFICATE_DURATION_DEFAULT: Duration = Duration::from_hours(8_760);

/// The same of CAs.
const CA_DURATION_DEFAULT: Duration = Duration::from_hours(87_600);

/// What a spec says of certificates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Policy {
    /// How long those of nodes and of the operator are good for.
    pub certificate_duration: Duration,
    /// How long a CA is.
    pub ca_duration: Duration,
    /// The wish to have the CA turned; another one than that of the last time is a new wish.
    pub rotated_at: Option<String>,
    /// The Secret that offers a CA.
    pub secret_name: Option<String>,
}

impl Default for Policy {
    fn default() -> Self {
        Self::of(&KvClusterSpec::default())
    }
}

impl Policy {
    /// Reads a spec that was validated.
    #[must_use]
    pub fn of(spec: &KvClusterSpec) -> Self {
        let tls = spec.tls.clone().unwrap_or_default();
        let validity = |text: Option<String>, default| {
            text.and_then(|text| duration(&text)).unwrap_or(default)
        };
        Self {
            certificate_duration: validity(tls.certificate_life, CERTIFICATE_DURATION_DEFAULT),
            ca_duration: validity(tls.ca_life, CA_DURATION_DEFAULT),
            rotated_at: tls.rotated_at,
            secret_name: tls.secret_name,
        }
    }
}

/// A CA without its key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Ca {
    /// SHA-256 of the certificate, as nodes report it.
    pub fingerprint: String,
    /// When it ends, Unix seconds.
    pub expires: i64,
}

/// A CA that somebody offers, to be used instead of one that is made.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Offered {
    /// Its fingerprint.
    Fit(String),
    /// Why it can't be used.
    Refused(String),
}

/// What is to be known of the CAs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Trust {
    /// As [`Authorities::current`].
    pub current: Ca,
    /// As [`Authorities::next`].
    pub next: Option<Ca>,
    /// As [`Authorities::is_issuing`].
    pub is_issuing: bool,
    /// As [`Authorities::rotated_for`].
    pub rotated_for: Option<String>,
    /// Which CA has issued the operator's certificate; empty if none of these.
    pub operator_issuer: String,
    /// When the operator's certificate ends, Unix seconds.
    pub operator_expires: i64,
    /// The CA that a Secret offers, if one is named.
    pub offered: Option<Offered>,
}

/// Whether it is time for a certificate to be renewed: in the last third of its life, or if it would last much longer than is wanted
/// now. Times in Unix seconds.
#[must_use]
pub fn is_due(expires: i64, validity: Duration, now: i64) -> bool {
    /// Clocks of two operators differ.
    const SLACK: i64 = 60;
    let validity = i64::try_from(validity.as_secs()).unwrap_or(i64::MAX / 4);
    let left = expires.saturating_sub(now);
    left <= validity / 3 || left > validity.saturating_add(validity / 10).saturating_add(SLACK)
}

//! The CAs of a cluster, as both platforms keep them, and what is to be known of them for a rotation (`plan::rotation`).
//!
//! ```text
//! {A} ── next made ──► {A, B}, A issues ── all trust both ──► {A, B}, B issues ── all have one of B ──► {B}
//! ```
//!
//! All of it is kept with the identity, so that whoever dies between two steps goes on from what is there. What was kept
//! before there were rotations is `{A}`.

use serde::{Deserialize, Serialize};

use super::pki::{self, Authority, Error, Pair, Subject};
use crate::model::tls::{Ca, Policy, Trust, is_due};

/// The CAs with their keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Authorities {
    /// The CA, until the next one takes its place.
    pub current: Pair,
    /// Trusted besides.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<Pair>,
    /// Whether the next one issues.
    #[serde(default)]
    pub is_issuing: bool,
    /// The wish ([`Policy::rotated_at`]) that was met last, or is being met.
    #[serde(rename = "turnedFor", default, skip_serializing_if = "Option::is_none")]
    pub rotated_for: Option<String>,
}

impl Authorities {
    /// A first CA, for a cluster that is made: the one that is offered, if there is one.
    ///
    /// # Errors
    /// The system gives no randomness.
    pub fn new(cluster_id: &str, policy: &Policy, offered: Option<&Pair>) -> Result<Self, Error> {
        let current = match offered {
            Some(pair) => pair.clone(),
            None => Authority::generate(cluster_id, policy.ca_duration)?.1,
        };
        Ok(Self {
            rotated_for: policy.rotated_at.clone(),
            ..Self::of(current)
        })
    }

    /// The one CA that was kept before there were rotations.
    #[must_use]
    pub const fn of(current: Pair) -> Self {
        Self {
            current,
            next: None,
            is_issuing: false,
            rotated_for: None,
        }
    }

    /// All CAs that are trusted, one after another.
    #[must_use]
    pub fn bundle(&self) -> String {
        let next = self.next.as_ref().map_or("", |next| next.cert.as_str());
        format!("{}{next}", self.current.cert)
    }

    fn issuing(&self) -> &Pair {
        self.next
            .as_ref()
            .filter(|_| self.is_issuing)
            .unwrap_or(&self.current)
    }

    /// Issues a certificate by the CA whose turn it is.
    ///
    /// # Errors
    /// The CA is damaged.
    pub fn issue(
        &self,
        cluster_id: &str,
        subject: Subject<'_>,
        policy: &Policy,
    ) -> Result<Pair, Error> {
        Authority::load(self.issuing())?.issue(cluster_id, subject, policy.certificate_duration)
    }

    /// Whether a certificate is as one that would be issued now, and has its key.
    #[must_use]
    pub fn is_good(&self, pair: &Pair, policy: &Policy, now: i64) -> bool {
        let is_young =
            |facts: &pki::Facts| !is_due(facts.expires, policy.certificate_duration, now);
        pki::facts(&pair.cert).as_ref().is_ok_and(is_young)
            && pki::is_issued_by(&pair.cert, &self.issuing().cert)
            && pki::fits(pair)
    }

    /// With one more CA, that is trusted and does not issue yet.
    ///
    /// # Errors
    /// The system gives no randomness.
    pub fn with_next(
        &self,
        cluster_id: &str,
        policy: &Policy,
        offered: Option<&Pair>,
    ) -> Result<Self, Error> {
        let is_there = |pair: &Pair| pair.cert == self.current.cert;
        if self.next.is_some() || offered.is_some_and(is_there) {
            return Ok(self.clone());
        }
        let next = match offered {
            Some(pair) => pair.clone(),
            None => Authority::generate(cluster_id, policy.ca_duration)?.1,
        };
        Ok(Self {
            current: self.current.clone(),
            next: Some(next),
            is_issuing: false,
            rotated_for: policy.rotated_at.clone(),
        })
    }

    /// With the next CA issuing.
    #[must_use]
    pub fn issuing_by_next(&self) -> Self {
        Self {
            is_issuing: self.next.is_some(),
            ..self.clone()
        }
    }

    /// With the next CA alone, once it issues.
    #[must_use]
    pub fn without_old(&self) -> Self {
        match &self.next {
            Some(next) if self.is_issuing => Self {
                rotated_for: self.rotated_for.clone(),
                ..Self::of(next.clone())
            },
            _ => self.clone(),
        }
    }

    /// What is to be known of them.
    ///
    /// # Errors
    /// One is no certificate.
    pub fn trust(&self, operator: &Pair) -> Result<Trust, Error> {
        let ca = |pair: &Pair| {
            pki::facts(&pair.cert).map(|facts| Ca {
                fingerprint: facts.fingerprint,
                expires: facts.expires,
            })
        };
        let current = ca(&self.current)?;
        let next = self.next.as_ref().map(ca).transpose()?;
        let has_issued = |pair: &Pair| pki::is_issued_by(&operator.cert, &pair.cert);
        let operator_issuer = match (&self.next, &next) {
            (Some(pair), Some(ca)) if has_issued(pair) => ca.fingerprint.clone(),
            _ if has_issued(&self.current) => current.fingerprint.clone(),
            _ => String::new(),
        };
        // One that can't be read is made anew as one that has ended.
        let operator_expires = pki::facts(&operator.cert).map_or(0, |facts| facts.expires);
        Ok(Trust {
            current,
            next,
            is_issuing: self.is_issuing,
            rotated_for: self.rotated_for.clone(),
            operator_issuer,
            operator_expires,
            offered: None,
        })
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const POLICY: fn() -> Policy = Policy::default;

    fn now() -> i64 {
        jiff::Timestamp::now().as_second()
    }

    #[test]
    fn a_certificate_is_renewed_in_the_last_third_of_its_life() {
        let validity = Duration::from_secs(300);
        let due = |left: i64| is_due(1_000 + left, validity, 1_000);
        assert_eq!(
            [300, 101, 100, 0, -5].map(due),
            [false, false, true, true, true]
        );
        assert!(due(4_000), "a shorter life is wanted now");
        assert!(!due(380), "clocks differ");
    }

    #[test]
    fn a_ca_takes_the_place_of_another_step_by_step() {
        let policy = Policy {
            rotated_at: Some("now".into()),
            ..POLICY()
        };
        let first = Authorities::new("c-1", &POLICY(), None).expect("made");
        let issue = |from: &Authorities| {
            from.issue("c-1", Subject::Operator, &policy)
                .expect("issued")
        };
        let old = issue(&first);
        assert!(first.is_good(&old, &policy, now()));

        let both = first.with_next("c-1", &policy, None).expect("made");
        let again = both.with_next("c-1", &policy, None);
        assert_eq!(again.expect("kept"), both);
        assert!(both.is_good(&old, &policy, now()), "the old one issues yet");
        assert_eq!(both.bundle().matches("BEGIN").count(), 2);
        assert_eq!(both.without_old(), both, "nothing is dropped before");

        let turning = both.issuing_by_next();
        assert!(!turning.is_good(&old, &policy, now()));
        let new = issue(&turning);
        assert!(turning.is_good(&new, &policy, now()));
        let trust = turning.trust(&new).expect("read");
        assert_eq!(
            trust.next.map(|ca| ca.fingerprint),
            Some(trust.operator_issuer)
        );

        let last = turning.without_old();
        assert_eq!((&last.next, last.is_issuing), (&None, false));
        assert_eq!(last.rotated_for.as_deref(), Some("now"));
        assert!(last.is_good(&new, &policy, now()) && !last.is_good(&old, &policy, now()));
        let mixed = Pair {
            cert: new.cert,
            key: old.key,
        };
        assert!(!last.is_good(&mixed, &policy, now()), "the key of another");
    }

    #[test]
    fn what_was_kept_before_there_were_rotations_is_read() {
        let text = r#"{"current": {"cert": "c", "key": "k"}}"#;
        let read: Authorities = serde_json::from_str(text).expect("read");
        let pair = Pair {
            cert: "c".into(),
            key: "k".into(),
        };
        assert_eq!(read, Authorities::of(pair));
    }
}

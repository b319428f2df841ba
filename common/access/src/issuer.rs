//! Verifies the tokens of service accounts, which are JSON Web Tokens (RFC 7519).
//!
//! `jsonwebtoken` parses and validates them. Its own backends would add a second cryptography
//! library, so this module lets it verify signatures with `ring`.

use jsonwebtoken::crypto::{CryptoProvider, JwtVerifier, KeyUtils};
use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::jwk::{AlgorithmParameters, EllipticCurve, Jwk};
use jsonwebtoken::signature::{self, Verifier};
use jsonwebtoken::{Algorithm, DecodingKey, DecodingKeyKind, Validation};
use ring::signature::{
    ECDSA_P256_SHA256_FIXED, ECDSA_P384_SHA384_FIXED, RSA_PKCS1_2048_8192_SHA256,
    RsaPublicKeyComponents, UnparsedPublicKey,
};
use serde::Deserialize;

use super::config::TokenIssuer;

/// The maximum size of a token in bytes, as in AWS STS.
pub const TOKEN_BYTES_MAX: usize = 20_000;
/// How far the issuer's clock may be ahead of the cluster's, in seconds.
const CLOCK_SKEW_MAX: i64 = 60;

static PROVIDER: CryptoProvider = CryptoProvider {
    signer_factory: |_, _| Err(ErrorKind::UnsupportedAlgorithm.into()),
    verifier_factory: |algorithm, key| Ok(Box::new(RingVerifier(*algorithm, key.clone()))),
    key_utils: KeyUtils::new_unimplemented(),
};

/// Why a token is rejected. No message quotes the token.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    #[error("The token is longer than {TOKEN_BYTES_MAX} bytes")]
    TooLong,
    #[error("The token is not a signed JSON Web Token with the claims iss, aud, sub and exp")]
    Malformed,
    #[error("The token is not signed with RS256, ES256 or ES384 by a key of the cluster's issuer")]
    Signature,
    #[error("The token is from another issuer")]
    Issuer,
    #[error("The token's audience must be {0}")]
    Audience(String),
    #[error("The token has expired")]
    Expired,
    #[error("The token is not valid yet")]
    NotYetValid,
}

/// The usable keys of a [`TokenIssuer`], and the claims that its tokens must have.
#[derive(Debug)]
pub struct Issuer {
    keys: Vec<PublicKey>,
    issuer: String,
    audience: String,
}

#[derive(Debug)]
struct PublicKey {
    id: Option<String>,
    /// The key decides the algorithm, so that a token cannot choose a weaker one.
    algorithm: Algorithm,
    key: DecodingKey,
}

#[derive(Deserialize)]
struct Claims {
    sub: String,
    exp: i64,
    nbf: Option<i64>,
}

impl PublicKey {
    fn read(json: &serde_json::Value) -> Option<PublicKey> {
        let jwk = Jwk::deserialize(json).ok()?;
        let algorithm = match &jwk.algorithm {
            AlgorithmParameters::RSA(_) => Algorithm::RS256,
            AlgorithmParameters::EllipticCurve(key) => match key.curve {
                EllipticCurve::P256 => Algorithm::ES256,
                EllipticCurve::P384 => Algorithm::ES384,
                _ => return None,
            },
            _ => return None,
        };
        Some(PublicKey {
            key: DecodingKey::from_jwk(&jwk).ok()?,
            id: jwk.common.key_id,
            algorithm,
        })
    }
}

impl Issuer {
    /// Keys of other types are skipped, as section 5 of RFC 7517 recommends.
    pub fn new(config: &TokenIssuer) -> Issuer {
        // This fails only if it has been called before.
        let _ = PROVIDER.install_default();
        Issuer {
            keys: config.keys.iter().filter_map(PublicKey::read).collect(),
            issuer: config.issuer.clone(),
            audience: config.audience.clone(),
        }
    }

    /// Whether any token could be accepted.
    pub fn has_keys(&self) -> bool {
        !self.keys.is_empty()
    }

    /// Verifies a token at `now`, in Unix seconds, and returns its subject.
    ///
    /// # Errors
    /// The token is invalid.
    pub fn verify(&self, token: &str, now: i64) -> Result<String, TokenError> {
        if token.len() > TOKEN_BYTES_MAX {
            return Err(TokenError::TooLong);
        }
        let header = jsonwebtoken::decode_header(token).map_err(|_| TokenError::Malformed)?;
        let may_have_signed =
            |key: &&PublicKey| header.kid.is_none() || key.id.is_none() || key.id == header.kid;
        let keys = self.keys.iter().filter(may_have_signed);
        let mut results = keys.map(|key| self.decode(token, key));
        let signed = results.find(|result| !matches!(result, Err(TokenError::Signature)));
        let claims = signed.ok_or(TokenError::Signature)??;
        if claims.exp <= now {
            Err(TokenError::Expired)
        } else if claims.nbf.is_some_and(|start| start > now + CLOCK_SKEW_MAX) {
            Err(TokenError::NotYetValid)
        } else {
            Ok(claims.sub)
        }
    }

    fn decode(&self, token: &str, key: &PublicKey) -> Result<Claims, TokenError> {
        let mut validation = Validation::new(key.algorithm);
        validation.set_required_spec_claims(&["iss", "aud", "sub", "exp"]);
        validation.set_issuer(&[&self.issuer]);
        validation.set_audience(&[&self.audience]);
        // The library would use this machine's clock, and not that of the cluster.
        validation.validate_exp = false;
        let decoded = jsonwebtoken::decode(token, &key.key, &validation);
        let decoded = decoded.map_err(|error| match error.kind() {
            ErrorKind::InvalidSignature | ErrorKind::InvalidAlgorithm => TokenError::Signature,
            ErrorKind::InvalidIssuer => TokenError::Issuer,
            ErrorKind::InvalidAudience => TokenError::Audience(self.audience.clone()),
            _ => TokenError::Malformed,
        })?;
        Ok(decoded.claims)
    }
}

struct RingVerifier(Algorithm, DecodingKey);

impl JwtVerifier for RingVerifier {
    fn algorithm(&self) -> Algorithm {
        self.0
    }
}

impl Verifier<Vec<u8>> for RingVerifier {
    fn verify(&self, message: &[u8], signature: &Vec<u8>) -> Result<(), signature::Error> {
        let on_curve =
            |curve, point| UnparsedPublicKey::new(curve, point).verify(message, signature);
        let verified = match (self.0, self.1.kind()) {
            (Algorithm::RS256, DecodingKeyKind::RsaModulusExponent { n, e }) => {
                let key = RsaPublicKeyComponents { n, e };
                key.verify(&RSA_PKCS1_2048_8192_SHA256, message, signature)
            }
            (Algorithm::ES256, DecodingKeyKind::SecretOrDer(point)) => {
                on_curve(&ECDSA_P256_SHA256_FIXED, point)
            }
            (Algorithm::ES384, DecodingKeyKind::SecretOrDer(point)) => {
                on_curve(&ECDSA_P384_SHA384_FIXED, point)
            }
            _ => Err(ring::error::Unspecified),
        };
        verified.map_err(|_| signature::Error::new())
    }
}

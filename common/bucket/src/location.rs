//! The URL of a bucket or a directory, with a prefix.

use std::fmt;
use std::str::FromStr;

use object_store::path::Path;

use crate::Error;

/// `s3://BUCKET/PREFIX` or `file:///DIRECTORY`. The path is taken literally, as the AWS CLI does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BucketUrl {
    /// The S3 bucket, or `None` for a directory.
    bucket: Option<String>,
    path: Path,
}

impl FromStr for BucketUrl {
    type Err = Error;

    fn from_str(url: &str) -> Result<Self, Error> {
        let invalid = |problem| Error::Url {
            url: url.to_owned(),
            problem,
        };
        let (scheme, rest) = url
            .split_once("://")
            .ok_or_else(|| invalid("it has no scheme"))?;
        let (host, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        let path = Path::parse(path)
            .map_err(|_| invalid("its path has an empty, \".\" or \"..\" segment"))?;
        let is_plain = |c: char| c.is_ascii_alphanumeric() || "-._".contains(c);
        let is_bucket_name = host.starts_with(char::is_alphanumeric) && host.chars().all(is_plain);
        let bucket = match scheme {
            "s3" if is_bucket_name => Some(host.to_owned()),
            "s3" => return Err(invalid("the name of its bucket is invalid")),
            "file" if host.is_empty() && !path.is_root() => None,
            "file" => return Err(invalid("it does not name an absolute directory")),
            _ => return Err(invalid("its scheme is not supported")),
        };
        Ok(BucketUrl { bucket, path })
    }
}

impl fmt::Display for BucketUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.bucket {
            Some(bucket) if self.path.is_root() => write!(f, "s3://{bucket}"),
            Some(bucket) => write!(f, "s3://{bucket}/{}", self.path),
            None => write!(f, "file:///{}", self.path),
        }
    }
}

impl BucketUrl {
    /// Returns the name of the S3 bucket, or `None` for a directory.
    pub fn bucket(&self) -> Option<&str> {
        self.bucket.as_deref()
    }

    /// Returns the prefix or the directory, without leading and trailing slashes.
    pub fn path(&self) -> &str {
        self.path.as_ref()
    }

    /// Returns whether `other` is this location or lies inside it. Only whole segments match, so
    /// `s3://b/rides` does not contain `s3://b/rides-2`.
    pub fn contains(&self, other: &BucketUrl) -> bool {
        self.bucket == other.bucket && other.path.prefix_matches(&self.path)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn url(text: &str) -> BucketUrl {
        text.parse().unwrap()
    }

    #[test]
    fn urls_are_normalized() {
        for (text, normal) in [
            ("s3://b", "s3://b"),
            ("s3://b/", "s3://b"),
            ("s3://b/p/a b%20/", "s3://b/p/a b%20"),
            ("file:///var/backups/", "file:///var/backups"),
        ] {
            assert_eq!(url(text).to_string(), normal);
        }
    }

    #[test]
    fn invalid_urls_are_rejected() {
        for text in [
            "b/p",
            "gs://b",
            "s3://",
            "s3://../p",
            "s3://key:secret@b/p",
            "s3://b//p",
            "s3://b/p/../q",
            "file://relative",
            "file:///",
        ] {
            assert!(text.parse::<BucketUrl>().is_err(), "{text}");
        }
    }

    #[test]
    fn containment_follows_segments() {
        assert!(url("s3://b").contains(&url("s3://b/rides")));
        assert!(url("s3://b/rides").contains(&url("s3://b/rides")));
        assert!(!url("s3://b/rides").contains(&url("s3://b/rides-2")));
        assert!(!url("s3://b/rides").contains(&url("s3://b")));
        assert!(!url("s3://b/rides").contains(&url("s3://c/rides")));
    }
}

//! Splits a manifest into its documents, and chooses a directory for each cluster.

use std::path::{Path, PathBuf};

use kv_local::dir::Dir;

use super::Error;

const KEY: &str = "KvAccessKey";
const CACHE: &str = "KvCache";
const PIPELINE: &str = "KvPipeline";

/// Returns the documents of the clusters, or the text itself if there are none.
pub fn split(text: &str) -> Vec<String> {
    let mut documents = all(text);
    documents.retain(|document| {
        ![KEY, CACHE, PIPELINE]
            .iter()
            .any(|kind| has_kind(document, kind))
    });
    if documents.is_empty() {
        documents.push(text.to_owned());
    }
    documents
}

/// Returns the documents of the `KvAccessKey`s.
pub fn keys(text: &str) -> Vec<String> {
    let mut documents = all(text);
    documents.retain(|document| has_kind(document, KEY));
    documents
}

/// Returns the documents of the `KvCache`s.
pub fn caches(text: &str) -> Vec<String> {
    let mut documents = all(text);
    documents.retain(|document| has_kind(document, CACHE));
    documents
}

/// Returns the documents of the `KvPipeline`s.
pub fn pipelines(text: &str) -> Vec<String> {
    let mut documents = all(text);
    documents.retain(|document| has_kind(document, PIPELINE));
    documents
}

/// Returns the names of the clusters.
pub fn cluster_names(text: &str) -> Vec<String> {
    split(text).iter().filter_map(|it| name(it)).collect()
}

/// Returns the names of the keys that an invalid manifest may still declare for `cluster`. A key
/// with a mistake, even in its kind, counts.
///
/// Returns `None` if the manifest lacks the cluster or has a document without a readable name,
/// because a missing key then proves no deletion.
pub fn key_names(text: &str, cluster: &str) -> Option<Vec<String>> {
    let (mut clusters, mut keys) = (Vec::new(), Vec::new());
    for document in all(text) {
        let found = name(&document)?;
        if has_kind(&document, "KvCluster") {
            clusters.push(found);
        } else if !has_kind(&document, CACHE) && !has_kind(&document, PIPELINE) {
            keys.push((found, string_at(&document, "spec", "clusterName")));
        }
    }
    let position = clusters.iter().position(|it| it == cluster)?;
    clusters.remove(position);
    keys.retain(|(_, owner)| owner.as_ref().is_none_or(|it| !clusters.contains(it)));
    Some(keys.into_iter().map(|(key, _)| key).collect())
}

/// A document with a syntax error still counts. Skipping it would revoke a key or stop a cache.
fn has_kind(document: &str, kind: &str) -> bool {
    match serde_yaml::from_str::<serde_yaml::Value>(document) {
        Ok(value) => value.get("kind").and_then(|kind| kind.as_str()) == Some(kind),
        Err(_) => document.contains(kind),
    }
}

/// Returns the documents of a YAML text that are not empty. Each is preceded by blank lines, so
/// that errors have the line numbers of the file.
fn all(text: &str) -> Vec<String> {
    let mut documents = vec![String::new()];
    for (index, line) in text.lines().enumerate() {
        // YAML forbids this marker at the start of any line within a document.
        let after_marker = line.strip_prefix("---");
        if after_marker.is_some_and(|rest| rest.is_empty() || rest.starts_with([' ', '\t'])) {
            documents.push("\n".repeat(index));
        }
        if let Some(document) = documents.last_mut() {
            document.extend([line, "\n"]);
        }
    }
    documents.retain(|document| {
        let mut lines = document
            .lines()
            .map(|line| line.trim_start_matches("---").trim());
        lines.any(|line| !line.is_empty() && !line.starts_with('#'))
    });
    documents
}

/// Returns the `metadata.name` of a document, even if the rest of it is not a valid `KvCluster`.
pub fn name(document: &str) -> Option<String> {
    string_at(document, "metadata", "name")
}

fn string_at(document: &str, section: &str, field: &str) -> Option<String> {
    let value: serde_yaml::Value = serde_yaml::from_str(document).ok()?;
    Some(value.get(section)?.get(field)?.as_str()?.to_owned())
}

/// Returns the document of the running cluster `cluster`. If none has that name, it returns one
/// whose errors explain why: the only document, or one that cannot be parsed.
///
/// # Errors
/// Fails if several documents have that name, or if all have other names.
pub fn select(file: &Path, text: &str, cluster: &str) -> Result<String, Error> {
    let (mut named, others): (Vec<_>, Vec<_>) = { split(text).into_iter() }
        .partition(|document| name(document).as_deref() == Some(cluster));
    let (file, cluster) = (file.to_owned(), cluster.to_owned());
    if named.len() > 1 {
        return Err(Error::DuplicateCluster { file, cluster });
    }
    let is_only = others.len() == 1;
    let explains = |document: &String| is_only || name(document).is_none();
    let found = named.pop().or_else(|| others.into_iter().find(explains));
    found.ok_or(Error::MissingCluster { file, cluster })
}

/// Returns the directory of a cluster. `dir` is the value of `--dir`, and `is_alone` tells whether
/// the manifest has no other cluster.
///
/// # Errors
/// Fails if several clusters are to share a directory that is itself a cluster's.
pub fn directory(
    file: &Path,
    dir: Option<&Path>,
    name: &str,
    is_alone: bool,
) -> Result<PathBuf, Error> {
    let Some(dir) = dir else {
        let parent = file.parent().unwrap_or(Path::new(""));
        return Ok(parent.join(".ringkv").join(name));
    };
    let nested = dir.join(name);
    match (is_alone, holds_cluster(dir)) {
        (false, true) => Err(Error::SharedDirectory {
            dir: dir.to_owned(),
        }),
        (false, false) => Ok(nested),
        // The other clusters were removed from the manifest.
        (true, false) if holds_cluster(&nested) => Ok(nested),
        (true, _) => Ok(dir.to_owned()),
    }
}

/// Returns the clusters in the subdirectories of `root`. The list is empty if `root` is itself the
/// directory of a cluster.
pub fn nested_clusters(root: &Path) -> Result<Vec<PathBuf>, kv_local::Error> {
    if holds_cluster(root) || !root.is_dir() {
        return Ok(Vec::new());
    }
    let mut nested = kv_local::dir::entries(root)?;
    nested.retain(|path| holds_cluster(path));
    nested.sort();
    Ok(nested)
}

fn holds_cluster(path: &Path) -> bool {
    Dir::open(path).is_ok_and(|dir| dir.status().exists() || dir.identity().exists())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_readable_manifest_proves_that_a_key_was_deleted() {
        let text = "{kind: KvCluster, metadata: {name: rides}, spec: {nodes: -1}}
--- {kind: KvCluster, metadata: {name: walks}}
--- {kind: KvAccessKey, metadata: {name: a}, spec: {clusterName: walks}}
--- {kind: KvAccessKey, metadata: {name: b}, spec: {clusterName: ride}}
--- {kind: KvKey, metadata: {name: c}, spec: {clusterName: rides}}";
        assert_eq!(key_names(text, "rides").expect("readable"), ["b", "c"]);
        assert_eq!(key_names(&format!("{text}\n--- ["), "rides"), None);
        assert_eq!(key_names("", "rides"), None);
    }

    const TWO: &str = "# A comment.\n---\nmetadata: {name: a}\n--- # b\nmetadata: {name: b}\n---\n";

    #[test]
    fn splits_documents_and_keeps_their_line_numbers() {
        let expected = [
            "\n---\nmetadata: {name: a}\n",
            "\n\n\n--- # b\nmetadata: {name: b}\n",
        ];
        assert_eq!(split(TWO), expected);
        assert_eq!(split("a: |\n  ---\n"), ["a: |\n  ---\n"]);
        assert_eq!(split("# nothing"), ["# nothing"]);
    }

    #[test]
    fn selects_a_cluster_or_the_document_that_explains_its_absence() {
        let select = |text: &str, cluster| select(Path::new("file"), text, cluster);
        let selected = select(TWO, "b").expect("found");
        assert_eq!(name(&selected).as_deref(), Some("b"));
        let missing = select(TWO, "c");
        assert!(matches!(missing, Err(Error::MissingCluster { .. })));
        let twice = select(&TWO.repeat(2), "a");
        assert!(matches!(twice, Err(Error::DuplicateCluster { .. })));
        let broken = select(&TWO.replace("b}", "b"), "b").expect("found");
        assert!(broken.ends_with("{name: b\n"), "{broken}");
    }

    /// The directory contains the private key of the cluster's CA.
    #[test]
    fn default_directory_is_ignored_by_git() {
        let ignored = include_str!("../../../../.gitignore");
        let dir = directory(Path::new("examples/cluster.yaml"), None, "rides", true);
        assert_eq!(dir.expect("a path"), Path::new("examples/.ringkv/rides"));
        assert!(ignored.lines().any(|line| line == ".ringkv/"), "{ignored}");
    }

    #[test]
    fn a_cluster_keeps_its_directory_when_the_manifest_changes() {
        let root = tempfile::tempdir().expect("directory");
        let (root, nested) = (root.path(), root.path().join("a"));
        let find = |dir, is_alone| directory(Path::new("file"), Some(dir), "a", is_alone).ok();
        assert_eq!(find(root, true).as_deref(), Some(root));
        assert_eq!(find(root, false).as_ref(), Some(&nested));
        std::fs::write(Dir::create(&nested).expect("created").status(), "").expect("written");
        assert_eq!(find(root, true).as_ref(), Some(&nested));
        assert_eq!(find(&nested, false), None);
        assert_eq!(nested_clusters(root).expect("listed"), [nested]);
    }
}

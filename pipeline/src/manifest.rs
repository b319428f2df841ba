//! Reads a `KvPipeline` from YAML.

use std::collections::BTreeMap;

use kv_pipeline_spec::spec::Spec;
use kv_pipeline_spec::valid::Pipeline;
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};

/// The fields of `spec` that only the operator reads.
const OPERATOR_FIELDS: [&str; 5] = [
    "clusterName",
    "replicas",
    "credentialsSecretName",
    "resources",
    "pod",
];
/// The fields of [`Spec`].
const FIELDS: [&str; 6] = [
    "source",
    "filter",
    "filterNames",
    "filterValues",
    "aggregate",
    "sink",
];

/// A mistake in a manifest.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("the manifest is invalid")]
    Yaml(#[from] serde_yaml::Error),
    #[error("the manifest is invalid: {0}")]
    Invalid(String),
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Manifest<S> {
    api_version: String,
    metadata: Metadata,
    spec: S,
}

#[derive(Deserialize)]
struct Metadata {
    name: String,
}

/// Deserializes the only `KvPipeline` among the documents of `text`.
fn select<T: DeserializeOwned>(text: &str) -> Result<T, Error> {
    let documents = || serde_yaml::Deserializer::from_str(text);
    let mut found = Vec::new();
    // A document can be read only once, and errors have line numbers only if it is read directly.
    for (first, second) in documents().zip(documents()) {
        let value = serde_yaml::Value::deserialize(first)?;
        if value.get("kind").and_then(serde_yaml::Value::as_str) == Some("KvPipeline") {
            found.push(T::deserialize(second)?);
        }
    }
    let count = found.len();
    found.pop().filter(|_| count == 1).ok_or_else(|| {
        Error::Invalid(format!(
            "it must have one document of kind KvPipeline, but has {count}"
        ))
    })
}

/// Returns the only `KvPipeline` of a manifest.
pub fn parse(text: &str) -> Result<Pipeline, Error> {
    let outline: Manifest<BTreeMap<String, IgnoredAny>> = select(text)?;
    if outline.api_version != "ringkv.dev/v1alpha1" {
        return Err(Error::Invalid(
            "it must have apiVersion ringkv.dev/v1alpha1".into(),
        ));
    }
    let is_known = |name: &&String| {
        FIELDS.contains(&name.as_str()) || OPERATOR_FIELDS.contains(&name.as_str())
    };
    if let Some(name) = outline.spec.keys().find(|name| !is_known(name)) {
        return Err(Error::Invalid(format!(
            "spec.{name}: is not a field of KvPipeline"
        )));
    }
    let manifest: Manifest<Spec> = select(text)?;
    Pipeline::new(&manifest.metadata.name, &manifest.spec).map_err(|violations| {
        let violations: Vec<String> = violations.iter().map(ToString::to_string).collect();
        Error::Invalid(violations.join("; "))
    })
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use super::*;
    use kv_probes::causes::describe;

    #[test]
    fn the_examples_are_valid() {
        let examples = std::env::var("CARGO_MANIFEST_DIR").unwrap() + "/../examples/pipelines";
        let paths = std::fs::read_dir(examples)
            .unwrap()
            .map(|entry| entry.unwrap().path());
        let manifests: Vec<PathBuf> = paths
            .filter(|path| path.extension().is_some_and(|end| end == "yaml"))
            .collect();
        assert!(manifests.len() >= 4);
        for path in manifests {
            parse(&std::fs::read_to_string(&path).unwrap())
                .unwrap_or_else(|error| panic!("{path:?}: {error:?}"));
        }
    }

    #[test]
    fn a_file_may_have_other_documents() {
        let key = "---\nkind: KvAccessKey\n";
        let pipeline = "--- {apiVersion: ringkv.dev/v1alpha1, kind: KvPipeline, metadata: {name: a}, \
                        spec: {source: {table: abc}, sink: {webhook: {url: 'http://a/'}}}}\n";
        parse(&[key, pipeline, "---\n"].concat()).unwrap();
        for (text, expected) in [(key.to_owned(), "has 0"), (pipeline.repeat(2), "has 2")] {
            let message = describe(&parse(&text).unwrap_err());
            assert!(message.contains(expected), "{message}");
        }
    }

    #[test]
    fn errors_name_the_field() {
        let head = "{apiVersion: ringkv.dev/v1alpha1, kind: KvPipeline, metadata: {name: a}, spec:";
        for (spec, expected) in [
            ("{source: {table: abc}, sink: {}, filtr: a}", "spec.filtr"),
            (
                "{source: {tabel: abc}, sink: {}}",
                "spec.source: unknown field `tabel`",
            ),
            (
                "{source: {table: abc}, sink: {}, replicas: 2}",
                "spec.sink: must have exactly one",
            ),
        ] {
            let message = describe(&parse(&format!("{head} {spec}}}")).unwrap_err());
            assert!(message.contains(expected), "{message}");
        }
    }
}

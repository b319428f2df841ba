//! Reads the `KvPipeline` documents of a manifest, and runs the `pipeline` commands.

use std::convert::Infallible;
use std::path::Path;

use kube::ResourceExt;
use kv_crd::KvCluster;
use kv_crd::condition::Reason;
use kv_crd::manifest::{self, ManifestError};
use kv_crd::pipeline::KvPipeline;

use super::{Error, documents, status};
use crate::args;
use crate::commands::{self, pipeline::Command};

/// Returns the pipelines of one cluster of the manifest.
///
/// # Errors
/// Fails if a pipeline is invalid, names no cluster of the manifest, or has a name that is taken.
pub fn declared(file: &Path, text: &str, cluster: &KvCluster) -> Result<Vec<KvPipeline>, Error> {
    let invalid = |errors| {
        let file = file.to_owned();
        Error::from(commands::Error::InvalidManifest { file, errors })
    };
    let clusters = documents::cluster_names(text);
    let mut pipelines: Vec<KvPipeline> = Vec::new();
    for document in documents::pipelines(text) {
        let pipeline = manifest::parse_pipeline(&document).map_err(invalid)?;
        let (name, spec) = (pipeline.name_any(), &pipeline.spec);
        let named = &spec.cluster_name;
        let is_same = |it: &KvPipeline| it.name_any() == name && it.spec.cluster_name == *named;
        let (path, message) = if !clusters.contains(named) {
            let message = format!("must name a KvCluster of this manifest, got {named}");
            ("spec.clusterName", message)
        } else if pipelines.iter().any(is_same) {
            let message = format!("another pipeline is named {name}; rename one");
            ("metadata.name", message)
        } else if spec.sink.lambda.iter().any(|it| it.command.is_none()) {
            let message = "needs a command on the local platform, which runs no images";
            ("spec.sink.lambda", message.to_owned())
        } else {
            pipelines.push(pipeline);
            continue;
        };
        let error = ManifestError::at(&document, path, message, Reason::InvalidSpec);
        return Err(invalid(vec![error]));
    }
    pipelines.retain(|pipeline| pipeline.spec.cluster_name == cluster.name_any());
    Ok(pipelines)
}

/// Replaces this process with `kv-pipeline`, with the settings of the pipeline's workers.
///
/// # Errors
/// Fails if the operator has never run the pipeline.
pub fn run(command: Command<args::Dir>) -> Result<Infallible, Error> {
    let (pipeline, arguments) = command.split();
    let (dir, _) = status::open(&pipeline.cluster.dir)?;
    Ok(kv_local::pipelines::exec(&dir, &pipeline.name, &arguments)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_the_example_and_reports_mistakes_with_their_lines() {
        let example = include_str!("../../../../examples/migration.yaml");
        let read = |text: &str| {
            let cluster = manifest::parse(&documents::split(text)[0], None).expect("valid");
            let pipelines = declared(Path::new("file"), text, &cluster);
            let count = pipelines.map(|pipelines| pipelines.len());
            count.map_err(|error| error.to_string())
        };
        assert_eq!((documents::split(example).len(), read(example)), (1, Ok(1)));
        for (old, new, expected) in [
            (
                "clusterName: rides",
                "clusterName: ride",
                "must name a KvCluster",
            ),
            ("start: Snapshot", "start: Oldest", "spec.sink.copy"),
            (
                "copy: {table: bookings}",
                "lambda: {image: a}",
                "needs a command",
            ),
        ] {
            let error = read(&example.replace(old, new)).expect_err("invalid");
            let is_located = error.starts_with("file:") && !error.starts_with("file: ");
            assert!(is_located && error.contains(expected), "{error}");
        }
    }
}

//! `plan -f new.yaml`: previews the effect of a changed `KvCluster` without applying it.

use std::fmt::Write as _;

use kv_crd::KvCluster;
use kv_operator_core::model::operations::OperationRequests;
use kv_operator_core::model::{Defaults, validate};
use kv_operator_core::plan::preview::{Preview, preview};
use kv_operator_core::plural::plural;

use super::show::{Format, size};
use super::{Error, ObservedCluster};

/// Returns the preview for `object`, formatted for printing.
///
/// # Errors
/// Fails if the object is invalid or no node responds.
pub fn plan(
    cluster: &ObservedCluster,
    object: &KvCluster,
    defaults: Defaults,
    operations: &OperationRequests,
    format: Format,
) -> Result<String, Error> {
    cluster.addresses()?;
    let known = cluster.view.cluster.as_ref();
    let known = known.ok_or_else(|| cluster.unreachable_error())?;
    let wanted = validate::validate(object, defaults)?;
    let progress = cluster.view.progress.as_ref();
    let preview = preview(&cluster.world(&wanted, operations), known, progress);
    match format {
        Format::Json => Ok(serde_json::to_string_pretty(&preview).map_err(Error::Json)? + "\n"),
        Format::Yaml => serde_yaml::to_string(&preview).map_err(Error::Yaml),
        Format::Table => Ok(table(&preview)),
    }
}

fn table(preview: &Preview) -> String {
    let Preview {
        join,
        leave,
        restart,
        waiting,
        tokens,
        replication_factor,
        settings,
        partitions,
        bytes,
        eta_seconds,
        notes,
        forbidden,
    } = preview;
    let mut text = String::new();
    // Writing to a String does not fail.
    for node in join {
        let _ = writeln!(
            text,
            "+ {} in zone {}, group {}",
            node.name, node.zone, node.group
        );
    }
    for name in leave {
        let _ = writeln!(text, "- {name}");
    }
    for name in restart {
        let waiting = waiting.as_ref();
        let until = waiting
            .filter(|waiting| waiting.restart.contains(name))
            .map_or_else(String::new, |waiting| {
                format!(", not before {} (spec.maintenance)", waiting.until)
            });
        let _ = writeln!(text, "~ {name} restarts{until}");
    }
    if replication_factor.0 != replication_factor.1 {
        let _ = writeln!(
            text,
            "replication factor: {} -> {}",
            replication_factor.0, replication_factor.1
        );
    }
    for change in settings {
        let _ = writeln!(text, "{change}");
    }
    let _ = writeln!(text, "tokens to change: {tokens}");
    let eta = eta_seconds.map_or_else(String::new, |eta| format!(", about {eta} s"));
    let _ = writeln!(
        text,
        "to move: {}, {}{eta}",
        plural(partitions, "partition replica", "partition replicas"),
        size(*bytes)
    );
    for note in notes {
        let _ = writeln!(text, "note: {note}");
    }
    for reason in forbidden {
        let _ = writeln!(text, "forbidden: {reason}");
    }
    text
}

#[cfg(test)]
mod tests {
    use kv_operator_core::plan::preview::Waiting;

    use super::*;

    #[test]
    fn shows_the_maintenance_window_of_a_deferred_restart() {
        let mut preview = Preview {
            restart: vec!["rides-1".into(), "rides-2".into()],
            waiting: Some(Waiting {
                restart: vec!["rides-2".into()],
                until: "2026-11-28T02:00:00Z".into(),
            }),
            ..Preview::default()
        };
        let text = table(&preview);
        assert!(
            text.starts_with(
                "~ rides-1 restarts\n~ rides-2 restarts, not before 2026-11-28T02:00:00Z (spec.maintenance)\n"
            ),
            "{text}"
        );
        preview.waiting = None;
        let text = table(&preview);
        assert!(
            text.starts_with("~ rides-1 restarts\n~ rides-2 restarts\n"),
            "{text}"
        );
    }
}

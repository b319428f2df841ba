//! Background work, and the state of the peer regions.

use std::collections::BTreeMap;

use kv_console::Reply;
use kv_core::meta::View;
use kv_proto::admin::ListConflictsRequest;
use serde_json::json;

use super::tables::TableName;
use super::{KeyspaceName, reply};
use crate::admin::backups::messages;
use crate::admin::control::NodeControl;
use crate::admin::{Control as _, ControlError};

/// The number of entries in each list.
const ROWS_MAX: usize = 100;

/// Keeps the newest entries of a list that starts with the oldest, and puts them first.
fn newest<T>(list: Vec<T>) -> Vec<T> {
    list.into_iter().rev().take(ROWS_MAX).collect()
}

pub(super) async fn jobs(control: &NodeControl, view: &View) -> Result<Reply, ControlError> {
    let (state, now_ms) = (&view.state, control.mailboxes.now().wall_ms);
    let status = control.scheduler_status().await;
    let scrub = state.cluster.scrub.as_ref().filter(|it| it.pass > 0);
    let scrub = scrub.map(|scrub| {
        let progress = status.as_ref().and_then(|status| status.scrub);
        json!({
            "table": state.tables.get(&scrub.table).map(|table| &table.name),
            "startedMs": scrub.started_ms,
            "endedMs": scrub.ended_ms,
            "unverified": scrub.unverified,
            "percentDone": progress.map(|progress| progress.percent),
            "findings": crate::admin::control::findings(state),
        })
    });
    let splitting = view.splitting.iter().filter_map(|id| view.group(*id));
    let splits = splitting.take(ROWS_MAX).map(|group| {
        let child = group.split.as_ref().map(|split| split.child);
        let keyspace = KeyspaceName::of(view, group.table);
        json!({ "id": group.id, "child": child, "keyspace": keyspace })
    });
    let backups = messages::truncated(messages::own_list(state, now_ms)).backups;
    reply(&json!({
        "hasReports": status.is_some(),
        "progress": control.progress().await?,
        "names": (state.nodes.values().map(|it| (it.id, &it.name))).collect::<BTreeMap<_, _>>(),
        "splits": splits.collect::<Vec<_>>(),
        "backups": newest(backups),
        "restores": newest(messages::restores(state, now_ms).restores),
        "transfers": newest(messages::transfers(state, now_ms).transfers),
        "scrub": scrub,
    }))
}

pub(super) async fn regions(control: &NodeControl) -> Result<Reply, ControlError> {
    let regions = control.regions().await?;
    let name = regions.settings.map(|settings| settings.name);
    reply(&json!({ "name": name, "peers": regions.peers }))
}

pub(super) async fn conflicts(
    control: &NodeControl,
    TableName { account, table }: TableName,
) -> Result<Reply, ControlError> {
    let request = ListConflictsRequest {
        account,
        table,
        limit: ROWS_MAX as u32,
    };
    reply(&control.list_conflicts(request).await?)
}

//! Tracks the history of provisioned throughput: when it changed, and its peak, which remains as
//! warm throughput.

use kv_api::tables::{
    Billing, IndexSettings, Table, TableSettingsChange, ThroughputChanges, WarmThroughput,
};

use crate::describe::{effective_warm, index_billing, provisioned_units};

/// Records in `settings` the effects of new billing for a table and for its indexes (by name).
pub fn record_changes(
    settings: &mut TableSettingsChange,
    table: &Table,
    billing: Option<Billing>,
    indexes: &[(String, Billing)],
    now_ms: u64,
) {
    let billed = billing.unwrap_or(table.billing);
    if billed != table.billing {
        let changes = table
            .settings
            .index_settings("")
            .and_then(|part| part.units);
        let warm = retained_warm(table.billing, billed, table.settings.warm);
        settings.warm = settings.warm.or(warm);
        if let Some(units) = changed(table.billing, billed, changes, now_ms) {
            part(settings, "").units = Some(units);
        }
    }
    for index in &table.indexes {
        let name = &index.schema.name;
        let requested = indexes.iter().find(|(named, _)| named == name);
        let old = index_billing(table, index);
        let new = match (billed, requested) {
            (Billing::PayPerRequest, _) => Billing::PayPerRequest,
            (_, Some((_, new))) => *new,
            (_, None) => index.billing,
        };
        if index.schema.is_local() || index.is_vector() || old == new {
            continue;
        }
        let stored = table.settings.index_settings(name);
        let warm = retained_warm(old, new, stored.and_then(|part| part.warm));
        let units = changed(old, new, stored.and_then(|part| part.units), now_ms);
        if warm.is_some() || units.is_some() {
            let part = part(settings, name);
            part.warm = part.warm.or(warm);
            part.units = units;
        }
    }
}

/// Returns the updated change history, or `None` if the billing is unchanged.
///
/// A switch to on-demand sets the time of the last decrease, but does not count towards the daily
/// decreases. A switch to provisioned counts as an increase (ack-api-quirks, DDB-TABLE-183, and the
/// `update-table` example in the AWS CLI reference).
fn changed(
    old: Billing,
    new: Billing,
    before: Option<ThroughputChanges>,
    now_ms: u64,
) -> Option<ThroughputChanges> {
    let before = before.unwrap_or_default();
    match (old, new) {
        _ if old == new => None,
        (_, Billing::PayPerRequest) => Some(ThroughputChanges {
            decreases: before.decreases_today(now_ms),
            decreased_ms: now_ms,
            ..before
        }),
        _ => Some(before.with(provisioned_units(old), provisioned_units(new), now_ms)),
    }
}

/// Returns the previous warm throughput if it must be stored, because the new billing implies less.
fn retained_warm(
    old: Billing,
    new: Billing,
    stored: Option<WarmThroughput>,
) -> Option<WarmThroughput> {
    let before = effective_warm(old, stored);
    (effective_warm(new, stored) != effective_warm(new, Some(before))).then_some(before)
}

fn part<'e>(settings: &'e mut TableSettingsChange, name: &str) -> &'e mut IndexSettings {
    let at = settings.indexes.iter().position(|part| part.index == name);
    let at = at.unwrap_or_else(|| {
        settings.indexes.push(IndexSettings {
            index: name.to_owned(),
            ..Default::default()
        });
        settings.indexes.len() - 1
    });
    &mut settings.indexes[at]
}

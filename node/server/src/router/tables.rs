//! Converts between the API's table types and metadata records.

use kv_core::api::Caller;
use kv_core::api::regions::ReplicaStatus;
use kv_core::ids::TableId;
use kv_core::meta::records;
use kv_core::meta::wire::{
    self, CreateTable, IndexUnits, NewBilling, StreamChange, TableName, UpdateTable,
};
use kv_core::tables::{
    Billing, Index, IndexChange, NewIndex, NewTable, Stream, StreamView, Table, TableChange,
    TableSettingsChange, TableStatus, TtlSettings,
};
use kv_model::index::Projection;
use kv_model::schema::{KeyAttribute, KeyKind};
use kv_model::vector::{Distance, VectorSchema};

pub fn name_of(caller: &Caller, name: &str) -> TableName {
    TableName {
        account: caller.account.clone(),
        name: name.to_owned(),
    }
}

fn units(billing: Billing) -> (u64, u64) {
    match billing {
        Billing::PayPerRequest => (0, 0),
        Billing::Provisioned { read, write } => (read, write),
    }
}

fn attribute(attribute: KeyAttribute) -> records::KeyAttribute {
    let kind = match attribute.kind {
        KeyKind::S => "S",
        KeyKind::N => "N",
        KeyKind::B => "B",
    };
    records::KeyAttribute {
        name: attribute.name,
        kind: kind.to_owned(),
    }
}

pub fn create(caller: &Caller, new: NewTable, created_ms: u64) -> CreateTable {
    let NewTable {
        account: _,
        name,
        schema,
        billing,
        deletion_protection,
        partitions,
        indexes,
        stream,
        settings,
    } = new;
    let (read_units, write_units) = units(billing);
    CreateTable {
        table: name_of(caller, &name),
        uuid: uuid::Uuid::new_v4().to_string(),
        hash: attribute(schema.hash),
        range: schema.range.map(attribute),
        read_units,
        write_units,
        deletion_protection,
        created_ms,
        partitions,
        consumers: Vec::new(),
        indexes: indexes.into_iter().map(index).collect(),
        stream: stream.map(|view| new_stream(view, created_ms)),
        settings: (settings != TableSettingsChange::default())
            .then(|| with_timestamps(settings, created_ms)),
        ttl: None,
        context_key: super::new_context_key(),
    }
}

pub fn update(caller: &Caller, name: &str, change: TableChange, at_ms: u64) -> UpdateTable {
    let TableChange {
        billing,
        deletion_protection,
        index,
        index_units,
        stream,
        ttl: expiry,
        settings,
    } = change;
    let mut index = index.map(index_change);
    if !index_units.is_empty() {
        let each = index_units.into_iter().map(|(name, billing)| {
            let (read_units, write_units) = units(billing);
            IndexUnits {
                name,
                read_units,
                write_units,
            }
        });
        index.get_or_insert_default().units = each.collect();
    }
    let billing = billing.map(|billing| {
        let (read_units, write_units) = units(billing);
        NewBilling {
            read_units,
            write_units,
            at_ms,
        }
    });
    UpdateTable {
        table: name_of(caller, name),
        at_ms,
        billing,
        deletion_protection,
        index,
        stream: stream.map(|view| StreamChange {
            begin: view.map(|view| new_stream(view, at_ms)),
            end_ms: at_ms,
        }),
        ttl: expiry.map(|(attribute, enabled)| records::TtlSettings {
            attribute,
            enabled,
            changed_ms: at_ms,
        }),
        settings: settings.map(|settings| with_timestamps(settings, at_ms)),
    }
}

/// Sets the timestamps of changes to the table class and to contributor insights.
fn with_timestamps(mut settings: TableSettingsChange, at_ms: u64) -> TableSettingsChange {
    if let Some(class) = &mut settings.class {
        class.at_ms = at_ms;
    }
    for insights in settings
        .indexes
        .iter_mut()
        .filter_map(|p| p.insights.as_mut())
    {
        insights.at_ms = at_ms;
    }
    settings
}

fn new_stream(view: StreamView, created_ms: u64) -> records::Stream {
    records::Stream {
        view: view as i32,
        created_ms,
        ..Default::default()
    }
}

fn index(new: NewIndex) -> records::Index {
    let NewIndex {
        name,
        local,
        hash,
        range,
        projection,
        billing,
        vector: vector_schema,
    } = new;
    let (read_units, write_units) = units(billing);
    let (projection, include) = match projection {
        Projection::All => (records::ProjectionKind::All, Vec::new()),
        Projection::KeysOnly => (records::ProjectionKind::KeysOnly, Vec::new()),
        Projection::Include(names) => (records::ProjectionKind::Include, names),
    };
    records::Index {
        name,
        local,
        hash: hash.into_iter().map(attribute).collect(),
        range: range.into_iter().map(attribute).collect(),
        projection: projection as i32,
        include,
        read_units,
        write_units,
        vector: vector_schema.map(vector),
        ..Default::default()
    }
}

fn vector(schema: VectorSchema) -> records::Vector {
    let distance = match schema.distance {
        Distance::Cosine => records::Distance::Cosine,
        Distance::Euclidean => records::Distance::Euclidean,
        Distance::DotProduct => records::Distance::DotProduct,
    };
    let search = schema.search.into_iter();
    records::Vector {
        attribute: schema.attribute,
        dimensions: schema.dimensions,
        distance: distance as i32,
        search: search
            .map(|element| records::SearchElement {
                key: attribute(element.key),
                hash: element.hash,
            })
            .collect(),
    }
}

fn index_change(change: IndexChange) -> wire::IndexChange {
    let mut wire = wire::IndexChange::default();
    match change {
        IndexChange::Create(new) => wire.create = Some(index(new)),
        IndexChange::Delete(name) => wire.delete = name,
    }
    wire
}

fn index_of(record: &records::Index) -> Index {
    Index {
        schema: record.schema(),
        status: status_of(record.state()),
        backfilling: record.backfilling,
        allocating: record.allocating,
        billing: billing_of(record.read_units, record.write_units),
        item_count: 0,
        size_bytes: 0,
    }
}

fn status_of(state: records::TableState) -> TableStatus {
    match state {
        records::TableState::Creating => TableStatus::Creating,
        records::TableState::Active => TableStatus::Active,
        records::TableState::Updating => TableStatus::Updating,
        records::TableState::Deleting | records::TableState::Deleted => TableStatus::Deleting,
    }
}

/// Returns the status of a table. A replica that is joining or leaving is not active.
fn table_status(record: &records::Table) -> TableStatus {
    match (status_of(record.state()), record.replica_status()) {
        (status @ TableStatus::Deleting, _) | (status, None | Some(ReplicaStatus::Active)) => {
            status
        }
        (_, Some(ReplicaStatus::Creating)) => TableStatus::Creating,
        _ if record.is_leaving_for_deletion() => TableStatus::Deleting,
        _ => TableStatus::Updating,
    }
}

fn billing_of(read: u64, write: u64) -> Billing {
    match (read, write) {
        (0, 0) => Billing::PayPerRequest,
        (read, write) => Billing::Provisioned { read, write },
    }
}

pub fn table_of(record: &records::Table) -> Table {
    Table {
        id: TableId(record.id),
        uuid: record.uuid.clone(),
        account: record.account.clone(),
        name: record.name.clone(),
        schema: record.schema(),
        status: table_status(record),
        billing: billing_of(record.read_units, record.write_units),
        deletion_protection: record.deletion_protection,
        created_ms: record.created_ms,
        billing_changed_ms: Some(record.billing_changed_ms).filter(|&at| at > 0),
        item_count: 0,
        size_bytes: 0,
        indexes: record.indexes.iter().map(index_of).collect(),
        streams: record.streams.iter().map(stream_of).collect(),
        ttl: record.ttl.as_ref().map(|expiry| TtlSettings {
            attribute: expiry.attribute.clone(),
            enabled: expiry.enabled,
            changed_ms: expiry.changed_ms,
        }),
        settings: record.settings.clone().unwrap_or_default(),
        replicas: record.replicas(),
        replica_status: record.replica_status(),
    }
}

fn stream_of(record: &records::Stream) -> Stream {
    Stream {
        id: record.id,
        view: record.view(),
        created_ms: record.created_ms,
        ended_ms: Some(record.ended_ms).filter(|&at| at > 0),
    }
}

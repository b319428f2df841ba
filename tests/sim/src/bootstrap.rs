//! The initial metadata of a simulated cluster, and the definitions of its tables.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::OnceLock;

use bytes::Bytes;
use kv_core::api::tables::StreamView;
use kv_core::meta::MetaState;
use kv_core::meta::records::{
    Index, KeyAttribute, Node, NodeState, ProjectionKind, Settings, Stream, TtlSettings,
};
use kv_core::meta::wire::{Change, CreateTable, TableName, UpdateTable};
use kv_ring::{NodeId, NodeSpec, Token, plan};

use super::workload::{ACCOUNT, CHURN, EXPIRY, TABLE};

/// The initial replication factor. The simulated operator may change it.
pub const REPLICAS: usize = 3;
/// The rebalancing bandwidth per node. It is so low that snapshots have to queue.
const MOVE_BYTES_PER_SECOND: u64 = 64_000;
/// The split threshold. The tombstones of an index occasionally exceed it.
const PARTITION_BYTES_MAX: u64 = 6_000;
pub const ZONES: [&str; 3] = ["a", "b", "c"];

/// The name of the checked table's global index.
pub const GLOBAL: &str = "global";

type Tokens = BTreeMap<NodeId, Vec<Token>>;

/// Returns the initial tokens. Planning takes longer than a run, so the result is cached for the
/// usual cluster sizes.
fn tokens(nodes: u64) -> Cow<'static, Tokens> {
    static THREE: OnceLock<Tokens> = OnceLock::new();
    static FIVE: OnceLock<Tokens> = OnceLock::new();
    let plan = || {
        let specs: Vec<NodeSpec> = (1..=nodes)
            .map(|id| NodeSpec {
                id: NodeId(id),
                zone: zone(id).into(),
                host: format!("host-{id}").as_str().into(),
                weight: 1,
            })
            .collect();
        plan::initial(&specs, REPLICAS).expect("nodes of weight 1 have a valid plan")
    };
    match nodes {
        3 => Cow::Borrowed(THREE.get_or_init(plan)),
        5 => Cow::Borrowed(FIVE.get_or_init(plan)),
        _ => Cow::Owned(plan()),
    }
}

fn zone(id: u64) -> &'static str {
    ZONES[(id as usize - 1) % ZONES.len()]
}

/// Returns the initial metadata of a cluster of `nodes` nodes.
pub fn metadata(nodes: u64) -> MetaState {
    let planned = tokens(nodes);
    let records = (1..=nodes)
        .map(|id| Node {
            id,
            name: format!("node-{id}"),
            zone: zone(id).to_owned(),
            host: format!("host-{id}"),
            weight: 1,
            state: NodeState::Joining as i32,
            tokens: planned[&NodeId(id)]
                .iter()
                .map(|t| Bytes::copy_from_slice(&t.0.to_be_bytes()))
                .collect(),
            ..Default::default()
        })
        .collect();
    let mut state = MetaState::bootstrap("simulated".to_owned(), records, REPLICAS as u32, 0);
    state.cluster.settings = Some(Settings {
        partition_bytes_max: PARTITION_BYTES_MAX,
        move_bytes_per_second: MOVE_BYTES_PER_SECOND,
        ..Default::default()
    });
    state
}

/// Returns the change that creates a table. The checked table gets a change log consumer, and other
/// tables get a stream.
pub fn create_table(name: &str, uuid: u64, partitions: u32) -> Change {
    Change::CreateTable(CreateTable {
        table: table_name(name),
        uuid: format!("{uuid:032x}"),
        hash: KeyAttribute {
            name: "pk".to_owned(),
            kind: "S".to_owned(),
        },
        partitions,
        consumers: if name == TABLE {
            vec!["stream".to_owned()]
        } else {
            Vec::new()
        },
        stream: (name != TABLE).then(|| {
            stream(if name == CHURN {
                StreamView::OldImage
            } else {
                StreamView::NewAndOldImages
            })
        }),
        indexes: if name == CHURN { Vec::new() } else { indexes() },
        ..Default::default()
    })
}

pub fn stream(view: StreamView) -> Stream {
    Stream {
        view: view as i32,
        ..Stream::default()
    }
}

/// Returns the change that enables TTL on a table.
pub fn expire(name: &str) -> Change {
    Change::UpdateTable(UpdateTable {
        table: table_name(name),
        ttl: Some(TtlSettings {
            attribute: EXPIRY.to_owned(),
            enabled: true,
            changed_ms: 1,
        }),
        ..Default::default()
    })
}

/// Returns a local and a global index on the tag of the last put, so that every put moves the
/// item's entry in both.
fn indexes() -> Vec<Index> {
    let attribute = |name: &str, kind: &str| KeyAttribute {
        name: name.to_owned(),
        kind: kind.to_owned(),
    };
    let global = Index {
        name: GLOBAL.to_owned(),
        hash: vec![attribute("tag1", "N")],
        projection: ProjectionKind::All as i32,
        ..Default::default()
    };
    let local = Index {
        name: "local".to_owned(),
        local: true,
        hash: vec![attribute("pk", "S")],
        range: vec![attribute("tag1", "N")],
        projection: ProjectionKind::KeysOnly as i32,
        ..Default::default()
    };
    vec![global, local]
}

pub fn table_name(name: &str) -> TableName {
    TableName {
        account: ACCOUNT.to_owned(),
        name: name.to_owned(),
    }
}

//! Validates the secondary indexes in `CreateTable` and `UpdateTable`, in DynamoDB's order.
//!
//! - `new_table`: checks across all indexes of a `CreateTable`.
//! - `updates`: index creations, deletions and updates in an `UpdateTable`.
//! - `restored`: the indexes that a restore keeps.
//! - `new_index`: checks of a single new index, used by both.
//! - `throughput`: provisioned, on-demand and warm throughput, used by both.
//!
//! Vector indexes are handled in [`vectors`](super::vectors).

mod new_index;
mod new_table;
mod restored;
mod throughput;
mod updates;

use kv_model::schema::KeyKind;
use serde::Deserialize;

use super::create_table::{Definition, KeyElement, OnDemand, Throughput, Warm};
use crate::input::Text;

pub use new_index::{check_kind, check_name, check_projected, projection};
pub use new_table::validate_for_new_table;
pub use restored::{IndexOverrides, restored};
pub use throughput::{check_units, settings_for_new, settings_for_updated};
pub use updates::{ONE_AT_A_TIME, change, check_deletable, check_known, check_updates};

/// An index definition in a request.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Description<'a> {
    #[serde(borrow)]
    pub index_name: Text<'a>,
    #[serde(borrow)]
    key_schema: Vec<KeyElement<'a>>,
    #[serde(borrow)]
    projection: ProjectionInput<'a>,
    provisioned_throughput: Option<Throughput>,
    on_demand_throughput: Option<OnDemand>,
    warm_throughput: Option<Warm>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ProjectionInput<'a> {
    #[serde(borrow)]
    projection_type: Option<Text<'a>>,
    #[serde(borrow)]
    non_key_attributes: Option<Vec<Text<'a>>>,
}

/// An element of `GlobalSecondaryIndexUpdates`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Update<'a> {
    #[serde(borrow)]
    pub update: Option<ThroughputUpdate<'a>>,
    #[serde(borrow)]
    pub create: Option<Description<'a>>,
    #[serde(borrow)]
    pub delete: Option<Named<'a>>,
}

impl Update<'_> {
    /// Returns whether the update changes nothing but the warm throughput of an index.
    pub fn changes_only_warm_throughput(&self) -> bool {
        let update = self.update.as_ref();
        update.is_some_and(|update| {
            update.provisioned_throughput.is_none() && update.on_demand_throughput.is_none()
        })
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ThroughputUpdate<'a> {
    #[serde(borrow)]
    pub index_name: Text<'a>,
    pub provisioned_throughput: Option<Throughput>,
    pub on_demand_throughput: Option<OnDemand>,
    pub warm_throughput: Option<Warm>,
}

impl ThroughputUpdate<'_> {
    /// Returns whether the update requests no change.
    fn is_empty(&self) -> bool {
        self.provisioned_throughput.is_none()
            && self
                .on_demand_throughput
                .is_none_or(|bounds| bounds.is_empty())
            && self.warm_throughput.is_none()
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Named<'a> {
    #[serde(borrow)]
    pub index_name: Text<'a>,
}

/// The `AttributeDefinitions` of a request.
pub struct Definitions<'d, 'a>(pub &'d [Definition<'a>]);

impl Definitions<'_, '_> {
    pub fn kind(&self, name: &str) -> Option<KeyKind> {
        let found = self.0.iter().find(|one| *one.attribute_name == *name)?;
        Some(match &*found.attribute_type {
            "S" => KeyKind::S,
            "N" => KeyKind::N,
            _ => KeyKind::B,
        })
    }

    fn names(&self) -> String {
        let names: Vec<&str> = self.0.iter().map(|one| &*one.attribute_name).collect();
        names.join(", ")
    }
}

/// The key attribute names of the indexed table.
pub struct Keys<'k> {
    pub hash: &'k str,
    pub range: Option<&'k str>,
}

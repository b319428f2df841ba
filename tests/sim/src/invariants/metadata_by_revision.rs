//! The metadata is a function of its revision: all nodes have the same rows at the same revision
//! (state machine replication).

use std::collections::BTreeMap;

use kv_core::meta::View;

use super::Result;

#[derive(Debug, Default)]
pub struct MetadataByRevision {
    sums: BTreeMap<u64, u32>,
}

impl MetadataByRevision {
    pub fn check(&mut self, view: &View) -> Result {
        let mut sum = crc32fast::Hasher::new();
        for row in view.state.rows() {
            sum.update(&row.key);
            sum.update(row.value.as_deref().unwrap_or_default());
        }
        let sum = sum.finalize();
        let known = *self.sums.entry(view.revision()).or_insert(sum);
        if known == sum {
            Ok(())
        } else {
            Err(format!(
                "two nodes have different metadata at revision {}",
                view.revision()
            ))
        }
    }
}

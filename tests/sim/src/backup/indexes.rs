//! Checks that the verification of indexes finds a planted error. The administrator also verifies
//! the correct indexes during the faults, where any finding is a false alarm.

use kv_backup::{Host, plan};
use kv_core::meta::backup::BackupCommand;
use kv_core::store::{Batch, ColumnFamily, Store as _};

use super::{INDEXED, SECOND};
use crate::workload::ACCOUNT;
use crate::world::World;

/// A verification ends within this time.
const VERIFICATION_SECONDS: u64 = 30;

impl World {
    pub(super) fn request_index_verification(&mut self, node: u64, uid: String) {
        self.run_on_backup_host(node, |host| async move {
            let host: &dyn Host = &host;
            let view = host.view();
            let table = view.state.table_named(ACCOUNT, INDEXED);
            match table.and_then(|table| plan::verify_indexes(&view.state, &uid, table.id)) {
                Some(start) => host.command(BackupCommand::Start(start)).await.map(drop),
                None => Ok(()),
            }
        });
    }

    /// Removes an entry of the global index, or else an item, from all disks. The run must have
    /// ended, because its other checks would notice that.
    pub(crate) fn check_index_verification(&mut self, removes_entry: bool) -> Result<(), String> {
        let view = self.backups().view.clone();
        let table = view.state.table_named(ACCOUNT, INDEXED).ok_or("no table")?;
        let mut indexes = table.indexes.iter();
        let index = indexes.find(|it| !it.local).ok_or("no global index")?.id;
        let keyspace = if removes_entry { index } else { table.id };
        let rows = self.backups().history.items_at(keyspace, u64::MAX);
        let Some((key, _)) = rows.into_iter().next() else {
            return Ok(());
        };
        let mut batch = Batch::default();
        let row = [&keyspace.to_be_bytes(), &key[..]].concat();
        batch.delete(ColumnFamily::Data, row);
        self.expects_findings = true;
        for node in &mut self.nodes {
            node.disk.is_corrupt = true;
            node.disk.store.write(&batch).map_err(|it| it.to_string())?;
        }
        for second in 0..VERIFICATION_SECONDS {
            if let Some(node) = self.backup_contact() {
                // A repeated request has no effect.
                self.request_index_verification(node, format!("planted{}", second / 10));
            }
            self.run_until(self.at_us + SECOND);
            let view = self.backups().view.clone();
            if view.state.findings().any(|finding| finding.index == index) {
                return Ok(());
            }
        }
        Err("the verification has missed a wrong index entry".to_owned())
    }
}

//! Creates the tables of a run, and repeatedly creates and deletes the churn table.

use super::Event;
use super::MILLISECOND;
use super::World;
use crate::bootstrap;
use crate::ledger::LEDGER;
use crate::workload::ACCOUNT;
use crate::workload::CHURN;
use crate::workload::PARTITIONS;
use crate::workload::TABLE;
use crate::workload::caller;
use kv_core::meta::View;
use kv_core::meta::wire::Change;
use kv_core::reactor::Input;
use kv_core::reactor::Request;
use kv_core::transactions;

impl World {
    /// Creates the next missing table or changes the churn table, and schedules the next change.
    pub(super) fn change_tables(&mut self) {
        if self.has_stopped_changing_tables() {
            return;
        }
        let next = self.at_us + 300 * MILLISECOND + self.random.below(1_500 * MILLISECOND);
        self.push(next, Event::Tables);
        let node = 1 + self.random.below(self.plan.nodes);
        if !self.node(node).is_running() || !self.bootstrapped {
            return;
        }
        let view = self.node(node).view.clone();
        let named = |name| view.state.table_named(ACCOUNT, name);
        let records = view
            .state
            .table_named(transactions::ACCOUNT, transactions::TABLE);
        self.next_uuid += 1;
        let uuid = format!("{:032x}", self.next_uuid);
        let change = match (named(TABLE), named(CHURN)) {
            (None, _) => bootstrap::create_table(TABLE, self.next_uuid, PARTITIONS),
            _ if records.is_none() => Change::CreateTable(transactions::create_table(uuid, 1)),
            _ if named(LEDGER).is_none() => {
                bootstrap::create_table(LEDGER, self.next_uuid, PARTITIONS)
            }
            (Some(_), None) => {
                self.counts.tables_created += 1;
                bootstrap::create_table(CHURN, self.next_uuid, 1)
            }
            (Some(_), Some(churn)) if churn.ttl.is_none() => bootstrap::expire(CHURN),
            (Some(_), Some(_)) if self.random.chance(600) => return,
            (Some(_), Some(_)) => {
                self.counts.tables_deleted += 1;
                Change::DeleteTable(bootstrap::table_name(CHURN))
            }
        };
        let deadline_us =
            self.nodes[node as usize - 1].clock.mono_us(self.at_us) + 3_000 * MILLISECOND;
        self.deliver(
            node,
            0,
            Input::Meta {
                token: 0,
                change,
                deadline_us,
            },
        );
    }

    /// Writes to a table whose items are not checked.
    pub(crate) fn churn_write(&mut self, node: u64, view: &View, table: &str) {
        let Some(table) = view.state.table_named(ACCOUNT, table) else {
            return;
        };
        let wall_ms = self.nodes[node as usize - 1].now(self.at_us).wall_ms;
        let operations = self.workload.churn_writes(table.id, wall_ms / 1000);
        let deadline_us =
            self.nodes[node as usize - 1].clock.mono_us(self.at_us) + 2_000 * MILLISECOND;
        for operation in operations {
            self.deliver(
                node,
                0,
                Input::Request(Request {
                    token: 0,
                    caller: caller(),
                    operation,
                    deadline_us,
                }),
            );
        }
    }
}

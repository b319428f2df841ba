//! Drives the clients of the single-item workload: requests, timeouts and responses.

use super::CLIENT_TIMEOUT_US;
use super::Event;
use super::LocalEvent;
use super::MILLISECOND;
use super::QUIET_US;
use super::World;
use super::describe::abbreviate;
use crate::RUN_US;
use crate::history::Op;
use crate::ledger::Ledger;
use crate::node::REACTORS;
use crate::workload::ACCOUNT;
use crate::workload::BURST_CLIENT;
use crate::workload::CHURN;
use crate::workload::Ended;
use crate::workload::Mode;
use crate::workload::Open;
use crate::workload::TABLE;
use crate::workload::caller;
use bytes::Bytes;
use kv_core::api;
use kv_core::ids::GroupId;
use kv_core::lease_read::ReadGuard;
use kv_core::meta::View;
use kv_core::reactor::Input;
use kv_core::reactor::Request;
use kv_core::time::HlcTimestamp;
use kv_model::encoding::record::Record;

impl World {
    pub(super) fn schedule_client(&mut self, client: usize) {
        if client == BURST_CLIENT {
            return;
        }
        let after = 2 * MILLISECOND + self.random.below(80 * MILLISECOND);
        self.push(self.at_us + after, Event::Client(client));
    }

    pub(super) fn begin_operation(&mut self, client: usize) {
        if self.at_us > RUN_US - QUIET_US {
            return;
        }
        self.workload.update_quiet_partitions(self.at_us);
        if let Some(node) = self.workload.pinned_node(client) {
            return self.begin_local_read(client, node);
        }
        let node = 1 + self.random.below(self.plan.nodes);
        let node = self.or_new_node(node);
        let view = self.node(node).view.clone();
        let table = view.state.table_named(ACCOUNT, TABLE).map(|t| t.id);
        let Some(table) = table.filter(|_| self.node(node).is_running()) else {
            return self.schedule_client(client);
        };
        if self.random.chance(20) {
            self.churn_write(node, &view, CHURN);
        }
        let (token, open) = self.workload.begin(client, node, self.sequence);
        self.push(self.at_us + CLIENT_TIMEOUT_US, Event::ClientTimeout(token));
        self.trace
            .note(self.at_us, &[8, client as u64, node, token], || {
                format!(
                    "client {client} asks node {node} ({token}): {:?} of item {}",
                    open.op, open.key
                )
            });
        if open.mode == Mode::Local {
            let row = self.workload.row(open.key, table);
            let now = self.nodes[node as usize - 1].clock.now(self.at_us);
            if let Some((group, guard)) = view.route(&row).and_then(|r| {
                Some((
                    r.group.group(),
                    r.read_delegate
                        .begin_strong_read(r.group.range_version, now)?,
                ))
            }) {
                let after = self.pause();
                return self.push_at(
                    after,
                    node,
                    LocalEvent::LocalRead {
                        token,
                        group,
                        row,
                        guard,
                    },
                );
            }
        }
        self.request(token, &open, table);
        if open.op != Op::Read && self.random.chance(40) {
            self.begin_burst(open.key, node, table);
        }
    }

    /// Sends several operations on one item at once, so that its writes form chains.
    fn begin_burst(&mut self, key: usize, node: u64, table: u64) {
        for _ in 0..self.random.between(2, 6) {
            let (token, open) = (self.workload).begin_on(key, BURST_CLIENT, node, self.sequence);
            self.push(self.at_us + CLIENT_TIMEOUT_US, Event::ClientTimeout(token));
            self.trace.note(self.at_us, &[8, node, token], || {
                format!(
                    "a burst asks node {node} ({token}): {:?} of item {key}",
                    open.op
                )
            });
            self.request(token, &open, table);
        }
    }

    /// Makes a pinned client read an item that its node can serve locally. If there is none, the
    /// client tries again later.
    pub(super) fn begin_local_read(&mut self, client: usize, node: u64) {
        let view = self.node(node).view.clone();
        let table = view.state.table_named(ACCOUNT, TABLE).map(|t| t.id);
        let Some(table) = table.filter(|_| self.node(node).is_running()) else {
            return self.schedule_client(client);
        };
        let now = self.nodes[node as usize - 1].clock.now(self.at_us);
        for key in self.workload.keys_from_random_start() {
            let row = self.workload.row(key, table);
            let guard = view.route(&row).and_then(|r| {
                Some((
                    r.group.group(),
                    r.read_delegate
                        .begin_strong_read(r.group.range_version, now)?,
                ))
            });
            if let Some((group, guard)) = guard {
                let token = self.workload.begin_read(client, key, node, self.sequence);
                self.push(self.at_us + CLIENT_TIMEOUT_US, Event::ClientTimeout(token));
                self.trace
                    .note(self.at_us, &[11, client as u64, node, token], || {
                        format!("client {client} reads item {key} at node {node} ({token})")
                    });
                let after = self.pause();
                let event = LocalEvent::LocalRead {
                    token,
                    group,
                    row,
                    guard,
                };
                return self.push_at(after, node, event);
            }
        }
        self.schedule_client(client);
    }

    pub(super) fn request(&mut self, token: u64, open: &Open, table: u64) {
        let operation = self.workload.operation(open, table);
        let timeout_us = match self.workload.pinned_node(open.client) {
            Some(_) => 100 * MILLISECOND,
            None => 200 * MILLISECOND + self.random.below(3_500 * MILLISECOND),
        };
        let at = self.at_us;
        let reactor = self.random.below(u64::from(REACTORS)) as u32;
        let deadline_us = self.node(open.node).clock.mono_us(at) + timeout_us;
        let mut caller = caller();
        if self.plan.has_proxies && operation.is_mutation() {
            caller.idempotency_key = self.idempotency_key(token, timeout_us);
        }
        let request = Request {
            token,
            caller,
            operation,
            deadline_us,
        };
        // The gateway's own first attempt is needed whenever no peer qualifies.
        if self.random.chance(500) {
            return self.forward(open.node, reactor, request);
        }
        self.deliver(open.node, reactor, Input::Request(request));
    }

    /// Returns the key of a write that goes through a proxy. A new key uses the clock of a random
    /// node, and its write is retried soon, so that both nodes often work on it at once.
    fn idempotency_key(&mut self, token: u64, timeout_us: u64) -> Option<api::IdempotencyKey> {
        if self.workload.open.get(&token)?.idempotency_key.is_none() && self.random.chance(700) {
            let (at, node) = (self.at_us, 1 + self.random.below(self.plan.nodes));
            let deadline_ms = self.node(node).clock.now(at).wall_ms + timeout_us / 1000;
            let floor = *self.workload.open.keys().next()?;
            let deadline = HlcTimestamp::from_wall(deadline_ms);
            let key = api::IdempotencyKey::new(0, token, floor, deadline);
            self.workload.open.get_mut(&token)?.idempotency_key = Some(key);
            let wait_us = MILLISECOND << self.random.below(11);
            self.push(at + wait_us, Event::ProxyRetry(token));
        }
        self.workload.open.get(&token)?.idempotency_key
    }

    /// Sends a write through another node, and stops waiting for the first one.
    pub(super) fn retry_through_proxy(&mut self, token: u64) {
        let node = 1 + self.random.below(self.plan.nodes);
        let view = self.node(node).view.clone();
        let table = view.state.table_named(ACCOUNT, TABLE).map(|t| t.id);
        let table = table.filter(|_| self.node(node).is_running());
        let open = self.workload.open.get_mut(&token);
        if let (Some(open), Some(table)) = (open.filter(|open| open.node != node), table)
            && let Some(key) = &mut open.idempotency_key
        {
            (open.node, key.is_retry) = (node, true);
            let open = open.clone();
            self.request(token, &open, table);
        }
    }

    pub(super) fn validate_local_read(
        &mut self,
        node: u64,
        token: u64,
        group: GroupId,
        guard: ReadGuard,
        found: Option<Bytes>,
    ) {
        let Some(open) = self.workload.open.get(&token).cloned() else {
            return;
        };
        let view = self.node(node).view.clone();
        let now = self.nodes[node as usize - 1].clock.now(self.at_us);
        if view
            .read_delegate(group)
            .is_some_and(|read_delegate| read_delegate.validate_strong_read(guard, now))
        {
            let payload = found
                .as_ref()
                .and_then(|record| Record::parse(record).ok())
                .map(|r| r.payload);
            let ended = self.workload.on_local_read(token, payload, self.sequence);
            return self.ended(open.client, ended);
        }
        self.read_through_reactor(node, token);
    }

    /// Sends a read that a front end could not complete.
    pub(super) fn read_through_reactor(&mut self, node: u64, token: u64) {
        let Some(open) = self.workload.open.get(&token).cloned() else {
            return;
        };
        let view = self.node(node).view.clone();
        match view.state.table_named(ACCOUNT, TABLE).map(|t| t.id) {
            Some(table) => self.request(token, &open, table),
            None => self.fail(format!("node {node} no longer knows the table")),
        }
    }

    pub(super) fn reply(
        &mut self,
        node: u64,
        token: u64,
        result: Result<api::Response, api::Error>,
    ) {
        if let Some(traffic) = &mut self.traffic {
            traffic.writes += u64::from(result.is_ok());
        }
        if Ledger::is_token(token) {
            return self.ledger_reply(token, result);
        }
        let Some(open) = self.workload.open.get(&token).cloned() else {
            return;
        };
        let result = match open.idempotency_key {
            Some(_) if open.node != node => return,
            Some(key) => result.map_err(|error| key.error_for_client(error)),
            None => result,
        };
        self.trace.note(self.at_us, &[9, node, token], || {
            format!(
                "node {node} responds to {token}: {}",
                abbreviate(&format!("{result:?}"))
            )
        });
        let view = self.node(node).view.clone();
        let table = view.state.table_named(ACCOUNT, TABLE).map_or(0, |t| t.id);
        let ended = self
            .workload
            .on_reply(token, result, &view, table, self.sequence);
        self.acknowledge(&view, table, &ended);
        self.ended(open.client, ended);
    }

    pub(super) fn acknowledge(&mut self, view: &View, table: u64, ended: &Ended) {
        if let Ended::Acknowledged { key, version } = ended {
            if let Some(route) = view.route(&self.workload.row(*key, table)) {
                let result = self
                    .invariants
                    .on_acknowledged(route.group.group(), *version);
                self.check(result);
            }
        }
    }

    pub(super) fn ended(&mut self, client: usize, ended: Ended) {
        match ended {
            Ended::Acknowledged { key, .. } => {
                self.progress[self.workload.keys[key].partition].0 = self.at_us
            }
            Ended::Read { key } => self.progress[self.workload.keys[key].partition].1 = self.at_us,
            Ended::Nothing => {}
            Ended::Wrong(why) => self.fail(why),
        }
        self.schedule_client(client);
    }
}

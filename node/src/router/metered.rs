//! The [`Database`] that the front ends use. It charges each item operation to its table, and
//! admits it through [global admission control](kv_core::admission::capacity).
//!
//! This is the only place where capacity is charged. Work that uses the [`Client`] or a reactor
//! directly is never charged or throttled by a limit, and neither is a request whose class is not
//! [`RequestClass::Foreground`].

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::{Duration, Instant};

use kv_api::capacity::{
    Direction, READ_UNIT_BYTES, TRANSACTION_FACTOR, WRITE_UNIT_BYTES, read_units, write_units,
};
use kv_api::tables::{NewTable, Table, TableChange};
use kv_api::{
    Action, Caller, Consistency, Database, Error, Get, GetResponse, Page, PageResponse,
    RequestClass, Rows, RowsResponse, TransactError, TransactResult, Write, WriteResponse,
};
use kv_core::admission::Throttle;
use kv_core::admission::capacity::{Admission, Demand, Rejected, Reservation};
use kv_model::encoding::item;

use super::Client;
use crate::runtime::mailbox::{Event, TransactResponse};

/// A [`Client`] whose item operations are charged and throttled.
#[derive(Debug)]
pub struct Metered(pub Arc<Client>);

/// The reservation of a request, or `None` if the request is not charged.
type Admitted<'c> = Option<Reservation<'c>>;

/// Returns the size of an encoded item, or a number that rounds up to the same units.
fn billed_size(encoded: &[u8], unit_bytes: u64) -> u64 {
    match encoded.len() as u64 {
        // An item is never twice as large as its encoding.
        bytes if bytes <= unit_bytes / 2 => bytes,
        bytes => item::size(encoded).map_or(bytes, |size| size as u64),
    }
}

fn get_units(got: &GetResponse, is_strong: bool) -> f64 {
    let item = got.item.as_deref().unwrap_or_default();
    read_units(billed_size(item, READ_UNIT_BYTES), is_strong)
}

/// The least that a write costs, even if its condition fails.
fn write_units_min(write: &Write) -> f64 {
    match &write.action {
        Some(Action::Put(new)) => write_units(0, billed_size(new, WRITE_UNIT_BYTES)),
        _ => 1.0,
    }
}

/// Returns what a failed request costs, given the least that it costs if it has run.
fn failure_units(error: &Error, units_min: f64) -> f64 {
    match error {
        Error::ConditionFailed { item: Some(item) } => {
            units_min.max(write_units(billed_size(item, WRITE_UNIT_BYTES), 0))
        }
        Error::ConditionFailed { item: None } | Error::OutcomeUnknown(_) => units_min,
        _ => 0.0,
    }
}

/// Charges writes to one table. `factor` applies to the items, and not to their index entries.
fn finish_writes<'w>(
    reservation: Reservation<'_>,
    writes: impl Iterator<Item = &'w WriteResponse> + Clone,
    factor: f64,
    now_us: u64,
) {
    let items = writes.clone().map(|w| write_units(w.old_size, w.new_size));
    let entries = || writes.clone().flat_map(|written| &written.indexes);
    // Local indexes use the capacity of their table.
    let local: u64 = entries().filter(|e| e.local).map(|e| e.units).sum();
    let global = |name: &str| {
        let entries = entries().filter(|entry| !entry.local && entry.index == name);
        entries.map(|entry| entry.units).sum::<u64>() as f64
    };
    reservation.finish(items.sum::<f64>() * factor + local as f64, global, now_us);
}

fn single(keyspace: u64, direction: Direction, units_min: f64) -> Demand {
    Demand {
        keyspace,
        direction,
        is_page: false,
        items: 1,
        units_min,
    }
}

impl Metered {
    fn now_us(&self) -> u64 {
        self.0.mailboxes.clock.mono_us()
    }

    /// Wakes the reactor that asks the metadata leader for tokens, if the reservation needs that.
    fn wake_reactor(&self, reservation: &mut Reservation<'_>) {
        if reservation.take_needs_reactor() {
            // A reactor with a full mailbox is already awake.
            let _ = self.0.mailboxes.to_reactor(0, Event::Wake);
        }
    }

    async fn admit(&self, caller: &Caller, demand: Demand) -> Result<Admitted<'_>, Error> {
        if caller.class() != RequestClass::Foreground {
            return Ok(None);
        }
        let mailboxes = &self.0.mailboxes;
        let quotas = &mailboxes.admission.quotas;
        let opened = quotas.reserve(&mailboxes.view.load().state, demand, self.now_us());
        // The router reports a table that does not exist.
        let Some((mut reservation, mut admission)) = opened else {
            return Ok(None);
        };
        self.wake_reactor(&mut reservation);
        if matches!(admission, Admission::Wait { .. }) {
            // Boxed, because the future of every request would otherwise be larger.
            admission = Box::pin(self.wait(&mut reservation)).await;
        }
        match admission {
            Admission::Rejected(Rejected::Limit(limit)) => {
                return Err(Error::CapacityExceeded(Box::new(limit)));
            }
            Admission::Rejected(Rejected::Overload) => {
                return Err(self.0.throttled(Throttle::TableShare));
            }
            Admission::Admitted { must_yield: true } => tokio::task::yield_now().await,
            Admission::Admitted { must_yield: false } | Admission::Wait { .. } => {}
        }
        Ok(Some(reservation))
    }

    /// Polls a reservation until it is admitted or rejected.
    async fn wait(&self, reservation: &mut Reservation<'_>) -> Admission {
        let mut timer = pin!(tokio::time::sleep(Duration::ZERO));
        poll_fn(|context| {
            loop {
                let now_us = self.now_us();
                let admission = reservation.poll(now_us, context.waker());
                self.wake_reactor(reservation);
                let Admission::Wait { until_us } = admission else {
                    return Poll::Ready(admission);
                };
                let left = Duration::from_micros(until_us.saturating_sub(now_us));
                timer.as_mut().reset(tokio::time::Instant::now() + left);
                if timer.as_mut().poll(context).is_pending() {
                    return Poll::Pending;
                }
            }
        })
        .await
    }

    /// Admits a transaction with one reservation per table. `items` has the table of each item, and the
    /// least that the item would cost outside a transaction.
    async fn admit_transaction(
        &self,
        caller: &Caller,
        direction: Direction,
        items: &[(u64, f64)],
    ) -> Result<Vec<(Demand, Reservation<'_>)>, TransactError> {
        let mut demands: BTreeMap<u64, Demand> = BTreeMap::new();
        for &(table, units) in items {
            let units = units * TRANSACTION_FACTOR;
            demands
                .entry(table)
                .and_modify(|sum| {
                    (sum.items, sum.units_min) = (sum.items + 1, sum.units_min + units)
                })
                .or_insert(single(table, direction, units));
        }
        // Tables are admitted in the order of their ids, so transactions never wait in a circle.
        let mut reservations: Vec<(Demand, Reservation<'_>)> = Vec::new();
        for demand in demands.into_values() {
            let error = match self.admit(caller, demand).await {
                Ok(reservation) => {
                    reservations.extend(reservation.map(|reservation| (demand, reservation)));
                    continue;
                }
                Err(error) => error,
            };
            for (_, reservation) in reservations {
                reservation.fail(0.0, self.now_us());
            }
            if !matches!(error, Error::CapacityExceeded(_)) {
                return Err(TransactError::Failed(error));
            }
            let reason =
                |(table, _): &(u64, f64)| (*table == demand.keyspace).then(|| error.clone());
            return Err(TransactError::Cancelled(items.iter().map(reason).collect()));
        }
        Ok(reservations)
    }

    /// Charges a transaction that has ended. As in DynamoDB, a cancelled one is charged too.
    fn finish_transaction(
        &self,
        reservations: Vec<(Demand, Reservation<'_>)>,
        items: &[(u64, f64)],
        result: &TransactResponse,
    ) {
        let now_us = self.now_us();
        for (demand, reservation) in reservations {
            let positions = (0..items.len()).filter(|at| items[*at].0 == demand.keyspace);
            match result {
                Ok(TransactResult::Written(written)) => {
                    let written = positions.filter_map(|at| written.get(at));
                    finish_writes(reservation, written, TRANSACTION_FACTOR, now_us);
                }
                Ok(TransactResult::Read(found)) => {
                    let found = positions.filter_map(|at| found.get(at));
                    let units: f64 = found.map(|got| get_units(got, true)).sum();
                    reservation.finish(units * TRANSACTION_FACTOR, |_| 0.0, now_us);
                }
                Err(TransactError::Cancelled(_)) => reservation.fail(demand.units_min, now_us),
                Err(TransactError::Failed(error)) => {
                    reservation.fail(failure_units(error, demand.units_min), now_us);
                }
                Ok(TransactResult::AlreadyCommitted(_))
                | Err(TransactError::Mismatch | TransactError::InProgress) => {
                    reservation.fail(0.0, now_us)
                }
            }
        }
    }
}

// A default method would hide what the client does in its place.
#[deny(clippy::missing_trait_methods)]
#[async_trait::async_trait]
impl Database for Metered {
    async fn write(
        &self,
        caller: &Caller,
        mut write: Write,
        deadline: Instant,
    ) -> Result<WriteResponse, Error> {
        let units_min = write_units_min(&write);
        let demand = single(write.table, Direction::Write, units_min);
        let reservation = self.admit(caller, demand).await?;
        write.return_index_capacity |= reservation.is_some();
        let result = self.0.write(caller, write, deadline).await;
        match (reservation, &result) {
            (None, _) => {}
            (Some(reservation), Ok(written)) => {
                finish_writes(reservation, std::iter::once(written), 1.0, self.now_us());
            }
            (Some(reservation), Err(error)) => {
                reservation.fail(failure_units(error, units_min), self.now_us())
            }
        }
        result
    }

    async fn get(
        &self,
        caller: &Caller,
        get: Get,
        deadline: Instant,
    ) -> Result<GetResponse, Error> {
        let is_strong = get.consistency() == Consistency::Strong;
        let demand = single(get.table, Direction::Read, read_units(0, is_strong));
        let reservation = self.admit(caller, demand).await?;
        let result = self.0.get(caller, get, deadline).await;
        match (reservation, &result) {
            (None, _) => {}
            (Some(reservation), Ok(got)) => {
                reservation.finish(get_units(got, is_strong), |_| 0.0, self.now_us())
            }
            (Some(reservation), Err(_)) => reservation.fail(0.0, self.now_us()),
        }
        result
    }

    async fn page(
        &self,
        caller: &Caller,
        page: Page,
        deadline: Instant,
    ) -> Result<PageResponse, Error> {
        let is_strong = page.consistency() == Consistency::Strong;
        let unit = read_units(0, is_strong);
        let demand = Demand {
            is_page: true,
            ..single(page.table, Direction::Read, unit)
        };
        let reservation = self.admit(caller, demand).await?;
        let result = self.0.page(caller, page, deadline).await;
        match (reservation, &result) {
            (None, _) => {}
            (Some(reservation), Ok(paged)) => {
                let units = read_units(paged.bytes, is_strong) + paged.fetched as f64 * unit;
                reservation.finish(units, |_| 0.0, self.now_us());
            }
            (Some(reservation), Err(_)) => reservation.fail(0.0, self.now_us()),
        }
        result
    }

    async fn transact(
        &self,
        caller: &Caller,
        client_token: Option<String>,
        mut writes: Vec<Write>,
        deadline: Instant,
    ) -> TransactResponse {
        let items: Vec<_> = writes
            .iter()
            .map(|w| (w.table, write_units_min(w)))
            .collect();
        let reservations = self
            .admit_transaction(caller, Direction::Write, &items)
            .await?;
        for write in &mut writes {
            write.return_index_capacity |= !reservations.is_empty();
        }
        let result = self
            .0
            .transact(caller, client_token, writes, deadline)
            .await;
        self.finish_transaction(reservations, &items, &result);
        result
    }

    async fn transact_read(
        &self,
        caller: &Caller,
        gets: Vec<Get>,
        deadline: Instant,
    ) -> TransactResponse {
        let items: Vec<_> = gets.iter().map(|get| (get.table, 1.0)).collect();
        let reservations = self
            .admit_transaction(caller, Direction::Read, &items)
            .await?;
        let result = self.0.transact_read(caller, gets, deadline).await;
        self.finish_transaction(reservations, &items, &result);
        result
    }

    // The remaining operations use no capacity.

    async fn table(
        &self,
        account: &str,
        name: &str,
        deadline: Instant,
    ) -> Result<Arc<Table>, Error> {
        self.0.table(account, name, deadline).await
    }

    async fn tables(
        &self,
        account: &str,
        after: Option<&str>,
        limit: usize,
        deadline: Instant,
    ) -> Result<Vec<String>, Error> {
        self.0.tables(account, after, limit, deadline).await
    }

    fn deleted_tables(&self, account: &str, name: Option<&str>) -> Vec<Arc<Table>> {
        self.0.deleted_tables(account, name)
    }

    async fn create_table(
        &self,
        caller: &Caller,
        table: NewTable,
        deadline: Instant,
    ) -> Result<Arc<Table>, Error> {
        self.0.create_table(caller, table, deadline).await
    }

    async fn update_table(
        &self,
        caller: &Caller,
        name: &str,
        change: TableChange,
        deadline: Instant,
    ) -> Result<Arc<Table>, Error> {
        self.0.update_table(caller, name, change, deadline).await
    }

    async fn delete_table(
        &self,
        caller: &Caller,
        name: &str,
        deadline: Instant,
    ) -> Result<Arc<Table>, Error> {
        self.0.delete_table(caller, name, deadline).await
    }

    async fn rows(
        &self,
        caller: &Caller,
        rows: Rows,
        deadline: Instant,
    ) -> Result<RowsResponse, Error> {
        self.0.rows(caller, rows, deadline).await
    }

    async fn wait_for_indexes(&self, table: u64, deadline: Instant) {
        self.0.wait_for_indexes(table, deadline).await;
    }

    fn partitions(&self, table: u64) -> Vec<(u64, u64)> {
        self.0.partitions(table)
    }

    async fn latest_revision(&self, deadline: Instant) -> Result<u64, Error> {
        self.0.latest_revision(deadline).await
    }

    async fn await_revision(&self, revision: u64, deadline: Instant) -> Result<(), Error> {
        self.0.await_revision(revision, deadline).await
    }

    async fn catch_up(&self, deadline: Instant) -> Result<(), Error> {
        self.0.catch_up(deadline).await
    }

    fn now_ms(&self) -> u64 {
        self.0.now_ms()
    }
}

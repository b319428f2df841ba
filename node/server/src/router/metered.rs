//! The [`Database`] that the front ends use. It charges each item operation to its table, and
//! admits it through [global admission control](kv_core::admission::capacity).
//!
//! This is the only place where capacity is charged. Work that uses the [`Router`] or a reactor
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
use kv_api::{
    Action, Caller, Catalog, Consistency, Database, Error, Get, GetResponse, Page, PageResponse,
    RequestClass, Rows, RowsResponse, TransactError, TransactResult, Write, WriteResponse,
};
use kv_core::admission::Throttle;
use kv_core::admission::capacity::{
    Admission, Demand, Failure, Rejected, Reservation, Shape, limits_writes,
};
use kv_model::encoding::item;

use super::Router;
use crate::runtime::mailbox::{Event, TransactResponse};

/// The longest time that a transaction waits for all its tables together.
const TRANSACTION_WAIT: Duration = Duration::from_millis(1100);
/// The bytes of a row key that hold its table and the token of its partition key.
const TOKEN_END: usize = 24;

/// A [`Router`] whose item operations are charged and throttled.
#[derive(Debug)]
pub struct Metered(pub Arc<Router>);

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
    // The estimate for a small item is good only for that item alone.
    let unit_bytes = got.causality.as_ref().map_or(READ_UNIT_BYTES, |_| 0);
    let sizes = got.billed_items().map(|item| billed_size(item, unit_bytes));
    read_units(sizes.sum(), is_strong)
}

/// The least that a write costs, even if its condition fails.
fn write_units_min(write: &Write) -> f64 {
    match &write.action {
        Some(Action::Put(new)) => write_units(0, billed_size(new, WRITE_UNIT_BYTES)),
        _ => 1.0,
    }
}

/// The least that a write costs if it has failed with `error`.
fn failed_write_units(error: Option<&Error>, units_min: f64) -> f64 {
    match error {
        Some(Error::ConditionFailed { item: Some(item) }) => {
            units_min.max(write_units(billed_size(item, WRITE_UNIT_BYTES), 0))
        }
        _ => units_min,
    }
}

/// Returns what an error says about the work of its request.
fn failure_of(error: &Error) -> Failure {
    match error {
        Error::Throttled(_)
        | Error::ThrottledBy(_)
        | Error::Unavailable(_)
        | Error::TableNotFound(_) => Failure::NotRun,
        Error::OutcomeUnknown(_) => Failure::Unknown,
        _ => Failure::AtLeast(0.0),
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
        shape: Shape::Items,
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

    /// Admits a request. For a transaction, `earlier` has the tables that have admitted it so far.
    async fn admit(
        &self,
        caller: &Caller,
        demand: Demand,
        earlier: &mut [(Demand, Reservation<'_>)],
        deadline: Instant,
    ) -> Result<Admitted<'_>, Error> {
        if caller.class() != RequestClass::Foreground {
            return Ok(None);
        }
        if demand.shape != Shape::Stream && self.0.is_catching_up(demand.keyspace) {
            return Err(Error::RegionCatchingUp);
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
            for (_, admitted) in earlier {
                admitted.pause();
            }
            // Boxed, because the future of every request would otherwise be larger.
            admission = Box::pin(self.wait(&mut reservation, deadline)).await;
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

    /// Polls a reservation until it is admitted or rejected, or until the deadline.
    async fn wait(&self, reservation: &mut Reservation<'_>, deadline: Instant) -> Admission {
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
                let now = Instant::now();
                if now >= deadline {
                    return Poll::Ready(Admission::Rejected(Rejected::Overload));
                }
                timer.as_mut().reset(deadline.min(now + left).into());
                if timer.as_mut().poll(context).is_pending() {
                    return Poll::Pending;
                }
            }
        })
        .await
    }

    /// Admits a transaction with one reservation per table. `items` has the table of each item, and
    /// the least that the item would cost outside a transaction.
    async fn admit_transaction(
        &self,
        caller: &Caller,
        direction: Direction,
        items: &[(u64, f64)],
        has_token: bool,
        deadline: Instant,
    ) -> Result<Vec<(Demand, Reservation<'_>)>, TransactError> {
        let deadline = deadline.min(Instant::now() + TRANSACTION_WAIT);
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
            let admitted = self
                .admit(caller, demand, &mut reservations, deadline)
                .await;
            let error = match admitted {
                Ok(reservation) => {
                    reservations.extend(reservation.map(|reservation| (demand, reservation)));
                    continue;
                }
                Err(error) => error,
            };
            for (_, reservation) in reservations {
                reservation.fail(Failure::NotRun, self.now_us());
            }
            // A cancellation says that nothing was applied, but an earlier attempt with the same
            // token may have committed. Clients repeat a failed attempt with that token.
            if has_token || !matches!(error, Error::CapacityExceeded(_)) {
                return Err(TransactError::Failed(error));
            }
            let reason =
                |(table, _): &(u64, f64)| (*table == demand.keyspace).then(|| error.clone());
            return Err(TransactError::Cancelled(items.iter().map(reason).collect()));
        }
        for (_, reservation) in &mut reservations {
            reservation.resume(self.now_us());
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
                Err(TransactError::Cancelled(reasons)) => {
                    let reason = |at: usize| reasons.get(at).and_then(Option::as_ref);
                    let units = positions.map(|at| failed_write_units(reason(at), items[at].1));
                    let units = units.sum::<f64>() * TRANSACTION_FACTOR;
                    reservation.fail(Failure::AtLeast(units), now_us);
                }
                Err(TransactError::Failed(error)) => reservation.fail(failure_of(error), now_us),
                Ok(TransactResult::AlreadyCommitted(_))
                | Err(TransactError::Mismatch | TransactError::InProgress) => {
                    reservation.fail(Failure::NotRun, now_us)
                }
            }
        }
    }

    /// Admits, runs and charges a read. `is_strong` selects its price, which is the lower one for
    /// the strongly consistent read that fills a cache.
    pub(crate) async fn charged_get(
        &self,
        caller: &Caller,
        get: Get,
        is_strong: bool,
        deadline: Instant,
    ) -> Result<GetResponse, Error> {
        let demand = single(get.table, Direction::Read, read_units(0, is_strong));
        let reservation = self.admit(caller, demand, &mut [], deadline).await?;
        let result = self.0.get(caller, get, deadline).await;
        match (reservation, &result) {
            (None, _) => {}
            (Some(reservation), Ok(got)) => {
                reservation.finish(get_units(got, is_strong), |_| 0.0, self.now_us())
            }
            (Some(reservation), Err(error)) => reservation.fail(failure_of(error), self.now_us()),
        }
        result
    }

    /// Like [`Self::charged_get`], for a page.
    pub(crate) async fn charged_page(
        &self,
        caller: &Caller,
        page: Page,
        is_strong: bool,
        deadline: Instant,
    ) -> Result<PageResponse, Error> {
        let unit = read_units(0, is_strong);
        let token = page.start.get(..TOKEN_END);
        let is_query = token.is_some_and(|token| page.end.starts_with(token));
        let demand = Demand {
            shape: if is_query { Shape::Query } else { Shape::Scan },
            ..single(page.table, Direction::Read, unit)
        };
        let reservation = self.admit(caller, demand, &mut [], deadline).await?;
        let result = self.0.page(caller, page, deadline).await;
        match (reservation, &result) {
            (None, _) => {}
            (Some(reservation), Ok(paged)) => {
                let units = read_units(paged.bytes, is_strong) + paged.fetched as f64 * unit;
                reservation.finish(units, |_| 0.0, self.now_us());
            }
            (Some(reservation), Err(error)) => reservation.fail(failure_of(error), self.now_us()),
        }
        result
    }

    /// Admits, runs and charges a write. With `measures_failure`, a failed condition is charged by
    /// the size of the stored item, which the partition must then send.
    async fn charged_write(
        &self,
        caller: &Caller,
        mut write: Write,
        measures_failure: bool,
        deadline: Instant,
    ) -> Result<WriteResponse, Error> {
        let units_min = write_units_min(&write);
        let mut demand = single(write.table, Direction::Write, units_min);
        if matches!(write.action, Some(Action::Put(_))) {
            demand.shape = Shape::Put;
        }
        let Some(reservation) = self.admit(caller, demand, &mut [], deadline).await? else {
            return self.0.write(caller, write, deadline).await;
        };
        let wants_item = write.return_on_failure;
        write.return_on_failure |= measures_failure;
        write.return_index_capacity = true;
        let mut result = self.0.write(caller, write, deadline).await;
        let now_us = self.now_us();
        match &result {
            Ok(written) => finish_writes(reservation, std::iter::once(written), 1.0, now_us),
            Err(error @ Error::ConditionFailed { .. }) if wants_item || measures_failure => {
                let units = failed_write_units(Some(error), units_min);
                reservation.fail(Failure::Measured(units), now_us);
            }
            Err(error) => reservation.fail(failure_of(error), now_us),
        }
        if let Err(Error::ConditionFailed { item }) = &mut result {
            item.take_if(|_| !wants_item);
        }
        result
    }
}

#[async_trait::async_trait]
impl Database for Metered {
    fn catalog(&self) -> &dyn Catalog {
        &*self.0
    }

    async fn write(
        &self,
        caller: &Caller,
        write: Write,
        deadline: Instant,
    ) -> Result<WriteResponse, Error> {
        if !limits_writes(&self.0.mailboxes.view.load().state, write.table) {
            return self.charged_write(caller, write, false, deadline).await;
        }
        // In its own task, the write is charged in full even if its client disconnects.
        let (metered, caller) = (Metered(self.0.clone()), caller.clone());
        let task = async move { metered.charged_write(&caller, write, true, deadline).await };
        let stopped = |_| Err(Error::OutcomeUnknown("the node is stopping".into()));
        tokio::spawn(task).await.unwrap_or_else(stopped)
    }

    async fn get(
        &self,
        caller: &Caller,
        get: Get,
        deadline: Instant,
    ) -> Result<GetResponse, Error> {
        let is_strong = get.consistency() == Consistency::Strong;
        self.charged_get(caller, get, is_strong, deadline).await
    }

    async fn page(
        &self,
        caller: &Caller,
        page: Page,
        deadline: Instant,
    ) -> Result<PageResponse, Error> {
        let is_strong = page.consistency() == Consistency::Strong;
        self.charged_page(caller, page, is_strong, deadline).await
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
            .admit_transaction(
                caller,
                Direction::Write,
                &items,
                client_token.is_some(),
                deadline,
            )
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
            .admit_transaction(caller, Direction::Read, &items, false, deadline)
            .await?;
        let result = self.0.transact_read(caller, gets, deadline).await;
        self.finish_transaction(reservations, &items, &result);
        result
    }

    async fn rows(
        &self,
        caller: &Caller,
        rows: Rows,
        deadline: Instant,
    ) -> Result<RowsResponse, Error> {
        let table = {
            let view = self.0.mailboxes.view.load();
            view.state.groups.get(&rows.group).map(|group| group.table)
        };
        // A request for only the state of a change log is cheap, and is sent to many partitions.
        let Some(table) = table.filter(|_| rows.start < rows.end) else {
            return self.0.rows(caller, rows, deadline).await;
        };
        let demand = Demand {
            shape: Shape::Stream,
            ..single(table, Direction::Read, 0.0)
        };
        let reservation = self.admit(caller, demand, &mut [], deadline).await?;
        let result = self.0.rows(caller, rows, deadline).await;
        match (reservation, &result) {
            (None, _) => {}
            (Some(reservation), Ok(_)) => reservation.finish(0.0, |_| 0.0, self.now_us()),
            (Some(reservation), Err(error)) => reservation.fail(failure_of(error), self.now_us()),
        }
        result
    }
}

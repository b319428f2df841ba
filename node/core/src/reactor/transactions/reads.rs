//! Read transactions. The items are read in rounds until two consecutive rounds find the same
//! versions. An item is transferred again only if it has changed.

use bytes::Bytes;

use super::super::Reactor;
use super::super::io::{Output, TransactError, TransactRead, TransactResult};
use super::{Coordinator, Purpose, READ_BYTES_MAX, READ_ROUNDS, ReadTransaction};
use crate::admission::Throttle;
use crate::api::{Error, Get, GetResponse, Operation};

fn bytes_of(item: Option<&GetResponse>) -> usize {
    item.and_then(|got| got.item.as_ref()).map_or(0, Bytes::len)
}

impl Reactor {
    pub(in crate::reactor) fn on_transact_read(&mut self, read: TransactRead) {
        let TransactRead {
            token,
            caller,
            gets,
            deadline_us,
        } = read;
        if let Err(throttle) = self
            .config
            .admission
            .admit_transaction(self.coordinator.len())
        {
            let result = Err(TransactError::Failed(throttle.into()));
            return self.out.push(Output::TransactResult { token, result });
        }
        self.coordinator.next += 1;
        let number = self.coordinator.next;
        let reading = ReadTransaction {
            token,
            caller,
            items: vec![None; gets.len()],
            gets,
            deadline_us,
            left: 0,
            rounds: 0,
            before: None,
            versions: Vec::new(),
            bytes: 0,
        };
        self.coordinator.reading.insert(number, reading);
        self.read_all(number);
    }

    pub(super) fn read_all(&mut self, number: u64) {
        let Some(reading) = self.coordinator.reading.get_mut(&number) else {
            return;
        };
        reading.rounds += 1;
        reading.left = reading.gets.len();
        reading.versions = vec![Ok(0); reading.gets.len()];
        let items = reading.gets.iter().zip(&reading.items);
        let gets = items.map(|(get, item)| Get {
            version_only: item.is_some(),
            ..get.clone()
        });
        let gets: Vec<Get> = gets.collect();
        let (caller, deadline_us) = (reading.caller.clone(), reading.deadline_us);
        for (at, get) in gets.into_iter().enumerate() {
            let purpose = Purpose::Read(number, at);
            self.send_transaction(
                purpose,
                caller.clone(),
                Operation::Get(get),
                deadline_us,
                None,
            );
        }
    }

    pub(super) fn on_transaction_read(
        &mut self,
        number: u64,
        at: usize,
        result: Result<GetResponse, Error>,
    ) {
        let Coordinator {
            reading,
            read_bytes,
            ..
        } = &mut self.coordinator;
        let Some(reading) = reading.get_mut(&number) else {
            return;
        };
        reading.versions[at] = result.map(|got| {
            let (version, item) = (got.version, &mut reading.items[at]);
            let before = bytes_of(item.as_ref());
            match item {
                Some(known) if known.version == version => {}
                Some(_) => *item = None,
                None => *item = Some(got),
            }
            let now = bytes_of(item.as_ref());
            reading.bytes = reading.bytes + now - before;
            *read_bytes = *read_bytes + now - before;
            version
        });
        reading.left -= 1;
        if *read_bytes > READ_BYTES_MAX {
            let throttle = self.config.admission.reject(Throttle::ReadMemory);
            let error = TransactError::Failed(throttle.into());
            return self.end_reading(number, Err(error));
        }
        if reading.left > 0 {
            return;
        }
        let errors = reading.versions.iter().map(|found| found.clone().err());
        let errors: Vec<Option<Error>> = errors.collect();
        let failed = errors
            .iter()
            .flatten()
            .find(|error| !matches!(error, Error::Conflict { .. } | Error::Validation(_)));
        if let Some(error) = failed {
            let error = TransactError::Failed(error.clone());
            return self.end_reading(number, Err(error));
        }
        if errors.iter().any(Option::is_some) {
            return self.end_reading(number, Err(TransactError::Cancelled(errors)));
        }
        let versions: Vec<u64> = reading.versions.iter().flatten().copied().collect();
        // If two rounds found the same versions, all items had them at a moment between the rounds.
        let same = reading.before.as_ref() == Some(&versions);
        if same || versions.len() == 1 {
            let items = reading.items.drain(..).map(Option::unwrap_or_default);
            let items = items.collect();
            return self.end_reading(number, Ok(TransactResult::Read(items)));
        }
        if reading.rounds >= READ_ROUNDS {
            let before = reading.before.take().unwrap_or_default();
            let conflict = Some(Error::Conflict { same_token: false });
            let changed = versions
                .iter()
                .zip(&before)
                .map(|(now, before)| match now == before {
                    true => None,
                    false => conflict.clone(),
                });
            let error = TransactError::Cancelled(changed.collect());
            return self.end_reading(number, Err(error));
        }
        reading.before = Some(versions);
        self.read_all(number);
    }

    pub(super) fn end_reading(
        &mut self,
        number: u64,
        result: Result<TransactResult, TransactError>,
    ) {
        if let Some(reading) = self.coordinator.reading.remove(&number) {
            self.coordinator.read_bytes -= reading.bytes;
            let token = reading.token;
            self.out.push(Output::TransactResult { token, result });
        }
    }
}

//! Read transactions. The items are read in rounds until two consecutive rounds find the same
//! versions. An item is transferred again only if it has changed.

use bytes::Bytes;

use super::{Coordinator, Purpose, READ_ROUNDS, ReadTransaction};
use crate::api::{Error, Get, GetResponse, Operation};
use crate::context::Context;
use crate::context::io::{Output, TransactError, TransactRead, TransactResult};
use crate::context::outbox::Outbox;

fn bytes_of(item: Option<&GetResponse>) -> usize {
    item.and_then(|got| got.item.as_ref()).map_or(0, Bytes::len)
}

impl Coordinator {
    pub fn on_transact_read(&mut self, cx: &mut Context, read: TransactRead) {
        let TransactRead {
            token,
            caller,
            gets,
            deadline_us,
        } = read;
        let rows = gets.iter().map(|get| &get.row);
        let admitted = cx.gateway.admit_rows(&cx.view, rows, cx.now);
        let admitted =
            admitted.and_then(|()| Ok(cx.config.admission.admit_transaction(self.len())?));
        if let Err(error) = admitted {
            let result = Err(TransactError::Failed(error));
            return cx.outbox.push(Output::TransactResult { token, result });
        }
        self.next += 1;
        let number = self.next;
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
        self.reading.insert(number, reading);
        self.read_all(cx, number);
    }

    fn read_all(&mut self, cx: &mut Context, number: u64) {
        let Some(reading) = self.reading.get_mut(&number) else {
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
            self.send(
                cx,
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
        cx: &mut Context,
        number: u64,
        at: usize,
        result: Result<GetResponse, Error>,
    ) {
        let Coordinator {
            reading,
            read_bytes,
            ..
        } = self;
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
        if let Err(throttle) = cx.config.admission.admit_transaction_reads(*read_bytes) {
            let error = TransactError::Failed(throttle.into());
            return self.end_reading(&mut cx.outbox, number, Err(error));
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
            return self.end_reading(&mut cx.outbox, number, Err(error));
        }
        if errors.iter().any(Option::is_some) {
            return self.end_reading(
                &mut cx.outbox,
                number,
                Err(TransactError::Cancelled(errors)),
            );
        }
        let versions: Vec<u64> = reading.versions.iter().flatten().copied().collect();
        // If two rounds found the same versions, all items had them at a moment between the rounds.
        let same = reading.before.as_ref() == Some(&versions);
        if same || versions.len() == 1 {
            let items = reading.items.drain(..).map(Option::unwrap_or_default);
            let items = items.collect();
            return self.end_reading(&mut cx.outbox, number, Ok(TransactResult::Read(items)));
        }
        if reading.rounds >= READ_ROUNDS {
            let before = reading.before.take().unwrap_or_default();
            let conflict = Some(Error::Conflict { same_token: false });
            let changed = versions.iter().zip(&before).map(|(now, before)| {
                if now == before {
                    None
                } else {
                    conflict.clone()
                }
            });
            let error = TransactError::Cancelled(changed.collect());
            return self.end_reading(&mut cx.outbox, number, Err(error));
        }
        reading.before = Some(versions);
        self.read_all(cx, number);
    }

    fn end_reading(
        &mut self,
        outbox: &mut Outbox,
        number: u64,
        result: Result<TransactResult, TransactError>,
    ) {
        if let Some(reading) = self.reading.remove(&number) {
            self.read_bytes -= reading.bytes;
            let token = reading.token;
            outbox.push(Output::TransactResult { token, result });
        }
    }
}

//! Compares indexes with their tables, while clients keep writing.
//!
//! A task scans the items and looks up their entries, or scans the entries and looks up their
//! items. A difference counts only if neither row has changed by the time that the index has caught
//! up with the table. Contents are compared, because a correct entry may be older than its item.

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use kv_core::api::Row;
use kv_core::meta::MetaState;
use kv_core::meta::backup::{Job, Task};
use kv_core::meta::records::{Table, TableState};
use kv_model::encoding::key::{ITEM_INDEX, RowKey};
use kv_model::encoding::record::Record;
use kv_model::index::{Entry, IndexSchema, Place};
use kv_model::schema::TableSchema;

use crate::partitions::{Survey, end_row_of, key_of, row_of};
use crate::scan::read_page;
use crate::task::{POLL, tasks_for};
use crate::{Error, Host, Reporter, Result, after, done_ppm};

/// The number of rows that a task looks up at a time.
const CONCURRENT_LOOKUPS: usize = 16;

/// Returns the tasks of a job: for each index, those of its table and those of its own partitions.
pub(crate) fn plan(host: &dyn Host, state: &MetaState, job: &Job) -> Vec<Task> {
    let mut tasks = Vec::new();
    for (at, table) in job.tables.iter().enumerate() {
        let indexes = table.definition.indexes.iter();
        let global = indexes.filter(|index| !index.local).map(|index| index.id);
        for keyspace in global.chain([0]) {
            let groups =
                state.groups_of([table.definition.id, keyspace][usize::from(keyspace > 0)]);
            let mut starts: Vec<Bytes> = groups.map(|group| key_of(&group.start)).collect();
            starts.sort();
            // The ranges cover the keyspace even while a split is not recorded completely.
            let ends = starts.iter().skip(1).cloned().chain([Bytes::new()]);
            let ranges: Vec<_> = starts.iter().cloned().zip(ends).collect();
            let own = tasks_for(host, at, 2 * job.tables.len(), &ranges).into_iter();
            tasks.extend(own.map(|task| Task { keyspace, ..task }));
        }
    }
    tasks
}

/// The row keys of an item and of an entry, of which either may be absent.
struct Pair {
    item: Bytes,
    entry: Bytes,
}

/// Compares one index.
struct Comparer<'a> {
    host: &'a dyn Host,
    table: &'a Table,
    schema: TableSchema,
    index: IndexSchema,
}

/// Returns the item in a stored record, or `None` for a tombstone.
fn item_in(row: &[u8], record: Option<&Bytes>) -> Result<Option<Bytes>> {
    let Some(record) = record else {
        return Ok(None);
    };
    let parsed = Record::parse(record).map_err(|error| Error::corrupt_row(row, &error))?;
    Ok((!parsed.tombstone).then(|| record.slice_ref(parsed.payload)))
}

/// Returns the entry that an index should have for the record of an item.
fn entry_of(
    index: &IndexSchema,
    table: &TableSchema,
    row: &[u8],
    record: Option<&Bytes>,
) -> Result<Option<Entry>> {
    let Some(item) = item_in(row, record)? else {
        return Ok(None);
    };
    let entry = RowKey::parse(row).and_then(|key| index.entry(table, &key, &item));
    entry.map_err(|error| Error::corrupt_row(row, &error))
}

impl Comparer<'_> {
    /// Whether the table and the index still exist.
    fn is_needed(&self) -> bool {
        let view = self.host.view();
        let table = view.state.tables.get(&self.table.id);
        let mut indexes = table.iter().flat_map(|table| &table.indexes);
        table.is_some_and(Table::can_be_backed_up)
            && indexes
                .any(|it| it.id == self.table.indexes[0].id && it.state() == TableState::Active)
    }

    /// Returns the pair to which a scanned row belongs, and whether the row is the item.
    fn pair_of(&self, row: &Row) -> Result<Option<(Pair, bool)>> {
        let key = RowKey::parse(&row.key).map_err(|error| Error::corrupt_row(&row.key, &error))?;
        let is_entry = match self.index.place {
            Place::Global(keyspace) => key.table == keyspace,
            Place::Local(number) => key.index == number,
        };
        let (item, entry) = if is_entry && item_in(&row.key, Some(&row.value))?.is_some() {
            let attributes = self.index.key_of_row(&self.schema, &row.key).ok();
            let item = attributes.and_then(|it| self.schema.extract_key(&it).ok());
            // An entry whose key cannot be decoded belongs to no item, so it counts as wrong.
            let item = item.map_or_else(
                || row_of(self.table.id, &[]),
                |it| it.row(self.table.id).into(),
            );
            (item, row.key.clone())
        } else if key.index == ITEM_INDEX
            && let Some(entry) = entry_of(&self.index, &self.schema, &row.key, Some(&row.value))?
        {
            (row.key.clone(), entry.row.into())
        } else {
            return Ok(None);
        };
        Ok(Some((Pair { item, entry }, !is_entry)))
    }

    fn differ(&self, pair: &Pair, item: Option<&Bytes>, entry: Option<&Bytes>) -> Result<bool> {
        let expected = entry_of(&self.index, &self.schema, &pair.item, item)?;
        let expected = expected.filter(|expected| expected.row == pair.entry);
        Ok(expected.map(|expected| expected.item) != item_in(&pair.entry, entry)?)
    }

    async fn record_of(&self, row: &Bytes) -> Result<Option<Bytes>> {
        let keyspace = row.first_chunk().map_or(0, |id| u64::from_be_bytes(*id));
        let (mut rows, _) = read_page(self.host, keyspace, row.clone(), &after(row)).await?;
        Ok(rows.pop().map(|row| row.value))
    }

    /// Reads the records of an item and of an entry, if they differ. The entry is read first, so an
    /// item that is absent afterwards was deleted after the write that made the entry.
    async fn read_difference(&self, pair: &Pair) -> Result<Option<[Option<Bytes>; 2]>> {
        let entry = self.record_of(&pair.entry).await?;
        let item = self.record_of(&pair.item).await?;
        let differs = self.differ(pair, item.as_ref(), entry.as_ref())?;
        Ok(differs.then_some([item, entry]))
    }

    /// Returns the pair of a scanned row with its records, if they seem to differ.
    async fn suspect(&self, row: Row) -> Result<Option<(Pair, [Option<Bytes>; 2])>> {
        let Some((pair, is_item)) = self.pair_of(&row)? else {
            return Ok(None);
        };
        let (item, entry) = if is_item {
            (Some(row.value), self.record_of(&pair.entry).await?)
        } else {
            (self.record_of(&pair.item).await?, Some(row.value))
        };
        if !self.differ(&pair, item.as_ref(), entry.as_ref())? {
            return Ok(None);
        }
        Ok(self.read_difference(&pair).await?.map(|it| (pair, it)))
    }

    /// Waits until the index has every change that the table has now.
    async fn wait_for_index(&self) -> Result<()> {
        let Place::Global(keyspace) = self.index.place else {
            return Ok(());
        };
        let earlier = Survey::read(self.host, self.table.id).await?;
        while self.is_needed() {
            let survey = Survey::read(self.host, self.table.id).await?;
            if survey.has_consumed(keyspace, &earlier) {
                break;
            }
            self.host.sleep(POLL.as_micros() as u64).await;
        }
        Ok(())
    }

    /// Returns the number of wrong entries that a page shows. An entry with the wrong content shows
    /// in the scans of both its item and itself, and counts for the item.
    async fn count_wrong(&self, page: Vec<Row>) -> Result<u64> {
        let keys: Vec<Bytes> = page.iter().map(|row| row.key.clone()).collect();
        let lookups = stream::iter(page).map(|row| self.suspect(row));
        let suspects: Vec<_> = lookups.buffered(CONCURRENT_LOOKUPS).try_collect().await?;
        if suspects.iter().any(Option::is_some) {
            self.wait_for_index().await?;
        }
        let mut wrong = 0;
        for (key, suspect) in keys.iter().zip(suspects) {
            let Some((pair, records)) = suspect else {
                continue;
            };
            let expected = entry_of(&self.index, &self.schema, &pair.item, records[0].as_ref())?;
            let is_for_item = expected.is_some_and(|expected| expected.row == pair.entry);
            if is_for_item == (*key == pair.item) {
                wrong += u64::from(self.read_difference(&pair).await? == Some(records));
            }
        }
        Ok(wrong)
    }
}

pub(crate) async fn run(host: &dyn Host, job: &Job, task: &Task) -> Result<()> {
    let table = &job.tables[task.table as usize].definition;
    let comparer = Comparer {
        host,
        table,
        schema: table.schema(),
        index: table.indexes[0].schema(),
    };
    let keyspace = [table.id, task.keyspace][usize::from(task.keyspace > 0)];
    let mut reporter = Reporter::new(host, task);
    let mut at = row_of(keyspace, (&task.progress.cursor).max(&task.start));
    let end = end_row_of(keyspace, &task.end);
    while at < end && comparer.is_needed() {
        let page;
        (page, at) = read_page(host, keyspace, at, &end).await?;
        reporter.progress.totals.items += page.len() as u64;
        reporter.progress.totals.errors += comparer.count_wrong(page).await?;
        if reporter.is_due() && at < end {
            let progress = &mut reporter.progress;
            progress.cursor = key_of(&at);
            progress.done_ppm = done_ppm(task, &progress.cursor);
            reporter.report().await?;
        }
        reporter.pace().await;
    }
    if !comparer.is_needed() {
        reporter.progress.totals.errors = 0;
    }
    reporter.progress.is_done = true;
    reporter.report().await
}

#[cfg(test)]
mod tests {
    use kv_core::meta::records::{Index, KeyAttribute};

    use super::*;

    #[test]
    fn an_undecodable_row_fails_the_comparison() {
        let (index, table) = (
            Index {
                hash: vec![KeyAttribute::default()],
                ..Index::default()
            }
            .schema(),
            Table::default().schema(),
        );
        let item = [(String::new(), kv_model::AttributeValue::S("a".into()))].into();
        let row = table.extract_key(&item).unwrap().row(7);
        let mut record = Vec::new();
        Record::new(1, &kv_model::encoding::item::encode(&item)).encode_into(&mut record);
        let entry =
            |row, record: &[u8]| entry_of(&index, &table, row, Some(&record.to_vec().into()));
        assert!(entry(&row, &record).unwrap().is_some());
        for (row, bytes) in [
            (&row[..9], record.len()),
            (&row, 1),
            (&row, record.len() - 1),
        ] {
            assert_eq!(
                entry(row, &record[..bytes]).unwrap_err().code(),
                "CorruptRow"
            );
        }
    }
}

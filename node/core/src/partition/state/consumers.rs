//! Applies the commands that change the consumers of the change log.

use bytes::Bytes;

use super::PartitionState;
use crate::api::ArchiveRequest;
use crate::mutants::{Mutant, active};
use crate::partition::committed::Error;
use crate::partition::consumers::{
    ConsumerKind, ConsumerUpdate, TOMBSTONE_GC_ID, key_after, key_at, log_end, log_position,
};
use crate::store::{Batch, ColumnFamily, KeyRange};

impl PartitionState {
    pub(super) fn update_consumers(
        &mut self,
        change: ConsumerUpdate,
        index: u64,
        batch: &mut Batch,
    ) -> Result<(), Error> {
        if change.empty {
            self.empty(batch);
        }
        let here = log_position(self.replica.range_version, index, 0);
        for mut consumer in change.set {
            ConsumerKind::try_from(consumer.kind).map_err(|_| Error::Unknown)?;
            let is_new = self
                .replica
                .consumers
                .iter()
                .all(|old| old.id != consumer.id);
            // The leader proposes the consumer again at each tick.
            if is_new && !self.can_add_consumers() {
                continue;
            }
            match self
                .replica
                .consumers
                .iter_mut()
                .find(|old| old.id == consumer.id)
            {
                Some(old) => {
                    if consumer.checkpoint > old.checkpoint {
                        (old.checkpoint, old.logged_bytes) =
                            (consumer.checkpoint, consumer.logged_bytes);
                    }
                    old.backfill_watermark = old
                        .backfill_watermark
                        .clone()
                        .max(consumer.backfill_watermark);
                }
                None => {
                    (consumer.checkpoint, consumer.start_position) = (here.clone(), here.clone());
                    consumer.logged_bytes = self.replica.logged_bytes;
                    consumer.backfill_watermark = self.replica.start.clone();
                    consumer.start_version = self.replica.range_version;
                    self.replica.consumers.push(consumer);
                }
            }
        }
        for consumer in &mut self.replica.consumers {
            if change.end.contains(&consumer.id) && consumer.end_position.is_empty() {
                consumer.end_position = here.clone();
            }
        }
        if change.parents_drained {
            let collectors = self
                .replica
                .consumers
                .iter_mut()
                .filter(|consumer| consumer.id == TOMBSTONE_GC_ID);
            collectors.for_each(|consumer| consumer.parent_group = 0);
        }
        self.replica
            .consumers
            .retain(|consumer| !change.drop.contains(&consumer.id));
        if let Some(update) = change.regions {
            self.replica.apply_region_update(update);
        }
        if change.trim || !change.drop.is_empty() {
            self.trim(batch);
        }
        Ok(())
    }

    /// Returns whether a consumer that is registered now would receive every change in full.
    fn can_add_consumers(&self) -> bool {
        !self.intents.has_partial() || active(Mutant::AddsConsumerDespiteIntents)
    }

    fn empty(&mut self, batch: &mut Batch) {
        self.replica.emptied = true;
        self.replica.counts.clear();
        batch.delete_range(KeyRange {
            column_family: ColumnFamily::Data,
            start: self.replica.start.clone(),
            end: self.replica.end.clone(),
        });
    }

    /// Trims the log up to the lowest checkpoint.
    fn trim(&mut self, batch: &mut Batch) {
        // Named consumers have no checkpoint, so they retain the whole log.
        if !self.replica.named_consumers.is_empty() {
            return;
        }
        let group = self.replica.group();
        let min_checkpoint = self.min_checkpoint().cloned();
        let end = min_checkpoint
            .as_ref()
            .map_or_else(|| log_end(group), |at| key_after(group, at));
        self.replica.trimmed_to = min_checkpoint.unwrap_or_default();
        batch.delete_range(KeyRange {
            column_family: ColumnFamily::ChangeLog,
            start: key_at(group, &[]),
            end,
        });
    }

    /// Returns the lowest checkpoint.
    pub(in crate::partition) fn min_checkpoint(&self) -> Option<&Bytes> {
        self.replica
            .consumers
            .iter()
            .map(|consumer| &consumer.checkpoint)
            .min()
    }

    pub(super) fn advance_archives(&mut self, request: ArchiveRequest) {
        let (resolved, logged) = (self.resolved_timestamp(), self.replica.logged_bytes);
        let consumers = self.replica.consumers.iter_mut();
        for archive in consumers.filter(|consumer| consumer.kind() == ConsumerKind::Archive) {
            if let Some(uploaded) = &request.uploaded
                && (uploaded.archive, uploaded.from) == (archive.id, archive.logged_bytes)
            {
                archive.checkpoint = uploaded.checkpoint.clone();
                (archive.logged_bytes, archive.digest) = (uploaded.to, uploaded.digest);
                archive.resolved = archive.resolved.max(uploaded.resolved);
            }
            if archive.logged_bytes == logged {
                archive.resolved = archive.resolved.max(resolved);
            }
        }
    }
}

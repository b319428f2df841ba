//! Executes the outputs of reactors: messages, log appends, engine writes, reads and responses.

use super::LocalEvent;
use super::MILLISECOND;
use super::World;
use super::describe::abbreviate;
use crate::disk::Pending;
use crate::node::REACTORS;
use kv_core::ids::{GroupId, ReplicaId};
use kv_core::partition::command::{ReplicaState, replica_key};
use kv_core::reactor::Fatal;
use kv_core::reactor::Input;
use kv_core::reactor::Output;
use kv_core::reactor::jobs::{Install, Job};
use kv_core::store::ColumnFamily;
use kv_core::store::KeyRange;
use kv_core::store::Reader;
use kv_core::store::Store as _;
use kv_core::time::TICK_US;
use kv_core::wire;
use prost::Message as _;

impl World {
    pub(super) fn execute(&mut self, id: u64, reactor: u32, output: Output) {
        let at = self.at_us;
        self.trace.mix(&fingerprint(&output));
        self.observe_leaderless(id, &output);
        if self
            .requests
            .as_mut()
            .is_some_and(|it| it.take(&output, at))
        {
            return;
        }
        let Some(output) = self.divert(id, reactor, output) else {
            return;
        };
        let Some(output) = self.intercept_for_backups(id, output) else {
            return;
        };
        match output {
            Output::Send { to, lane: _, frame } => self.send(id, to, frame),
            Output::Append {
                number,
                writes,
                sync,
            } => {
                let sum = writes
                    .iter()
                    .flat_map(|w| &w.entries)
                    .fold(0, |sum, e| sum ^ e.index << 20 ^ e.term);
                self.trace.note(at, &[5, id, number, sum], || {
                    format!(
                        "node {id}.{reactor} appends {number}: {}",
                        abbreviate(&format!("{writes:?}"))
                    )
                });
                self.invariants
                    .note_replicas(&self.nodes[id as usize - 1].slots[reactor as usize].reactor);
                let result = self.check_truncations(id, &writes);
                self.check(result);
                let result = self.invariants.on_append(&writes);
                self.check(result);
                let mut random = self.random.fork();
                match self.node(id).disk.append(
                    Pending {
                        reactor,
                        number,
                        writes,
                        sync,
                    },
                    &mut random,
                ) {
                    Ok(Some(after)) => self.begin_sync(id, after),
                    Ok(None) => {}
                    Err(_) => self.crash(id),
                }
            }
            Output::Write(batch) => {
                self.node(id).disk.compactions.on_write(batch.bytes());
                if self.node(id).disk.store.write(&batch).is_err() {
                    self.crash(id);
                }
            }
            Output::Read {
                id: read,
                group,
                operation,
                raw,
            } => {
                let most = self.node(id).disk.speed.read_us;
                let after = if self.random.chance(500) {
                    0
                } else {
                    self.random.below(most)
                };
                let event = LocalEvent::Read {
                    reactor,
                    id: read,
                    group,
                    operation: Box::new(operation),
                    raw,
                };
                if after > TICK_US {
                    self.node(id).disk.slow_reads.push((at, at + after));
                }
                if after == 0 {
                    self.dispatch_local(id, event)
                } else {
                    self.push_at(after, id, event)
                }
            }
            Output::Reply { token, result } => self.reply(id, token, result),
            Output::MetaResponse { token, result } => {
                self.check_barrier(token, &result);
                self.meta_reply(token, &result);
            }
            Output::TransactResult { token, result } => self.transacted(token, result),
            Output::Flush(number) => self.submit_to_engine(id, Job::Flush { reactor, number }),
            Output::Install {
                group,
                stage,
                clear,
                batch,
            } => {
                let install = Install {
                    reactor,
                    group,
                    stage,
                    clear,
                    batch,
                };
                self.submit_to_engine(id, Job::Install(install));
            }
            Output::RecordVersion(version) => {
                let disk = &mut self.node(id).disk;
                disk.version = disk.version.max(version);
            }
            Output::View(view) => {
                let result = self.invariants.on_view(&view, at);
                self.check(result);
                let old = std::mem::replace(&mut self.node(id).disk.published, view.clone());
                self.check(crate::invariants::stored_epochs::check(id, &old, &view));
                self.counts.unregistered_starts +=
                    u64::from(old.admitted_nodes.is_empty() && !view.admitted_nodes.is_empty());
                self.count_down_nodes(&view.state);
                self.trace.note(at, &[6, id, view.revision()], || {
                    format!("node {id} sees revision {}", view.revision())
                });
                self.node(id).view = view.clone();
                self.bootstrapped = true;
                for other in (0..REACTORS).filter(|other| *other != reactor) {
                    self.deliver(id, other, Input::View(view.clone()));
                }
            }
            // No proxy watches a simulated partition.
            Output::Applied(_) => {}
            Output::Checksum {
                group,
                index,
                request,
            } => {
                let result = check_applied_index(&self.node(id).disk.store, group, index);
                self.check(result);
                let checksum = match request.run(&self.node(id).disk.store) {
                    Err(error) if !self.survives(id, &error) => {
                        return self.stop_on_error(id, &error);
                    }
                    checksum => checksum.ok(),
                };
                let input = Box::new(Input::Checksummed {
                    group,
                    index,
                    checksum,
                });
                let after = self.random.below(3 * MILLISECOND);
                self.push_at(after, id, LocalEvent::Input { reactor, input })
            }
            Output::Measure {
                group,
                range,
                log,
                cut_above,
            } => {
                let store = &self.node(id).disk.store;
                let measure = |range| store.approximate_bytes(range).unwrap_or(0);
                let (bytes, log_bytes) = (measure(&range), log.as_ref().map_or(0, measure));
                let cuts = if bytes > cut_above {
                    store.split_sample(&range, 15).unwrap_or_default()
                } else {
                    Vec::new()
                };
                self.counts.splits_by_size += u64::from(bytes > cut_above);
                let input = Box::new(Input::Measured {
                    group,
                    bytes,
                    log_bytes,
                    cuts,
                });
                let after = self.random.below(50 * MILLISECOND);
                self.push_at(after, id, LocalEvent::Input { reactor, input });
            }
            Output::SplitInit(init) => {
                let reactor = wire::reactor_of(init.state.group(), REACTORS);
                self.deliver(id, reactor, Input::SplitInit(init));
            }
            Output::Fatal(Fatal::Removed(_)) if self.operator.has_requested_removal(id) => {
                self.retire(id)
            }
            Output::Fatal(Fatal::Removed(_)) if self.down_nodes.marked_failed.contains(&id) => {
                self.crash(id)
            }
            Output::Fatal(fatal) => {
                self.fail(format!("node {id} stopped with a fatal error: {fatal}"))
            }
            snapshots => self.execute_snapshot(id, reactor, snapshots),
        }
    }

    pub(super) fn execute_snapshot(&mut self, id: u64, reactor: u32, output: Output) {
        if let Output::OpenSnapshot { ranges, .. } = &output
            && let Some(range) = ranges
                .iter()
                .find(|r| r.column_family == ColumnFamily::Data)
        {
            self.on_snapshot_opened(id, &range.start);
        }
        let node = self.node(id);
        let done = match output {
            Output::OpenSnapshot { transfer, ranges } => node.open_snapshot(transfer, ranges),
            Output::ReadSnapshot {
                transfer,
                max_bytes,
            } => match node.read_snapshot(transfer, max_bytes) {
                Ok(Some(piece)) => {
                    let after = self.random.below(3 * MILLISECOND);
                    return self.push_at(
                        after,
                        id,
                        LocalEvent::Input {
                            reactor,
                            input: Box::new(piece),
                        },
                    );
                }
                Ok(None) => Ok(()),
                Err(error) if self.survives(id, &error) => {
                    return self.deliver(id, reactor, Input::CorruptSnapshot(transfer));
                }
                Err(error) => Err(error),
            },
            Output::CloseSnapshot(transfer) => {
                node.close_snapshot(transfer);
                Ok(())
            }
            Output::Stage { stage, pairs } => node.disk.store.stage(stage, &pairs),
            Output::AwaitStaging(ack) => {
                let (after, input) = (self.random.below(MILLISECOND), Box::new(Input::Staged(ack)));
                return self.push_at(after, id, LocalEvent::Input { reactor, input });
            }
            Output::Unstage(stage) => node.disk.store.unstage(stage),
            other => {
                return self.fail(format!("unsupported output: {other:?}"));
            }
        };
        if let Err(error) = done {
            self.stop_on_error(id, &error);
        }
    }

    pub(super) fn synced(&mut self, id: u64) {
        let mut random = self.random.fork();
        let (done, next) = match self.node(id).disk.synced(&mut random) {
            Ok(done) => done,
            Err(_) => return self.crash(id),
        };
        self.end_sync(id, &done);
        for pending in done {
            let result = self.invariants.on_synced(id, &pending.writes);
            self.check(result);
            self.deliver(id, pending.reactor, Input::Appended(pending.number));
        }
        if let Some(after) = next {
            self.begin_sync(id, after);
        }
    }
}

/// Checks that the engine has no entry of a group beyond `index`, at which a checksum is taken.
fn check_applied_index(store: &dyn Reader, group: GroupId, index: u64) -> Result<(), String> {
    let states = KeyRange {
        column_family: ColumnFamily::State,
        start: replica_key(group, ReplicaId(0)),
        end: replica_key(group, ReplicaId(u64::MAX)),
    };
    let mut applied = 0;
    // The checksum itself reports an engine that cannot be read.
    let _ = store.scan(&states, false, &mut |_, value| {
        let state = ReplicaState::decode(value).unwrap_or_default();
        applied = applied.max(state.applied_index);
        true
    });
    // A leaderless replica has no index.
    if index > 0 && applied > index {
        return Err(format!(
            "the checksum of {group} at index {index} includes the entries up to {applied}"
        ));
    }
    Ok(())
}

/// The kind of an output and a number that tells it from others of its kind. The trace's checksum
/// includes them, so that a refactoring cannot reorder outputs unnoticed.
fn fingerprint(output: &Output) -> [u64; 2] {
    match output {
        Output::Send { frame, .. } => [1, frame.len() as u64],
        Output::Append { sync, .. } => [2, u64::from(*sync)],
        Output::Write(batch) => [3, batch.bytes() as u64],
        Output::Read { id, .. } => [4, *id],
        Output::Reply { token, .. } => [5, *token],
        Output::MetaResponse { token, .. } => [6, *token],
        Output::TransactResult { token, .. } => [7, *token],
        Output::Flush(number) => [8, *number],
        Output::OpenSnapshot { transfer, .. } => [9, *transfer],
        Output::ReadSnapshot { transfer, .. } => [10, *transfer],
        Output::CloseSnapshot(transfer) => [11, *transfer],
        Output::Stage { stage, .. } => [12, *stage],
        Output::AwaitStaging(_) => [20, 0],
        Output::Unstage(stage) => [13, *stage],
        Output::Install { stage, .. } => [14, *stage],
        Output::RecordVersion(version) => [15, u64::from(*version)],
        Output::View(view) => [16, view.revision()],
        Output::Measure { group, .. } => [17, group.0],
        Output::SplitInit(_) => [18, 0],
        Output::Checksum { index, .. } => [90, *index],
        Output::Fatal(_) => [19, 0],
        Output::Applied(applied) => [83, applied.through],
        Output::RegionRequest { payload, .. } => [41, payload.len() as u64],
        Output::RegionResponse { payload, .. } => [42, payload.len() as u64],
        Output::Event(_) => unreachable!("events are dropped after each step"),
    }
}

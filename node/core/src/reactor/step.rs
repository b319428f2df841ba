//! One step of the event loop, and the dispatch of its inputs.

use super::Reactor;
use crate::context::combine::combine_writes;
use crate::context::io::{Input, Output};
use crate::gateway::GATEWAY_STEP_US;
use crate::ids::{GroupId, NodeId};
use crate::leaderless;
use crate::partition::split::SplitInit;
use crate::replica::metadata::bootstrap;
use crate::replica::snapshot::install::finish_install;
use crate::reporting::load::meter_read_result;
use crate::time::{Now, TICK_US};

impl Reactor {
    /// Processes the inputs that have arrived by `now`. Returns the outputs, which the caller must
    /// execute in order before the next step.
    ///
    /// The order within a step matters:
    /// 1. Background work is charged for the time since the last step, before inputs complete it.
    /// 2. Ranges are released now that the last step's deletes have been executed, and before
    ///    inputs can reserve them.
    /// 3. Inputs mostly mark groups dirty, so that they share one ready, one frame per node and one
    ///    sync.
    /// 4. The gateway's timers follow the inputs, so that a response beats its timeout.
    /// 5. Local messages are handled before dirty groups, so that requests are proposed before
    ///    their group's ready state is taken. Each can produce more of the other.
    /// 6. Raft frames are sent once it is known which nodes get a frame anyway.
    /// 7. The log is appended to last and once. Messages that need durability wait for
    ///    [`Input::Appended`].
    pub fn step(&mut self, inputs: impl IntoIterator<Item = Input>, now: Now) -> Vec<Output> {
        let now = self.cx.config.health.clock.now(now);
        self.cx.now = now;
        self.cx.steps += 1;
        self.charge_background();
        self.lifecycle.release_queued_ranges(&self.cx.config);
        if !std::mem::replace(&mut self.has_replayed, true) {
            // Apply the entries that are known to be committed before handling any input.
            while let Some(group) = self.cx.due.dirty.pop_first() {
                self.drive(group);
            }
        }
        if self.flush.maybe_join(&mut self.cx) {
            self.on_flush_begun();
        }
        for input in inputs {
            self.on_input(input);
        }
        self.publish_stored_view();
        self.request_capacity();
        let mut actions = Vec::new();
        self.cx.gateway.on_time(&self.cx.view, now, &mut actions);
        self.execute_gateway_actions(actions);
        while let Some(node) = self.cx.gateway.late.pop_first() {
            self.cx.config.health.on_late_response(node);
        }
        self.leaderless.on_time(&mut self.cx);
        loop {
            if let Some(kind) = self.cx.outbox.local.pop_front() {
                self.on_peer_message(self.cx.config.node, kind);
            } else if let Some((token, result)) = self.meta_client.region_outcomes.pop_front() {
                self.regions.on_outcome(&mut self.cx, token, result);
            } else if let Some(group) = self.cx.due.dirty.pop_first() {
                self.drive(group);
            } else if !self.changefeed.send_index_updates(&mut self.cx) {
                break;
            }
        }
        self.store_view();
        self.leaderless.replicas.end_step(&mut self.cx.log);
        self.cx.outbox.send_raft_frames(now);
        self.cx.use_relays();
        combine_writes(&mut self.cx.outbox.outputs);
        self.cx.outbox.outputs.extend(self.cx.log.finish());
        std::mem::take(&mut self.cx.outbox.outputs)
    }

    /// The time by which the reactor needs a step even without input, in monotonic µs.
    pub fn next_time(&self) -> u64 {
        let tick = self.last_tick + TICK_US;
        let gateways = [
            self.cx.gateway.next_time(),
            self.leaderless.gateway.next_time(),
        ];
        let gateway = gateways.into_iter().flatten().min();
        let gateway = gateway.map(|at| at.max(self.cx.now.mono_us + GATEWAY_STEP_US / 10));
        let others = gateway
            .into_iter()
            .chain(self.cx.outbox.piggyback.next_time());
        others.fold(tick, u64::min)
    }

    /// Transfers the leadership of a group to its replica on node `to`, for tests and balancing.
    pub fn transfer(&mut self, group: GroupId, to: NodeId) {
        if let Some(replica) = self.cx.replicas.get_mut(&group) {
            let target = replica
                .group
                .members()
                .iter()
                .find(|(_, node)| **node == to)
                .map(|(id, _)| *id);
            if let Some(target) = target {
                replica.group.transfer_leader(target);
                self.cx.due.dirty.insert(group);
            }
        }
    }

    fn on_input(&mut self, input: Input) {
        match input {
            Input::Tick => self.on_tick(),
            Input::Frame(from, frame) => self.on_frame(from, &frame),
            Input::Request(request)
                if leaderless::table_of(&self.cx.view, &request.operation).is_some() =>
            {
                self.leaderless.start(&mut self.cx, request);
            }
            Input::Request(request) => self.cx.start_client_request(request),
            Input::Retry(request, silent) => {
                self.cx.gateway.continue_after(silent);
                self.cx.start_client_request(request);
            }
            Input::TransactWrite(transact) => {
                self.coordinator.on_transact_write(&mut self.cx, transact)
            }
            Input::TransactRead(read) => self.coordinator.on_transact_read(&mut self.cx, read),
            Input::Meta {
                token,
                change,
                deadline_us,
            } => self
                .meta_client
                .request_change(&mut self.cx, Some(token), change, deadline_us),
            Input::Appended(number) => self.on_appended(number),
            Input::Read { id, group, result } if self.changefeed.is_read(id) => {
                self.changefeed.on_read(&mut self.cx, id, group, result);
            }
            Input::Read { id, result, .. } if self.regions.is_read(id) => {
                self.regions.on_read(&mut self.cx, id, result);
            }
            Input::Read { id, result, .. } if self.leaderless.replicas.is_read(id) => {
                self.leaderless.replicas.on_read(&mut self.cx, id, result);
            }
            Input::Read { id, group, result } => {
                meter_read_result(&self.cx.view, group, &result);
                self.with_partition(group, |partition, group, now, fx| {
                    partition.on_read(group, id, result, now, fx)
                });
            }
            Input::Flushed(number) => {
                self.leaderless
                    .replicas
                    .on_flushed(&mut self.cx.log, number);
                if let Some(applied) =
                    self.flush
                        .on_flushed(&mut self.cx, &mut self.snapshots, number)
                    && self.lifecycle.splits_flushed(&applied)
                {
                    self.reapply_view();
                }
            }
            Input::Checksummed {
                group,
                index,
                checksum,
            } => self
                .scrubber
                .on_computed(&mut self.cx, group, index, checksum),
            Input::Corrupt(group) => self.cx.transfer_to_next_voter(group),
            Input::CorruptSnapshot(transfer) => {
                self.snapshots.on_unreadable_page(&mut self.cx, transfer);
                if let Some(group) = self.snapshots.senders.group_of(transfer) {
                    self.cx.transfer_to_next_voter(group);
                }
            }
            Input::WantFlush => self.flush.request(),
            Input::SnapshotPiece {
                transfer,
                pairs,
                done,
            } => self
                .snapshots
                .on_snapshot_piece(&mut self.cx, transfer, pairs, done),
            Input::Staged(ack) => ack.send(&mut self.cx),
            Input::Installed(group) => self.on_installed(group),
            Input::View(view) => self.on_view(view),
            Input::Cancel(tokens) => {
                self.cx.gateway.cancel(&tokens);
                self.leaderless.gateway.cancel(&mut self.cx, &tokens);
            }
            Input::Suspects(suspects) => self.cx.gateway.suspects = suspects,
            Input::RejectWrites(reject) => {
                self.cx.admission.state.reject_writes = reject;
                let (first_us, now_us) = (
                    self.cx.config.tuning.low_space_backoff_us,
                    self.cx.now.mono_us,
                );
                self.cx
                    .admission
                    .low_space_backoff
                    .note(reject, first_us, now_us);
                if reject {
                    self.snapshots.reject_learners(&mut self.cx);
                    self.cx.transfer_all_leaders();
                }
            }
            Input::DiskGrew => {
                self.cx.config.admission.volume.forget_refusals();
                self.cx.admission.low_space_backoff.forget();
                self.cx.admission.full_disk_backoff.forget();
            }
            Input::RejectEntries(reject) => {
                self.cx.admission.state.reject_entries = reject;
                let (first_us, now_us) = (
                    self.cx.config.tuning.low_space_backoff_us,
                    self.cx.now.mono_us,
                );
                self.cx
                    .admission
                    .full_disk_backoff
                    .note(reject, first_us, now_us);
                if reject {
                    self.snapshots.reject_learners(&mut self.cx);
                }
            }
            Input::TransferAllLeaders => {
                self.cx.is_shutting_down = true;
                self.cx.transfer_all_leaders();
            }
            Input::RegionRequest {
                token,
                region,
                payload,
            } => {
                let (cx, meta_client) = (&mut self.cx, &mut self.meta_client);
                self.regions
                    .on_peer_request(cx, meta_client, token, region, payload);
            }
            Input::RegionResponse { token, result } => {
                let (cx, meta_client) = (&mut self.cx, &mut self.meta_client);
                self.regions
                    .on_peer_response(cx, meta_client, token, result);
            }
            Input::ChangeReplicas {
                token,
                table,
                change,
                uuid,
            } => {
                let (cx, meta_client) = (&mut self.cx, &mut self.meta_client);
                self.regions
                    .change_replicas(cx, meta_client, token, &table, &change, uuid);
            }
            Input::VolumeBytes(bytes) => {
                self.regions.volume_bytes = bytes;
                self.leaderless.replicas.volume_bytes = bytes;
            }
            Input::CpuUsage {
                node_us,
                cores,
                busy_us,
            } => {
                (self.reporter.cpu_us, self.reporter.cores) = (node_us, cores);
                self.cx.counts.busy_us = busy_us;
            }
            Input::Bootstrap(state) => bootstrap(&mut self.cx, *state),
            Input::SplitInit(split_init) => self.on_split_init(*split_init),
            Input::Measured {
                group,
                bytes,
                log_bytes,
                cuts,
            } => {
                if let Some((split, deadline_us)) =
                    self.reporter
                        .on_measured(&mut self.cx, group, bytes, log_bytes, &cuts)
                {
                    self.meta_client
                        .request_change(&mut self.cx, None, split, deadline_us);
                }
            }
        }
    }

    pub(crate) fn on_installed(&mut self, id: GroupId) {
        self.snapshots.receivers.on_installed(id);
        let Some(replica_id) = finish_install(&mut self.cx, id) else {
            return;
        };
        if id == GroupId::META {
            self.publish_own_metadata();
        }
        // The table may have been deleted, or the replica removed, during the installation.
        // Destroying the replica had to wait, or the snapshot's rows would have been written after
        // their deletion.
        let is_named = self.cx.view.group(id).is_some_and(|group| {
            let mut named = group.members.iter().chain(&group.target);
            named.any(|member| member.replica == replica_id.0)
        });
        if !is_named {
            self.reapply_view();
        }
    }

    /// Creates the replica of a split child, and lets it take part in an election at once.
    pub(super) fn on_split_init(&mut self, child: SplitInit) {
        let id = child.state.group();
        let Some(may_exist) =
            self.lifecycle
                .init_split_child(&mut self.cx, &mut self.snapshots, child)
        else {
            return;
        };
        self.drive(id);
        self.lifecycle.deliver_early_votes(&mut self.cx, id);
        if !may_exist {
            self.reapply_view();
        }
    }
}

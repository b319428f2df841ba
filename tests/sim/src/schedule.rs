//! The fault schedule, which is generated from the seed before the run begins.
//!
//! Each fault has its own end. At the end of the schedule, all faults are healed and the cluster
//! must make progress again. At most one node is lost permanently, so that every group keeps a
//! majority.

use super::network::NetworkConditions;
use super::random::Random;

/// The simulated time at which all faults are healed, in µs.
pub const FAULTS_END_US: u64 = 44_000_000;
const SECOND: u64 = 1_000_000;
/// A wall clock error so large that every partition rejects the resulting deadlines, in ms.
const LARGE_SKEW_MS: i64 = 200_000;
const DAY_MS: i64 = 86_400_000;
/// The time by which other nodes have joined the first one.
const BOOTSTRAPPED_US: u64 = 2 * SECOND;
/// The downtime after which a node is marked failed, in runs that enable this, in ms. Temporary
/// outages are shorter.
const REPAIR_AFTER_MS: u64 = 10_000;

/// A fault, or the end of one. A `pick` is a random number that selects the target when the fault
/// is injected.
#[derive(Clone, Copy, Debug)]
pub enum Fault {
    Crash {
        node: u64,
    },
    /// Crashes the node in the middle of a step, after `outputs` more outputs.
    CrashBetween {
        node: u64,
        outputs: u64,
    },
    CrashAll,
    Start {
        node: u64,
    },
    /// Takes a snapshot of the node's disk.
    CopyDisk {
        node: u64,
    },
    /// Runs a second process of the node for a while, on a copy of its disk.
    RunCopy {
        node: u64,
    },
    /// Starts a process on the snapshot. It takes the place of the node while that is down.
    RestoreCopy {
        node: u64,
    },
    /// The node loses its disk and never returns.
    LoseDisk {
        node: u64,
    },
    /// A bit of the node's Raft log flips, and the node never returns.
    FlipBit {
        node: u64,
        choice: u64,
    },
    /// A sector of the engine becomes unreadable, which the core cannot tell from a corrupt block.
    /// The node serves around it, and is lost when the faults end.
    BreakSector {
        node: u64,
        choice: u64,
    },
    Suspend {
        node: u64,
    },
    Resume {
        node: u64,
    },
    Cut {
        from: u64,
        to: u64,
    },
    /// Breaks only the direct link, so that other nodes can relay its frames.
    Break {
        from: u64,
        to: u64,
    },
    Restore {
        from: u64,
        to: u64,
    },
    Isolate {
        node: u64,
    },
    Reconnect {
        node: u64,
    },
    NetworkConditions(NetworkConditions),
    Drift {
        node: u64,
        ppm: i64,
    },
    WallClockOffset {
        node: u64,
        offset_ms: i64,
    },
    SlowDisk {
        node: u64,
    },
    NormalDisk {
        node: u64,
    },
    /// The disk is low on space, so the node rejects client writes.
    LowSpace {
        node: u64,
    },
    /// The disk is full. The node also rejects entries from leaders, and all disk writes wait for
    /// space.
    Full {
        node: u64,
    },
    /// The disk has free space again.
    FreeSpace {
        node: u64,
    },
    WantFlush {
        node: u64,
    },
    TransferAllLeaders {
        node: u64,
    },
    /// Gossip tells a node that others are down, whether or not that is true. Bit n of `suspects`
    /// stands for node n.
    Gossip {
        node: u64,
        suspects: u64,
    },
    Transfer {
        pick: u64,
    },
    /// A leader transfer whose final message arrives after the transfer was aborted, while the
    /// leader is cut off.
    LateTransfer {
        pick: u64,
        late_us: u64,
    },
    /// A leader loses its connections, in both directions or one.
    IsolateLeader {
        pick: u64,
        for_us: u64,
    },
    SuspendLeader {
        pick: u64,
        for_us: u64,
    },
    /// A follower that keeps the leader's lease alive restarts, while another has not heard from
    /// the leader for a while. If the partition had no writes in that time, the second follower can
    /// be elected.
    RestartLeaseVoter {
        pick: u64,
        isolated_us: u64,
        for_us: u64,
    },
    /// Splits a partition while its leader's disk is stalled.
    SplitWithStalledDisk {
        pick: u64,
        for_us: u64,
    },
    /// Splits a partition while its leader's responses do not reach one node.
    SplitWithLostResponses {
        pick: u64,
        for_us: u64,
    },
    /// Splits a partition while one of its followers is unavailable.
    SplitWithoutFollower {
        pick: u64,
        for_us: u64,
    },
    Heal,
}

/// A change of the simulated operator's desired state.
#[derive(Clone, Copy, Debug)]
pub enum OperatorRequest {
    /// The number of nodes.
    Nodes(u64),
    /// The replication factor.
    Replicas(u32),
}

/// The focus of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scenario {
    Mixed,
    /// Leaders are isolated, suspended and transferred, and clocks drift.
    Leaders,
    /// Small logs and long outages, which force snapshots.
    Snapshots,
    /// Crashes and slow disks.
    Crashes,
    /// No faults, but replicas are added under constant writes (`growth`).
    Growth,
    /// No faults, but clients compete with background work (`contention`).
    Contention,
    /// Three nodes become six (`scale_out`).
    ScaleOut,
    /// No faults, splits or clients, except those of a measurement such as `traffic`.
    Traffic,
    /// The cluster is one of three regions, and has no clients of its own (`regions`).
    Regions,
    /// The clients are those of `leaderless`.
    Leaderless,
    /// The same, but only a script injects faults.
    Scripted,
}

/// The configuration and fault schedule of a run.
#[derive(Clone, Debug)]
pub struct Plan {
    pub nodes: u64,
    pub scenario: Scenario,
    pub flush_log_bytes: usize,
    /// The capacity of a partition's dedup table. 0 selects a capacity that a run never reaches.
    pub dedup_entries_max: usize,
    /// The size of a backfill page, in bytes. 0 selects a size that holds all items.
    pub backfill_page_bytes: u64,
    /// The guaranteed share of background work. 0 selects the default.
    pub background_share_percent: u32,
    /// The downtime after which the metadata leader marks a node failed, in ms. 0 selects a time
    /// that is longer than a run.
    pub repair_after_ms: u64,
    /// The initial offset of all wall clocks, in ms.
    pub ahead_ms: i64,
    /// Most writes have idempotency keys, and are sent through two nodes if they take long.
    pub has_proxies: bool,
    /// The time between two scrubs, in ms. 0 selects a run without scrubs.
    pub scrub_interval_ms: u64,
    /// The first probation of a node that was unhealthy, in µs.
    pub probation_us: u64,
    pub drift_ppm: Vec<i64>,
    pub faults: Vec<(u64, Fault)>,
    /// The requests to the operator, with their times. If there are none, the run has no operator.
    pub operator_requests: Vec<(u64, OperatorRequest)>,
}

/// Generates the plan for a seed.
pub fn plan(seed: u64, random: &mut Random) -> Plan {
    let nodes = if seed % 3 == 2 { 5 } else { 3 };
    let scenario = [
        Scenario::Mixed,
        Scenario::Leaders,
        Scenario::Snapshots,
        Scenario::Crashes,
    ][(seed % 4) as usize];
    let sizes: &[usize] = if scenario == Scenario::Snapshots {
        &[3_000, 6_000, 12_000]
    } else {
        &[8_000, 40_000, 200_000]
    };
    let flush_log_bytes = *random.pick(sizes).unwrap_or(&40_000);
    let drifts = scenario == Scenario::Leaders || random.chance(300);
    let drift = |random: &mut Random| {
        if drifts {
            *random.pick(&[-50_000, 50_000, 0, -20_000]).unwrap_or(&0)
        } else {
            random.below(200) as i64 - 100
        }
    };
    let drift_ppm = (0..nodes).map(|_| drift(random)).collect();
    let mut builder = ScheduleBuilder {
        nodes,
        random,
        faults: Vec::new(),
        lost: false,
    };
    let mut at = if builder.random.chance(200) {
        1_000
    } else {
        2 * SECOND
    };
    while at < FAULTS_END_US - SECOND {
        builder.draw(scenario, at);
        at += builder.random.between(100_000, 3 * SECOND);
    }
    // A separate generator leaves the other draws unchanged.
    let mut more = Random::new(seed ^ 0x0063_6c6f_636b);
    let dedup_entries_max = if more.chance(150) {
        *more.pick(&[10, 20, 30]).unwrap_or(&0)
    } else {
        0
    };
    // Requests from a clock that is this far ahead stay in the dedup table for as long, and would
    // fill a small table.
    let ahead_ms = if more.chance(150) && dedup_entries_max == 0 {
        *more.pick(&[30_000, LARGE_SKEW_MS]).unwrap_or(&0)
    } else {
        0
    };
    let mut is_lost = builder.lost;
    let mut faults = builder.faults;
    if !is_lost && more.chance(150) {
        is_lost = true;
        let node = 1 + more.below(nodes);
        let choice = more.next_u64();
        let at = more.between(BOOTSTRAPPED_US, FAULTS_END_US - SECOND);
        faults.push((at, Fault::BreakSector { node, choice }));
    }
    if ahead_ms > 0 {
        faults.extend(correct_clocks(nodes, &mut more));
    }
    let operator_requests = operator_requests(seed, nodes, is_lost, &mut faults);
    let repair_after_ms = if operator_requests.is_empty() {
        repair_after_ms(seed, nodes, is_lost, &mut faults)
    } else {
        0
    };
    add_copies(seed, nodes, &mut faults);
    add_clock_steps(seed, nodes, &mut faults);
    faults.retain(|(at, _)| *at < FAULTS_END_US);
    faults.push((FAULTS_END_US, Fault::Heal));
    faults.sort_by_key(|(at, _)| *at);
    Plan {
        nodes,
        scenario,
        flush_log_bytes,
        dedup_entries_max,
        backfill_page_bytes: 0,
        background_share_percent: 0,
        repair_after_ms,
        ahead_ms,
        has_proxies: seed % 11 == 10,
        scrub_interval_ms: if seed % 13 > 10 { 1_000 } else { 0 },
        probation_us: SECOND,
        drift_ppm,
        faults,
        operator_requests,
    }
}

/// Generates the requests to the operator, using a separate generator. Most runs have none.
/// `is_lost` says whether the faults already remove a node permanently.
fn operator_requests(
    seed: u64,
    nodes: u64,
    is_lost: bool,
    faults: &mut Vec<(u64, Fault)>,
) -> Vec<(u64, OperatorRequest)> {
    let mut random = Random::new(seed ^ 0x6f72_6465_7273);
    if !random.chance(300) {
        return Vec::new();
    }
    let begins = random.between(5 * SECOND, 10 * SECOND);
    // The second request comes either during the first operation or after it.
    let reverts = begins
        + if random.chance(500) {
            random.between(SECOND, 6 * SECOND)
        } else {
            random.between(14 * SECOND, 22 * SECOND)
        };
    match random.below(4) {
        0 if !is_lost => {
            let node = 1 + random.below(nodes);
            faults.push((begins, Fault::LoseDisk { node }));
            vec![(begins, OperatorRequest::Nodes(nodes))]
        }
        0..2 if nodes == 5 => vec![
            (begins, OperatorRequest::Replicas(5)),
            (reverts, OperatorRequest::Replicas(3)),
        ],
        // With replication factor 1, a lost disk would lose data.
        1 if !is_lost => vec![
            (begins, OperatorRequest::Replicas(1)),
            (reverts, OperatorRequest::Replicas(3)),
        ],
        2 if nodes == 5 => vec![
            (begins, OperatorRequest::Nodes(4)),
            (reverts, OperatorRequest::Nodes(5)),
        ],
        _ => vec![
            (begins, OperatorRequest::Nodes(nodes + 1)),
            (reverts, OperatorRequest::Nodes(nodes)),
        ],
    }
}

/// Chooses the downtime after which nodes are marked failed, using a separate generator. If other
/// nodes can take over, it also schedules the loss of a node early enough for that.
fn repair_after_ms(seed: u64, nodes: u64, is_lost: bool, faults: &mut Vec<(u64, Fault)>) -> u64 {
    let mut random = Random::new(seed ^ 0x7265_7061_6972);
    // After a wall clock correction, a brief outage can appear to have lasted minutes.
    let jumps = faults
        .iter()
        .any(|(_, f)| matches!(f, Fault::WallClockOffset { .. }));
    if jumps || !random.chance(500) {
        return 0;
    }
    if nodes > 3 && !is_lost {
        let node = 1 + random.below(nodes);
        let at = random.between(BOOTSTRAPPED_US, FAULTS_END_US / 2);
        faults.push((at, Fault::LoseDisk { node }));
    }
    REPAIR_AFTER_MS
}

/// Restores an older snapshot after some crashes, and sometimes runs a copy beside a node. It uses
/// a separate generator.
fn add_copies(seed: u64, nodes: u64, faults: &mut Vec<(u64, Fault)>) {
    let mut random = Random::new(seed ^ 0x636f_7069_6573);
    for (at, fault) in faults.clone() {
        if let Fault::Crash { node } | Fault::LoseDisk { node } = fault
            && random.chance(500)
        {
            let age = random.between(6 * SECOND, 12 * SECOND);
            let copied_at = at.saturating_sub(age).max(BOOTSTRAPPED_US).min(at);
            faults.push((copied_at, Fault::CopyDisk { node }));
            faults.push((at + 1, Fault::RestoreCopy { node }));
        }
    }
    if random.chance(300) {
        let node = 1 + random.below(nodes);
        let at = random.between(BOOTSTRAPPED_US, FAULTS_END_US - 4 * SECOND);
        faults.push((at, Fault::RunCopy { node }));
    }
}

/// Sets the wall clocks of one, some or all nodes a day ahead for a few seconds. It uses a separate
/// generator.
pub(crate) fn add_clock_steps(seed: u64, nodes: u64, faults: &mut Vec<(u64, Fault)>) {
    let mut random = Random::new(seed ^ 0x73_7465_7073);
    let stepped = [0, 1, nodes / 2 + 1, nodes][random.below(4) as usize];
    let (first, at) = (
        random.below(nodes),
        random.between(8 * SECOND, FAULTS_END_US - 8 * SECOND),
    );
    for node in (0..stepped).map(|n| 1 + (first + n) % nodes) {
        let begins = at + random.below(SECOND);
        let ends = begins + random.between(2 * SECOND, 6 * SECOND);
        for (at, offset_ms) in [(begins, DAY_MS), (ends, 0)] {
            faults.push((at, Fault::WallClockOffset { node, offset_ms }));
        }
    }
}

/// Returns faults that correct all wall clocks in quick succession.
fn correct_clocks(nodes: u64, random: &mut Random) -> Vec<(u64, Fault)> {
    let first = random.between(4 * SECOND, FAULTS_END_US - 4 * SECOND);
    let correct = |node| {
        let at = first + random.below(3 * SECOND);
        (at, Fault::WallClockOffset { node, offset_ms: 0 })
    };
    (1..=nodes).map(correct).collect()
}

struct ScheduleBuilder<'a> {
    nodes: u64,
    random: &'a mut Random,
    faults: Vec<(u64, Fault)>,
    lost: bool,
}

impl ScheduleBuilder<'_> {
    fn node(&mut self) -> u64 {
        1 + self.random.below(self.nodes)
    }

    fn push(&mut self, at: u64, fault: Fault) {
        self.faults.push((at, fault));
    }

    fn draw(&mut self, scenario: Scenario, at: u64) {
        let kind = self.random.below(100);
        match scenario {
            Scenario::Mixed => match kind {
                0..20 => self.crash(at),
                20..30 => self.network(at),
                30..42 => self.leader(at),
                42..55 => self.disk(at),
                55..68 => self.clock(at),
                68..75 => self.graceful_restart(at),
                75..83 => self.cut(at),
                83..90 => self.suspend(at),
                _ => self.split(at),
            },
            Scenario::Leaders => match kind {
                0..62 => self.leader(at),
                62..72 => self.split(at),
                72..80 => self.cut(at),
                80..90 => self.suspend(at),
                90..95 => self.crash(at),
                _ => self.clock(at),
            },
            Scenario::Snapshots => match kind {
                0..42 => self.long_outage(at),
                42..50 => self.split(at),
                50..60 => self.crash(at),
                60..75 => self.cut(at),
                75..85 => self.network(at),
                _ => self.leader(at),
            },
            Scenario::Crashes => match kind {
                0..46 => self.crash(at),
                46..54 => self.split(at),
                54..70 => self.disk(at),
                70..80 => self.network(at),
                80..90 => self.leader(at),
                _ => self.graceful_restart(at),
            },
            Scenario::Growth
            | Scenario::Contention
            | Scenario::ScaleOut
            | Scenario::Regions
            | Scenario::Leaderless
            | Scenario::Scripted
            | Scenario::Traffic => {}
        }
    }

    fn crash(&mut self, at: u64) {
        let node = self.node();
        let restart_at = at + self.random.between(20_000, 4 * SECOND);
        match self.random.below(20) {
            0..8 => self.push(at, Fault::Crash { node }),
            8..15 => {
                let outputs = 1 + self.random.below(12);
                self.push(at, Fault::CrashBetween { node, outputs });
            }
            15..18 => {
                self.push(at, Fault::CrashAll);
                for node in 1..=self.nodes {
                    let restart_at = at + self.random.between(20_000, 3 * SECOND);
                    self.push(restart_at, Fault::Start { node });
                }
            }
            _ if !self.lost && self.random.chance(300) => {
                self.lost = true;
                let choice = self.random.next_u64();
                let fault = if self.random.chance(500) {
                    Fault::LoseDisk { node }
                } else {
                    Fault::FlipBit { node, choice }
                };
                // Before other nodes have joined, this disk may hold the only replica.
                let bootstrapped = at >= BOOTSTRAPPED_US;
                self.push(
                    at,
                    if bootstrapped {
                        fault
                    } else {
                        Fault::Crash { node }
                    },
                );
            }
            _ => self.push(at, Fault::Crash { node }),
        }
        self.push(restart_at, Fault::Start { node });
    }

    /// Schedules an outage that is long enough for the node to fall far behind.
    fn long_outage(&mut self, at: u64) {
        let node = self.node();
        let restart_at = at + self.random.between(3 * SECOND, 10 * SECOND);
        if self.random.chance(500) {
            self.push(at, Fault::Crash { node });
            self.push(restart_at, Fault::Start { node });
        } else {
            self.push(at, Fault::Isolate { node });
            self.push(restart_at, Fault::Reconnect { node });
        }
    }

    fn network(&mut self, at: u64) {
        let conditions = match self.random.below(3) {
            0 => NetworkConditions {
                loss_permille: 20 + self.random.below(200),
                ..NetworkConditions::NORMAL
            },
            1 => NetworkConditions {
                duplicates_permille: 100 + self.random.below(300),
                late_permille: 100,
                late_us: 2 * SECOND,
                ..NetworkConditions::NORMAL
            },
            _ => NetworkConditions {
                loss_permille: 10,
                duplicates_permille: 50,
                late_permille: 200,
                delay_us: 20_000,
                late_us: 600_000,
            },
        };
        self.push(at, Fault::NetworkConditions(conditions));
        let end = at + self.random.between(SECOND, 5 * SECOND);
        self.push(end, Fault::NetworkConditions(NetworkConditions::NORMAL));
    }

    fn cut(&mut self, at: u64) {
        let end = at + self.random.between(200_000, 5 * SECOND);
        let (from, to) = (self.node(), self.node());
        if self.random.chance(300) {
            self.push(at, Fault::Isolate { node: from });
            self.push(end, Fault::Reconnect { node: from });
        } else if from != to {
            let fault = |from, to| {
                if end.is_multiple_of(2) {
                    Fault::Cut { from, to }
                } else {
                    Fault::Break { from, to }
                }
            };
            self.push(at, fault(from, to));
            self.push(end, Fault::Restore { from, to });
            if self.random.chance(500) {
                self.push(at, fault(to, from));
                self.push(end, Fault::Restore { from: to, to: from });
            }
        }
    }

    fn suspend(&mut self, at: u64) {
        let node = self.node();
        self.push(at, Fault::Suspend { node });
        let end = at + self.random.between(50_000, 5 * SECOND);
        self.push(end, Fault::Resume { node });
    }

    fn leader(&mut self, at: u64) {
        let pick = self.random.next_u64();
        let for_us = self.random.between(300_000, 4 * SECOND);
        let fault = match self.random.below(100) {
            0..20 => Fault::IsolateLeader { pick, for_us },
            20..35 => Fault::SuspendLeader { pick, for_us },
            35..55 => Fault::Transfer { pick },
            55..75 => Fault::LateTransfer {
                pick,
                late_us: self.random.between(1_050_000, 2_200_000),
            },
            _ => Fault::RestartLeaseVoter {
                pick,
                isolated_us: self.random.between(400_000, 2_500_000),
                for_us,
            },
        };
        self.push(at, fault);
    }

    fn split(&mut self, at: u64) {
        let pick = self.random.next_u64();
        let fault = match self.random.below(3) {
            0 => Fault::SplitWithStalledDisk {
                pick,
                for_us: self.random.between(2 * SECOND, 5 * SECOND),
            },
            1 => Fault::SplitWithLostResponses {
                pick,
                for_us: self.random.between(SECOND, 2 * SECOND),
            },
            _ => Fault::SplitWithoutFollower {
                pick,
                for_us: self.random.between(200_000, 6 * SECOND),
            },
        };
        self.push(at, fault);
    }

    fn disk(&mut self, at: u64) {
        let node = self.node();
        let end = at + self.random.between(300_000, 5 * SECOND);
        match self.random.below(10) {
            0..5 => {
                self.push(at, Fault::SlowDisk { node });
                self.push(end, Fault::NormalDisk { node });
            }
            5..7 => {
                self.push(at, Fault::LowSpace { node });
                self.push(end, Fault::FreeSpace { node });
            }
            7..8 => {
                self.push(at, Fault::Full { node });
                self.push(end, Fault::FreeSpace { node });
                self.push(end + 1_000, Fault::Start { node });
            }
            _ => self.push(at, Fault::WantFlush { node }),
        }
    }

    fn clock(&mut self, at: u64) {
        let node = self.node();
        if self.random.chance(500) {
            let ppm = *self.random.pick(&[-50_000, 50_000, 0]).unwrap_or(&0);
            self.push(at, Fault::Drift { node, ppm });
            return;
        }
        let offset_ms = *self
            .random
            .pick(&[-LARGE_SKEW_MS, -30_000, -5_000, -700, 300, 900, 3_000])
            .unwrap_or(&0);
        self.push(at, Fault::WallClockOffset { node, offset_ms });
        let end = at + self.random.between(SECOND, 6 * SECOND);
        self.push(end, Fault::WallClockOffset { node, offset_ms: 0 });
    }

    /// Schedules a graceful restart.
    fn graceful_restart(&mut self, at: u64) {
        let node = self.node();
        self.push(at, Fault::TransferAllLeaders { node });
        let stop = at + self.random.between(100_000, SECOND);
        self.push(stop, Fault::Crash { node });
        let restart_at = stop + self.random.between(100_000, 2 * SECOND);
        self.push(restart_at, Fault::Start { node });
    }
}

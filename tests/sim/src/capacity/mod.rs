//! Simulates global admission control on up to fifty nodes, with the real leases and buckets of
//! `kv-core`. The metadata group is reduced to a leader that can be absent or replaced, because the
//! other scenarios cover Raft, and because a burst takes minutes to run out.
//!
//! - `cluster`: the nodes, the leader and the network.
//! - `checks`: the invariants.
//!
//! A seed selects a [`Case`], and the nodes, rates and faults within it.

mod checks;
mod cluster;

use kv_core::api::capacity::LimitKind;

use self::cluster::Cluster;
use super::network::NetworkConditions;
use super::random::Random;
use super::{Counts, Options, Outcome};

const SECOND: u64 = 1_000_000;
const RUN_US: u64 = 120 * SECOND;
/// When the overload of [`Case::OverloadEnds`] ends, in µs.
const OVERLOAD_END_US: u64 = 10 * SECOND;

/// What a run tests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Case {
    /// Threefold overload, with lost and duplicated messages, elections and restarts.
    Overload,
    /// The same with a burst, which the first requests use up.
    Burst,
    /// Demand at 80% of the rate, which moves from node to node.
    Skew,
    /// Pages that cost far more than a node holds.
    Scans,
    /// Five units for fifty nodes.
    Scarcity,
    /// Threefold overload, and no leader for half of the run.
    NoLeader,
    /// Like [`Case::Skew`] with a full burst, but with lost messages, elections and restarts.
    LateGrants,
    /// The only user of a table has used up its burst, and is cut off from a leader that stays.
    CutOff,
    /// One node is overloaded and then idle. Another has demand at half of the rate.
    OverloadEnds,
}

const CASES: [Case; 9] = [
    Case::Overload,
    Case::Burst,
    Case::Skew,
    Case::Scans,
    Case::Scarcity,
    Case::NoLeader,
    Case::LateGrants,
    Case::CutOff,
    Case::OverloadEnds,
];

/// The parameters of a run.
#[derive(Clone, Debug)]
struct Plan {
    case: Case,
    kind: LimitKind,
    /// The limit, in units per second.
    rate: u64,
    /// Each node's part of the requests. They add up to 1.
    weights: Vec<f64>,
    /// The requests per second in the whole cluster.
    requests: u64,
    /// A request costs from 1 to this many units.
    cost_max: u64,
    conditions: NetworkConditions,
    /// The periods without a leader, in simulated µs. Each ends with a new one.
    gaps: Vec<(u64, u64)>,
    /// A period in which the leader continues, but no node reaches it.
    cut_off: Option<(u64, u64)>,
    /// When a random node restarts, in simulated µs.
    restarts: Vec<u64>,
}

impl Plan {
    fn new(seed: u64, random: &mut Random) -> Plan {
        let case = CASES[seed as usize % CASES.len()];
        let nodes = match case {
            Case::Scarcity => 50,
            _ => random.between(3, 8),
        };
        let weights: Vec<f64> = (0..nodes).map(|_| random.between(1, 5) as f64).collect();
        let sum: f64 = weights.iter().sum();
        let rate = random.between(100, 400);
        let baseline = Plan {
            case,
            kind: LimitKind::TableLimit,
            rate,
            weights: weights.iter().map(|weight| weight / sum).collect(),
            requests: 3 * rate,
            cost_max: 1,
            conditions: NetworkConditions::NORMAL,
            gaps: Vec::new(),
            cut_off: None,
            restarts: Vec::new(),
        };
        let gap = |at_s: u64| {
            let from_us = at_s * SECOND + random.below(10 * SECOND);
            (from_us, from_us + random.between(SECOND, 3 * SECOND))
        };
        let faulty = Plan {
            conditions: NetworkConditions {
                loss_permille: 30,
                duplicates_permille: 500,
                late_permille: 30,
                ..NetworkConditions::NORMAL
            },
            gaps: [30, 60, 90].map(gap).to_vec(),
            restarts: vec![random.between(20 * SECOND, 100 * SECOND)],
            ..baseline.clone()
        };
        match case {
            Case::Overload => faulty,
            Case::Burst => Plan {
                kind: LimitKind::Provisioned,
                rate: 10,
                requests: 400,
                ..faulty
            },
            Case::Skew => Plan {
                requests: rate * 4 / 5,
                ..baseline
            },
            Case::Scans => Plan {
                requests: 40,
                cost_max: 256,
                ..baseline
            },
            Case::Scarcity => Plan {
                rate: 5,
                requests: 100,
                ..baseline
            },
            Case::NoLeader => Plan {
                gaps: vec![(30 * SECOND, 90 * SECOND)],
                ..baseline
            },
            Case::LateGrants => Plan {
                kind: LimitKind::Provisioned,
                requests: rate * 4 / 5,
                ..faulty
            },
            Case::CutOff => Plan {
                kind: LimitKind::Provisioned,
                rate: 10,
                weights: vec![1.0],
                requests: 400,
                cut_off: Some((30 * SECOND, 90 * SECOND)),
                ..baseline
            },
            Case::OverloadEnds => Plan {
                rate: 100,
                weights: vec![0.975, 0.025],
                requests: 2000,
                ..baseline
            },
        }
    }
}

/// Runs one seed. Nine consecutive seeds cover every case.
pub fn run(options: Options) -> Outcome {
    let mut random = Random::new(options.seed);
    let plan = Plan::new(options.seed, &mut random);
    let (result, history) = Cluster::new(&plan, random).run();
    let failure = result.and_then(|()| checks::check(&plan, &history)).err();
    let text = options.with_text.then(|| {
        let requests = history.iter().map(|request| format!("{request:?}\n"));
        format!("{plan:?}\n") + &requests.collect::<String>()
    });
    let admitted = history.iter().filter(|request| request.is_admitted);
    let checksum = admitted.fold(0_u64, |sum, r| sum.rotate_left(7) ^ r.at_us);
    Outcome {
        seed: options.seed,
        counts: Counts::default(),
        entries_built: 0,
        backups: Default::default(),
        leaderless: Default::default(),
        digest: (checksum, history.len() as u64),
        text,
        failure: failure.map(|why| format!("{:?}: {why}", plan.case)),
    }
}

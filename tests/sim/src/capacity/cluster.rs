//! The nodes, the leader and the network of the capacity scenario.

use std::collections::BTreeMap;
use std::task::Waker;

use kv_core::admission::capacity::{Admission, Broker, Demand, Quotas, Reservation, Shape};
use kv_core::api::capacity::{Direction, LimitKind};
use kv_core::ids::NodeId;
use kv_core::meta::MetaState;
use kv_core::meta::records::{Enforcement, Node, NodeState, Settings, Table, TableState};
use kv_core::time::TICK_US;
use kv_core::wire::capacity::{CapacityRequest, CapacityResponse};

use super::checks::GrantAudit;
use super::{Case, OVERLOAD_END_US, Plan, RUN_US, SECOND};
use crate::clock::Clock;
use crate::network::Network;
use crate::random::Random;

const TABLE: u64 = 1;
/// The longest time that an admitted request takes, in µs.
pub const SERVICE_US: u64 = 20_000;
/// The time for which the demand of [`Case::Skew`] stays on one node, in µs.
const SKEW_US: u64 = 7 * SECOND;

/// The decision on a request.
#[derive(Clone, Copy, Debug)]
pub struct Decision {
    pub at_us: u64,
    pub node: usize,
    pub cost: f64,
    pub is_admitted: bool,
}

enum Event<'q> {
    Arrival,
    Tick(usize),
    /// Polls a reservation that waits. The number is the cost of its request.
    Poll(usize, Reservation<'q>, f64),
    Finish(Reservation<'q>, f64, usize),
    Request(usize, CapacityRequest),
    Response(usize, CapacityResponse),
    Restart,
}

pub struct Cluster<'p> {
    plan: &'p Plan,
    random: Random,
    state: MetaState,
    network: Network,
    clocks: Vec<Clock>,
    /// The number of restarts of each node.
    restarts: Vec<usize>,
    /// The term of the leader, and its buckets.
    leader: (u64, Broker),
    history: Vec<Decision>,
    audits: Vec<GrantAudit>,
}

/// The events by time and order of creation.
type Queue<'q> = BTreeMap<(u64, usize), Event<'q>>;

fn push<'q>(queue: &mut Queue<'q>, at_us: u64, event: Event<'q>) {
    let same_time = queue.range((at_us, 0)..=(at_us, usize::MAX)).next_back();
    let order = same_time.map_or(0, |((_, order), _)| order + 1);
    queue.insert((at_us, order), event);
}

fn metadata(plan: &Plan) -> MetaState {
    let node = |id| Node {
        id,
        state: NodeState::Up as i32,
        ..Node::default()
    };
    let nodes = (1..=plan.weights.len() as u64).map(node).collect();
    let mut state = MetaState::bootstrap("capacity".to_owned(), nodes, 3, 1);
    let units = |kind| if plan.kind == kind { plan.rate } else { 0 };
    state.cluster.settings = Some(Settings {
        enforcement: Enforcement::All as i32,
        table_read_units_max: units(LimitKind::TableLimit),
        ..Settings::default()
    });
    let table = Table {
        id: TABLE,
        state: TableState::Active as i32,
        read_units: units(LimitKind::Provisioned),
        ..Table::default()
    };
    state.tables.insert(TABLE, table);
    state
}

impl<'p> Cluster<'p> {
    pub fn new(plan: &'p Plan, mut random: Random) -> Self {
        // The last clock is the leader's.
        let clock = |_| {
            let drift_ppm = random.below(2_000) as i64 - 1_000;
            Clock::new(0, random.between(SECOND, 1_000 * SECOND), drift_ppm)
        };
        let clocks = (0..=plan.weights.len()).map(clock).collect();
        let mut network = Network::default();
        network.conditions = plan.conditions;
        Cluster {
            plan,
            random,
            state: metadata(plan),
            network,
            clocks,
            restarts: vec![0; plan.weights.len()],
            leader: (1, Broker::default()),
            history: Vec::new(),
            audits: vec![GrantAudit::default(); plan.weights.len()],
        }
    }

    /// Runs to the end or to the first failure. Also returns the decisions, ordered by time.
    pub fn run(mut self) -> (Result<(), String>, Vec<Decision>) {
        // Reservations borrow the state of their node, so every start has its own from the outset.
        let starts = |_| (0..=self.plan.restarts.len()).map(|_| Quotas::default());
        let nodes: Vec<Vec<Quotas>> = (0..self.restarts.len())
            .map(starts)
            .map(Vec::from_iter)
            .collect();
        let mut queue = Queue::new();
        push(&mut queue, 0, Event::Arrival);
        for node in 0..nodes.len() {
            push(&mut queue, self.random.below(SECOND), Event::Tick(node));
        }
        for at_us in &self.plan.restarts {
            push(&mut queue, *at_us, Event::Restart);
        }
        while let Some(((at_us, _), event)) = queue.pop_first()
            && at_us < RUN_US
        {
            if let Some(node) = self.dispatch(&nodes, &mut queue, at_us, event) {
                let (start, now_us) = (self.restarts[node], self.clocks[node].mono_us(at_us));
                if let Some(request) = nodes[node][start].next_request(start as u64 + 1, now_us) {
                    if let Err(why) = self.audits[node].on_request(self.plan, &request, at_us) {
                        return (Err(why), self.history);
                    }
                    self.send(&mut queue, at_us, || Event::Request(node, request.clone()));
                }
            }
        }
        (Ok(()), self.history)
    }

    fn send<'q>(&mut self, queue: &mut Queue<'q>, at_us: u64, message: impl Fn() -> Event<'q>) {
        let delays = self.network.delays(1, 2, at_us, &mut self.random);
        for delay_us in delays.into_iter().flatten() {
            push(queue, at_us + delay_us, message());
        }
    }

    /// Handles an event. Returns the node whose reactor runs because of it, if any.
    fn dispatch<'q>(
        &mut self,
        nodes: &'q [Vec<Quotas>],
        queue: &mut Queue<'q>,
        at_us: u64,
        event: Event<'q>,
    ) -> Option<usize> {
        let now_us = |node: usize| self.clocks[node].mono_us(at_us);
        match event {
            Event::Arrival => {
                let interval_us = SECOND / self.plan.requests;
                let pause_us = self.random.between(interval_us / 2, interval_us * 3 / 2);
                push(queue, at_us + pause_us, Event::Arrival);
                let node = self.pick_node(at_us);
                if self.plan.case == Case::OverloadEnds && node == 0 && at_us >= OVERLOAD_END_US {
                    return None;
                }
                let demand = Demand {
                    keyspace: TABLE,
                    direction: Direction::Read,
                    shape: Shape::Items,
                    items: 1,
                    units_min: 1.0,
                };
                let (quotas, clock) = (&nodes[node][self.restarts[node]], &self.clocks[node]);
                let (reservation, admission) =
                    quotas.reserve(&self.state, demand, clock.mono_us(at_us))?;
                let cost = self.random.between(1, self.plan.cost_max + 1) as f64;
                self.on_admission(queue, at_us, node, reservation, admission, cost)
            }
            Event::Poll(node, mut reservation, cost) => {
                let admission = reservation.poll(now_us(node), Waker::noop());
                self.on_admission(queue, at_us, node, reservation, admission, cost)
            }
            Event::Finish(reservation, cost, node) => {
                reservation.finish(cost, |_| 0.0, now_us(node));
                None
            }
            Event::Tick(node) => {
                nodes[node][self.restarts[node]].tick(&self.state, 0, 1, now_us(node));
                push(queue, at_us + TICK_US, Event::Tick(node));
                Some(node)
            }
            Event::Request(node, request) => {
                let response = self.grant(at_us, node, &request)?;
                self.audits[node].on_response(&response);
                self.send(queue, at_us, || Event::Response(node, response.clone()));
                None
            }
            Event::Response(node, response) => {
                let start = self.restarts[node];
                nodes[node][start].on_response(
                    &self.state,
                    start as u64 + 1,
                    &response,
                    now_us(node),
                );
                Some(node)
            }
            Event::Restart => {
                let node = self.random.below(nodes.len() as u64) as usize;
                self.restarts[node] += 1;
                None
            }
        }
    }

    fn pick_node(&mut self, at_us: u64) -> usize {
        let weights = &self.plan.weights;
        if matches!(self.plan.case, Case::Skew | Case::LateGrants) {
            return (at_us / SKEW_US) as usize % weights.len();
        }
        let mut left = self.random.below(1_000_000) as f64 / 1e6;
        let picked = weights.iter().position(|weight| {
            left -= weight;
            left < 0.0
        });
        picked.unwrap_or(0)
    }

    fn on_admission<'q>(
        &mut self,
        queue: &mut Queue<'q>,
        at_us: u64,
        node: usize,
        mut reservation: Reservation<'q>,
        admission: Admission,
        cost: f64,
    ) -> Option<usize> {
        let woken = reservation.take_needs_reactor().then_some(node);
        let is_admitted = match admission {
            Admission::Wait { until_us } => {
                let poll_at_us = self.clocks[node].when(until_us, at_us + 1);
                push(queue, poll_at_us, Event::Poll(node, reservation, cost));
                return woken;
            }
            Admission::Admitted { .. } => {
                let end_us = at_us + self.random.between(100, SERVICE_US);
                push(queue, end_us, Event::Finish(reservation, cost, node));
                true
            }
            Admission::Rejected(_) => false,
        };
        self.history.push(Decision {
            at_us,
            node,
            cost,
            is_admitted,
        });
        woken
    }

    /// Returns the leader's response, if there is a leader.
    fn grant(
        &mut self,
        at_us: u64,
        node: usize,
        request: &CapacityRequest,
    ) -> Option<CapacityResponse> {
        let gaps = &self.plan.gaps;
        let mut silences = gaps.iter().chain(&self.plan.cut_off);
        if silences.any(|(from, to)| (*from..*to).contains(&at_us)) {
            return None;
        }
        let term = 1 + gaps.iter().filter(|(_, to)| *to <= at_us).count() as u64;
        if term != self.leader.0 {
            self.leader = (term, Broker::default());
        }
        let now_us = self.clocks.last()?.mono_us(at_us);
        let (broker, node) = (&mut self.leader.1, NodeId(node as u64 + 1));
        broker.expire(&self.state, now_us);
        broker.on_request(&self.state, term, node, request, now_us)
    }
}

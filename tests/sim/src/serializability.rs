//! A serializability checker for transactions that append to lists, modeled on Elle (Kingsbury and
//! Alvaro, 2020).
//!
//! Each transaction appends a unique number, so a list reveals its writers and their order. The
//! history is serializable if and only if the graph with these edges has no cycle:
//!
//! ```text
//!     ww: a ─► b   b's number follows a's in a list
//!     wr: a ─► b   b has read a list that ends with a's number
//!     rw: a ─► b   a has read a list without b's number, which follows
//!     rt: a ─► b   a had returned before b was invoked
//! ```
//! Lists only grow, so the longest version of a list gives the order of all its appends.

use std::collections::{BTreeMap, BTreeSet};

/// The outcome of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    Committed,
    /// The transaction had no effect.
    Rejected,
    Unknown,
}

/// A transaction as its client observed it. If it never returned, `returned` is `u64::MAX`.
#[derive(Clone, Debug)]
pub struct Transaction {
    /// The number that it appends to each list in `appends`, or 0 if it appends nothing.
    pub id: u64,
    pub appends: Vec<usize>,
    pub reads: Vec<(usize, Vec<u64>)>,
    pub invoked: u64,
    pub returned: u64,
    pub end: End,
}

/// Checks a history against the final `lists`, which are indexed by key.
///
/// # Errors
/// Returns a description of the first anomaly.
pub fn check(history: &[Transaction], lists: &[Vec<u64>]) -> Result<(), String> {
    let by_id: BTreeMap<u64, usize> = history
        .iter()
        .enumerate()
        .filter(|(_, t)| t.id > 0)
        .map(|(at, t)| (t.id, at))
        .collect();
    for (key, list) in lists.iter().enumerate() {
        let distinct: BTreeSet<u64> = list.iter().copied().collect();
        if distinct.len() < list.len() {
            return Err(format!("the list {key} has a duplicate: {list:?}"));
        }
        for id in list {
            match by_id.get(id).map(|at| &history[*at]) {
                None => {
                    return Err(format!(
                        "the list {key} has {id}, which no transaction appended"
                    ));
                }
                Some(t) if t.end == End::Rejected => {
                    return Err(format!("the list {key} has {id}, which was rejected"));
                }
                Some(t) if !t.appends.contains(&key) => {
                    return Err(format!(
                        "the list {key} has {id}, which was appended to other lists"
                    ));
                }
                Some(_) => {}
            }
        }
    }
    let mut applied = BTreeSet::new();
    for transaction in history.iter().filter(|t| !t.appends.is_empty()) {
        let (id, appends) = (transaction.id, &transaction.appends);
        let held = appends
            .iter()
            .filter(|key| lists[**key].contains(&id))
            .count();
        if held > 0 && held < appends.len() {
            return Err(format!("{id} is in only {held} of the lists {appends:?}"));
        }
        if held == 0 && transaction.end == End::Committed {
            return Err(format!(
                "{id} was acknowledged and is in none of {appends:?}"
            ));
        }
        if held > 0 {
            applied.insert(id);
        }
    }
    for transaction in history {
        for (key, read) in &transaction.reads {
            if !lists[*key].starts_with(read) {
                let list = &lists[*key];
                return Err(format!(
                    "a client read {read:?} of the list {key}, which became {list:?}"
                ));
            }
        }
    }
    acyclic(history, lists, &by_id, &applied)
}

fn acyclic(
    history: &[Transaction],
    lists: &[Vec<u64>],
    by_id: &BTreeMap<u64, usize>,
    applied: &BTreeSet<u64>,
) -> Result<(), String> {
    // Include the transactions whose appends are visible or whose reads are known.
    let counts = |t: &Transaction| applied.contains(&t.id) || t.end == End::Committed;
    let nodes: Vec<usize> = (0..history.len())
        .filter(|at| counts(&history[*at]))
        .collect();
    // Chain the return times in order, so that real-time order needs only one or two edges per
    // transaction.
    let mut returns: Vec<usize> = nodes
        .iter()
        .copied()
        .filter(|at| history[*at].returned < u64::MAX)
        .collect();
    returns.sort_by_key(|at| history[*at].returned);
    let moment = |n: usize| history.len() + n;
    let mut edges: Vec<Vec<usize>> = vec![Vec::new(); history.len() + returns.len()];
    for (n, at) in returns.iter().enumerate() {
        edges[*at].push(moment(n));
        if n + 1 < returns.len() {
            edges[moment(n)].push(moment(n + 1));
        }
    }
    for at in &nodes {
        let before = returns.partition_point(|r| history[*r].returned < history[*at].invoked);
        if before > 0 {
            edges[moment(before - 1)].push(*at);
        }
    }
    for list in lists {
        for pair in list.windows(2) {
            edges[by_id[&pair[0]]].push(by_id[&pair[1]]);
        }
    }
    for at in &nodes {
        for (key, read) in &history[*at].reads {
            // A transaction also reads its own appends.
            let own = |id: u64| by_id[&id] == *at;
            if let Some(last) = read.iter().rev().find(|id| !own(**id)) {
                edges[by_id[last]].push(*at);
            }
            let next = lists[*key][read.len()..].iter().find(|id| !own(**id));
            if let Some(next) = next {
                edges[*at].push(by_id[next]);
            }
        }
    }
    let cycle = find_cycle(&edges);
    cycle.map_or(Ok(()), |cycle| {
        let descriptions: Vec<String> = cycle
            .iter()
            .filter(|at| **at < history.len())
            .map(|at| format!("{:?}", history[*at]))
            .collect();
        Err(format!("dependency cycle: {}", descriptions.join(" → ")))
    })
}

/// Returns a cycle of the graph, if there is one.
fn find_cycle(edges: &[Vec<usize>]) -> Option<Vec<usize>> {
    #[derive(Clone, Copy, PartialEq)]
    enum Mark {
        New,
        Open,
        Done,
    }
    let mut marks = vec![Mark::New; edges.len()];
    for root in 0..edges.len() {
        if marks[root] != Mark::New {
            continue;
        }
        let mut path = vec![(root, 0)];
        marks[root] = Mark::Open;
        while let Some((at, next)) = path.last_mut() {
            let at = *at;
            let Some(&to) = edges[at].get(*next) else {
                marks[at] = Mark::Done;
                path.pop();
                continue;
            };
            *next += 1;
            match marks[to] {
                Mark::Open => {
                    let from = path.iter().position(|(at, _)| *at == to)?;
                    return Some(path[from..].iter().map(|(at, _)| *at).collect());
                }
                Mark::New => {
                    marks[to] = Mark::Open;
                    path.push((to, 0));
                }
                Mark::Done => {}
            }
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn append(id: u64, keys: &[usize], invoked: u64, returned: u64) -> Transaction {
        Transaction {
            id,
            appends: keys.to_vec(),
            reads: Vec::new(),
            invoked,
            returned,
            end: End::Committed,
        }
    }

    fn read(reads: &[(usize, &[u64])], invoked: u64, returned: u64) -> Transaction {
        Transaction {
            id: 0,
            appends: Vec::new(),
            reads: reads
                .iter()
                .map(|(key, list)| (*key, list.to_vec()))
                .collect(),
            invoked,
            returned,
            end: End::Committed,
        }
    }

    #[test]
    fn accepts_serializable_histories() {
        let history = [
            append(1, &[0, 1], 0, 10),
            append(2, &[0, 1], 1, 11),
            read(&[(0, &[1]), (1, &[1])], 5, 12),
            read(&[(0, &[1, 2]), (1, &[1, 2])], 13, 14),
        ];
        assert_eq!(check(&history, &[vec![1, 2], vec![1, 2]]), Ok(()));
        let mut unknown = history.to_vec();
        (unknown[1].end, unknown[1].returned) = (End::Unknown, u64::MAX);
        assert_eq!(check(&unknown, &[vec![1, 2], vec![1, 2]]), Ok(()));
    }

    #[test]
    fn detects_known_anomalies() {
        let both = || append(1, &[0, 1], 0, 10);
        let two = append(2, &[0, 1], 0, 10);
        let rejected = Transaction {
            end: End::Rejected,
            ..append(3, &[0], 0, 10)
        };
        // Each case is a history and its final lists: partial commit, lost write, rejected but
        // applied, applied twice, opposite orders, torn read, stale read, write skew.
        let wrong: &[(Vec<Transaction>, [Vec<u64>; 2])] = &[
            (vec![both()], [vec![1], vec![]]),
            (vec![both()], [vec![], vec![]]),
            (vec![rejected], [vec![3], vec![]]),
            (vec![both()], [vec![1, 1], vec![1]]),
            (vec![both(), two], [vec![1, 2], vec![2, 1]]),
            (
                vec![both(), read(&[(0, &[1]), (1, &[])], 0, 20)],
                [vec![1], vec![1]],
            ),
            (vec![both(), read(&[(0, &[])], 11, 12)], [vec![1], vec![1]]),
            (
                vec![
                    Transaction {
                        reads: vec![(1, vec![])],
                        ..append(1, &[0], 0, 10)
                    },
                    Transaction {
                        reads: vec![(0, vec![])],
                        ..append(2, &[1], 0, 10)
                    },
                ],
                [vec![1], vec![2]],
            ),
            (
                vec![both(), read(&[(0, &[1])], 2, 3), read(&[(1, &[])], 4, 5)],
                [vec![1], vec![1]],
            ),
        ];
        for (history, lists) in wrong {
            assert!(check(history, lists).is_err(), "{history:?} with {lists:?}");
        }
    }
}

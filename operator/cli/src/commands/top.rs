//! `top`: shows the busiest partitions, keys, nodes or tables.

use std::io::{IsTerminal, Write};
use std::time::Duration;

use kv_operator_core::error_chain::chain;
use kv_proto::admin::{
    CapacityRate, GetTopRequest, GetTopResponse, HotKey, TopKind, TopNode, TopPartition, TopTable,
};
use serde_json::json;

use super::show::{Format, columns, size};
use super::{Error, ObservedCluster};

const REFRESH_INTERVAL: Duration = Duration::from_secs(1);
/// The escape sequence that clears the screen before each refresh.
const CLEAR: &str = "\x1b[H\x1b[2J";

/// What `top` lists.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Kind {
    /// Partitions, by requests.
    Partitions,
    /// Keys, by requests.
    Keys,
    /// Nodes, by CPU.
    Nodes,
    /// Tables and global indexes, by consumed capacity.
    Tables,
}

/// Prints the list once. If the output is a table in a terminal, refreshes it until the program is
/// interrupted.
///
/// `refresh` observes the cluster again between updates. It receives the previous observation,
/// which it may reuse, or `None` if the previous update failed.
///
/// # Errors
/// Fails if no node responds or the output cannot be written.
pub async fn top<E: From<Error> + std::error::Error>(
    cluster: ObservedCluster,
    kind: Kind,
    limit: u32,
    format: Format,
    refresh: impl AsyncFn(Option<ObservedCluster>) -> Result<ObservedCluster, E>,
) -> Result<(), E> {
    let mut out = std::io::stdout();
    let is_live = format == Format::Table && out.is_terminal();
    let mut cluster = cluster;
    if is_live {
        let fetch = async |cluster: &mut ObservedCluster| query(cluster, kind, limit, format).await;
        return live(cluster, fetch, refresh, REFRESH_INTERVAL, &mut out).await;
    }
    let text = query(&mut cluster, kind, limit, format).await?;
    Ok(print(&mut out, &text).map_err(Error::Output)?)
}

/// Refreshes the screen until the output cannot be written. Other errors are displayed and retried,
/// because they may be transient, as during a metadata leader election.
async fn live<E: From<Error> + std::error::Error>(
    cluster: ObservedCluster,
    fetch: impl AsyncFn(&mut ObservedCluster) -> Result<String, Error>,
    refresh: impl AsyncFn(Option<ObservedCluster>) -> Result<ObservedCluster, E>,
    interval: Duration,
    out: &mut impl Write,
) -> Result<(), E> {
    let mut observed = Ok(cluster);
    loop {
        let result = match observed {
            Ok(mut cluster) => fetch(&mut cluster)
                .await
                .map(|text| (text, cluster))
                .map_err(E::from),
            Err(error) => Err(error),
        };
        let (text, kept) = match result {
            Ok((text, cluster)) => (text, Some(cluster)),
            Err(error) => (format!("{}; retrying\n", chain(&error)), None),
        };
        print(out, &(CLEAR.to_owned() + &text)).map_err(Error::Output)?;
        tokio::time::sleep(interval).await;
        observed = refresh(kept).await;
    }
}

async fn query(
    cluster: &mut ObservedCluster,
    kind: Kind,
    limit: u32,
    format: Format,
) -> Result<String, Error> {
    let (requested, name) = match kind {
        Kind::Partitions => (TopKind::Partitions, "partitions"),
        Kind::Keys => (TopKind::Keys, "keys"),
        Kind::Nodes => (TopKind::Nodes, "nodes"),
        Kind::Tables => (TopKind::Tables, "tables"),
    };
    let request = GetTopRequest {
        kind: requested.into(),
        limit,
        ..GetTopRequest::default()
    };
    let addresses = cluster.addresses()?;
    let reply = cluster.clients.top(&addresses, request).await;
    let reply =
        reply.map_err(|error| Error::request(&format!("list the busiest {name}"), &error))?;
    text(cluster, kind, sorted(reply), format)
}

fn print(out: &mut impl Write, text: &str) -> std::io::Result<()> {
    out.write_all(text.as_bytes())?;
    out.flush()
}

fn text(
    cluster: &ObservedCluster,
    kind: Kind,
    reply: GetTopResponse,
    format: Format,
) -> Result<String, Error> {
    match format {
        Format::Table => Ok(table(cluster, kind, reply)),
        Format::Json => serde_json::to_string_pretty(&value(kind, reply))
            .map(|text| text + "\n")
            .map_err(Error::Json),
        Format::Yaml => serde_yaml::to_string(&value(kind, reply)).map_err(Error::Yaml),
    }
}

/// Sorts the rows by descending load, then by ID.
fn sorted(mut reply: GetTopResponse) -> GetTopResponse {
    let load = |row: &TopPartition| row.reads_per_second + row.writes_per_second;
    reply
        .partitions
        .sort_by(|a, b| load(b).total_cmp(&load(a)).then(a.group.cmp(&b.group)));
    reply.keys.sort_by(|a, b| {
        b.requests_per_second
            .total_cmp(&a.requests_per_second)
            .then(a.key_hash.cmp(&b.key_hash))
    });
    reply
        .nodes
        .sort_by(|a, b| b.cpu.total_cmp(&a.cpu).then(a.node_id.cmp(&b.node_id)));
    reply
}

fn rate(number: f64) -> String {
    format!("{number:.1}")
}

fn table(cluster: &ObservedCluster, kind: Kind, reply: GetTopResponse) -> String {
    match kind {
        Kind::Tables => capacity_table(reply.tables),
        Kind::Partitions => {
            let head = [
                "PARTITION",
                "TABLE",
                "FROM",
                "TO",
                "LEADER",
                "READS/S",
                "WRITES/S",
                "CPU",
                "SIZE",
            ]
            .map(String::from);
            let rows = reply.partitions.into_iter().map(|row| {
                [
                    row.group.to_string(),
                    row.table,
                    row.start,
                    row.end,
                    cluster.name(row.leader),
                    rate(row.reads_per_second),
                    rate(row.writes_per_second),
                    format!("{:.2}", row.cpu),
                    size(row.bytes),
                ]
            });
            columns(&std::iter::once(head).chain(rows).collect::<Vec<_>>())
        }
        Kind::Keys if reply.keys.is_empty() => {
            "no keys to show: keys are sampled only in busy partitions, and no partition is busy\n"
                .to_owned()
        }
        Kind::Keys => {
            let head = ["TABLE", "REQUESTS/S", "HASH", "KEY"].map(String::from);
            let rows = reply.keys.into_iter().map(|row| {
                [
                    row.table,
                    rate(row.requests_per_second),
                    row.key_hash,
                    row.key,
                ]
            });
            columns(&std::iter::once(head).chain(rows).collect::<Vec<_>>())
        }
        Kind::Nodes => {
            let head = [
                "NODE", "CPU", "READS/S", "WRITES/S", "LEADERS", "REPLICAS", "SIZE",
            ]
            .map(String::from);
            let rows = reply.nodes.into_iter().map(|row| {
                [
                    row.name,
                    format!("{:.2}", row.cpu),
                    rate(row.reads_per_second),
                    rate(row.writes_per_second),
                    row.leaders.to_string(),
                    row.replicas.to_string(),
                    size(row.bytes),
                ]
            });
            columns(&std::iter::once(head).chain(rows).collect::<Vec<_>>())
        }
    }
}

/// Formats consumed and allowed units. A limit that is not enforced is in parentheses.
fn capacity_table(tables: Vec<TopTable>) -> String {
    if tables.is_empty() {
        return "no tables to show: none had requests in the last measurement of 10 seconds\n"
            .to_owned();
    }
    let head = [
        "TABLE",
        "INDEX",
        "READ UNITS/S",
        "READ LIMIT",
        "WRITE UNITS/S",
        "WRITE LIMIT",
        "THROTTLED/S",
    ];
    let limit = |rate: CapacityRate| match (rate.limit, rate.enforced) {
        (0, _) => "-".to_owned(),
        (limit, true) => limit.to_string(),
        (limit, false) => format!("({limit})"),
    };
    let rows = tables.into_iter().map(|row| {
        let (read, write) = (row.read.unwrap_or_default(), row.write.unwrap_or_default());
        [
            row.table,
            if row.index.is_empty() {
                "-".to_owned()
            } else {
                row.index
            },
            rate(read.consumed),
            limit(read),
            rate(write.consumed),
            limit(write),
            rate(read.throttled_requests + write.throttled_requests),
        ]
    });
    let all = std::iter::once(head.map(String::from)).chain(rows);
    columns(&all.collect::<Vec<_>>())
}

fn capacity(row: &TopTable) -> serde_json::Value {
    let [read, write] = [row.read, row.write].map(|rate| {
        let rate = rate.unwrap_or_default();
        json!({
            "unitsPerSecond": rate.consumed, "throttledPerSecond": rate.throttled_requests,
            "limit": (rate.limit > 0).then_some(rate.limit), "enforced": rate.enforced,
        })
    });
    json!({ "table": row.table, "index": row.index, "read": read, "write": write })
}

fn value(kind: Kind, reply: GetTopResponse) -> serde_json::Value {
    match kind {
        Kind::Partitions => reply.partitions.iter().map(partition).collect(),
        Kind::Keys => reply.keys.iter().map(key).collect(),
        Kind::Nodes => reply.nodes.iter().map(node).collect(),
        Kind::Tables => reply.tables.iter().map(capacity).collect(),
    }
}

fn partition(row: &TopPartition) -> serde_json::Value {
    json!({
        "partition": row.group, "table": row.table, "start": row.start, "end": row.end, "leader": row.leader,
        "readsPerSecond": row.reads_per_second, "writesPerSecond": row.writes_per_second,
        "bytesPerSecond": row.bytes_per_second, "cpu": row.cpu, "bytes": row.bytes,
    })
}

fn key(row: &HotKey) -> serde_json::Value {
    json!({ "table": row.table, "keyHash": row.key_hash, "key": row.key, "requestsPerSecond": row.requests_per_second })
}

fn node(row: &TopNode) -> serde_json::Value {
    json!({
        "id": row.node_id, "name": row.name, "readsPerSecond": row.reads_per_second,
        "writesPerSecond": row.writes_per_second, "cpu": row.cpu, "leaders": row.leaders, "replicas": row.replicas,
        "bytes": row.bytes,
    })
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::super::observed::example::unreachable_cluster;
    use super::*;

    /// Accepts a limited number of writes, and then fails.
    struct Screen(usize, String);

    impl Write for Screen {
        fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
            self.0 = self
                .0
                .checked_sub(1)
                .ok_or(std::io::ErrorKind::BrokenPipe)?;
            self.1.push_str(&String::from_utf8_lossy(bytes));
            Ok(bytes.len())
        }

        fn flush(&mut self) -> std::io::Result<()> {
            Ok(())
        }
    }

    fn cluster() -> ObservedCluster {
        unreachable_cluster([])
    }

    #[tokio::test]
    async fn live_view_shows_an_error_and_observes_again() {
        let text = |text: &str| Ok(text.to_owned());
        // The responses are popped from the end. The screen fails on the fourth write.
        let responses = vec![
            text("4"),
            text("3"),
            Err(cluster().unreachable_error()),
            text("1"),
        ];
        let responses = RefCell::new(responses);
        let fetch =
            async |_: &mut ObservedCluster| responses.borrow_mut().pop().expect("a response");
        let kept = RefCell::new(Vec::new());
        let refresh = async |before: Option<ObservedCluster>| {
            kept.borrow_mut().push(before.is_some());
            Ok::<_, Error>(cluster())
        };
        let mut screen = Screen(3, String::new());
        let result = live(cluster(), fetch, refresh, Duration::ZERO, &mut screen).await;
        assert!(matches!(result, Err(Error::Output(_))), "{result:?}");
        let shown: Vec<&str> = screen.1.split(CLEAR).collect();
        let error = "no node of the cluster there responds; wait; retrying\n";
        assert_eq!(shown, ["", "1", error, "3"]);
        assert_eq!(*kept.borrow(), [true, false, true]);
    }
}

//! `top`: the busiest partitions, keys or nodes; live in a terminal.

use std::io::{IsTerminal, Write};
use std::time::Duration;

use kv_proto::admin::{GetTopRequest, GetTopResponse, HotKey, TopNode, TopPartition};
use serde_json::json;

use super::show::{Format, columns, size};
use super::{Error, Seen};
use crate::error_chain::chain;

const PACE: Duration = Duration::from_secs(1);
/// Clears the screen, so that the last look is what stands there.
const CLEAR: &str = "\x1b[H\x1b[2J";

/// Of what.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Kind {
    /// Partitions, by requests.
    Partitions,
    /// Keys, by requests.
    Keys,
    /// Nodes, by CPU.
    Nodes,
}

/// Prints it once, or in a terminal again and again until the program is ended. `again` looks anew in between; what was seen may do once more,
/// unless it led to a refusal: then there is none.
///
/// # Errors
/// Nobody answers, or the output can't be written.
pub async fn top<E: From<Error> + std::error::Error>(
    cluster: Seen,
    kind: Kind,
    limit: u32,
    format: Format,
    again: impl AsyncFn(Option<Seen>) -> Result<Seen, E>,
) -> Result<(), E> {
    let mut out = std::io::stdout();
    let is_live = format == Format::Table && out.is_terminal();
    let mut cluster = cluster;
    if is_live {
        let ask = async |cluster: &mut Seen| query(cluster, kind, limit, format).await;
        return live(cluster, ask, again, PACE, &mut out).await;
    }
    let text = query(&mut cluster, kind, limit, format).await?;
    Ok(print(&mut out, &text).map_err(Error::Output)?)
}

/// Shows what a look says, refusals too, until that can't be written: the metadata may just have no leader.
async fn live<E: From<Error> + std::error::Error>(
    cluster: Seen,
    ask: impl AsyncFn(&mut Seen) -> Result<String, Error>,
    again: impl AsyncFn(Option<Seen>) -> Result<Seen, E>,
    pace: Duration,
    out: &mut impl Write,
) -> Result<(), E> {
    let mut seen = Ok(cluster);
    loop {
        let told = match seen {
            Ok(mut cluster) => ask(&mut cluster)
                .await
                .map(|text| (text, cluster))
                .map_err(E::from),
            Err(error) => Err(error),
        };
        let (text, kept) = match told {
            Ok((text, cluster)) => (text, Some(cluster)),
            Err(error) => (format!("{}; asked again\n", chain(&error)), None),
        };
        print(out, &(CLEAR.to_owned() + &text)).map_err(Error::Output)?;
        tokio::time::sleep(pace).await;
        seen = again(kept).await;
    }
}

async fn query(
    cluster: &mut Seen,
    kind: Kind,
    limit: u32,
    format: Format,
) -> Result<String, Error> {
    let name = match kind {
        Kind::Partitions => "partitions",
        Kind::Keys => "keys",
        Kind::Nodes => "nodes",
    };
    let request = GetTopRequest {
        kind: name.to_owned(),
        limit,
        ..GetTopRequest::default()
    };
    let addresses = cluster.addresses()?;
    let reply = cluster.clients.top(&addresses, request).await?;
    text(cluster, kind, sorted(reply), format)
}

fn print(out: &mut impl Write, text: &str) -> std::io::Result<()> {
    out.write_all(text.as_bytes())?;
    out.flush()
}

fn text(
    cluster: &Seen,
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

/// The busiest first; equals by id.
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

fn table(cluster: &Seen, kind: Kind, reply: GetTopResponse) -> String {
    match kind {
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

fn value(kind: Kind, reply: GetTopResponse) -> serde_json::Value {
    match kind {
        Kind::Partitions => reply.partitions.iter().map(partition).collect(),
        Kind::Keys => reply.keys.iter().map(key).collect(),
        Kind::Nodes => reply.nodes.iter().map(node).collect(),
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

    use super::super::seen::example::silent;
    use super::*;

    /// Takes so many looks, and then nothing more.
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

    fn seen() -> Seen {
        silent([])
    }

    #[tokio::test]
    async fn a_refusal_is_shown_and_the_next_look_begins_anew() {
        let text = |text: &str| Ok(text.to_owned());
        // The last first; for the fourth there is no screen any more.
        let answers = vec![text("4"), text("3"), Err(seen().nobody()), text("1")];
        let answers = RefCell::new(answers);
        let ask = async |_: &mut Seen| answers.borrow_mut().pop().expect("an answer");
        let kept = RefCell::new(Vec::new());
        let again = async |before: Option<Seen>| {
            kept.borrow_mut().push(before.is_some());
            Ok::<_, Error>(seen())
        };
        let mut screen = Screen(3, String::new());
        let ended = live(seen(), ask, again, Duration::ZERO, &mut screen).await;
        assert!(matches!(ended, Err(Error::Output(_))), "{ended:?}");
        let shown: Vec<&str> = screen.1.split(CLEAR).collect();
        let refusal = "no node of the cluster there answers: wait; asked again\n";
        assert_eq!(shown, ["", "1", refusal, "3"]);
        assert_eq!(*kept.borrow(), [true, false, true]);
    }
}

//! `cache`: shows, flushes and warms the proxies of a cache. Any node passes the commands on.

use std::collections::BTreeSet;
use std::time::Duration;

use clap::{Args, Subcommand};
use kv_proto::admin::{CacheAction, ControlCacheRequest, ProxyCommandResult, ProxyStatus};
use serde_json::{Value, json};

use super::show::{Format, columns, serialize, size};
use super::{Error, ObservedCluster};

const WARMING_POLL: Duration = Duration::from_millis(300);

// The types below have plain comments, because clap would use doc comments as help text.

// The subcommands of `cache`. `P` holds the arguments that select the cluster.
#[derive(Debug, Subcommand)]
pub enum Command<P: Args> {
    /// Show the size, the hit rate and the staleness of each proxy.
    Status {
        /// Name of the KvCache [default: all caches of the cluster].
        cache: Option<String>,
        /// Output format.
        #[arg(short, long, value_enum, default_value_t = Format::Table)]
        output: Format,
        #[command(flatten)]
        cluster: P,
    },
    /// Remove the cached items and pages from all proxies. Buffered writes are kept.
    Flush {
        #[command(flatten)]
        target: Target,
        #[command(flatten)]
        cluster: P,
    },
    /// Load the items of a table into all proxies, or else load each other's hot keys.
    Warm {
        #[command(flatten)]
        target: Target,
        /// Maximum number of items of the table to load.
        #[arg(long, default_value_t = 100_000, requires = "table")]
        limit: u32,
        #[command(flatten)]
        cluster: P,
    },
}

// The cache and the table of a command.
#[derive(Debug, Args)]
pub struct Target {
    /// Name of the KvCache [default: the cluster's only cache].
    cache: Option<String>,
    /// Name of the table. Without it, flush covers all cached tables, and warm loads only the hot
    /// keys of the other proxies.
    #[arg(long)]
    table: Option<String>,
    /// ID of the account that owns the table.
    #[arg(long, default_value = "000000000000")]
    account: String,
}

/// A parsed [`Command`], without the arguments that select the cluster.
#[derive(Debug, PartialEq)]
pub struct Request(ControlCacheRequest, Format);

impl<P: Args> Command<P> {
    /// Returns the request and the arguments that select the cluster.
    pub fn into_request(self) -> (Request, P) {
        let command = |action: CacheAction, target: Target, limit| {
            let request = ControlCacheRequest {
                cache: target.cache.unwrap_or_default(),
                action: action.into(),
                account: target.account,
                table: target.table.unwrap_or_default(),
                limit,
            };
            Request(request, Format::Table)
        };
        match self {
            Self::Status {
                cache,
                output,
                cluster,
            } => (
                Request(status_of(cache.unwrap_or_default()), output),
                cluster,
            ),
            Self::Flush { target, cluster } => (command(CacheAction::Flush, target, 0), cluster),
            Self::Warm {
                target,
                limit,
                cluster,
            } => (command(CacheAction::Warm, target, limit), cluster),
        }
    }
}

fn status_of(cache: String) -> ControlCacheRequest {
    ControlCacheRequest {
        cache,
        ..ControlCacheRequest::default()
    }
}

/// Runs a command, and returns the text to print.
///
/// # Errors
/// Fails if no node responds, the cache has no running proxy, or a proxy fails the command.
pub async fn run(
    cluster: &mut ObservedCluster,
    Request(mut request, format): Request,
) -> Result<String, Error> {
    let all = statuses(cluster, "").await?;
    let names: BTreeSet<&str> = all.iter().map(|proxy| proxy.cache.as_str()).collect();
    let is_status = request.action() == CacheAction::Status;
    if !is_status || !request.cache.is_empty() {
        request.cache = select(&request.cache, &names).map_err(Error::Cache)?;
    }
    match request.action() {
        CacheAction::Flush => {
            let line = |result: &ProxyCommandResult| {
                format!(
                    "{}: removed {} entries\n",
                    name_of(result),
                    result.flushed_entries
                )
            };
            Ok(send(cluster, request).await?.iter().map(line).collect())
        }
        CacheAction::Warm => warm(cluster, request).await,
        CacheAction::Status | CacheAction::ListHotKeys => {
            let is_shown = |p: &&ProxyStatus| request.cache.is_empty() || p.cache == request.cache;
            let shown: Vec<&ProxyStatus> = all.iter().filter(is_shown).collect();
            let proxies: Vec<Value> = shown.iter().copied().map(value).collect();
            serialize(&json!({"proxies": proxies}), format, |_| table(&shown))
        }
    }
}

/// Returns the cache that a command is about, or else a message for the user.
fn select(requested: &str, running: &BTreeSet<&str>) -> Result<String, String> {
    let listed = || Vec::from_iter(running.iter().copied()).join(", ");
    match running.first() {
        None => Err("no proxy is connected to the cluster; check that a KvCache is ready".into()),
        Some(only) if requested.is_empty() && running.len() == 1 => Ok((*only).to_owned()),
        Some(_) if requested.is_empty() => Err(format!("name one of the caches {}", listed())),
        Some(_) if running.contains(requested) => Ok(requested.to_owned()),
        Some(_) => Err(format!(
            "no proxy of cache {requested} is connected to the cluster; the running caches are {}",
            listed()
        )),
    }
}

fn name_of(result: &ProxyCommandResult) -> &str {
    result.status.as_ref().map_or("", |status| &status.name)
}

async fn send(
    cluster: &mut ObservedCluster,
    request: ControlCacheRequest,
) -> Result<Vec<ProxyCommandResult>, Error> {
    let addresses = cluster.addresses()?;
    let reply = cluster.clients.control_cache(&addresses, request).await;
    let results = reply
        .map_err(|error| Error::request("reach the proxies", &error))?
        .proxies;
    check(
        results
            .iter()
            .map(|result| (name_of(result), &result.error)),
    )?;
    Ok(results)
}

/// Fails if any proxy has an error message.
fn check<'a>(proxies: impl Iterator<Item = (&'a str, &'a String)>) -> Result<(), Error> {
    let failed = proxies.filter(|(_, error)| !error.is_empty());
    let failed: Vec<String> = failed
        .map(|(name, error)| format!("{name}: {error}"))
        .collect();
    if failed.is_empty() {
        Ok(())
    } else {
        Err(Error::Cache(failed.join("\n")))
    }
}

async fn statuses(cluster: &mut ObservedCluster, cache: &str) -> Result<Vec<ProxyStatus>, Error> {
    let results = send(cluster, status_of(cache.to_owned())).await?;
    Ok(results
        .into_iter()
        .filter_map(|result| result.status)
        .collect())
}

/// Starts the warming, and waits until it has ended everywhere.
async fn warm(
    cluster: &mut ObservedCluster,
    request: ControlCacheRequest,
) -> Result<String, Error> {
    let cache = request.cache.clone();
    send(cluster, request).await?;
    loop {
        // By then, each proxy has sent a heartbeat that follows the start.
        tokio::time::sleep(WARMING_POLL).await;
        let proxies = statuses(cluster, &cache).await?;
        if proxies.iter().all(|proxy| !proxy.warming) {
            check(proxies.iter().map(|p| (p.name.as_str(), &p.warming_error)))?;
            let line = |p: &ProxyStatus| format!("{}: loaded {} entries\n", p.name, p.warmed_keys);
            return Ok(proxies.iter().map(line).collect());
        }
    }
}

fn value(proxy: &ProxyStatus) -> Value {
    json!({
        "cache": proxy.cache,
        "name": proxy.name,
        "ready": proxy.ready,
        "warming": proxy.warming,
        "entries": proxy.entries,
        "bytes": proxy.bytes,
        "bytesMax": proxy.bytes_max,
        "hits": proxy.hits,
        "misses": proxy.misses,
        "bypasses": proxy.bypasses,
        "stalenessMs": proxy.staleness_ms,
        "dirtyBytes": proxy.dirty_bytes,
    })
}

fn table(proxies: &[&ProxyStatus]) -> String {
    if proxies.is_empty() {
        return "no proxy is connected to the cluster\n".to_owned();
    }
    let head = [
        "CACHE",
        "PROXY",
        "STATE",
        "ENTRIES",
        "MEMORY",
        "HITS",
        "STALENESS",
        "DIRTY",
    ];
    let mut rows = vec![head.map(String::from)];
    rows.extend(proxies.iter().map(|proxy| {
        let state = match (proxy.warming, proxy.ready) {
            (true, _) => "Warming",
            (false, true) => "Ready",
            (false, false) => "Starting",
        };
        let reads = proxy.hits + proxy.misses + proxy.bypasses;
        let percent = (100 * proxy.hits).checked_div(reads);
        [
            proxy.cache.clone(),
            proxy.name.clone(),
            state.to_owned(),
            proxy.entries.to_string(),
            format!("{} of {}", size(proxy.bytes), size(proxy.bytes_max)),
            percent.map_or_else(|| "-".to_owned(), |percent| format!("{percent}%")),
            format!("{} ms", proxy.staleness_ms),
            size(proxy.dirty_bytes),
        ]
    }));
    columns(&rows)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_needs_a_name_only_if_there_are_several_caches() {
        let (one, two) = (BTreeSet::from(["a"]), BTreeSet::from(["a", "b"]));
        assert_eq!(select("", &one).as_deref(), Ok("a"));
        assert_eq!(select("b", &two).as_deref(), Ok("b"));
        assert!(select("", &two).is_err_and(|message| message.ends_with("a, b")));
        assert!(select("b", &one).is_err() && select("", &BTreeSet::new()).is_err());
    }
}

//! Starts, changes and inspects a cluster through `kv-operator local`, as users do.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use serde_json::Value;

use crate::Setup;
use crate::clients::signature::{ACCESS_KEY, SECRET_KEY};
use crate::process::Server;

const TIMEOUT: Duration = Duration::from_secs(90);
const METRICS_TIMEOUT: Duration = Duration::from_secs(2);
const METRICS_ATTEMPTS: usize = 10;
/// Without `auth`, a local cluster would skip the verification of signatures that it does on
/// Kubernetes.
const HEAD: &str = "apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: bench
spec:
  auth: {mode: Secret, secretName: bench-key}
";

/// The operator and its nodes. Dropping this stops them all and deletes their data.
#[derive(Debug)]
pub struct Local {
    operator: Option<Server>,
    program: PathBuf,
    file: PathBuf,
    dir: PathBuf,
}

/// A node as the status shows it.
#[derive(Clone, Debug)]
pub struct Node {
    pub name: String,
    pub id: u64,
    pub pid: u32,
    pub address: SocketAddr,
    pub replicas: u64,
}

impl Local {
    /// Starts a cluster of three nodes.
    pub async fn start(setup: &Setup) -> anyhow::Result<Local> {
        Local::start_with(setup, "  nodes: 3\n").await
    }

    /// Starts a cluster. `spec` holds the YAML lines below `spec:`.
    pub async fn start_with(setup: &Setup, spec: &str) -> anyhow::Result<Local> {
        Local::start_after(setup, spec, "").await
    }

    /// Like [`Local::start_with`], but each node's process first runs the shell commands `script`.
    pub async fn start_after(setup: &Setup, spec: &str, script: &str) -> anyhow::Result<Local> {
        let dir = setup.dir("cluster")?;
        let (file, state, log) = (
            dir.join("cluster.yaml"),
            dir.join("dir"),
            dir.join("operator.log"),
        );
        save(&file, spec)?;
        let key = [
            ("AWS_ACCESS_KEY_ID", ACCESS_KEY),
            ("AWS_SECRET_ACCESS_KEY", SECRET_KEY),
        ];
        store_secret(&state, "bench-key", secret_of(&key).as_bytes())?;
        let node = dir.join("kv-node");
        // The number of reactors must not depend on the operator's default.
        let script = format!("export RINGKV_THREADS={}\n{script}", setup.reactors(3));
        write_node_wrapper(&node, &setup.kv_node(), &script)?;
        let began = Instant::now();
        let arguments = [
            "local".as_ref(),
            "-f".as_ref(),
            file.as_os_str(),
            "--dir".as_ref(),
            state.as_os_str(),
            "--any-ports".as_ref(),
            "--node-binary".as_ref(),
            node.as_os_str(),
        ];
        let operator = Server::start(setup.kv_operator(), arguments, &log)?;
        let local = Local {
            operator: Some(operator),
            program: setup.kv_operator(),
            file,
            dir: state,
        };
        while !local.is_ready() {
            if began.elapsed() > TIMEOUT {
                bail!("not Ready in time: {}", std::fs::read_to_string(&log)?);
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        Ok(local)
    }

    /// Runs a `kv-operator local` subcommand on this cluster, and returns its standard output.
    pub fn command(&self, arguments: &[&str]) -> anyhow::Result<Vec<u8>> {
        let output = Command::new(&self.program)
            .arg("local")
            .args(arguments)
            .arg("--dir")
            .arg(&self.dir)
            .output()?;
        ensure!(
            output.status.success(),
            "{arguments:?}: {}",
            String::from_utf8_lossy(&output.stderr)
        );
        Ok(output.stdout)
    }

    pub fn data_dir(&self, node: &Node) -> PathBuf {
        self.dir.join("nodes").join(&node.name).join("data")
    }

    pub fn status(&self) -> anyhow::Result<Value> {
        let output = self.command(&["status", "-o", "json"])?;
        Ok(serde_json::from_slice::<Value>(&output)?["status"].take())
    }

    /// Replaces the YAML lines below `spec:` in the cluster's file.
    pub fn change(&self, spec: &str) -> anyhow::Result<()> {
        save(&self.file, spec)
    }

    /// Stores a Secret with these keys and values.
    pub fn write_secret(&self, name: &str, values: &[(&str, &str)]) -> anyhow::Result<()> {
        self.store_secret(name, secret_of(values).as_bytes())
    }

    /// Returns the sum of a counter metric over its labels on each node that responds, by name.
    pub fn counters(&self, counter: &str) -> anyhow::Result<BTreeMap<String, u64>> {
        let mut found = BTreeMap::new();
        for entry in std::fs::read_dir(self.dir.join("nodes"))? {
            let entry = entry?;
            let output = std::fs::read(entry.path().join("node.json"));
            let config: Value =
                serde_json::from_slice(&output.unwrap_or_default()).unwrap_or_default();
            let address = config["listen"]["metrics"].as_str().unwrap_or_default();
            // A node that is starting or stopping serves no metrics.
            let text = metrics(address).unwrap_or_default();
            for sample in text.lines().filter_map(|line| line.strip_prefix(counter)) {
                let name = entry.file_name().to_string_lossy().into_owned();
                let (_, value) = sample.rsplit_once(' ').unwrap_or(("", sample));
                *found.entry(name).or_insert(0) += value.parse::<u64>().context("a counter")?;
            }
        }
        Ok(found)
    }

    /// Returns the values of a counter metric by its labels, each added up over all nodes.
    ///
    /// # Errors
    /// Fails if a node serves no metrics.
    pub fn totals(&self, counter: &str) -> anyhow::Result<BTreeMap<String, u64>> {
        let mut totals = BTreeMap::new();
        for address in self.listeners("metrics")? {
            let address = address.to_string();
            // An overloaded node can miss a timeout.
            let text = (1..METRICS_ATTEMPTS).fold(metrics(&address), |text, _| {
                text.or_else(|_| metrics(&address))
            });
            for line in text.context("a node serves no metrics")?.lines() {
                let sample = line
                    .strip_prefix(counter)
                    .and_then(|it| it.rsplit_once(' '));
                if let Some((labels, value)) = sample {
                    let value: u64 = value.parse().with_context(|| line.to_owned())?;
                    *totals.entry(labels.to_owned()).or_insert(0) += value;
                }
            }
        }
        Ok(totals)
    }

    /// Returns the sum of a counter metric over all labels and nodes.
    ///
    /// # Errors
    /// Fails if a node serves no metrics, or if no node has this one.
    pub fn total(&self, counter: &str) -> anyhow::Result<u64> {
        let totals = self.totals(counter)?;
        ensure!(!totals.is_empty(), "the nodes lack the metric {counter}");
        Ok(totals.values().sum())
    }

    /// Returns the number of elections that the running nodes have won, up to a second ago.
    pub fn elections(&self) -> anyhow::Result<u64> {
        self.total("ringkv_raft_elections_total")
    }

    /// Sends a signal to the operator.
    pub fn signal_operator(&self, signal: rustix::process::Signal) {
        if let Some(operator) = &self.operator {
            crate::process::signal(operator.pid(), signal);
        }
    }

    /// Returns the addresses of one of the nodes' listeners, such as `kv` or `regions`.
    pub fn listeners(&self, name: &str) -> anyhow::Result<Vec<SocketAddr>> {
        let listener = |node: Node| {
            let config = self.dir.join("nodes").join(node.name).join("node.json");
            let config: Value = serde_json::from_slice(&std::fs::read(config)?)?;
            let address = config["listen"][name].as_str();
            Ok(address.context("no such listener")?.parse()?)
        };
        self.nodes()?.into_iter().map(listener).collect()
    }

    /// Waits until a proxy is ready, and returns its address and its PID.
    pub async fn wait_for_proxy(&self, name: &str) -> anyhow::Result<(SocketAddr, u32)> {
        let (began, folder) = (Instant::now(), self.dir.join("caches").join(name));
        let is_ready = || -> anyhow::Result<bool> {
            let status = self.command(&["cache", "status", "-o", "json"])?;
            Ok(serde_json::from_slice::<Value>(&status)?["proxies"][0]["ready"] == true)
        };
        while !is_ready()? {
            ensure!(began.elapsed() < TIMEOUT, "{name} was not ready in time");
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        let read = |file: &str| -> anyhow::Result<Value> {
            Ok(serde_json::from_slice(&std::fs::read(folder.join(file))?)?)
        };
        let (config, process) = (read("node.json")?, read("pid")?);
        let address = config["listen"]["dynamo"].as_str().context("an address")?;
        let pid = process["pid"].as_u64().context("a PID")?;
        Ok((address.parse()?, u32::try_from(pid)?))
    }

    /// Stores the manifest of a Secret that the cluster's spec can refer to.
    pub fn store_secret(&self, name: &str, manifest: &[u8]) -> anyhow::Result<()> {
        store_secret(&self.dir, name, manifest)
    }

    fn is_ready(&self) -> bool {
        self.status()
            .is_ok_and(|status| condition(&status, "Ready") == "True")
    }

    /// Returns whether the cluster has `nodes` nodes, all are up, and no change is in progress.
    /// Returns false if the status is unavailable.
    pub fn has_settled(&self, nodes: usize) -> bool {
        let Ok(status) = self.status() else {
            return false;
        };
        let listed = status["nodes"].as_array().map_or(&[][..], Vec::as_slice);
        listed.len() == nodes
            && listed.iter().all(|node| node["state"] == "Up")
            && condition(&status, "Ready") == "True"
            && condition(&status, "Progressing") == "False"
    }

    /// Returns the addresses of the nodes' DynamoDB API, and the IDs of their processes.
    pub fn servers(&self) -> anyhow::Result<(Vec<SocketAddr>, Vec<u32>)> {
        let nodes = self.nodes()?.into_iter();
        Ok(nodes.map(|node| (node.address, node.pid)).unzip())
    }

    pub fn nodes(&self) -> anyhow::Result<Vec<Node>> {
        let status = self.status()?;
        let nodes = status["nodes"].as_array().context("no nodes")?;
        nodes
            .iter()
            .map(|node| {
                let text = |name: &str| node[name].as_str().context("text");
                Ok(Node {
                    name: text("name")?.to_owned(),
                    id: node["id"].as_u64().context("an id")?,
                    pid: u32::try_from(node["pid"].as_u64().context("pid")?)?,
                    address: text("endpoint")?.trim_start_matches("http://").parse()?,
                    replicas: node["partitions"].as_u64().unwrap_or(0),
                })
            })
            .collect()
    }
}

/// Returns the manifest of a Secret with these keys and values.
fn secret_of(values: &[(&str, &str)]) -> String {
    let values: BTreeMap<&str, &str> = values.iter().copied().collect();
    serde_json::json!({"apiVersion": "v1", "kind": "Secret", "stringData": values}).to_string()
}

fn store_secret(dir: &Path, name: &str, manifest: &[u8]) -> anyhow::Result<()> {
    let folder = dir.join("secrets");
    std::fs::create_dir_all(&folder)?;
    Ok(std::fs::write(
        folder.join(format!("{name}.yaml")),
        manifest,
    )?)
}

/// Writes a program that runs the shell commands `script`, and then `kv_node`.
fn write_node_wrapper(file: &Path, kv_node: &Path, script: &str) -> anyhow::Result<()> {
    let kv_node = std::path::absolute(kv_node)?;
    let text = format!(
        "#!/bin/sh\nset -e\n{script}\nexec '{}' \"$@\"\n",
        kv_node.display()
    );
    std::fs::write(file, text)?;
    Ok(std::fs::set_permissions(
        file,
        PermissionsExt::from_mode(0o755),
    )?)
}

fn metrics(address: &str) -> std::io::Result<String> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(METRICS_TIMEOUT))?;
    stream.write_all(b"GET /metrics HTTP/1.1\r\nhost: node\r\nconnection: close\r\n\r\n")?;
    let mut text = String::new();
    stream.read_to_string(&mut text)?;
    Ok(text)
}

/// Replaces the file atomically, as editors do.
fn save(file: &Path, spec: &str) -> anyhow::Result<()> {
    let temporary = file.with_extension("new");
    std::fs::write(&temporary, format!("{HEAD}{spec}"))?;
    Ok(std::fs::rename(temporary, file)?)
}

fn condition<'a>(status: &'a Value, kind: &str) -> &'a str {
    let conditions = status["conditions"]
        .as_array()
        .map_or(&[][..], Vec::as_slice);
    let found = conditions.iter().find(|found| found["type"] == kind);
    found
        .and_then(|found| found["status"].as_str())
        .unwrap_or("Unknown")
}

impl Drop for Local {
    fn drop(&mut self) {
        if let Err(error) = self.command(&["stop"]) {
            eprintln!("cannot stop the cluster in {}: {error}", self.dir.display());
        }
        if let Some(operator) = self.operator.take() {
            operator.stop();
        }
        // Some benchmarks start many clusters. The data of an earlier one would fill the disk.
        for node in std::fs::read_dir(self.dir.join("nodes"))
            .into_iter()
            .flatten()
            .flatten()
        {
            let _ = std::fs::remove_dir_all(node.path().join("data"));
        }
    }
}

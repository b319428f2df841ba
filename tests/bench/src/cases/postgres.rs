//! Compares the puts of three nodes with the upserts of a PostgreSQL primary that has two standbys,
//! of which one must acknowledge. ExtendDB stores its items in PostgreSQL, so this bounds what such
//! a system can do.

use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use kv_bench::values::value_of;
use rustix::process::Signal;

use super::local::Local;
use super::measure;
use crate::Setup;
use crate::clients::http::{Requests, TABLE, create_table};
use crate::load::middle;
use crate::process::{Server, free_port, signal, wait_until_written};
use crate::report::{Report, THROUGHPUT};

const BYTES: usize = 1000;
/// The numbers of connections, each with its target as a multiple of PostgreSQL's throughput.
const TARGETS: [(usize, f64); 2] = [(64, 1.1), (1, 0.8)];
/// PostgreSQL refuses to run as root, so it runs in a user namespace.
const NOT_ROOT: [&str; 3] = ["--user", "--map-user=1000", "--map-group=1000"];
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(120);

struct Postgres {
    programs: PathBuf,
    address: SocketAddr,
    script: PathBuf,
    servers: Vec<Server>,
}

impl Postgres {
    async fn start(setup: &Setup) -> anyhow::Result<Postgres> {
        let programs = setup.postgres.clone().context("pass --postgres")?;
        let dir = setup.dir("postgres")?;
        let mut postgres = Postgres {
            programs,
            address: free_port()?,
            script: dir.join("upsert.sql"),
            servers: Vec::new(),
        };
        let primary = dir.join("primary");
        let data = format!("--pgdata={}", primary.display());
        postgres.run(
            "initdb",
            &[&data, "--username=bench", "--no-locale", "--auth=trust"],
        )?;
        let quorum = "--synchronous_standby_names=ANY 1 (*)";
        postgres.serve(&primary, postgres.address, quorum).await?;
        for name in ["first", "second"] {
            let standby = dir.join(name);
            let data = format!("--pgdata={}", standby.display());
            let options = [&data, "--write-recovery-conf", "--checkpoint=fast"];
            postgres.run("pg_basebackup", &options)?;
            postgres
                .serve(&standby, free_port()?, "--hot_standby=on")
                .await?;
        }
        postgres.query("CREATE TABLE items (id text PRIMARY KEY, v text)")?;
        let script = format!(
            "\\set key random(1, {})\nINSERT INTO items VALUES (:key, :value) \
             ON CONFLICT (id) DO UPDATE SET v = EXCLUDED.v;\n",
            setup.cluster_keys
        );
        std::fs::write(&postgres.script, script)?;
        Ok(postgres)
    }

    fn command(&self, program: &str) -> Vec<OsString> {
        let program = self.programs.join(program).into();
        NOT_ROOT
            .map(OsString::from)
            .into_iter()
            .chain([program])
            .collect()
    }

    /// Starts a server, and waits until it accepts queries.
    async fn serve(
        &mut self,
        data: &Path,
        address: SocketAddr,
        option: &str,
    ) -> anyhow::Result<()> {
        let port = format!("--port={}", address.port());
        let options = [
            &port,
            "--listen_addresses=127.0.0.1",
            "--unix_socket_directories=",
            option,
        ];
        let mut arguments = self.command("postgres");
        arguments.extend(["-D".into(), data.into()]);
        arguments.extend(options.map(OsString::from));
        let mut server = Server::start("unshare", arguments, &data.with_extension("log"))?;
        server.wait_for_listener(address).await?;
        self.servers.push(server);
        self.wait_until(|| Ok(self.run("pg_isready", &[&port]).is_ok()))
            .await
    }

    /// Runs a client against the primary, and returns its output.
    fn run(&self, program: &str, arguments: &[&str]) -> anyhow::Result<String> {
        let output = Command::new("unshare")
            .args(self.command(program))
            .args(arguments)
            .env("PGPORT", self.address.port().to_string())
            .envs([
                ("PGHOST", "127.0.0.1"),
                ("PGUSER", "bench"),
                ("PGDATABASE", "postgres"),
            ])
            .output()?;
        let errors = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "{program}: {errors}");
        Ok(String::from_utf8(output.stdout)?)
    }

    fn query(&self, sql: &str) -> anyhow::Result<String> {
        self.run("psql", &["--no-align", "--tuples-only", "--command", sql])
    }

    async fn wait_until(&self, is_done: impl Fn() -> anyhow::Result<bool>) -> anyhow::Result<()> {
        let began = Instant::now();
        while !is_done()? {
            ensure!(
                began.elapsed() < CATCH_UP_TIMEOUT,
                "PostgreSQL is not ready"
            );
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        Ok(())
    }

    /// Returns the upserts per second, once both standbys have replayed them.
    async fn measure(&self, setup: &Setup) -> anyhow::Result<f64> {
        let options = [
            format!("--client={}", setup.connections),
            format!("--jobs={}", setup.connections.min(2)),
            format!("--time={}", setup.seconds.ceil()),
            format!("--file={}", self.script.display()),
            format!("--define=value={}", value_of(0, BYTES)),
            "--protocol=prepared".to_owned(),
            "--no-vacuum".to_owned(),
        ];
        let output = self.run("pgbench", &options.each_ref().map(String::as_str))?;
        let rate = output.lines().find_map(|line| line.strip_prefix("tps = "));
        let rate = rate.and_then(|rest| rest.split(' ').next());
        let rate = rate.with_context(|| format!("pgbench printed no rate: {output}"))?;
        let caught_up = "SELECT count(*) FROM pg_stat_replication \
                         WHERE sync_state = 'quorum' AND replay_lsn >= sent_lsn";
        self.wait_until(|| Ok(self.query(caught_up)?.trim() == "2"))
            .await?;
        Ok(rate.parse()?)
    }
}

impl Drop for Postgres {
    fn drop(&mut self) {
        // After SIGTERM alone, a server would wait for its clients.
        for server in &self.servers {
            signal(server.pid(), Signal::QUIT);
        }
    }
}

pub async fn run(setup: &Setup, report: &mut Report) -> anyhow::Result<()> {
    let (cluster, postgres) = (Local::start(setup).await?, Postgres::start(setup).await?);
    let (servers, pids) = cluster.servers()?;
    create_table(servers[0], TABLE).await?;
    let puts = Requests::puts(setup.cluster_keys, BYTES);
    report.heading("Durable puts of 1 KB: three nodes against PostgreSQL with two standbys");
    report.plot(&[THROUGHPUT]);
    for (connections, target) in TARGETS {
        let setup = &Setup {
            connections,
            ..setup.clone()
        };
        let mut rounds = Vec::new();
        for _ in 0..setup.runs {
            let ours = measure(setup, &servers, &pids, &puts, setup.cluster_keys).await?;
            wait_until_written(&pids).await?;
            rounds.push([ours.per_second, postgres.measure(setup).await?]);
        }
        let clients = format!(
            "{connections} connection{}",
            if connections > 1 { "s" } else { "" }
        );
        for (at, system) in ["ringkv", "PostgreSQL"].iter().enumerate() {
            let rate = middle(rounds.iter().map(|rates| rates[at]));
            report.row(&format!("{clients}, {system}"), &[(THROUGHPUT, rate)]);
        }
        let ratio = middle(rounds.iter().map(|[ours, theirs]| ours / theirs));
        let what =
            format!("Put 1000 B, {clients}: throughput, times PostgreSQL's (at least {target})");
        report.target(&what, format!("{ratio:.2}"), ratio >= target);
    }
    report.note(
        "`pgbench` sends prepared upserts straight to the primary, without authentication or TLS, \
         and one of the two standbys must sync each commit. ringkv also parses JSON, verifies \
         signatures, and forwards about two of three puts to their partition's leader over TLS.",
    );
    Ok(())
}

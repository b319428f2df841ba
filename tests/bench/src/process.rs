//! Runs servers as child processes, and reads their CPU time, memory and disk traffic from
//! the kernel.

use std::ffi::OsStr;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, bail};

/// The startup timeout, which is far longer than any server needs.
const TIMEOUT: Duration = Duration::from_secs(60);
/// Processes have finished writing if they write less than `QUIET_BYTES` in this time.
const QUIET: Duration = Duration::from_secs(3);
const QUIET_BYTES: u64 = 1 << 20;
/// Compactions can be far behind after a load of many GiB.
const QUIET_TIMEOUT: Duration = Duration::from_secs(1800);

/// A child process that is stopped when this is dropped.
#[derive(Debug)]
pub struct Server {
    child: Child,
    log: std::path::PathBuf,
}

impl Server {
    /// Starts a program and redirects its output to `log`.
    pub fn start<S: AsRef<OsStr>>(
        program: impl AsRef<OsStr>,
        arguments: impl IntoIterator<Item = S>,
        log: &Path,
    ) -> anyhow::Result<Server> {
        let file = std::fs::File::create(log)?;
        let child = Command::new(program.as_ref())
            .args(arguments)
            .stdin(Stdio::null())
            .stdout(file.try_clone()?)
            .stderr(file)
            .spawn()
            .with_context(|| format!("can't start {}", program.as_ref().display()))?;
        Ok(Server {
            child,
            log: log.to_owned(),
        })
    }

    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Waits for an output line that begins with `start`, and returns the rest of the line.
    pub async fn wait_for_line(&mut self, start: &str) -> anyhow::Result<String> {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let output = std::fs::read_to_string(&self.log)?;
            let line = output
                .split_inclusive('\n')
                .filter(|line| line.ends_with('\n'));
            if let Some(rest) = line.filter_map(|line| line.strip_prefix(start)).next() {
                return Ok(rest.trim().to_owned());
            }
            self.check(deadline)?;
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    }

    /// Waits until `address` accepts connections.
    pub async fn wait_for_listener(&mut self, address: SocketAddr) -> anyhow::Result<()> {
        let deadline = Instant::now() + TIMEOUT;
        while TcpStream::connect_timeout(&address, Duration::from_millis(200)).is_err() {
            self.check(deadline)?;
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        Ok(())
    }

    fn check(&mut self, deadline: Instant) -> anyhow::Result<()> {
        let exit_status = self.child.try_wait()?;
        if exit_status.is_some() || Instant::now() > deadline {
            let output = std::fs::read_to_string(&self.log).unwrap_or_default();
            bail!(
                "{}: exited or timed out ({exit_status:?}); output: {output}",
                self.log.display()
            );
        }
        Ok(())
    }

    /// Sends SIGTERM and waits for the process to exit.
    pub fn stop(mut self) {
        terminate(&mut self.child);
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        terminate(&mut self.child);
    }
}

fn terminate(child: &mut Child) {
    if matches!(child.try_wait(), Ok(Some(_))) {
        return;
    }
    signal(child.id(), rustix::process::Signal::TERM);
    let deadline = Instant::now() + Duration::from_secs(20);
    while Instant::now() < deadline {
        if matches!(child.try_wait(), Ok(Some(_))) {
            return;
        }
        std::thread::sleep(Duration::from_millis(10));
    }
    // SIGTERM had no effect, so kill the child. These calls fail only if it has just exited.
    let _ = child.kill();
    let _ = child.wait();
}

pub fn signal(pid: u32, signal: rustix::process::Signal) {
    if let Some(pid) = i32::try_from(pid)
        .ok()
        .and_then(rustix::process::Pid::from_raw)
    {
        // Ignore the error for a process that has already exited.
        let _ = rustix::process::kill_process(pid, signal);
    }
}

/// Returns a local address whose port is currently free.
pub fn free_port() -> anyhow::Result<SocketAddr> {
    Ok(TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?.local_addr()?)
}

/// Returns the user and system CPU time of all threads of a process, in seconds.
pub fn cpu_seconds(pid: u32) -> anyhow::Result<f64> {
    let text = std::fs::read_to_string(format!("/proc/{pid}/stat"))
        .with_context(|| format!("process {pid}"))?;
    let (_, fields) = text.rsplit_once(')').context("no stat")?;
    let field = |n: usize| {
        fields
            .split_whitespace()
            .nth(n)
            .and_then(|f| f.parse::<f64>().ok())
    };
    // utime and stime are fields 14 and 15 of proc(5), in ticks of 10 ms.
    let (user, system) = (field(11).context("utime")?, field(12).context("stime")?);
    Ok((user + system) / 100.0)
}

/// Returns the sum of [`cpu_seconds`] over several processes.
pub fn total_cpu_seconds(pids: &[u32]) -> anyhow::Result<f64> {
    pids.iter().map(|pid| cpu_seconds(*pid)).sum()
}

/// Returns the bytes that the processes have read from the disk, and not from the page cache.
pub fn read_bytes(pids: &[u32]) -> anyhow::Result<u64> {
    io_bytes(pids, "read_bytes:")
}

/// Returns the bytes that the processes have written to files since they started.
pub fn written_bytes(pids: &[u32]) -> anyhow::Result<u64> {
    io_bytes(pids, "write_bytes:")
}

/// Waits until the processes have finished their flushes and compactions. Returns the bytes that
/// they have written to files since they started.
pub async fn wait_until_written(pids: &[u32]) -> anyhow::Result<u64> {
    let (began, mut before) = (Instant::now(), written_bytes(pids)?);
    while began.elapsed() < QUIET_TIMEOUT {
        tokio::time::sleep(QUIET).await;
        let written = written_bytes(pids)?;
        if written - before < QUIET_BYTES {
            return Ok(written);
        }
        before = written;
    }
    bail!("the nodes still write after {QUIET_TIMEOUT:?} without requests")
}

/// Adds up a field of `/proc/<pid>/io` (proc_pid_io(5)).
fn io_bytes(pids: &[u32], field: &str) -> anyhow::Result<u64> {
    let of = |pid: &u32| {
        let path = format!("/proc/{pid}/io");
        let text = std::fs::read_to_string(&path).with_context(|| path.clone())?;
        let value = text.lines().find_map(|line| line.strip_prefix(field));
        anyhow::Ok(value.context(path)?.trim().parse::<u64>()?)
    };
    pids.iter().map(of).sum()
}

/// Returns the highest resident memory that a process has had, in bytes.
pub fn peak_resident_bytes(pid: u32) -> anyhow::Result<u64> {
    status_bytes(pid, "VmHWM:")
}

/// Returns the resident memory of a process that is not backed by a file, in bytes.
pub fn anonymous_bytes(pid: u32) -> anyhow::Result<u64> {
    status_bytes(pid, "RssAnon:")
}

fn status_bytes(pid: u32, field: &str) -> anyhow::Result<u64> {
    let text = std::fs::read_to_string(format!("/proc/{pid}/status"))?;
    let line = text.lines().find_map(|line| line.strip_prefix(field));
    let kib: u64 = line
        .and_then(|line| line.trim().strip_suffix("kB"))
        .and_then(|kib| kib.trim().parse().ok())
        .with_context(|| field.to_owned())?;
    Ok(kib * 1024)
}

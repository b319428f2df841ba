//! The signals that stop the operator or interrupt its shutdown.

use std::io;

use tokio::signal::unix::{Signal, SignalKind, signal};

/// Listeners for SIGINT, SIGTERM and SIGHUP.
#[derive(Debug)]
pub struct Signals {
    interrupt: Signal,
    terminate: Signal,
    hangup: Option<Signal>,
    interrupts: u32,
}

impl Signals {
    /// Installs the signal handlers.
    ///
    /// # Errors
    /// Fails if `/proc/self/status` cannot be read or a handler cannot be installed.
    pub fn new() -> io::Result<Self> {
        let kind = SignalKind::hangup();
        let status = std::fs::read_to_string("/proc/self/status")?;
        // Keep ignoring SIGHUP under `nohup`, so that the program outlives its terminal.
        let hangup = (!ignores(&status, kind))
            .then(|| signal(kind))
            .transpose()?;
        Ok(Self {
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
            hangup,
            interrupts: 0,
        })
    }

    /// Waits for a signal that requests a shutdown.
    pub async fn stop(&mut self) {
        tokio::select! {
            _ = self.interrupt.recv() => self.interrupts += 1,
            _ = self.terminate.recv() => {}
            () = receive(self.hangup.as_mut()) => {}
        }
    }

    /// Waits for a second Ctrl-C. Other signals do not count, because programs such as a test
    /// harness, an exiting shell or `local stop` only repeat the shutdown request.
    pub async fn second_interrupt(&mut self) {
        while self.interrupts < 2 {
            self.interrupt.recv().await;
            self.interrupts += 1;
        }
    }
}

/// Waits for a signal, or forever if `signal` is `None`.
async fn receive(signal: Option<&mut Signal>) {
    match signal {
        Some(signal) => _ = signal.recv().await,
        None => std::future::pending().await,
    }
}

/// Returns whether a process ignores a signal, given its `/proc/<pid>/status`.
fn ignores(status: &str, kind: SignalKind) -> bool {
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let mask = mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
    mask.is_some_and(|mask| (mask >> (kind.as_raw_value() - 1)) & 1 == 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_ignored_signals_from_the_mask() {
        let status = "Name:\tkv-operator\nSigBlk:\tffffffffffffffff\nSigIgn:\t0000000000001001\n";
        assert!(ignores(status, SignalKind::hangup()));
        assert!(ignores(status, SignalKind::pipe()));
        assert!(!ignores(status, SignalKind::terminate()));
        assert!(!ignores("", SignalKind::hangup()));
    }
}

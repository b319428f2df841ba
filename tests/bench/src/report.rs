//! Prints a line for each system in a comparison, and whether each performance target is met.

use crate::load::Measured;

/// The percentage of CPU steal time from which latencies mostly reflect the hypervisor.
const STOLEN_PERCENT: u64 = 5;

/// Collects the results for the targets, and prints them at the end.
#[derive(Debug, Default)]
pub struct Report {
    targets: Vec<(String, String, bool)>,
    began: Option<CpuTicks>,
}

/// The CPU time of all cores since boot.
#[derive(Clone, Copy, Debug)]
struct CpuTicks {
    all: u64,
    stolen: u64,
}

impl CpuTicks {
    /// Reads the first line of `/proc/stat`, whose eighth number is `steal` (proc_stat(5)).
    fn now() -> Option<CpuTicks> {
        let stat = std::fs::read_to_string("/proc/stat").ok()?;
        let numbers = stat.split_whitespace().skip(1).take(8);
        let ticks: Vec<u64> = numbers.map_while(|word| word.parse().ok()).collect();
        Some(CpuTicks {
            all: ticks.iter().sum(),
            stolen: *ticks.get(7)?,
        })
    }

    fn stolen_percent_since(self, then: CpuTicks) -> u64 {
        self.stolen.saturating_sub(then.stolen) * 100 / self.all.saturating_sub(then.all).max(1)
    }
}

impl Report {
    pub fn new() -> Report {
        Report {
            targets: Vec::new(),
            began: CpuTicks::now(),
        }
    }

    /// Prints the number of cores and the load average.
    pub fn environment(&self) {
        let cores = std::thread::available_parallelism().map_or(1, |n| n.get());
        let load = std::fs::read_to_string("/proc/loadavg").unwrap_or_default();
        println!(
            "{cores} cores, load before: {}",
            load.split(' ').next().unwrap_or("?")
        );
    }

    pub fn heading(&self, text: &str) {
        println!("\n## {text}");
        println!(
            "{:<34} {:>9} {:>9} {:>9} {:>13} {:>13}",
            "", "ops/s", "p50 µs", "p99 µs", "server µs/op", "client µs/op"
        );
    }

    /// Prints the median result of one system.
    pub fn side(&self, name: &str, measured: &Measured) {
        println!(
            "{name:<34} {:>9.0} {:>9} {:>9} {:>13.1} {:>13.1}",
            measured.per_second,
            measured.p50_us,
            measured.p99_us,
            measured.server_us,
            measured.client_us
        );
    }

    pub fn note(&self, text: &str) {
        println!("{text}");
    }

    pub fn target(&mut self, what: &str, found: String, is_met: bool) {
        self.targets.push((what.to_owned(), found, is_met));
    }

    pub fn end(&self) {
        println!("\n## Targets");
        for (what, found, is_met) in &self.targets {
            println!("{} {what}: {found}", if *is_met { "ok  " } else { "MISS" });
        }
        if let Some((began, now)) = self.began.zip(CpuTicks::now()) {
            let percent = now.stolen_percent_since(began);
            let advice = match percent >= STOLEN_PERCENT {
                true => ": latencies and their ratios are unreliable, so measure again",
                false => "",
            };
            println!("\nCPU steal time was {percent} %{advice}.");
        }
    }
}

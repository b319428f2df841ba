//! What is printed: a line for each side of each comparison, and whether the floor holds.

use crate::load::Measured;

/// From so many hundredths of the time on that the host of a virtual machine gave to others, latencies are the host's.
const STOLEN_PERCENT: u64 = 5;

/// Collects the floors and shows them at the end.
#[derive(Debug, Default)]
pub struct Report {
    floors: Vec<(String, String, bool)>,
    began: Option<CpuTicks>,
}

/// Of all cores since the machine's start.
#[derive(Clone, Copy, Debug)]
struct CpuTicks {
    all: u64,
    stolen: u64,
}

impl CpuTicks {
    /// From the first line of `/proc/stat`, whose eighth number is `steal` (proc_stat(5)).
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
            floors: Vec::new(),
            began: CpuTicks::now(),
        }
    }

    /// Where this was measured.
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

    /// One side's median.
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

    pub fn floor(&mut self, what: &str, found: String, holds: bool) {
        self.floors.push((what.to_owned(), found, holds));
    }

    pub fn end(&self) {
        println!("\n## Floors");
        for (what, found, holds) in &self.floors {
            println!("{} {what}: {found}", if *holds { "ok  " } else { "MISS" });
        }
        if let Some((began, now)) = self.began.zip(CpuTicks::now()) {
            let percent = now.stolen_percent_since(began);
            let advice = match percent >= STOLEN_PERCENT {
                true => ": latencies and their ratios say little, measure again",
                false => "",
            };
            println!("\nThe host gave {percent} % of this machine's time to others{advice}.");
        }
    }
}

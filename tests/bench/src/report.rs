//! Prints the results and whether each performance target is met, and saves them for the report in
//! `docs/benchmarks.md`.

use std::path::Path;

use anyhow::Context;
use serde_json::{Value, json};

use crate::load::Measured;

/// Columns of [`Report::side`].
pub const THROUGHPUT: &str = "Operations per second";
pub const P50: &str = "p50 µs";
pub const P99: &str = "p99 µs";
pub const P999: &str = "p99.9 µs";
pub const SERVER_CPU: &str = "Server µs per operation";

/// Columns of the benchmarks that can overload the nodes.
pub const THROTTLED: &str = "Throttled requests";
pub const ELECTIONS: &str = "Elections";

/// The percentage of CPU steal time from which latencies mostly reflect the hypervisor.
const STOLEN_PERCENT: u64 = 5;

/// Prints tables as they are measured, and the results for the targets at the end.
#[derive(Debug, Default)]
pub struct Report {
    tables: Vec<Table>,
    targets: Vec<(String, String, bool)>,
    began: Option<CpuTicks>,
}

#[derive(Debug, Default)]
struct Table {
    title: String,
    /// The columns that the report shows as bars.
    plotted: Vec<&'static str>,
    /// The name of each row, and its numbers by column.
    rows: Vec<(String, Vec<(&'static str, f64)>)>,
    notes: Vec<String>,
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
            began: CpuTicks::now(),
            ..Report::default()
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

    /// Begins a table.
    pub fn heading(&mut self, text: &str) {
        println!("\n## {text}");
        self.tables.push(Table {
            title: text.to_owned(),
            ..Table::default()
        });
    }

    fn table(&mut self) -> &mut Table {
        if self.tables.is_empty() {
            self.tables.push(Table::default());
        }
        self.tables.last_mut().expect("there is a table")
    }

    /// Selects the columns of the current table that the report plots.
    pub fn plot(&mut self, columns: &[&'static str]) {
        self.table().plotted = columns.to_vec();
    }

    /// Adds a row with these columns and numbers to the current table.
    pub fn row(&mut self, name: &str, values: &[(&'static str, f64)]) {
        let rows = &mut self.table().rows;
        if rows
            .last()
            .is_none_or(|(_, last)| last.len() != values.len())
        {
            let columns: Vec<String> = values.iter().map(|(c, _)| format!("{c:>9}")).collect();
            println!("{:<34} {}", "", columns.join("  "));
        }
        let cell = |(column, value): &(&str, f64)| {
            let width = column.chars().count().max(9);
            format!("{value:>width$.1}")
        };
        let cells: Vec<String> = values.iter().map(cell).collect();
        println!("{name:<34} {}", cells.join("  "));
        rows.push((name.to_owned(), values.to_vec()));
    }

    /// Adds a row with the result of one system.
    pub fn side(&mut self, name: &str, measured: &Measured) {
        let values = [
            (THROUGHPUT, measured.per_second),
            (P50, measured.p50_us.into()),
            (P99, measured.p99_us.into()),
            (P999, measured.p999_us.into()),
            (SERVER_CPU, measured.server_us),
            ("Client µs per operation", measured.client_us),
        ];
        self.row(name, &values);
    }

    /// Adds a paragraph below the current table.
    pub fn note(&mut self, text: &str) {
        println!("{text}");
        self.table().notes.push(text.to_owned());
    }

    pub fn target(&mut self, what: &str, found: String, is_met: bool) {
        self.targets.push((what.to_owned(), found, is_met));
    }

    fn stolen_percent(&self) -> Option<u64> {
        Some(CpuTicks::now()?.stolen_percent_since(self.began?))
    }

    /// Writes the results as JSON, which `tests/bench/report/` reads.
    pub fn save(&self, file: &Path) -> anyhow::Result<()> {
        let table = |table: &Table| {
            let Table {
                title,
                plotted,
                rows,
                notes,
            } = table;
            json!({"title": title, "plotted": plotted, "rows": rows, "notes": notes})
        };
        let results = json!({
            "tables": self.tables.iter().map(table).collect::<Vec<Value>>(),
            "targets": self.targets,
            "stolen_percent": self.stolen_percent(),
        });
        std::fs::write(file, results.to_string()).with_context(|| file.display().to_string())
    }

    pub fn end(&self) {
        println!("\n## Targets");
        for (what, found, is_met) in &self.targets {
            println!("{} {what}: {found}", if *is_met { "ok  " } else { "MISS" });
        }
        if let Some(percent) = self.stolen_percent() {
            let advice = if percent >= STOLEN_PERCENT {
                ": latencies and their ratios are unreliable, so measure again"
            } else {
                ""
            };
            println!("\nCPU steal time was {percent} %{advice}.");
        }
    }
}

//! What all tasks share: progress reports, estimates and pacing.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use kv_core::meta::backup::{BackupCommand, ReportTask, TASKS_MAX, Task, TaskProgress};

use crate::{Host, Result};

/// The time until an activity's next step.
pub(crate) type Delay = std::time::Duration;
/// The delay of an activity that waits for another one.
pub(crate) const POLL: Delay = Delay::from_millis(100);
/// The longest pause between two pages, in µs. A page may have waited for a failed node.
const PAUSE_MAX_US: u64 = 1_000_000;

/// Records the progress of a task in the metadata, from where another node can continue it.
pub struct Reporter<'a> {
    host: &'a dyn Host,
    task: u64,
    reports: u64,
    /// The progress that the next report records.
    pub progress: TaskProgress,
    /// The time of the last report, in monotonic µs.
    reported_us: u64,
    pacer: Pacer<'a>,
}

impl<'a> Reporter<'a> {
    pub fn new(host: &'a dyn Host, task: &Task) -> Reporter<'a> {
        let now_us = host.now().mono_us;
        Reporter {
            host,
            task: task.id,
            reports: task.reports,
            progress: task.progress.clone(),
            reported_us: now_us,
            pacer: Pacer::new(host),
        }
    }

    /// Whether the last report is older than the report interval.
    pub fn is_due(&self) -> bool {
        self.host.now().mono_us >= self.reported_us + self.host.settings().report_ms * 1000
    }

    /// Records the progress. All work before its cursor must be durable.
    ///
    /// # Errors
    /// Fails if the job has ended or another node has continued the task. The task must stop then.
    pub async fn report(&mut self) -> Result<()> {
        let report = ReportTask {
            task: self.task,
            reports: self.reports,
            progress: self.progress.clone(),
        };
        self.host.command(BackupCommand::Report(report)).await?;
        self.reports += 1;
        self.reported_us = self.host.now().mono_us;
        Ok(())
    }

    /// See [`Pacer::pace`].
    pub async fn pace(&mut self) {
        self.pacer.pace().await;
    }
}

/// Keeps work within the node's background share, which all its pacers divide among them.
pub struct Pacer<'a> {
    host: &'a dyn Host,
    /// When the last pause ended, in monotonic µs.
    paced_us: u64,
}

impl<'a> Pacer<'a> {
    pub fn new(host: &'a dyn Host) -> Pacer<'a> {
        host.pacers().0.fetch_add(1, Ordering::Relaxed);
        let paced_us = host.now().mono_us;
        Pacer { host, paced_us }
    }

    /// Pauses in proportion to the time since the last call.
    pub async fn pace(&mut self) {
        let share_percent = self.host.conditions().background_share_percent;
        let pacers = self.host.pacers().0.load(Ordering::Relaxed);
        let busy_us = self.host.now().mono_us.saturating_sub(self.paced_us);
        let pause_us = pause_us(busy_us, share_percent, pacers);
        if pause_us > 0 {
            self.host.sleep(pause_us.min(PAUSE_MAX_US)).await;
        }
        self.paced_us = self.host.now().mono_us;
    }
}

impl Drop for Pacer<'_> {
    fn drop(&mut self) {
        self.host.pacers().0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// The pause after a step of `busy_us`, in µs. Each pacer also pauses for the steps of the others,
/// so that one or more have a step in flight for about the share of the time. At a full share, none
/// pauses.
fn pause_us(busy_us: u64, share_percent: u32, pacers: u64) -> u64 {
    let share = u64::from(share_percent.clamp(1, 100));
    pacers * busy_us * (100 - share) / share
}

/// Estimates the part of a task's range that precedes `key`, in parts per million. Keys begin with
/// a hash, so they are spread evenly.
pub fn done_ppm(task: &Task, key: &[u8]) -> u32 {
    let token = |key: &[u8]| {
        let bytes = std::array::from_fn(|at| key.get(at).copied().unwrap_or(0));
        u128::from(u64::from_be_bytes(bytes))
    };
    let start = token(&task.start);
    let end = if task.end.is_empty() {
        1 << 64
    } else {
        token(&task.end)
    };
    let done = token(key).saturating_sub(start) * 1_000_000 / end.saturating_sub(start).max(1);
    done.min(1_000_000) as u32
}

/// Returns the tasks for one of a job's `tables`. Adjacent ranges are joined if there are too many.
pub(crate) fn tasks_for(
    host: &dyn Host,
    table: usize,
    tables: usize,
    ranges: &[(Bytes, Bytes)],
) -> Vec<Task> {
    let tasks_max = (TASKS_MAX / 2 / tables).clamp(1, host.settings().tasks_per_table);
    let joined = ranges.chunks(ranges.len().div_ceil(tasks_max).max(1));
    let tasks = joined.map(|ranges| Task {
        table: table as u32,
        start: ranges[0].0.clone(),
        end: ranges[ranges.len() - 1].1.clone(),
        ..Default::default()
    });
    tasks.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pacers_divide_the_share() {
        for (share, pacers) in [(25, 1), (25, 2), (25, 8), (5, 8), (100, 8)] {
            let pause_us = pause_us(1_000, share, pacers) as f64;
            let all_idle = (pause_us / (pause_us + 1_000.0)).powi(pacers as i32);
            let used = 100.0 * (1.0 - all_idle) / f64::from(share);
            assert!((0.99..1.15).contains(&used), "{pacers} at {share}%: {used}");
        }
    }
}

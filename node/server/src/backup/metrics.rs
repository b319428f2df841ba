//! The metrics of backups.

use std::sync::atomic::AtomicU64;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::{Registry, Unit};

#[derive(Debug, Default)]
pub(super) struct BackupMetrics {
    pub lag: Gauge<f64, AtomicU64>,
    pub backlog: Gauge<u64, AtomicU64>,
    pub last_success: Gauge<u64, AtomicU64>,
    pub failures: Counter,
    pub location_failing: Gauge,
    pub gaps: Counter,
    pub damaged: Gauge<u64, AtomicU64>,
    pub forked: Gauge<u64, AtomicU64>,
    pub encryption_key: Gauge,
    pub key_missing: Gauge,
}

impl BackupMetrics {
    pub fn new(registry: &mut Registry) -> BackupMetrics {
        let metrics = BackupMetrics::default();
        registry.register_with_unit(
            "backup_lag",
            "Greatest age of any table's latest restorable time, on the metadata leader",
            Unit::Seconds,
            metrics.lag.clone(),
        );
        registry.register_with_unit(
            "backup_backlog",
            "Size of the changes that this node keeps until they are archived",
            Unit::Bytes,
            metrics.backlog.clone(),
        );
        registry.register_with_unit(
            "backup_last_success_timestamp",
            "Unix time at which the newest existing backup was completed, or 0",
            Unit::Seconds,
            metrics.last_success.clone(),
        );
        registry.register(
            "backup_failures",
            "Steps of backups, restores, exports and imports that failed on this node",
            metrics.failures.clone(),
        );
        registry.register(
            "backup_location_failing",
            "Whether this node cannot use the backup location (1) or can (0)",
            metrics.location_failing.clone(),
        );
        registry.register(
            "backup_gaps",
            "Interruptions of point-in-time recovery, which leave gaps in recovery windows",
            metrics.gaps.clone(),
        );
        registry.register(
            "backup_damaged",
            "Backups and recovery windows with a missing or corrupt object, on the metadata leader",
            metrics.damaged.clone(),
        );
        registry.register_with_unit(
            "backup_fork_timestamp",
            "Unix time at which the cluster last found that it was rolled back or copied, or 0",
            Unit::Seconds,
            metrics.forked.clone(),
        );
        registry.register(
            "backup_encryption_key",
            "Number of the key with which this node encrypts backups, or 0",
            metrics.encryption_key.clone(),
        );
        registry.register(
            "backup_key_missing",
            "Whether this node has recently lacked the key of a backup (1) or not (0)",
            metrics.key_missing.clone(),
        );
        metrics
    }
}

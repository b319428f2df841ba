//! Computes the desired size of a volume.
//!
//! A volume grows by one step, up to the limit, when its disk usage reaches the threshold or its
//! node rejects writes. The storage class then expands the volume, and the kubelet grows the file
//! system.
//!
//! # Invariants
//! - A volume is never asked to go below its capacity, and never grows beyond the limit
//!   automatically.
//! - It grows automatically only if no resize is in progress, based on a disk report that was
//!   requested after the last resize completed.
//! - Repeating a decision from a stale cache requests the same size.

use kv_proto::admin::GetNodeStatusResponse;

use crate::model::volume::{Claim, Growth};

/// The disk usage that a node reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskUsage {
    /// The size of the file system, in bytes.
    pub total: u64,
    /// The free space, in bytes.
    pub free: u64,
    /// Whether the node rejects writes for lack of space.
    pub rejects_writes: bool,
}

/// The desired size of a volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TargetSize {
    /// The size to request.
    pub bytes: u64,
    /// Whether the volume should grow but has reached the limit.
    pub is_at_limit: bool,
}

impl DiskUsage {
    /// Reads a node's status. Returns `None` if the node could not measure its disk.
    #[must_use]
    pub const fn of(status: &GetNodeStatusResponse) -> Option<Self> {
        if status.disk_total_bytes == 0 {
            return None;
        }
        Some(Self {
            total: status.disk_total_bytes,
            free: status.disk_free_bytes,
            rejects_writes: status.writes_rejected,
        })
    }

    fn is_full(&self, at_percent: u64) -> bool {
        let used = u128::from(self.total.saturating_sub(self.free));
        self.rejects_writes || used * 100 >= u128::from(self.total) * u128::from(at_percent)
    }
}

/// Computes the desired size. `size` is the size in the spec, in bytes. `usage` must have been
/// requested after `claim` was observed.
#[must_use]
pub fn target_size(
    size: u64,
    growth: Option<&Growth>,
    claim: Claim,
    usage: Option<DiskUsage>,
) -> TargetSize {
    let unchanged = TargetSize {
        bytes: claim.request_for(size),
        is_at_limit: false,
    };
    let is_settled = unchanged.bytes == claim.request && claim.capacity >= claim.request;
    let (Some(growth), Some(usage), true) = (growth, usage, is_settled) else {
        return unchanged;
    };
    if !usage.is_full(growth.at_percent) {
        return unchanged;
    }
    // A provisioner may round up, so the step starts from the larger of the two sizes.
    let current = claim.request.max(claim.capacity);
    if current >= growth.limit {
        return TargetSize {
            is_at_limit: true,
            ..unchanged
        };
    }
    TargetSize {
        bytes: growth.after(current),
        is_at_limit: false,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::model::volume::{Increment, MEBIBYTE, quantity};

    const GIBIBYTE: u64 = 1 << 30;

    fn growth(limit: u64, step: Increment) -> Growth {
        Growth {
            limit,
            at_percent: 80,
            step,
        }
    }

    fn settled(bytes: u64) -> Claim {
        Claim {
            request: bytes,
            capacity: bytes,
            ..Claim::default()
        }
    }

    /// Returns a disk of `total` bytes that is `percent` full.
    fn usage(total: u64, percent: u64) -> Option<DiskUsage> {
        Some(DiskUsage {
            total,
            free: total - total / 100 * percent,
            rejects_writes: false,
        })
    }

    #[test]
    fn grows_at_the_threshold_up_to_the_limit() {
        let quarter = growth(20 * GIBIBYTE, Increment::Percent(25));
        let by_two = growth(9 * GIBIBYTE, Increment::Bytes(2 * GIBIBYTE));
        let eight = settled(8 * GIBIBYTE);
        for (growth, percent, wanted, is_at_limit) in [
            (&quarter, 70, 8, false),
            (&quarter, 81, 10, false),
            (&by_two, 81, 9, false),
            (&growth(8 * GIBIBYTE, Increment::Percent(25)), 81, 8, true),
            (&growth(8 * GIBIBYTE, Increment::Percent(25)), 70, 8, false),
            (&growth(GIBIBYTE, Increment::Percent(25)), 81, 8, true),
        ] {
            let found = target_size(
                GIBIBYTE,
                Some(growth),
                eight,
                usage(8 * GIBIBYTE - 100 * MEBIBYTE, percent),
            );
            let expected = TargetSize {
                bytes: wanted * GIBIBYTE,
                is_at_limit,
            };
            assert_eq!(found, expected, "{growth:?} at {percent} %");
        }
        assert_eq!(
            target_size(GIBIBYTE, None, eight, usage(8 * GIBIBYTE, 99)).bytes,
            8 * GIBIBYTE
        );
    }

    #[test]
    fn cannot_grow_at_the_limit_or_during_a_resize() {
        let growth = growth(8 * GIBIBYTE, Increment::Percent(25));
        let hangs = Claim {
            capacity: 4 * GIBIBYTE,
            ..settled(5 * GIBIBYTE)
        };
        let rounded_up = Claim {
            request: 7 * GIBIBYTE,
            ..settled(8 * GIBIBYTE)
        };
        let unbound = Claim {
            capacity: 0,
            ..settled(5 * GIBIBYTE)
        };
        for (claim, expected) in [
            (settled(5 * GIBIBYTE), true),
            (unbound, true),
            (hangs, false),
            (settled(8 * GIBIBYTE), false),
            (rounded_up, false),
        ] {
            assert_eq!(growth.grows(claim), expected, "{claim:?}");
        }
    }

    #[test]
    fn grows_below_the_threshold_if_writes_are_rejected() {
        let small = Some(DiskUsage {
            total: 900 * MEBIBYTE,
            free: 250 * MEBIBYTE,
            rejects_writes: true,
        });
        let growth = growth(4 * GIBIBYTE, Increment::Percent(25));
        let found = target_size(GIBIBYTE, Some(&growth), settled(GIBIBYTE), small);
        assert_eq!(found.bytes, 1280 * MEBIBYTE);
    }

    #[test]
    fn never_shrinks_and_the_spec_may_exceed_the_limit() {
        let growth = growth(2 * GIBIBYTE, Increment::Percent(25));
        let grown = settled(3 * GIBIBYTE);
        for size in [1, 3, 5] {
            let found = target_size(size * GIBIBYTE, Some(&growth), grown, None);
            assert_eq!(found.bytes, size.max(3) * GIBIBYTE);
        }
    }

    #[test]
    fn takes_back_an_expansion_or_asks_for_a_new_volume() {
        let claim = |request: u64, capacity: u64| Claim {
            request: request * GIBIBYTE,
            capacity: capacity * GIBIBYTE,
            is_sized_by_spec: true,
            has_other_class: false,
        };
        let moved = Claim {
            has_other_class: true,
            ..claim(10, 10)
        };
        for (claim, size, request, is_replaced) in [
            (claim(900, 10), 10, 10 * GIBIBYTE + MEBIBYTE, false),
            (claim(900, 10), 20, 20 * GIBIBYTE, false),
            (claim(900, 10), 5, 900 * GIBIBYTE, true),
            (claim(10, 10), 5, 10 * GIBIBYTE, true),
            (claim(10, 16), 12, 12 * GIBIBYTE, false),
            (claim(10, 0), 20, 10 * GIBIBYTE, true),
            (claim(10, 0), 10, 10 * GIBIBYTE, false),
            (settled(10 * GIBIBYTE), 5, 10 * GIBIBYTE, false),
            (moved, 20, 10 * GIBIBYTE, true),
        ] {
            let size = size * GIBIBYTE;
            let found = target_size(size, None, claim, None).bytes;
            let found = (found, claim.needs_replacement(size));
            assert_eq!(found, (request, is_replaced), "{claim:?} {size}");
        }
    }

    #[test]
    fn waits_for_a_resize_and_for_a_disk_report() {
        let growth = growth(20 * GIBIBYTE, Increment::Percent(25));
        let growing = Claim {
            request: 10 * GIBIBYTE,
            capacity: 8 * GIBIBYTE,
            ..Claim::default()
        };
        let full = usage(8 * GIBIBYTE, 99);
        assert_eq!(
            target_size(GIBIBYTE, Some(&growth), growing, full).bytes,
            10 * GIBIBYTE
        );
        let unbound = Claim {
            request: 10 * GIBIBYTE,
            ..Claim::default()
        };
        assert_eq!(
            target_size(GIBIBYTE, Some(&growth), unbound, full).bytes,
            10 * GIBIBYTE
        );
        let settled = settled(10 * GIBIBYTE);
        assert_eq!(
            target_size(GIBIBYTE, Some(&growth), settled, None).bytes,
            10 * GIBIBYTE
        );
        // A larger size in the spec is applied first, without an automatic step.
        assert_eq!(
            target_size(11 * GIBIBYTE, Some(&growth), settled, full).bytes,
            11 * GIBIBYTE
        );
    }

    /// Simulates stale claims, operator crashes and a filling disk. The volume must end within one
    /// step of the size that it needs.
    #[test]
    fn grows_one_step_at_a_time_despite_stale_claims() {
        let growth = growth(40 * GIBIBYTE, Increment::Percent(25));
        for lag in 0..4_usize {
            let (mut claim, mut past) = (settled(8 * GIBIBYTE), Vec::new());
            let (mut used, mut grown) = (6 * GIBIBYTE, 0);
            let mut seen_before = None;
            for tick in 0..200_u64 {
                past.push(claim);
                let seen = past[past.len() - 1 - lag.min(past.len() - 1)];
                let disk = DiskUsage {
                    total: claim.capacity,
                    free: claim.capacity - used,
                    rejects_writes: false,
                };
                let usage = seen_before
                    .filter(|&(of, _)| of == seen)
                    .map(|(_, usage)| usage);
                let target = target_size(GIBIBYTE, Some(&growth), seen, usage).bytes;
                // The API server rejects a write that is based on a stale claim.
                if target > seen.request && seen == claim {
                    assert!(used * 5 >= claim.capacity * 4, "grown without need");
                    (claim.request, grown) = (target, grown + 1);
                } else if tick % 5 == 0 {
                    claim.capacity = claim.request;
                }
                seen_before = Some((seen, disk)).filter(|_| tick % 7 != 0);
                used = (used + GIBIBYTE / 16)
                    .min(12 * GIBIBYTE)
                    .min(claim.capacity);
            }
            assert!(
                claim.capacity * 4 > used * 5 && grown <= 4,
                "{lag}: {claim:?}"
            );
        }
    }

    #[test]
    fn reads_the_policy_with_defaults() {
        let read = |text| Growth::of(&serde_json::from_value(text).expect("a growth"));
        assert_eq!(
            read(json!({"limit": "4Gi"})),
            growth(4 * GIBIBYTE, Increment::Percent(25))
        );
        let other = read(json!({"limit": 20_000_000, "at": 60, "step": "10M"}));
        assert_eq!(
            (other.limit, other.at_percent, other.step),
            (20_000_000, 60, Increment::Bytes(10_000_000))
        );
        assert_eq!(
            [2560 * MEBIBYTE, 3 * GIBIBYTE, 20_000_000].map(quantity),
            ["2560Mi", "3Gi", "20000000"]
        );
    }
}

//! Computes the desired size of a volume.
//!
//! A volume grows by one step, up to the limit, when its disk usage reaches the threshold or its
//! node rejects writes. The storage class then expands the volume, and the kubelet grows the file
//! system.
//!
//! # Invariants
//! - A volume is never asked to shrink, and never grows beyond the limit automatically.
//! - It grows automatically only if no resize is in progress, based on a disk report that was
//!   requested after the last resize completed.
//! - Repeating a decision from a stale cache requests the same size.

use kv_proto::admin::GetNodeStatusResponse;

use crate::model::volume::{Claim, Growth};

/// The disk usage that a node reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fill {
    /// The size of the file system, in bytes.
    pub total: u64,
    /// The free space, in bytes.
    pub free: u64,
    /// Whether the node rejects writes for lack of space.
    pub refuses_writes: bool,
}

/// The desired size of a volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Aim {
    /// The size to request.
    pub bytes: u64,
    /// Whether the volume should grow but has reached the limit.
    pub is_at_limit: bool,
}

impl Fill {
    /// Reads a node's status. Returns `None` if the node could not measure its disk.
    #[must_use]
    pub const fn of(status: &GetNodeStatusResponse) -> Option<Self> {
        if status.disk_total_bytes == 0 {
            return None;
        }
        Some(Self {
            total: status.disk_total_bytes,
            free: status.disk_free_bytes,
            refuses_writes: status.writes_rejected,
        })
    }

    fn is_full(&self, at_percent: u64) -> bool {
        let used = u128::from(self.total.saturating_sub(self.free));
        self.refuses_writes || used * 100 >= u128::from(self.total) * u128::from(at_percent)
    }
}

/// Computes the desired size. `size` is the size in the spec, in bytes. `fill` must have been
/// requested after `claim` was observed.
#[must_use]
pub fn aim(size: u64, growth: Option<&Growth>, claim: Claim, fill: Option<Fill>) -> Aim {
    let stay = Aim {
        bytes: size.max(claim.request),
        is_at_limit: false,
    };
    let is_settled = size <= claim.request && claim.capacity >= claim.request;
    let (Some(growth), Some(fill), true) = (growth, fill, is_settled) else {
        return stay;
    };
    if !fill.is_full(growth.at_percent) {
        return stay;
    }
    // A provisioner may round up, so the step starts from the larger of the two sizes.
    let there = claim.request.max(claim.capacity);
    if there >= growth.limit {
        return Aim {
            is_at_limit: true,
            ..stay
        };
    }
    Aim {
        bytes: growth.after(there),
        is_at_limit: false,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::model::volume::{MEBIBYTE, Step, quantity};

    const GIBIBYTE: u64 = 1 << 30;

    fn growth(limit: u64, step: Step) -> Growth {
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
        }
    }

    /// Returns a disk of `total` bytes that is `percent` full.
    fn fill(total: u64, percent: u64) -> Option<Fill> {
        Some(Fill {
            total,
            free: total - total / 100 * percent,
            refuses_writes: false,
        })
    }

    #[test]
    fn grows_at_the_threshold_up_to_the_limit() {
        let quarter = growth(20 * GIBIBYTE, Step::Percent(25));
        let by_two = growth(9 * GIBIBYTE, Step::Bytes(2 * GIBIBYTE));
        let eight = settled(8 * GIBIBYTE);
        for (growth, percent, wanted, is_at_limit) in [
            (&quarter, 70, 8, false),
            (&quarter, 81, 10, false),
            (&by_two, 81, 9, false),
            (&growth(8 * GIBIBYTE, Step::Percent(25)), 81, 8, true),
            (&growth(8 * GIBIBYTE, Step::Percent(25)), 70, 8, false),
            (&growth(GIBIBYTE, Step::Percent(25)), 81, 8, true),
        ] {
            let found = aim(
                GIBIBYTE,
                Some(growth),
                eight,
                fill(8 * GIBIBYTE - 100 * MEBIBYTE, percent),
            );
            let expected = Aim {
                bytes: wanted * GIBIBYTE,
                is_at_limit,
            };
            assert_eq!(found, expected, "{growth:?} at {percent} %");
        }
        assert_eq!(
            aim(GIBIBYTE, None, eight, fill(8 * GIBIBYTE, 99)).bytes,
            8 * GIBIBYTE
        );
    }

    #[test]
    fn cannot_grow_at_the_limit_or_during_a_resize() {
        let growth = growth(8 * GIBIBYTE, Step::Percent(25));
        let hangs = Claim {
            capacity: 4 * GIBIBYTE,
            ..settled(5 * GIBIBYTE)
        };
        let rounded_up = Claim {
            request: 7 * GIBIBYTE,
            ..settled(8 * GIBIBYTE)
        };
        let to_come = Claim {
            capacity: 0,
            ..settled(5 * GIBIBYTE)
        };
        for (claim, expected) in [
            (settled(5 * GIBIBYTE), true),
            (to_come, true),
            (hangs, false),
            (settled(8 * GIBIBYTE), false),
            (rounded_up, false),
        ] {
            assert_eq!(growth.grows(claim), expected, "{claim:?}");
        }
    }

    #[test]
    fn grows_below_the_threshold_if_writes_are_rejected() {
        let small = Some(Fill {
            total: 900 * MEBIBYTE,
            free: 250 * MEBIBYTE,
            refuses_writes: true,
        });
        let growth = growth(4 * GIBIBYTE, Step::Percent(25));
        let found = aim(GIBIBYTE, Some(&growth), settled(GIBIBYTE), small);
        assert_eq!(found.bytes, 1280 * MEBIBYTE);
    }

    #[test]
    fn never_shrinks_and_the_spec_may_exceed_the_limit() {
        let growth = growth(2 * GIBIBYTE, Step::Percent(25));
        let grown = settled(3 * GIBIBYTE);
        for size in [1, 3, 5] {
            let found = aim(size * GIBIBYTE, Some(&growth), grown, None);
            assert_eq!(found.bytes, size.max(3) * GIBIBYTE);
        }
    }

    #[test]
    fn waits_for_a_resize_and_for_a_disk_report() {
        let growth = growth(20 * GIBIBYTE, Step::Percent(25));
        let growing = Claim {
            request: 10 * GIBIBYTE,
            capacity: 8 * GIBIBYTE,
        };
        let full = fill(8 * GIBIBYTE, 99);
        assert_eq!(
            aim(GIBIBYTE, Some(&growth), growing, full).bytes,
            10 * GIBIBYTE
        );
        let unbound = Claim {
            request: 10 * GIBIBYTE,
            capacity: 0,
        };
        assert_eq!(
            aim(GIBIBYTE, Some(&growth), unbound, full).bytes,
            10 * GIBIBYTE
        );
        let settled = settled(10 * GIBIBYTE);
        assert_eq!(
            aim(GIBIBYTE, Some(&growth), settled, None).bytes,
            10 * GIBIBYTE
        );
        // A larger size in the spec is applied first, without an automatic step.
        assert_eq!(
            aim(11 * GIBIBYTE, Some(&growth), settled, full).bytes,
            11 * GIBIBYTE
        );
    }

    /// Simulates stale claims, operator crashes and a filling disk. The volume must end within one
    /// step of the size that it needs.
    #[test]
    fn grows_one_step_at_a_time_despite_stale_claims() {
        let growth = growth(40 * GIBIBYTE, Step::Percent(25));
        for lag in 0..4_usize {
            let (mut claim, mut past) = (settled(8 * GIBIBYTE), Vec::new());
            let (mut used, mut grown) = (6 * GIBIBYTE, 0);
            let mut seen_before = None;
            for round in 0..200_u64 {
                past.push(claim);
                let seen = past[past.len() - 1 - lag.min(past.len() - 1)];
                let disk = Fill {
                    total: claim.capacity,
                    free: claim.capacity - used,
                    refuses_writes: false,
                };
                let fill = seen_before
                    .filter(|&(of, _)| of == seen)
                    .map(|(_, fill)| fill);
                let aimed = aim(GIBIBYTE, Some(&growth), seen, fill).bytes;
                // The API server rejects a write that is based on a stale claim.
                if aimed > seen.request && seen == claim {
                    assert!(used * 5 >= claim.capacity * 4, "grown without need");
                    (claim.request, grown) = (aimed, grown + 1);
                } else if round % 5 == 0 {
                    claim.capacity = claim.request;
                }
                seen_before = Some((seen, disk)).filter(|_| round % 7 != 0);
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
            growth(4 * GIBIBYTE, Step::Percent(25))
        );
        let other = read(json!({"limit": 20_000_000, "at": 60, "step": "10M"}));
        assert_eq!(
            (other.limit, other.at_percent, other.step),
            (20_000_000, 60, Step::Bytes(10_000_000))
        );
        assert_eq!(
            [2560 * MEBIBYTE, 3 * GIBIBYTE, 20_000_000].map(quantity),
            ["2560Mi", "3Gi", "20000000"]
        );
    }
}

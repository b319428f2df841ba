//! A read of the local engine that bypasses the reactor.

use crate::api::Consistency;
use crate::health::{Assessment, Symptom};
use crate::lease_read::{ReadDelegate, ReadGuard};
use crate::meta::view::Route;
use crate::time::Now;

/// Whether the node's engine may serve reads that another replica could serve too.
pub fn has_healthy_engine(health: &Assessment) -> bool {
    health.symptom != Some(Symptom::SlowReads) && health.damage.is_none()
}

/// Permission to read a partition's rows. It must be checked again after the read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LocalRead {
    guard: ReadGuard,
    consistency: Consistency,
}

impl LocalRead {
    /// Returns `None` if the local replica cannot serve the read, or if there is none.
    pub fn begin(
        route: &Route,
        consistency: Consistency,
        health: &Assessment,
        now: Now,
    ) -> Option<LocalRead> {
        if !has_healthy_engine(health) {
            return None;
        }
        let (delegate, range_version) = (&route.read_delegate, route.group.range_version);
        let guard = if consistency == Consistency::Strong {
            delegate.begin_strong_read(range_version, now)
        } else {
            delegate.begin_eventual_read(range_version, now)
        }?;
        Some(LocalRead { guard, consistency })
    }

    /// Whether what was read may be returned. `delegate` is that of the route.
    pub fn is_valid(self, delegate: &ReadDelegate, now: Now) -> bool {
        if self.consistency == Consistency::Strong {
            delegate.validate_strong_read(self.guard, now)
        } else {
            delegate.validate_eventual_read(self.guard)
        }
    }
}

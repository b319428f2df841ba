//! Volume sizes and the policy for automatic growth.

use crate::crd::{self, Bytes};

/// How full a disk is when its volume grows, where the spec says nothing, percent.
const AT_PERCENT_DEFAULT: u64 = 80;

/// By how much a volume grows where the spec says nothing.
const STEP_DEFAULT: Step = Step::Percent(25);

/// Bytes in a mebibyte.
pub const MEBIBYTE: u64 = 1 << 20;

/// When and how far volumes grow by themselves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Growth {
    /// No volume is asked to be larger, bytes.
    pub limit: u64,
    /// How full a disk is when its volume grows, percent.
    pub at_percent: u64,
    /// By how much.
    pub step: Step,
}

/// By how much a volume grows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// A part of what it is.
    Percent(u64),
    /// So many bytes.
    Bytes(u64),
}

/// A volume as its claim has it; two that are equal have the same file system.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Claim {
    /// Bytes asked for.
    pub request: u64,
    /// Bytes there, by who made it: below `request` while it grows. 0 while there is no volume.
    pub capacity: u64,
}

impl Growth {
    /// Reads what was validated.
    #[must_use]
    pub fn of(spec: &crd::Growth) -> Self {
        let at = spec.at.and_then(|at| u64::try_from(at).ok());
        let step = spec.step.as_deref().and_then(Step::read);
        Self {
            limit: spec.limit.get().unwrap_or(0),
            at_percent: at.unwrap_or(AT_PERCENT_DEFAULT),
            step: step.unwrap_or(STEP_DEFAULT),
        }
    }

    /// Whether a volume grows by itself when its disk fills. One that is on its way to an earlier size may hang there; where there is none yet, no disk
    /// fills.
    #[must_use]
    pub const fn grows(&self, claim: Claim) -> bool {
        claim.capacity == 0 || (claim.capacity >= claim.request && claim.capacity < self.limit)
    }

    /// The size after this one: more, in whole mebibytes, and within the limit.
    #[must_use]
    pub fn after(&self, size: u64) -> u64 {
        let more = match self.step {
            Step::Percent(percent) => size / 100 * percent,
            Step::Bytes(bytes) => bytes,
        };
        let next = size.saturating_add(more.max(1));
        next.div_ceil(MEBIBYTE)
            .saturating_mul(MEBIBYTE)
            .min(self.limit)
    }
}

impl Step {
    fn read(text: &str) -> Option<Self> {
        match text.strip_suffix('%') {
            Some(percent) => percent.parse().ok().map(Self::Percent),
            None => Bytes::Text(text.to_owned()).get().map(Self::Bytes),
        }
    }
}

/// Bytes of a quantity, as far as volumes have them.
#[must_use]
pub fn bytes(quantity: &str) -> u64 {
    Bytes::Text(quantity.to_owned()).get().unwrap_or(0)
}

/// A number of bytes as people write it, if it is a round one.
#[must_use]
pub fn quantity(bytes: u64) -> String {
    let units = [("Gi", 1_u64 << 30), ("Mi", MEBIBYTE)];
    let unit = units.iter().find(|(_, unit)| bytes.is_multiple_of(*unit));
    unit.map_or_else(
        || bytes.to_string(),
        |(name, unit)| format!("{}{name}", bytes / unit),
    )
}

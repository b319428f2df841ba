//! Volume sizes and the policy for automatic growth.

use kv_crd::Bytes;

/// The default disk usage at which a volume grows.
const AT_PERCENT_DEFAULT: u64 = 80;

/// The default increment.
const STEP_DEFAULT: Increment = Increment::Percent(25);

/// Bytes in a mebibyte.
pub const MEBIBYTE: u64 = 1 << 20;

/// The policy for automatic volume growth.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Growth {
    /// The maximum size, in bytes.
    pub limit: u64,
    /// The disk usage at which a volume grows.
    pub at_percent: u64,
    /// The increment.
    pub step: Increment,
}

/// The amount by which a volume grows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Increment {
    /// A percentage of the current size.
    Percent(u64),
    /// A fixed number of bytes.
    Bytes(u64),
}

/// The state of a `PersistentVolumeClaim`. Equal claims imply an equal file system size.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Claim {
    /// The requested size, in bytes.
    pub request: u64,
    /// The provisioned size, in bytes. It is below `request` during a resize, and 0 while unbound.
    pub capacity: u64,
    /// Whether `request` came from the spec. A size that automatic growth or an administrator
    /// has chosen is never lowered.
    pub is_sized_by_spec: bool,
    /// Whether the spec asks for another storage class.
    pub has_other_class: bool,
}

impl Claim {
    /// Whether only a new volume can match a spec with this size in bytes. The request of an
    /// unbound claim cannot change at all.
    #[must_use]
    pub const fn needs_replacement(self, size: u64) -> bool {
        let has_other_size = if self.capacity == 0 {
            size != self.request
        } else {
            // A cancelled expansion leaves one mebibyte more.
            size < self.capacity && size.saturating_add(MEBIBYTE) < self.request
        };
        self.has_other_class || (self.is_sized_by_spec && has_other_size)
    }

    /// Returns the request that a spec with this size calls for, apart from automatic growth.
    #[must_use]
    pub fn request_for(self, size: u64) -> u64 {
        if self.needs_replacement(size) {
            self.request
        } else if self.is_sized_by_spec && size < self.request {
            // The spec takes back an expansion that has not completed. Kubernetes accepts a lower
            // request only if it exceeds the capacity.
            size.max(self.capacity.saturating_add(MEBIBYTE))
                .min(self.request)
        } else {
            size.max(self.request)
        }
    }
}

impl Growth {
    /// Reads a policy that has passed validation.
    #[must_use]
    pub fn of(spec: &kv_crd::Growth) -> Self {
        let at = spec.at.and_then(|at| u64::try_from(at).ok());
        let step = spec.step.as_deref().and_then(Increment::read);
        Self {
            limit: spec.limit.get().unwrap_or(0),
            at_percent: at.unwrap_or(AT_PERCENT_DEFAULT),
            step: step.unwrap_or(STEP_DEFAULT),
        }
    }

    /// Whether a volume can be expected to grow when its disk fills. A resize in progress may be
    /// stuck, so it does not count. An unbound volume counts, because it has no disk that could
    /// fill.
    #[must_use]
    pub const fn grows(&self, claim: Claim) -> bool {
        claim.capacity == 0 || (claim.capacity >= claim.request && claim.capacity < self.limit)
    }

    /// Returns the next size in bytes, rounded up to whole mebibytes and capped at the limit.
    #[must_use]
    pub fn after(&self, size: u64) -> u64 {
        let more = match self.step {
            Increment::Percent(percent) => size / 100 * percent,
            Increment::Bytes(bytes) => bytes,
        };
        let next = size.saturating_add(more.max(1));
        next.div_ceil(MEBIBYTE)
            .saturating_mul(MEBIBYTE)
            .min(self.limit)
    }
}

impl Increment {
    fn read(text: &str) -> Option<Self> {
        match text.strip_suffix('%') {
            Some(percent) => percent.parse().ok().map(Self::Percent),
            None => Bytes::Text(text.to_owned()).get().map(Self::Bytes),
        }
    }
}

/// Parses a Kubernetes quantity into bytes. Returns 0 if the text is not a valid size.
#[must_use]
pub fn bytes(quantity: &str) -> u64 {
    Bytes::Text(quantity.to_owned()).get().unwrap_or(0)
}

/// Formats bytes as a Kubernetes quantity, in `Gi` or `Mi` if that is exact.
#[must_use]
pub fn quantity(bytes: u64) -> String {
    let units = [("Gi", 1_u64 << 30), ("Mi", MEBIBYTE)];
    let unit = units.iter().find(|(_, unit)| bytes.is_multiple_of(*unit));
    unit.map_or_else(
        || bytes.to_string(),
        |(name, unit)| format!("{}{name}", bytes / unit),
    )
}

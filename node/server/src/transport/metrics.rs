//! The transport's metrics. Per-lane counters are resolved once, so that counting costs one atomic
//! addition.

use std::fmt::{self, Write};

use prometheus_client::encoding::{EncodeLabelSet, EncodeLabelValue, LabelValueEncoder};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::{Registry, Unit};

use super::rejection::Reason;
use super::{Fingerprint, Lane};

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct LaneLabel {
    lane: Lane,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct DropLabel {
    lane: Lane,
    reason: DropReason,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct RejectionLabel {
    reason: Reason,
}

/// Why a message was dropped before it was sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum DropReason {
    /// The lane's queue is full.
    Full,
    /// The peer is unreachable, or the link ended while messages were queued.
    Unreachable,
    /// The peer's address is unknown.
    NoAddress,
    /// The message exceeds the maximum size.
    TooLarge,
}

impl DropReason {
    /// Whether the drop deserves a warning. Gossip is advisory, and is still addressed to removed
    /// nodes for a while.
    pub(super) fn is_logged(self, lane: Lane) -> bool {
        !(lane == Lane::Gossip && self == DropReason::NoAddress)
    }

    pub fn as_str(self) -> &'static str {
        match self {
            DropReason::Full => "full",
            DropReason::Unreachable => "unreachable",
            DropReason::NoAddress => "no-address",
            DropReason::TooLarge => "too-large",
        }
    }
}

impl EncodeLabelValue for DropReason {
    fn encode(&self, encoder: &mut LabelValueEncoder<'_>) -> Result<(), fmt::Error> {
        encoder.write_str(self.as_str())
    }
}

impl EncodeLabelValue for Lane {
    fn encode(&self, encoder: &mut LabelValueEncoder<'_>) -> Result<(), fmt::Error> {
        encoder.write_str(self.as_str())
    }
}

impl EncodeLabelValue for Reason {
    fn encode(&self, encoder: &mut LabelValueEncoder<'_>) -> Result<(), fmt::Error> {
        encoder.write_str(self.as_str())
    }
}

/// The transport's metrics. Clones are cheap and share their values.
#[derive(Clone, Debug, Default)]
pub struct Metrics {
    sent_messages: Family<LaneLabel, Counter>,
    sent_frames: Family<LaneLabel, Counter>,
    sent_bytes: Family<LaneLabel, Counter>,
    received_messages: Family<LaneLabel, Counter>,
    received_bytes: Family<LaneLabel, Counter>,
    dropped: Family<DropLabel, Counter>,
    rejected: Family<RejectionLabel, Counter>,
    rejected_by_peers: Family<RejectionLabel, Counter>,
    pub(super) links: Gauge,
    pub(super) sessions: Gauge,
    pub(super) connect_failures: Counter,
    certificate_expiry: Gauge,
    pub(super) certificate_reload_failures: Counter,
}

/// The counters of one lane.
#[derive(Debug)]
pub(super) struct LaneMetrics {
    pub(super) sent_messages: Counter,
    pub(super) sent_frames: Counter,
    pub(super) sent_bytes: Counter,
    pub(super) received_messages: Counter,
    pub(super) received_bytes: Counter,
}

impl Metrics {
    /// Registers all metrics with the prefix `peer`.
    pub fn register(&self, registry: &mut Registry) {
        let registry = registry.sub_registry_with_prefix("peer");
        registry.register(
            "sent_messages",
            "Messages sent to other nodes, by traffic class (lane: small for Raft and requests, bulk for snapshots, or gossip)",
            self.sent_messages.clone(),
        );
        registry.register(
            "sent_frames",
            "Batches of messages sent to other nodes, by traffic class",
            self.sent_frames.clone(),
        );
        registry.register_with_unit(
            "sent",
            "Bytes of messages sent to other nodes, by traffic class",
            Unit::Bytes,
            self.sent_bytes.clone(),
        );
        registry.register(
            "received_messages",
            "Messages received from other nodes, by traffic class (lane: small for Raft and requests, bulk for snapshots, or gossip)",
            self.received_messages.clone(),
        );
        registry.register_with_unit(
            "received",
            "Bytes of messages received from other nodes, by traffic class",
            Unit::Bytes,
            self.received_bytes.clone(),
        );
        registry.register(
            "dropped_messages",
            "Messages to other nodes that were dropped before sending, by traffic class and reason",
            self.dropped.clone(),
        );
        registry.register(
            "rejections",
            "Connections from other nodes that this node rejected",
            self.rejected.clone(),
        );
        registry.register(
            "rejected_by_peers",
            "Connections from this node that other nodes rejected",
            self.rejected_by_peers.clone(),
        );
        registry.register(
            "links",
            "Open outbound connections to other nodes, at most two per node (one is for snapshots)",
            self.links.clone(),
        );
        registry.register(
            "sessions",
            "Open inbound connections from other nodes, at most two per node (one is for snapshots)",
            self.sessions.clone(),
        );
        registry.register(
            "connect_failures",
            "Connections to peers that failed or broke",
            self.connect_failures.clone(),
        );
        registry.register(
            "certificate_expiry_timestamp_seconds",
            "Unix time at which the node's certificate or its CA expires",
            self.certificate_expiry.clone(),
        );
        registry.register(
            "certificate_reload_failures",
            "Failed attempts to load changed certificate files",
            self.certificate_reload_failures.clone(),
        );
    }

    /// Returns the number of messages that were dropped on `lane` for `reason`.
    pub fn dropped(&self, lane: Lane, reason: DropReason) -> u64 {
        self.dropped
            .get_or_create(&DropLabel { lane, reason })
            .get()
    }

    /// Returns the number of streams that this node rejected for `reason`.
    pub fn rejected(&self, reason: Reason) -> u64 {
        self.rejected
            .get_or_create(&RejectionLabel { reason })
            .get()
    }

    /// Returns the number of messages that were sent on `lane`.
    pub fn sent(&self, lane: Lane) -> u64 {
        self.sent_messages.get_or_create(&LaneLabel { lane }).get()
    }

    pub(super) fn count_dropped(&self, lane: Lane, reason: DropReason) {
        self.dropped
            .get_or_create(&DropLabel { lane, reason })
            .inc();
    }

    pub(super) fn count_rejection(&self, reason: Reason) {
        self.rejected
            .get_or_create(&RejectionLabel { reason })
            .inc();
    }

    pub(super) fn count_rejected_by_peer(&self, reason: Reason) {
        self.rejected_by_peers
            .get_or_create(&RejectionLabel { reason })
            .inc();
    }

    pub(super) fn set_certificate(&self, fingerprint: &Fingerprint) {
        // The operator cannot renew a CA that an administrator has supplied.
        let of_issuer = fingerprint.issuer_expires_unix_seconds.unwrap_or(i64::MAX);
        self.certificate_expiry
            .set(fingerprint.expires_unix_seconds.min(of_issuer));
    }

    pub(super) fn lane(&self, lane: Lane) -> LaneMetrics {
        let label = LaneLabel { lane };
        LaneMetrics {
            sent_messages: self.sent_messages.get_or_create_owned(&label),
            sent_frames: self.sent_frames.get_or_create_owned(&label),
            sent_bytes: self.sent_bytes.get_or_create_owned(&label),
            received_messages: self.received_messages.get_or_create_owned(&label),
            received_bytes: self.received_bytes.get_or_create_owned(&label),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gossip_to_a_removed_node_is_not_logged() {
        assert!(!DropReason::NoAddress.is_logged(Lane::Gossip));
        assert!(DropReason::NoAddress.is_logged(Lane::Small));
        assert!(DropReason::TooLarge.is_logged(Lane::Gossip));
    }
}

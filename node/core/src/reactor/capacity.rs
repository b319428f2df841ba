//! Connects [global admission control](crate::admission::capacity) to the first reactor, which
//! exchanges its messages and hosts the metadata replica.

use std::sync::Arc;

use super::Reactor;
use crate::admission::capacity::{ClosedMinute, UsageRates};
use crate::context::io::Lane;
use crate::ids::{GroupId, NodeId};
use crate::wire::capacity::{CapacityRequest, CapacityResponse};
use crate::wire::{PeerMessage, Target};

impl Reactor {
    /// `delay_us` is how late this tick is.
    pub(super) fn tick_capacity(&mut self, delay_us: u64) {
        let cx = &self.cx;
        if cx.config.reactor == 0 {
            let quotas = &cx.config.admission.quotas;
            quotas.tick(&cx.view.state, delay_us, cx.config.reactors, cx.now.mono_us);
        }
    }

    /// Sends the node's request for tokens, if one is due.
    pub(super) fn request_capacity(&mut self) {
        let cx = &mut self.cx;
        let quotas = &cx.config.admission.quotas;
        if cx.config.reactor == 0
            && let Some(request) = quotas.next_request(cx.config.incarnation, cx.now.mono_us)
            && let Some(leader) = self.meta_client.meta_leader(cx)
        {
            let request = PeerMessage::CapacityRequest(request);
            cx.send(leader, Target::Group(GroupId::META), Lane::Small, request);
        }
    }

    pub(super) fn on_capacity_request(&mut self, from: NodeId, request: &CapacityRequest) {
        let now = self.cx.now;
        self.cx.with_metadata(|metadata, group, sends| {
            metadata.on_capacity_request(group, from, request, now, sends)
        });
    }

    pub(super) fn on_capacity_response(&mut self, response: &CapacityResponse) {
        let (config, state) = (&self.cx.config, &self.cx.view.state);
        let quotas = &config.admission.quotas;
        quotas.on_response(state, config.incarnation, response, self.cx.now.mono_us);
        self.request_capacity();
    }

    /// The current usage of the cluster, or `None` unless this reactor leads the metadata.
    pub fn usage_rates(&self) -> Option<Arc<UsageRates>> {
        let metadata = self.cx.replicas.get(&GroupId::META)?.metadata()?;
        metadata.usage_rates()
    }

    /// The usage of the cluster in the last complete minute, if this reactor leads the metadata.
    pub fn last_usage_minute(&self) -> Option<Arc<ClosedMinute>> {
        let metadata = self.cx.replicas.get(&GroupId::META)?.metadata()?;
        metadata.last_usage_minute()
    }
}

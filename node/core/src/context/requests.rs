//! Starts requests in the gateway, and sends their attempts.

use super::Context;
use super::config::Config;
use super::io::{Lane, Output, Request};
use crate::api::{Error, Operation, Response};
use crate::gateway::{GatewayAction, Requester, is_same_zone};
use crate::ids::{GroupId, NodeId, RequestId};
use crate::mutants::{Mutant, active};
use crate::time::HlcTimestamp;
use crate::wire::{Forward, PeerMessage, Target};

impl Context {
    pub fn request_id(&mut self) -> RequestId {
        self.next_request += 1;
        let Config {
            node,
            reactor,
            incarnation,
            ..
        } = self.config;
        // A restarted gateway counts from 1 again, so it must not inherit the old floor.
        let incarnation = if active(Mutant::RestartKeepsOrigin) {
            1
        } else {
            incarnation
        };
        RequestId {
            origin: node.0 << 40 | u64::from(reactor & 0xff) << 32 | incarnation & 0xffff_ffff,
            number: self.next_request,
        }
    }

    /// Starts a request, which is not applied after the HLC timestamp `expires`. Returns its result
    /// if that is known immediately. Otherwise the reactor passes the result to `requester` later.
    #[must_use]
    pub fn start_request(
        &mut self,
        requester: Requester,
        request: Request,
        expires: Option<HlcTimestamp>,
    ) -> Option<Result<Response, Error>> {
        let id = self.request_id();
        let (reactor, now) = (self.config.reactor, self.now);
        let mut actions = Vec::new();
        self.gateway.start(
            id,
            requester,
            request,
            expires,
            reactor,
            &self.view,
            now,
            &mut actions,
        );
        // Starting a request yields at most one action, and only for that request.
        match actions.pop()? {
            GatewayAction::Forward(to, forward) => {
                self.send_forward(to, forward);
                None
            }
            GatewayAction::Reply { result, .. } => Some(result),
        }
    }

    /// Starts a request whose result becomes an [`Output::Reply`].
    pub fn start_client_request(&mut self, request: Request) {
        let token = request.token;
        if let Some(result) = self.start_request(Requester::Client, request, None) {
            self.outbox.push(Output::Reply { token, result });
        }
    }

    /// Sends one attempt of a request.
    pub fn send_forward(&mut self, to: NodeId, mut forward: Forward) {
        if to != self.config.node {
            forward.sequence = self.gateway.next_sequence(to);
            forward.incarnation = self.config.incarnation;
            let operation = forward.operation.as_ref();
            if operation.is_some_and(Operation::is_eventual_read) {
                if is_same_zone(&self.view, self.config.node, to) {
                    self.counts.same_zone_reads += 1;
                } else {
                    self.counts.cross_zone_reads += 1;
                }
            }
        }
        let target = Target::Group(GroupId(forward.group));
        self.send(to, target, Lane::Small, PeerMessage::Forward(forward));
    }
}

//! Both ends of direct reads, as the runtime executes them around the core's decisions.

use bytes::Bytes;
use kv_core::api::{Consistency, Operation};
use kv_core::direct_read::{Attempt, CHECK_US, LocalRead, begin_serving, route_of};
use kv_core::ids::NodeId;
use kv_core::meta::view::Route;
use kv_core::partition::ReadResult;
use kv_core::reactor::{Input, Request};
use kv_core::wire::direct::{DirectFrame, DirectRead, DirectResponse};

use super::{LocalEvent, World};

/// A client's read that waits for a peer.
pub(crate) struct Waiting {
    node: u64,
    reactor: u32,
    request: Request,
    route: Route,
    attempt: Attempt,
}

/// A peer's read. The node can be suspended before and after it reads its engine.
#[derive(Debug)]
pub(crate) struct Serving {
    from: NodeId,
    route: Route,
    local: LocalRead,
    /// Absent once the engine has been read.
    operation: Option<Operation>,
    response: DirectResponse,
}

impl World {
    /// Sends a read to a peer if the core allows that, and any other request to the gateway.
    pub(super) fn forward(&mut self, node: u64, reactor: u32, request: Request) {
        let sender = &self.nodes[node as usize - 1];
        let (view, now) = (&sender.view, sender.clock.now(self.at_us));
        let consistency = if request.operation.is_eventual_read() {
            Consistency::Eventual
        } else {
            Consistency::Strong
        };
        let chosen = route_of(view, &request.operation).and_then(|route| {
            let (own, health, turn) = (NodeId(node), sender.health.assessment(), request.token);
            let attempt = Attempt::begin(own, route, consistency, view, &health, turn, now)?;
            Some((route.clone(), attempt))
        });
        let Some((route, attempt)) = chosen else {
            return self.deliver(node, reactor, Input::Request(request));
        };
        let read = DirectRead {
            number: request.token,
            operation: Some(request.operation.clone()),
            ..Default::default()
        };
        self.send(node, attempt.peer, read.frame());
        self.push_at(CHECK_US, node, LocalEvent::CheckDirectRead(read.number));
        let waiting = Waiting {
            node,
            reactor,
            request,
            route,
            attempt,
        };
        self.direct_reads.insert(read.number, waiting);
    }

    pub(super) fn check_direct_read(&mut self, node: u64, number: u64) {
        let Some(waiting) = self.direct_reads.remove(&number) else {
            return;
        };
        let sender = &self.nodes[node as usize - 1];
        let (attempt, now) = (waiting.attempt, sender.clock.now(self.at_us));
        if attempt.has_failed(&waiting.route, &sender.health, now) {
            let retry = Input::Retry(waiting.request, attempt.peer);
            return self.deliver(node, waiting.reactor, retry);
        }
        self.direct_reads.insert(number, waiting);
        self.push_at(CHECK_US, node, LocalEvent::CheckDirectRead(number));
    }

    /// Handles a frame, and returns `false` if it is not one of a direct read.
    pub(super) fn on_direct_frame(&mut self, node: u64, from: u64, frame: &Bytes) -> bool {
        match DirectFrame::decode(frame) {
            None => return false,
            Some(Ok(DirectFrame::Read(read))) => self.begin_serving(node, NodeId(from), read),
            Some(Ok(DirectFrame::Response(response))) => self.on_direct_response(response),
            Some(Err(error)) => self.fail(format!("node {from} sent a bad frame: {error}")),
        }
        true
    }

    fn on_direct_response(&mut self, response: DirectResponse) {
        let Some(waiting) = self.direct_reads.remove(&response.number) else {
            return;
        };
        waiting.attempt.on_response(&waiting.route, &response);
        let Some(served) = response.response else {
            let request = Input::Request(waiting.request);
            return self.deliver(waiting.node, waiting.reactor, request);
        };
        self.counts.direct_reads += 1;
        self.reply(waiting.node, waiting.request.token, Ok(served));
    }

    fn begin_serving(&mut self, node: u64, from: NodeId, read: DirectRead) {
        let receiver = &self.nodes[node as usize - 1];
        let operation = read.operation.as_ref().expect("each read has one");
        let route = route_of(&receiver.view, operation).cloned();
        let leader = route.as_ref().and_then(|it| it.read_delegate.leader());
        let response = DirectResponse {
            number: read.number,
            leader: leader.map_or(0, |node| node.0),
            response: None,
        };
        let now = receiver.clock.now(self.at_us);
        let begin = |route: &_| begin_serving(route, operation, &receiver.health.assessment(), now);
        let Some((local, route)) = route.as_ref().and_then(begin).zip(route) else {
            return self.send(node, from, response.frame());
        };
        let serving = Serving {
            from,
            route,
            local,
            operation: read.operation,
            response,
        };
        let after = self.pause();
        self.push_at(after, node, LocalEvent::ServeDirectRead(Box::new(serving)));
    }

    /// Reads the engine in the first call, and responds in the second.
    pub(super) fn serve_direct_read(&mut self, node: u64, mut serving: Box<Serving>) {
        let Some(operation) = serving.operation.take() else {
            let now = self.nodes[node as usize - 1].clock.now(self.at_us);
            let is_valid = serving.local.is_valid(&serving.route.read_delegate, now);
            serving.response.response.take_if(|_| !is_valid);
            return self.send(node, serving.from, serving.response.frame());
        };
        match kv_core::read::execute(&self.node(node).disk.store, &operation, false) {
            Ok(ReadResult::Response(response)) => serving.response.response = Some(response),
            Err(error) if !self.survives(node, &error) => return self.stop_on_error(node, &error),
            Ok(_) | Err(_) => {}
        }
        let after = self.pause();
        self.push_at(after, node, LocalEvent::ServeDirectRead(serving));
    }

    /// Forgets the reads of a process that has ended.
    pub(super) fn abandon_direct_reads(&mut self, node: u64) {
        self.direct_reads.retain(|_, waiting| waiting.node != node);
    }
}

//! The console's connections to the nodes. Several calls can use them at the same time.

use std::collections::BTreeMap;
use std::time::Duration;

use kv_operator_core::admin_client::dial::{Transport, connect};
use kv_operator_core::error_chain::chain;
use kv_proto::admin::admin_client::AdminClient;
use kv_proto::admin::{ConsoleRequest, ConsoleResponse};
use tokio::sync::Mutex;
use tokio::time::timeout;
use tonic::Code;
use tonic::transport::Channel;

use super::Located;

pub(super) struct Connections {
    transport: Transport,
    /// By address. A client is dropped after a failure, so the next call connects with the current
    /// certificates.
    clients: Mutex<BTreeMap<String, AdminClient<Channel>>>,
}

impl Connections {
    pub(super) fn new(transport: Transport) -> Self {
        Self {
            transport,
            clients: Mutex::default(),
        }
    }

    /// Sends a request to one node, once.
    ///
    /// # Errors
    /// Returns a sentence for the user.
    pub(super) async fn send(
        &self,
        located: &Located,
        node: u64,
        request: ConsoleRequest,
        time_limit: Duration,
    ) -> Result<ConsoleResponse, String> {
        let Some(address) = located.addresses.get(&node) else {
            return Err(format!("Node {node} has no address."));
        };
        let sent = timeout(time_limit, self.send_to(located, address, request)).await;
        let cause = match sent {
            Ok(Ok(response)) => return Ok(response),
            Ok(Err(cause)) => cause,
            Err(_) => format!("timed out after {} s", time_limit.as_secs()),
        };
        self.clients.lock().await.remove(address);
        Err(format!("The call to node {node} failed: {cause}."))
    }

    async fn send_to(
        &self,
        located: &Located,
        address: &str,
        request: ConsoleRequest,
    ) -> Result<ConsoleResponse, String> {
        let known = self.clients.lock().await.get(address).cloned();
        let mut client = match known {
            Some(client) => client,
            None => {
                let client = connect(address, &located.tls, &self.transport).await;
                let client = client.map_err(|error| chain(&error))?;
                let mut clients = self.clients.lock().await;
                clients.retain(|known, _| located.addresses.values().any(|it| it == known));
                clients.insert(address.to_owned(), client.clone());
                client
            }
        };
        match client.console(request).await {
            Ok(response) => Ok(response.into_inner()),
            Err(status) if status.code() == Code::Unimplemented => {
                Err("its version has no console; upgrade the cluster".to_owned())
            }
            Err(status) => match std::error::Error::source(&status) {
                Some(source) => Err(chain(source)),
                None => Err(status.message().to_owned()),
            },
        }
    }
}

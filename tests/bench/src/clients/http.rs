//! A client for the DynamoDB API. It uses hyper with HTTP/1.1 keep-alive connections and prebuilt
//! bodies, and signs every request.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use bytes::Bytes;
use http::header::CONNECTION;
use http::{Method, Request, Uri};
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use memchr::memmem;
use serde_json::Value;
use tokio::net::TcpStream;

use super::signature::Signer;
use super::{key_name, value_of};
use crate::load::{Connection, count_throttled};

pub const TABLE: &str = "bench";
/// The time that a new table may take to become active.
const TIMEOUT: Duration = Duration::from_secs(30);
/// The time for which a throttled request is retried.
pub const RETRY_TIMEOUT: Duration = Duration::from_secs(60);
pub const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// Provisioned throughput gives a new table one partition for this many write units.
const WRITE_UNITS_PER_PARTITION: usize = 1000;

/// The prebuilt request body and the expected response for each key.
#[derive(Debug)]
pub struct Requests {
    operation: &'static str,
    bodies: Vec<Bytes>,
    /// The byte strings that each response must contain. If the list is empty, every response must
    /// be `{}`.
    expected: Vec<Vec<Bytes>>,
}

impl Requests {
    /// Creates requests from their bodies and the byte strings that each response must contain. If
    /// `expected` is empty, every response must be `{}`.
    pub fn of(
        operation: &'static str,
        bodies: Vec<Bytes>,
        expected: Vec<Vec<Bytes>>,
    ) -> Arc<Requests> {
        Arc::new(Requests {
            operation,
            bodies,
            expected,
        })
    }

    pub fn puts(keys: u64, bytes: usize) -> Arc<Requests> {
        Requests::puts_of(&numbered(keys), bytes)
    }

    pub fn strong_gets(keys: u64, bytes: usize) -> Arc<Requests> {
        Requests::strong_gets_of(&numbered(keys), bytes)
    }

    /// Builds puts for pairs of table and key. Each value is derived from the pair's index in
    /// `items`.
    pub fn puts_of(items: &[(String, String)], bytes: usize) -> Arc<Requests> {
        let body = |(number, (table, name)): (usize, &(String, String))| {
            let value = value_of(number as u64, bytes);
            format!(r#"{{"TableName":"{table}","Item":{{"id":{{"S":"{name}"}},"v":{{"S":"{value}"}}}}}}"#).into()
        };
        Arc::new(Requests {
            operation: "PutItem",
            bodies: items.iter().enumerate().map(body).collect(),
            expected: Vec::new(),
        })
    }

    /// Builds strong reads that expect the values that [`Requests::puts_of`] writes.
    pub fn strong_gets_of(items: &[(String, String)], bytes: usize) -> Arc<Requests> {
        Requests::gets_of(items, bytes, true)
    }

    pub fn eventual_gets(keys: u64, bytes: usize) -> Arc<Requests> {
        Requests::gets_of(&numbered(keys), bytes, false)
    }

    fn gets_of(items: &[(String, String)], bytes: usize, is_strong: bool) -> Arc<Requests> {
        let body = |(table, name): &(String, String)| {
            format!(
                r#"{{"TableName":"{table}","Key":{{"id":{{"S":"{name}"}}}},"ConsistentRead":{is_strong}}}"#
            )
            .into()
        };
        Arc::new(Requests {
            operation: "GetItem",
            bodies: items.iter().map(body).collect(),
            expected: (0..items.len() as u64)
                .map(|key| vec![format!("\"{}\"", value_of(key, bytes)).into()])
                .collect(),
        })
    }

    /// Sends the request for key `n`, and checks the response.
    async fn send(&self, link: &mut Link, n: u64) -> anyhow::Result<()> {
        let body = self.bodies[n as usize].clone();
        let (status, response) = link.send(self.operation, body).await?;
        self.check(n, status, &response)
    }

    fn check(&self, n: u64, status: u16, response: &[u8]) -> anyhow::Result<()> {
        let is_correct = match self.expected.get(n as usize) {
            Some(expected) => expected
                .iter()
                .all(|expected| memmem::find(response, expected).is_some()),
            None => response == b"{}",
        };
        ensure!(
            status == 200 && is_correct,
            "{status}: {}",
            String::from_utf8_lossy(response)
        );
        Ok(())
    }
}

fn numbered(keys: u64) -> Vec<(String, String)> {
    let item = |key| (TABLE.to_owned(), key_name(key));
    (0..keys).map(item).collect()
}

/// A connection and the requests that it sends.
#[derive(Debug)]
pub struct Http {
    link: Link,
    requests: Arc<Requests>,
}

impl Http {
    /// Opens `count` connections, round-robin over `servers`.
    pub async fn connect(
        servers: &[SocketAddr],
        count: usize,
        requests: &Arc<Requests>,
    ) -> anyhow::Result<Vec<Http>> {
        let mut connections = Vec::with_capacity(count);
        for server in servers.iter().cycle().take(count) {
            connections.push(Http::to(*server, requests).await?);
        }
        Ok(connections)
    }

    pub async fn to(server: SocketAddr, requests: &Arc<Requests>) -> anyhow::Result<Http> {
        Ok(Http {
            link: Link::to(server).await?,
            requests: requests.clone(),
        })
    }

    pub fn is_closing(&self) -> bool {
        self.link.is_closing
    }
}

impl Connection for Http {
    async fn call(&mut self, n: u64) -> anyhow::Result<()> {
        self.requests.send(&mut self.link, n).await
    }
}

/// Like [`Http`], but retries requests as [`Link::call_with_retries`] does.
#[derive(Debug)]
pub struct Retrying(Http);

impl Retrying {
    /// Opens `count` connections, round-robin over `servers`.
    pub async fn connect(
        servers: &[SocketAddr],
        count: usize,
        requests: &Arc<Requests>,
    ) -> anyhow::Result<Vec<Retrying>> {
        let connections = Http::connect(servers, count, requests).await?;
        Ok(connections.into_iter().map(Retrying).collect())
    }
}

impl Connection for Retrying {
    async fn call(&mut self, n: u64) -> anyhow::Result<()> {
        let Http { link, requests } = &mut self.0;
        let body = requests.bodies[n as usize].clone();
        let response = link.retry(requests.operation, body, true).await?;
        requests.check(n, 200, &response)
    }
}

/// A connection that chooses between a put and a get at random.
#[derive(Debug)]
pub struct Mixed {
    link: Link,
    put_percent: u32,
    puts: Arc<Requests>,
    gets: Arc<Requests>,
}

impl Mixed {
    /// Opens `count` connections, round-robin over `servers`.
    pub async fn connect(
        servers: &[SocketAddr],
        count: usize,
        put_percent: u32,
        puts: &Arc<Requests>,
        gets: &Arc<Requests>,
    ) -> anyhow::Result<Vec<Mixed>> {
        let mixed = |link| Mixed {
            link,
            put_percent,
            puts: puts.clone(),
            gets: gets.clone(),
        };
        let links = Link::connect(servers, count).await?;
        Ok(links.into_iter().map(mixed).collect())
    }
}

impl Connection for Mixed {
    async fn call(&mut self, n: u64) -> anyhow::Result<()> {
        let is_put = rand::random_ratio(self.put_percent, 100);
        let requests = if is_put { &self.puts } else { &self.gets };
        requests.send(&mut self.link, n).await
    }
}

/// A keep-alive connection that reconnects when the server closes it.
#[derive(Debug)]
pub struct Link {
    server: SocketAddr,
    sender: SendRequest<Full<Bytes>>,
    signer: Signer,
    /// Whether the last response had the header `Connection: close`.
    is_closing: bool,
}

impl Link {
    /// Opens `count` connections, round-robin over `servers`.
    pub async fn connect(servers: &[SocketAddr], count: usize) -> anyhow::Result<Vec<Link>> {
        let mut links = Vec::with_capacity(count);
        for server in servers.iter().cycle().take(count) {
            links.push(Link::to(*server).await?);
        }
        Ok(links)
    }

    pub async fn to(server: SocketAddr) -> anyhow::Result<Link> {
        let stream = TcpStream::connect(server)
            .await
            .with_context(|| server.to_string())?;
        stream.set_nodelay(true)?;
        let (sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
        // If the connection fails, the next request reports it.
        tokio::spawn(async move { drop(connection.await) });
        Ok(Link {
            server,
            sender,
            signer: Signer::default(),
            is_closing: false,
        })
    }

    async fn send(&mut self, operation: &str, body: Bytes) -> anyhow::Result<(u16, Bytes)> {
        if self.is_closing {
            *self = Link::to(self.server).await?;
        }
        let headers = self.signer.headers(operation, &body)?;
        let mut request = Request::new(Full::new(body));
        *request.method_mut() = Method::POST;
        *request.uri_mut() = Uri::from_static("/");
        *request.headers_mut() = headers;
        self.sender.ready().await?;
        let response = self.sender.send_request(request).await?;
        let status = response.status().as_u16();
        let last = response.headers().get(CONNECTION);
        self.is_closing = last.is_some_and(|value| value == "close");
        Ok((status, response.into_body().collect().await?.to_bytes()))
    }

    /// Calls an operation, and returns the HTTP status and the response body.
    pub async fn call(
        &mut self,
        operation: &'static str,
        body: String,
    ) -> anyhow::Result<(u16, Bytes)> {
        self.send(operation, body.into()).await
    }

    /// Calls an operation and returns the response body. Like an SDK, it retries a request that the
    /// node has throttled or could not serve. Any other status than 200 is an error.
    pub async fn call_with_retries(
        &mut self,
        operation: &'static str,
        body: String,
    ) -> anyhow::Result<Bytes> {
        self.retry(operation, body.into(), true).await
    }

    /// Like [`Link::call_with_retries`], but for a write that must not be applied twice. It retries
    /// only a throttled request, which has had no effect.
    pub async fn call_at_most_once(
        &mut self,
        operation: &'static str,
        body: String,
    ) -> anyhow::Result<Bytes> {
        self.retry(operation, body.into(), false).await
    }

    async fn retry(
        &mut self,
        operation: &'static str,
        body: Bytes,
        retries_failures: bool,
    ) -> anyhow::Result<Bytes> {
        let began = Instant::now();
        loop {
            let (status, response) = self.send(operation, body.clone()).await?;
            if status == 200 {
                return Ok(response);
            }
            let text = String::from_utf8_lossy(&response);
            let names = ["Throttling", "ThroughputExceeded", "RequestLimitExceeded"];
            let is_throttled = names.iter().any(|name| text.contains(name));
            if is_throttled {
                count_throttled();
            }
            let is_temporary = is_throttled || (retries_failures && status >= 500);
            ensure!(
                is_temporary && began.elapsed() < RETRY_TIMEOUT,
                "{operation}: {status}: {text}"
            );
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    /// Calls an operation and returns its JSON response. Any status other than 200 is an error.
    pub async fn call_json(
        &mut self,
        operation: &'static str,
        body: String,
    ) -> anyhow::Result<Value> {
        let (status, response) = self.call(operation, body).await?;
        ensure!(status == 200, "{}", String::from_utf8_lossy(&response));
        Ok(serde_json::from_slice(&response)?)
    }
}

/// A schema with only the partition key `id`.
pub const PLAIN: &str = r#""AttributeDefinitions":[{"AttributeName":"id","AttributeType":"S"}],"KeySchema":[{"AttributeName":"id","KeyType":"HASH"}]"#;

/// Creates a table with the partition key `id`, and waits until it is active.
pub async fn create_table(server: SocketAddr, name: &str) -> anyhow::Result<()> {
    create_table_of(server, name, PLAIN).await
}

/// Like [`create_table`], but with the given JSON members in the request. They must include the
/// attribute definitions and the key schema.
pub async fn create_table_of(server: SocketAddr, name: &str, members: &str) -> anyhow::Result<()> {
    let members = format!(r#""BillingMode":"PAY_PER_REQUEST",{members}"#);
    create(server, name, &members).await
}

/// Like [`create_table`], but with more partitions, up to eight per node. The nodes do not enforce
/// the provisioned throughput that this takes.
pub async fn create_table_with_partitions(
    server: SocketAddr,
    name: &str,
    partitions: usize,
) -> anyhow::Result<()> {
    create_partitioned(server, name, partitions, PLAIN).await
}

/// Combines [`create_table_with_partitions`] and [`create_table_of`].
pub async fn create_partitioned(
    server: SocketAddr,
    name: &str,
    partitions: usize,
    members: &str,
) -> anyhow::Result<()> {
    let units = partitions * WRITE_UNITS_PER_PARTITION;
    let members = format!(
        r#""ProvisionedThroughput":{{"ReadCapacityUnits":1,"WriteCapacityUnits":{units}}},{members}"#
    );
    create(server, name, &members).await
}

async fn create(server: SocketAddr, name: &str, members: &str) -> anyhow::Result<()> {
    let mut link = Link::to(server).await?;
    let body = format!(r#"{{"TableName":"{name}",{members}}}"#);
    let (status, response) = link.call("CreateTable", body).await?;
    ensure!(status == 200, "{}", String::from_utf8_lossy(&response));
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let described = format!(r#"{{"TableName":"{name}"}}"#);
        let (_, response) = link.call("DescribeTable", described).await?;
        if memmem::find(&response, b"\"ACTIVE\"").is_some() {
            return Ok(());
        }
        if Instant::now() > deadline {
            bail!("{name} did not become active");
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

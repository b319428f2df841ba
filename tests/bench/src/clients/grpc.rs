//! Unary gRPC calls.
//!
//! Like the DynamoDB client, this uses hyper directly, so that both clients take a similar share of
//! the cores. With tonic, a request cost the client three times as much.

use std::net::SocketAddr;

use anyhow::{bail, ensure};
use bytes::{BufMut, Bytes, BytesMut};
use http::{HeaderValue, Method, Request, Uri, header};
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http2::{self, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::Message;
use tokio::net::TcpStream;

use super::signature::grpc_authorization;

/// The size of a gRPC message's prefix: the compression flag and the length.
const PREFIX_BYTES: usize = 5;

/// Returns the body of a request.
pub fn framed(message: &impl Message) -> Bytes {
    let mut out = BytesMut::new();
    out.put_u8(0);
    out.put_u32(message.encoded_len() as u32);
    out.put_slice(&message.encode_to_vec());
    out.freeze()
}

/// Returns the URI of the method `path` on a server.
pub fn uri_of(server: SocketAddr, path: &str) -> anyhow::Result<Uri> {
    Ok(format!("http://{server}{path}").parse()?)
}

/// A connection that calls one method at a time.
#[derive(Debug)]
pub struct Unary {
    sender: SendRequest<Full<Bytes>>,
    uri: Uri,
}

impl Unary {
    pub async fn connect(server: SocketAddr, path: &str) -> anyhow::Result<Unary> {
        let stream = TcpStream::connect(server).await?;
        stream.set_nodelay(true)?;
        let (sender, connection) =
            http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await?;
        // If the connection fails, the next request reports it.
        tokio::spawn(async move { drop(connection.await) });
        let uri = uri_of(server, path)?;
        Ok(Unary { sender, uri })
    }

    /// Selects the method of the following calls.
    pub fn set_method(&mut self, uri: &Uri) {
        self.uri = uri.clone();
    }

    /// Sends a [`framed`] request and returns the response message. Calls to ringkv are signed.
    pub async fn call(&mut self, body: Bytes) -> anyhow::Result<Bytes> {
        let mut request = Request::new(Full::new(body.clone()));
        *request.method_mut() = Method::POST;
        *request.uri_mut() = self.uri.clone();
        let headers = request.headers_mut();
        headers.insert(
            header::CONTENT_TYPE,
            HeaderValue::from_static("application/grpc"),
        );
        headers.insert(header::TE, HeaderValue::from_static("trailers"));
        if let Some(method) = self.uri.path().strip_prefix("/ringkv.kv.v1.Kv/") {
            let authorization = grpc_authorization(method, &body[PREFIX_BYTES..])?;
            headers.insert(header::AUTHORIZATION, authorization);
        }
        self.sender.ready().await?;
        let response = self.sender.send_request(request).await?;
        if let Some(message) = response.headers().get("grpc-message") {
            bail!("the call failed: {message:?}");
        }
        let response = response.into_body().collect().await?;
        let status = response
            .trailers()
            .and_then(|trailers| trailers.get("grpc-status"));
        ensure!(
            status.is_some_and(|status| status == "0"),
            "grpc-status {status:?}"
        );
        let mut message = response.to_bytes();
        ensure!(message.len() >= PREFIX_BYTES, "no message");
        Ok(message.split_off(PREFIX_BYTES))
    }
}

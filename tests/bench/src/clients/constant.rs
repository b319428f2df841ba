//! A bare hyper server whose handler reads the request and returns a constant. It shows the CPU
//! cost of HTTP alone, so it has none of kv-node's timeouts, limits and protocol detection.

use std::convert::Infallible;
use std::io::Write;

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::net::TcpListener;

use super::value_of;

/// Serves until the process is killed. Prints its address in the same format as kv-node.
pub async fn serve(bytes: usize) -> anyhow::Result<()> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    println!("listening on http://{}", listener.local_addr()?);
    std::io::stdout().flush()?;
    let response = Bytes::from(format!(
        r#"{{"Item":{{"v":{{"S":"{}"}}}}}}"#,
        value_of(0, bytes)
    ));
    loop {
        let (stream, _) = listener.accept().await?;
        stream.set_nodelay(true)?;
        let response = response.clone();
        tokio::spawn(async move {
            let service = service_fn(move |request: Request<Incoming>| {
                let response = response.clone();
                async move {
                    // An error in the body also fails the connection.
                    let _ = request.into_body().collect().await;
                    Ok::<_, Infallible>(Response::new(Full::new(response)))
                }
            });
            let connection = http1::Builder::new().serve_connection(TokioIo::new(stream), service);
            // The load generator closes the connection when it is done.
            let _ = connection.await;
        });
    }
}

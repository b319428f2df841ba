//! A baseline server with the same HTTP stack and settings as kv-node's front end. Its handler
//! reads the request and returns a constant, so it shows the CPU cost of HTTP alone.

use std::convert::Infallible;
use std::io::Write;

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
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
    let mut builder = auto::Builder::new(TokioExecutor::new());
    builder.http1().timer(TokioTimer::new());
    loop {
        let (stream, _) = listener.accept().await?;
        stream.set_nodelay(true)?;
        let (builder, response) = (builder.clone(), response.clone());
        tokio::spawn(async move {
            let service = service_fn(move |request: Request<Incoming>| {
                let response = response.clone();
                async move {
                    // An error in the body also fails the connection.
                    let _ = request.into_body().collect().await;
                    Ok::<_, Infallible>(Response::new(Full::new(response)))
                }
            });
            let connection = builder.serve_connection(TokioIo::new(stream), service);
            // The load generator closes the connection when it is done.
            let _ = connection.await;
        });
    }
}

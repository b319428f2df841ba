//! `server-suite NAMESPACE` asks the API server of KUBECONFIG for all that the operator relies on, in a namespace that nobody else uses.

use std::process::ExitCode;

use kv_operator::platform::kubernetes::api::connect;
use kv_operator_sim::suite::{self, Place};

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let Some(namespace) = std::env::args().nth(1) else {
        eprintln!("server-suite NAMESPACE");
        return ExitCode::from(64);
    };
    let client = match connect().await {
        Ok(client) => client,
        Err(error) => {
            eprintln!("there is no API server to be found: {error}");
            return ExitCode::from(69);
        }
    };
    match suite::all(&Place::new(client, &namespace)).await {
        Ok(passed) => {
            passed.iter().for_each(|name| println!("{name}"));
            ExitCode::SUCCESS
        }
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    }
}

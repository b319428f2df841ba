//! The surroundings of a Lambda handler, whether a worker starts it as a process or the operator
//! starts it as a container. The variables are those of
//! [AWS Lambda](https://docs.aws.amazon.com/lambda/latest/dg/configuration-envvars.html).

use std::collections::BTreeMap;
use std::time::Duration;

use kv_rules::parse;

use crate::spec::Lambda;

/// The variable with the address of the Lambda Runtime API.
pub const RUNTIME_API: &str = "AWS_LAMBDA_RUNTIME_API";
/// The default port of the first handler's Runtime API. The other handlers get the next ports.
pub const FIRST_PORT: u16 = 9001;
/// The start of the path at which a worker reports whether a handler may keep running. The index
/// of the handler follows.
pub const PROBE_PATH: &str = "/handlers/";

const TIMEOUT_DEFAULT: Duration = Duration::from_secs(30);
/// The memory that a handler without a limit is told to have, in MiB.
const MEMORY_MIB_DEFAULT: u64 = 1024;

impl Lambda {
    /// Returns the number of handlers per worker.
    pub fn handlers(&self) -> u16 {
        let count = self.concurrency.and_then(|count| count.try_into().ok());
        count.unwrap_or(1)
    }

    /// Returns the time that one invocation may take.
    pub fn time_limit(&self) -> Duration {
        let given = self.timeout.as_deref().and_then(parse::duration);
        given.unwrap_or(TIMEOUT_DEFAULT)
    }

    /// Returns the variables of a handler of the pipeline `name`, whose Runtime API is at this port
    /// of the loopback interface. They take precedence over the entries of the Secret.
    pub fn environment(&self, name: &str, region: &str, port: u16) -> BTreeMap<String, String> {
        let bytes = self.memory.as_deref().and_then(parse::bytes);
        let memory_mib = bytes.map_or(MEMORY_MIB_DEFAULT, |bytes| bytes >> 20);
        let standard = [
            (RUNTIME_API, format!("127.0.0.1:{port}")),
            ("AWS_REGION", region.to_owned()),
            ("AWS_DEFAULT_REGION", region.to_owned()),
            // The role of the machine may be that of the worker.
            ("AWS_EC2_METADATA_DISABLED", "true".to_owned()),
            ("AWS_LAMBDA_FUNCTION_NAME", name.to_owned()),
            ("AWS_LAMBDA_FUNCTION_VERSION", "$LATEST".to_owned()),
            ("AWS_LAMBDA_FUNCTION_MEMORY_SIZE", memory_mib.to_string()),
            ("AWS_LAMBDA_INITIALIZATION_TYPE", "on-demand".to_owned()),
            ("AWS_LAMBDA_LOG_GROUP_NAME", format!("/aws/lambda/{name}")),
            ("AWS_LAMBDA_LOG_STREAM_NAME", format!("handler-{port}")),
        ];
        let standard = standard.map(|(name, value)| (name.to_owned(), value));
        let own = self.env.clone().unwrap_or_default();
        standard.into_iter().chain(own).collect()
    }
}

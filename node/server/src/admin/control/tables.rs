//! Runs table-level DynamoDB operations for the operator's `KvTable` resources, without HTTP and
//! signatures.
//!
//! Only operations that create, describe, update or delete a table are allowed. They give no access
//! to items.

use std::sync::Arc;
use std::time::{Duration, Instant};

use kv_core::api::{Caller, RequestClass};
use kv_proto::admin::{ControlTableRequest, ControlTableResponse};

use crate::admin::ControlError;
use kv_api::Database;
use kv_dynamo::{Ids, Operation};
use kv_frontend::Limits;

/// Shorter than the operator's timeout, so that the operator receives the error.
const DEADLINE: Duration = Duration::from_secs(4);
/// Far above the size of any table definition.
const BODY_LEN_MAX: usize = 256 << 10;
const ACCOUNT_LEN_MAX: usize = 256;
/// The principal that the operations run as.
pub(super) const PRINCIPAL: &str = kv_dynamo::policy::OPERATOR;

/// The operations that the operator may call.
const ALLOWED_OPERATIONS: &[Operation] = &[
    Operation::DescribeTable,
    Operation::ListTagsOfResource,
    Operation::DescribeTimeToLive,
    Operation::CreateTable,
    Operation::UpdateTable,
    Operation::UpdateTimeToLive,
    Operation::DeleteTable,
    Operation::DescribeContinuousBackups,
    Operation::UpdateContinuousBackups,
    Operation::TagResource,
    Operation::UntagResource,
    Operation::GetResourcePolicy,
    Operation::PutResourcePolicy,
    Operation::DeleteResourcePolicy,
];

/// Runs the requested operation. DynamoDB errors are reported in the response.
///
/// # Errors
/// Fails if the operation is not allowed, or if the account or body is empty or too long.
pub async fn run(
    database: Arc<dyn Database>,
    request: ControlTableRequest,
) -> Result<ControlTableResponse, ControlError> {
    let operation = validate(&request)?;
    let ControlTableRequest {
        account,
        operation: _,
        body,
    } = request;
    let caller = Caller {
        principal: PRINCIPAL.to_owned(),
        account,
        class: RequestClass::Foreground.into(),
        trace: Ids::new().next().as_str().to_owned(),
        idempotency_key: None,
    };
    let deadline = Instant::now() + DEADLINE;
    // The operator's requests are small, and must not be throttled because of clients.
    let memory = Limits::default().reserve();
    let (status, body) =
        kv_dynamo::run_as_root(&database, operation, caller, deadline, &memory, &body).await;
    Ok(ControlTableResponse {
        status: status.into(),
        body: body.into(),
    })
}

/// Validates the request and returns its operation.
fn validate(request: &ControlTableRequest) -> Result<Operation, ControlError> {
    let invalid = |field, problem| ControlError::Invalid { field, problem };
    let is_requested = |allowed: &&Operation| allowed.name() == request.operation;
    let operation = ALLOWED_OPERATIONS.iter().find(is_requested);
    let operation = operation.ok_or(invalid("operation", "is not a table-level operation"))?;
    if request.account.is_empty() || request.account.len() > ACCOUNT_LEN_MAX {
        return Err(invalid("account", "must be 1 to 256 bytes long"));
    }
    if request.body.is_empty() || request.body.len() > BODY_LEN_MAX {
        return Err(invalid("body", "must be 1 byte to 256 KiB long"));
    }
    Ok(*operation)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn allows_only_table_level_operations() {
        let request = |operation: &str, account: &str, bytes: usize| ControlTableRequest {
            account: account.into(),
            operation: operation.into(),
            body: vec![b'x'; bytes].into(),
        };
        let whole = validate(&request("CreateTable", "0", BODY_LEN_MAX));
        assert_eq!(whole, Ok(Operation::CreateTable));
        for (bad, expected_field) in [
            (request("PutItem", "0", 2), "operation"),
            (request("createtable", "0", 2), "operation"),
            (request("", "0", 2), "operation"),
            (request("DeleteTable", "", 2), "account"),
            (request("DeleteTable", &"0".repeat(257), 2), "account"),
            (request("DeleteTable", "0", 0), "body"),
            (request("DeleteTable", "0", BODY_LEN_MAX + 1), "body"),
        ] {
            let error = validate(&bad).unwrap_err();
            assert!(
                matches!(error, ControlError::Invalid { field, .. } if field == expected_field),
                "{expected_field}: {error}"
            );
        }
    }
}

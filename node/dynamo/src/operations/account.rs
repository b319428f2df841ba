//! `DescribeLimits` and `DescribeEndpoints`.

use super::{OperationContext, read};
use crate::error::Error;
use crate::input::NOTHING;
use crate::output;

/// DynamoDB's default capacity quotas per account and per table.
const ACCOUNT_UNITS: u64 = 80_000;
const TABLE_UNITS: u64 = 40_000;
/// How long a client may cache the endpoint.
const ENDPOINT_MINUTES: u64 = 1440;

pub fn limits(body: &[u8], out: &mut Vec<u8>) -> Result<(), Error> {
    read::<serde::de::IgnoredAny>(&NOTHING, body)?;
    output::object(out, |o| {
        o.number("AccountMaxReadCapacityUnits", ACCOUNT_UNITS);
        o.number("AccountMaxWriteCapacityUnits", ACCOUNT_UNITS);
        o.number("TableMaxReadCapacityUnits", TABLE_UNITS);
        o.number("TableMaxWriteCapacityUnits", TABLE_UNITS);
    });
    Ok(())
}

/// Returns the endpoint that the client is already using.
pub fn endpoints(
    context: &OperationContext<'_>,
    body: &[u8],
    out: &mut Vec<u8>,
) -> Result<(), Error> {
    read::<serde::de::IgnoredAny>(&NOTHING, body)?;
    let regional = format!("dynamodb.{}.amazonaws.com", context.region);
    let address = context.endpoint.unwrap_or(&regional);
    output::object(out, |o| {
        o.array("Endpoints", [address], |address, out| {
            output::object(out, |o| {
                o.string("Address", address);
                o.number("CachePeriodInMinutes", ENDPOINT_MINUTES);
            });
        });
    });
    Ok(())
}

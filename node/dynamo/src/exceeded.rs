//! DynamoDB's errors for requests that exceed a capacity limit.
//!
//! The reasons are those of the DynamoDB Developer Guide, "Diagnosing throttling". DynamoDB's limit
//! per table is an account quota, so the cluster's table limit is reported as one.

use kv_api::capacity::{Direction, Exceeded, LimitKind};

use super::auth::digits_of;
use super::output::Object;
use super::throttle::{PROVISIONED, PROVISIONED_INDEX, write_reason};

const ON_DEMAND_MAX: &str =
    "Throughput exceeds the maximum OnDemandThroughput configured on table or index";
const TABLE_LIMIT: &str = "Throughput exceeds the limit that the cluster sets for each table and index. Ask its administrator to raise spec.capacity.tableLimit.";

/// The details of a request that has exceeded a limit.
#[derive(Clone, Debug, PartialEq)]
pub struct ExceededDetails {
    pub limit: Box<Exceeded>,
    /// The region in the ARN of the table or index.
    pub(crate) region: String,
}

impl ExceededDetails {
    pub(crate) fn new(limit: Box<Exceeded>) -> Self {
        let region = crate::DEFAULT_REGION.to_owned();
        ExceededDetails { limit, region }
    }

    pub fn is_provisioned(&self) -> bool {
        self.limit.kind == LimitKind::Provisioned
    }

    /// Returns the exception's message.
    pub fn message(&self) -> &'static str {
        match (self.limit.kind, &self.limit.index) {
            (LimitKind::Provisioned, None) => PROVISIONED,
            (LimitKind::Provisioned, Some(_)) => PROVISIONED_INDEX,
            (LimitKind::OnDemandMax, _) => ON_DEMAND_MAX,
            (LimitKind::TableLimit, _) => TABLE_LIMIT,
        }
    }

    /// Returns the throttling reason, such as `IndexWriteProvisionedThroughputExceeded`.
    pub fn reason(&self) -> String {
        let resource = self.limit.index.as_ref().map_or("Table", |_| "Index");
        let direction = match self.limit.direction {
            Direction::Read => "Read",
            Direction::Write => "Write",
        };
        let limit = match self.limit.kind {
            LimitKind::Provisioned => "ProvisionedThroughput",
            LimitKind::OnDemandMax => "MaxOnDemandThroughput",
            LimitKind::TableLimit => "AccountLimit",
        };
        format!("{resource}{direction}{limit}Exceeded")
    }

    /// Writes the list of throttling reasons.
    pub(crate) fn write_reasons(&self, o: &mut Object<'_>) {
        let Exceeded {
            account,
            table,
            index,
            ..
        } = &*self.limit;
        let (region, account) = (&self.region, digits_of(account));
        let mut arn = format!("arn:aws:dynamodb:{region}:{account}:table/{table}");
        if let Some(index) = index {
            arn = format!("{arn}/index/{index}");
        }
        write_reason(o, self.is_provisioned(), &self.reason(), Some(&arn));
    }
}

//! A copy in a table of ringkv, DynamoDB or another service with that API.

use std::fmt::Write as _;

use kv_pipeline_spec::status::State;
use kv_probes::causes::describe;
use serde_json::{Value, json};

use super::{Change, FENCE_SECONDS, Fence};
use crate::client::scan::Segment;
use crate::clock::now_ms;
use crate::context::{Context, Side};
use crate::description::{Description, describe_key};
use crate::problems::Problem;
use crate::sink::Failure;
use crate::store::Control;
use crate::tables::{self, CLAIM_PREFIX, CUT_OVER_TAG, EXPIRES_AT};

/// A transaction has at most 100 items, and one of them is the fence.
pub const ITEMS_MAX: usize = 99;

pub async fn check(
    context: &Context,
    before: &Control,
    source: &Description,
) -> Result<(), Problem> {
    let (origin, side) = (
        context.source(before.reversed),
        context.target(before.reversed),
    );
    let client = &side.client;
    let Some(target) = tables::describe(client, &side.table).await? else {
        return Ok(());
    };
    let reject = |why: String| Err(Problem::misconfigured(format!("the target {side} {why}")));
    if target.id() == source.id() {
        return reject("is the source itself; choose another target".into());
    }
    if target.key() != source.key() {
        let [has, needs] = [&target, source].map(|table| describe_key(&table.key()));
        return reject(format!(
            "has the key {has}, but the source has {needs}; choose a table that does not exist"
        ));
    }
    // A table that is being created has no items, and cannot be read yet.
    if !target.is_active() {
        return Ok(());
    }
    let mut rest = Some(Segment::new(0, 1));
    while let Some(segment) = rest {
        let page = client.scan_segment(&side.table, &segment, 1).await?;
        if !page.items.is_empty() {
            let why = if tables::has_tag(client, &target, CUT_OVER_TAG).await? {
                "has items, and a cut-over has moved an application to it; do not delete it while \
                it is in use, and choose another target"
            } else {
                "has items; choose an empty table, or one that does not exist"
            };
            return reject(why.into());
        }
        rest = page.next;
    }
    tables::check_replication(client, &side.table, &target).await?;
    if let Some(name) = tables::ttl_attribute(client, &side.table).await?
        && tables::ttl_attribute(&origin.client, &origin.table).await? != Some(name)
    {
        return reject("has a TTL that the source lacks, and would lose items; disable it".into());
    }
    let mut claims = tables::claims(client, &target).await?.into_keys();
    if let Some(other) = claims.find(|name| *name != context.pipeline.name) {
        return reject(format!(
            "belongs to pipeline {other}; if that pipeline is gone, remove the table's tag \
            {CLAIM_PREFIX}{other}"
        ));
    }
    let mut claims = tables::claims(&origin.client, source).await?.into_iter();
    match claims.find(|(name, from)| *name != context.pipeline.name && *from == target.id()) {
        Some((other, _)) => reject(format!(
            "is copied to the source by pipeline {other}, and only one direction can run; use \
            cutover --reverse, or remove the source's tag {CLAIM_PREFIX}{other}"
        )),
        None => Ok(()),
    }
}

pub async fn create(
    context: &Context,
    control: &mut Control,
    source: &Description,
) -> Result<(), Problem> {
    let side = context.target(control.reversed);
    context.tables.create_fences(&side.client).await?;
    let request = source.request_for_copy(&side.table);
    let target = tables::ensure(&side.client, &side.table, &request).await?;
    tables::claim(&side.client, &target, &context.pipeline.name, &source.id()).await?;
    let settings = source.not_copied(&target);
    tracing::info!(table = side.table, settings, "some settings are not copied");
    control.target_id = Some(target.id());
    Ok(())
}

/// Checks that the target of a copy is still the table that has received the snapshot.
pub async fn check_identity(context: &Context, control: &Control) -> Result<(), Problem> {
    let Some(id) = &control.target_id else {
        return Ok(());
    };
    let side = context.target(control.reversed);
    let found = tables::describe(&side.client, &side.table).await?;
    if found.is_some_and(|target| target.id() == *id) {
        return Ok(());
    }
    Err(Problem::misconfigured(format!(
        "the target {side} is missing, or is not the table that the copy began with; correct the \
        endpoint and the credentials, or reset the pipeline with --to snapshot"
    )))
}

fn put_of(context: &Context, fence: &Fence<'_>) -> Value {
    let number = json!({"N": fence.number.to_string()});
    let expiry = json!({"N": (now_ms() / 1000 + FENCE_SECONDS).to_string()});
    json!({
        "TableName": context.tables.fences,
        "Item": {"id": {"S": fence.id}, "fence": number, EXPIRES_AT: expiry},
        "ConditionExpression": "attribute_not_exists(fence) OR fence < :new",
        "ExpressionAttributeValues": {":new": number},
    })
}

/// Checks that a copy may write to a table, and creates the table of its fences. The conditions of
/// the writes never hold, so no item changes.
pub async fn check_writable(
    context: &Context,
    side: &Side,
    table: &Description,
) -> Result<(), Problem> {
    context.tables.create_fences(&side.client).await?;
    let key = table.key();
    let write = |member: &str, digits: &str| {
        // Four digits are a valid string, a valid number and valid Base64.
        let values = key.iter().map(|it| (&it.name, json!({&it.kind: digits})));
        json!({
            "TableName": side.table,
            member: values.collect::<Value>(),
            "ConditionExpression": "attribute_exists(a) AND attribute_not_exists(a)",
        })
    };
    let fence = Fence {
        id: "check",
        number: 0,
    };
    let request = json!({"TransactItems": [
        {"Put": put_of(context, &fence)},
        {"Put": write("Item", "1111")},
        {"Delete": write("Key", "2222")},
    ]});
    match side
        .client
        .call_without_result("TransactWriteItems", request)
        .await
    {
        Err(error) if error.is("TransactionCanceledException") => Ok(()),
        outcome => Ok(outcome?),
    }
}

pub async fn raise(
    context: &Context,
    control: &Control,
    fence: &Fence<'_>,
) -> Result<bool, Problem> {
    let client = &context.target(control.reversed).client;
    let put = || client.call_without_result("PutItem", put_of(context, fence));
    let mut outcome = put().await;
    // The table may have been deleted.
    if outcome.as_ref().is_err_and(|error| error.is_not_found()) {
        context.tables.create_fences(client).await?;
        outcome = put().await;
    }
    match outcome {
        Err(error) if error.is("ConditionalCheckFailedException") => Ok(false),
        Err(error) => Err(Problem::new(State::SinkUnavailable, describe(&error))),
        Ok(()) => Ok(true),
    }
}

/// Writes the changes and the fence in one transaction. Returns `false` if the fence is higher.
pub async fn write(
    context: &Context,
    control: &Control,
    fence: &Fence<'_>,
    changes: &[Change<'_>],
) -> Result<bool, Failure> {
    let side = context.target(control.reversed);
    let table = Value::from(side.table.as_str());
    let mut request = format!(r#"{{"TransactItems":[{{"Put":{}}}"#, put_of(context, fence));
    for Change { keys, item, .. } in changes {
        let (action, member, value) = match item {
            Some(item) => ("Put", "Item", item),
            None => ("Delete", "Key", keys),
        };
        let _ = write!(
            request,
            r#",{{"{action}":{{"TableName":{table},"{member}":{value}}}}}"#
        );
    }
    request.push_str("]}");
    let outcome = side
        .client
        .call_without_result("TransactWriteItems", request);
    let Err(error) = outcome.await else {
        return Ok(true);
    };
    if error.has_reason("ConditionalCheckFailed") {
        return Ok(false);
    }
    if error.is_not_found() {
        // If the target is the missing table, the error below says so.
        let _ = context.tables.create_fences(&side.client).await;
    }
    let reasons = ["ValidationError", "ItemCollectionSizeLimitExceeded"];
    let is_rejected = error.is("ValidationException")
        || error.is("ItemCollectionSizeLimitExceededException")
        || reasons.iter().any(|code| error.has_reason(code));
    Err(if is_rejected {
        Failure::Rejected(describe(&error))
    } else {
        Failure::unavailable(error)
    })
}

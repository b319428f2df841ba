//! `SearchVectors`: finds the items whose vectors are nearest to a search vector.
//!
//! ```text
//!   request ─► shape ─► expressions ─► index ─► best of each page ─► best TopK ─► response
//! ```
//!
//! The search is exact, whereas DynamoDB's is approximate. It scans every entry of one hash value
//! if the search schema has a `HASH` element, and the whole index otherwise. The partitions score
//! the entries ([`kv_api::vectors`]). Memory is bounded by the pages in flight plus `TopK` entries,
//! and time by the request's deadline.
//!
//! paritysuite/dynamodb-conformance recorded the error messages from DynamoDB
//! (`error-messages/searchVectors`, 2026).

use std::fmt;

use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use kv_api::tables::{Index, Table, TableStatus};
use kv_api::vectors::{self, Candidate, PAGE_BYTES_MAX, TOP_K_MAX, VectorQuery};
use kv_api::{Consistency, Expression, Page};
use kv_model::encoding::item;
use kv_model::encoding::key::{ITEM_INDEX, Part, partition_key, partition_rows, token, token_rows};
use kv_model::expression::{Comparator, Condition, Expr, Limits, Operand};
use kv_model::index::Place;
use kv_model::schema::KeyAttribute;
use kv_model::value::{AttributeValue, ITEM_SIZE_MAX};
use kv_model::vector::{self, VectorSchema};
use prost::Message as _;
use serde::de::{IgnoredAny, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;

use super::{OperationContext, pages};
use crate::capacity::Report;
use crate::error::Error;
use crate::expressions::{Expressions, Selection, check_parameters};
use crate::input::{self, Names, Structure, Text, Values, of_generated};
use crate::memory::ItemWriter;
use crate::values::Layer;
use crate::{output, values};
use kv_frontend::RequestMemory;

/// The maximum total size of the results, as for `BatchGetItem`.
const RESPONSE_BYTES_MAX: usize = 16 << 20;
/// The maximum number of pages in flight. Each is of another partition.
const PAGES_MAX: usize = 8;
/// The entries that a page can return, in bytes. The last one may exceed the page's limit.
const PAGE_RESPONSE_BYTES: usize = PAGE_BYTES_MAX as usize + ITEM_SIZE_MAX;
/// The minimum charge for a search, as for a write to a vector index.
const SEARCH_BYTES_MIN: u64 = 1024;

/// The members are declared in the order in which DynamoDB reports missing ones.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Request<'a> {
    #[serde(borrow)]
    table_name: Text<'a>,
    #[serde(borrow)]
    index_name: Text<'a>,
    #[serde(borrow, deserialize_with = "elements")]
    search_vector: Vec<&'a RawValue>,
    top_k: i32,
    #[serde(borrow)]
    search_condition_expression: Option<Text<'a>>,
    #[serde(borrow)]
    projection_expression: Option<Text<'a>>,
    expression_attribute_names: Option<Names>,
    #[serde(borrow)]
    expression_attribute_values: Option<Values<'a>>,
    #[serde(borrow)]
    return_consumed_capacity: Option<Text<'a>>,
}

/// Keeps at most one element more than a vector may have. Input validation rejects longer lists.
fn elements<'de: 'a, 'a, D: Deserializer<'de>>(from: D) -> Result<Vec<&'a RawValue>, D::Error> {
    struct Elements;

    impl<'de> Visitor<'de> for Elements {
        type Value = Vec<&'de RawValue>;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("a sequence")
        }

        fn visit_seq<A: SeqAccess<'de>>(self, mut from: A) -> Result<Self::Value, A::Error> {
            let mut all = Vec::new();
            while let Some(one) = from.next_element()? {
                all.push(one);
                if all.len() > vector::DIMENSIONS_MAX as usize {
                    while from.next_element::<IgnoredAny>()?.is_some() {}
                    break;
                }
            }
            Ok(all)
        }
    }

    from.deserialize_seq(Elements)
}

/// A validated search.
struct Search {
    vector: Vec<f32>,
    top: u32,
    /// The equality conditions. `filter` holds the same conditions as an expression.
    equal: Vec<Equal>,
    filter: Option<Expression>,
    selection: Option<Selection>,
}

pub async fn run(
    context: &OperationContext<'_>,
    body: &[u8],
    out: &mut Vec<u8>,
) -> Result<(), Error> {
    let mut request = read(of_generated(context.operation.name())?, body)?;
    let search = parse(&mut request)?;
    let index_name = &*request.index_name;
    let table = context
        .whole_table(&request.table_name, Some(index_name), "SearchVectors")
        .await?;
    let (index, schema) = searchable(&table, index_name)?;
    let hash = check(&search, schema)?;
    let page = whole_page(index, hash, &search)?;
    let database = context.database;
    database
        .catalog()
        .wait_for_indexes(table.id.0, context.deadline)
        .await;
    let (nearest, bytes) = nearest(context, page, schema, &search).await?;
    let report = Report::parse(request.return_consumed_capacity.as_deref());
    write_response(context.memory, nearest, bytes, schema, &search, report, out)
}

/// Deserializes a body and validates it against the input schema. Missing and null members are
/// reported first, with serde's messages, which match DynamoDB's.
fn read<'b>(input: &'static Structure, body: &'b [u8]) -> Result<Request<'b>, Error> {
    let request = serde_json::from_slice(body);
    if let Err(error) = &request {
        let message = error.to_string();
        if message.starts_with("missing field") {
            return Err(Error::Validation(message));
        }
        if message.starts_with("invalid type: null") {
            return Err(Error::SerializationDetail(message));
        }
    }
    input::check(input, body)?;
    // The body has the right shape, so only duplicate members can still cause an error.
    request.map_err(|_| Error::Serialization(None))
}

fn parse(request: &mut Request<'_>) -> Result<Search, Error> {
    check_parameters(
        &[
            (
                "ProjectionExpression",
                request.projection_expression.is_some(),
            ),
            (
                "SearchConditionExpression",
                request.search_condition_expression.is_some(),
            ),
        ],
        &[],
        request.expression_attribute_names.is_some(),
        request.expression_attribute_values.is_some(),
    )?;
    let top = u32::try_from(request.top_k).ok();
    let Some(top) = top.filter(|top| *top <= TOP_K_MAX) else {
        return Err(Error::validation(format!(
            "Provided TopK value '{}' is out of valid range. The value must be between 1 and {TOP_K_MAX} inclusive",
            request.top_k
        )));
    };
    let mut vector = Vec::with_capacity(request.search_vector.len());
    for element in &request.search_vector {
        let component = match values::parse_value(element, Layer::Current)? {
            AttributeValue::N(number) => vector::component(&number),
            _ => None,
        };
        vector.push(component.ok_or_else(|| {
            Error::validation(
                "Search vector contains invalid values. All values in the search vector must be a 32-bit floating-point number attribute",
            )
        })?);
    }
    let mut expressions = Expressions::new(
        request.expression_attribute_names.take(),
        request.expression_attribute_values.take(),
        Layer::Current,
        Limits::DynamoDb,
    )?;
    let mut equal = Vec::new();
    let mut filter = None;
    if let Some(text) = request.search_condition_expression.as_deref() {
        let condition = expressions.filter(text).map_err(search_condition_error)?;
        equal = equalities(&condition)?;
        filter = Some(expressions.wire(text));
    }
    let selection = match request.projection_expression.as_deref() {
        Some(text) => Some(Selection::parse(text, &mut expressions)?),
        None => None,
    };
    expressions.check_all_used()?;
    Ok(Search {
        vector,
        top,
        equal,
        filter,
        selection,
    })
}

/// Puts the right parameter name into an error from parsing the condition as a filter.
fn search_condition_error(error: Error) -> Error {
    match error {
        Error::Validation(message) => {
            Error::Validation(match message.strip_prefix("Invalid FilterExpression: ") {
                Some(rest) => format!("Invalid SearchConditionExpression: {rest}"),
                None => message,
            })
        }
        other => other,
    }
}

/// An equality condition on a path. A nested path never matches a search attribute.
struct Equal {
    path: String,
    is_nested: bool,
    value: AttributeValue,
}

/// Returns the comparisons of a condition, which must be equalities joined by `AND`.
fn equalities(condition: &Condition) -> Result<Vec<Equal>, Error> {
    let wrong = |what: &str| {
        Error::validation(format!(
            "Invalid SearchConditionExpression: Invalid {what} used in SearchConditionExpression"
        ))
    };
    let mut equal = Vec::new();
    // Parentheses produce nested ANDs. Flatten them in the order of the text.
    let mut terms = vec![condition.expr()];
    while let Some(term) = terms.pop() {
        if let Expr::And(inner) = term {
            terms.extend(inner.iter().rev());
            continue;
        }
        let Expr::Compare {
            comparator,
            left,
            right,
        } = term
        else {
            return Err(wrong("operator"));
        };
        if *comparator != Comparator::Equal {
            return Err(wrong("comparator"));
        }
        match (left, right) {
            (Operand::Path(path), Operand::Value(value))
            | (Operand::Value(value), Operand::Path(path)) => {
                let is_nested = path.is_nested();
                equal.push(Equal {
                    path: if is_nested {
                        path.to_string()
                    } else {
                        path.head().to_owned()
                    },
                    is_nested,
                    value: AttributeValue::clone(value),
                });
            }
            _ => return Err(wrong("operator")),
        }
    }
    Ok(equal)
}

/// Looks up a vector index, and checks that it can be searched.
fn searchable<'t>(table: &'t Table, name: &str) -> Result<(&'t Index, &'t VectorSchema), Error> {
    let missing = || {
        Error::validation(format!(
            "The table does not have the specified index: {name}"
        ))
    };
    let index = table.index(name).ok_or_else(missing)?;
    let vector = index.schema.vector.as_ref().ok_or_else(missing)?;
    match index.status {
        TableStatus::Active | TableStatus::Updating => Ok((index, vector)),
        TableStatus::Creating if !index.allocating => Err(Error::validation(format!(
            "Cannot search backfilling vector index: {name}"
        ))),
        TableStatus::Creating | TableStatus::Deleting => Err(missing()),
    }
}

/// Validates a search against an index. Returns the value of the `HASH` element, if there is one.
fn check<'s>(
    search: &'s Search,
    schema: &VectorSchema,
) -> Result<Option<&'s AttributeValue>, Error> {
    let is = |equal: &Equal, key: &KeyAttribute| !equal.is_nested && equal.path == key.name;
    let known = |equal: &Equal| schema.search.iter().any(|one| is(equal, &one.key));
    if let Some(Equal { path, .. }) = search.equal.iter().find(|equal| !known(equal)) {
        return Err(Error::validation(format!(
            "SearchConditionExpression must not contain any attributes that is not in SearchSchema. Invalid attribute: {path}"
        )));
    }
    let (dimensions, given) = (schema.dimensions as usize, search.vector.len());
    if given != dimensions {
        return Err(Error::validation(format!(
            "Input search vector dimension {given} does not match vector index dimension {dimensions}"
        )));
    }
    let Some(hash) = schema.hash() else {
        return Ok(None);
    };
    let equal = search.equal.iter().find(|equal| is(equal, hash));
    let Some(Equal { value, .. }) = equal else {
        return Err(Error::validation(
            "SearchConditionExpression must be provided when SearchSchema has a HASH key",
        ));
    };
    check_value(hash, value)?;
    Ok(Some(value))
}

fn check_value(hash: &KeyAttribute, value: &AttributeValue) -> Result<(), Error> {
    if hash.check_kind(value).is_none() {
        return Err(Error::invalid(
            "Condition parameter type does not match schema type",
        ));
    }
    Ok(hash.check_not_empty(value)?)
}

/// Returns a page whose range has all index rows to scan.
fn whole_page(
    index: &Index,
    hash: Option<&AttributeValue>,
    search: &Search,
) -> Result<Page, Error> {
    let Place::Global(keyspace) = index.schema.place else {
        return Err(Error::Internal(
            "a vector index must have its own keyspace".into(),
        ));
    };
    let range = match hash.and_then(Part::new) {
        None => token_rows(keyspace, 0, None),
        Some(part) => {
            let partition = partition_key(&[part]);
            partition_rows(keyspace, token(&partition), &partition, ITEM_INDEX)
        }
    };
    Ok(Page {
        table: keyspace,
        start: pages::start_of(range.start),
        end: pages::end_of(range.end),
        max_bytes: PAGE_BYTES_MAX,
        filter: search.filter.clone(),
        consistency: Consistency::Eventual.into(),
        ..Default::default()
    })
}

/// Returns the nearest entries in the range of `whole`, nearest first, and the number of bytes
/// scanned. Only the first page in flight is essential. The search does without the others if
/// memory is short or if one of them is throttled.
async fn nearest(
    context: &OperationContext<'_>,
    whole: Page,
    schema: &VectorSchema,
    search: &Search,
) -> Result<(Vec<Candidate>, u64), Error> {
    let query = VectorQuery {
        attribute: schema.attribute.clone(),
        vector: vector::pack(&search.vector),
        distance: schema.distance.name().into(),
        top_k: search.top,
        rank_max: None,
    };
    let (memory, request_bytes) = (context.memory, context.memory.bytes());
    let page_bytes = whole.encoded_len() + query.encoded_len() + PAGE_RESPONSE_BYTES;
    let mut scan = vectors::Search::new(whole, &query)?;
    let mut in_flight = FuturesUnordered::new();
    let (mut pages_max, mut pages_reserved, mut entry_bytes) = (PAGES_MAX, 1, 0);
    loop {
        while in_flight.len() < pages_max && scan.has_next_page() {
            if in_flight.len() == pages_reserved {
                if !memory.try_grow_optional(page_bytes) {
                    break;
                }
                pages_reserved += 1;
            }
            let page = scan.next_page(|row| context.catalog().partition_end(row));
            let Some(page) = page else { break };
            let (rows, is_extra) = (page.start.clone()..page.end.clone(), !in_flight.is_empty());
            in_flight.push(async move { (rows, is_extra, context.page(page).await) });
        }
        let Some((rows, is_extra, result)) = in_flight.next().await else {
            break;
        };
        match result {
            Err(Error::Throttling(_) | Error::WriteThrottled(_)) if is_extra => {
                pages_max = 1;
                scan.put_back(rows);
            }
            result => scan.on_response(rows, result?).map_err(decode_error)?,
        }
        let grown = scan.nearest.bytes().saturating_sub(entry_bytes);
        memory.try_grow(grown)?;
        entry_bytes += grown;
    }
    // Only the final entries count, because the earlier ones depend on the order of the responses.
    let entry_bytes = scan.nearest.bytes();
    if entry_bytes > RESPONSE_BYTES_MAX {
        return Err(Error::validation(
            "Response size exceeds 16 MB. Use a smaller TopK, or an index that projects fewer attributes",
        ));
    }
    // Release the pages, and reserve the copies of the entries without their vectors.
    memory.resize(request_bytes + 2 * entry_bytes).await?;
    Ok((scan.nearest.into_sorted(), scan.scanned_bytes))
}

fn decode_error(error: kv_model::encoding::Error) -> Error {
    Error::undecodable("index entry", error)
}

fn write_response(
    memory: &RequestMemory,
    nearest: Vec<Candidate>,
    bytes: u64,
    schema: &VectorSchema,
    search: &Search,
    report: Report,
    out: &mut Vec<u8>,
) -> Result<(), Error> {
    let mut results = Vec::with_capacity(nearest.len());
    for candidate in nearest {
        let projected = project(&candidate.item, schema, search.selection.as_ref())?;
        results.push((projected, candidate.score));
    }
    let mut items = ItemWriter::new(memory);
    output::object(out, |o| {
        o.array("SearchResults", &results, |(item, score), out| {
            output::object(out, |o| {
                o.value("Item", |out| items.item(item, out));
                o.float("Score", f64::from(*score));
            });
        });
        if report != Report::None {
            o.object("ConsumedCapacity", |o| {
                // The conversion is exact, because the size is far below 2^53 bytes.
                let bytes = bytes.max(SEARCH_BYTES_MIN) as f64;
                o.float("VectorSearchRequestBytes", bytes);
            });
        }
    });
    items.finish()
}

/// Projects an entry for the response. The vector is included only if it was requested.
fn project(
    entry: &Bytes,
    schema: &VectorSchema,
    selection: Option<&Selection>,
) -> Result<Bytes, Error> {
    let mut item = item::decode(entry).map_err(decode_error)?;
    let stored = item.remove(&schema.attribute);
    let Some(selection) = selection else {
        return Ok(item::encode(&item));
    };
    let paths = selection.projection.paths();
    if paths.iter().any(|path| path.head() == schema.attribute)
        && let Some(stored) = &stored
        && let Some(floats) = schema.stored(stored)
    {
        item.insert(schema.attribute.clone(), vector::list(floats));
    }
    Ok(item::encode(&selection.projection.apply(&item)))
}

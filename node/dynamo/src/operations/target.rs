//! The table or index that a `Query` or `Scan` reads, and the row ranges of its key conditions.

use kv_api::Consistency;
use kv_api::tables::{Index, Table, TableStatus};
use kv_model::encoding::key::{
    ITEM_INDEX, Part, Range, SortCondition, partition_key, partition_rows, sort_rows, token,
    token_rows,
};
use kv_model::expression::{Condition, KeyClauses, RangeCondition};
use kv_model::index::{Place, Projection};
use kv_model::schema::{self, HASH_KEY_LEN_MAX, KeyAttribute, RANGE_KEY_LEN_MAX};
use kv_model::value::{AttributeValue, Item};

use crate::error::Error;
use crate::expressions::Selection;
use crate::keys;

/// A table, or one of its indexes.
#[derive(Clone, Copy, Debug)]
pub struct ReadTarget<'t> {
    pub table: &'t Table,
    pub index: Option<&'t Index>,
}

/// A key condition bound to the key schema: values for all hash attributes and for the leading
/// range attributes, and an optional condition on the next range attribute.
#[derive(Debug)]
pub struct Bound {
    hash: Vec<AttributeValue>,
    equal: Vec<AttributeValue>,
    test: Option<RangeCondition>,
}

impl Bound {
    /// Returns the value of the first hash attribute.
    pub fn leading(&self) -> Option<&AttributeValue> {
        self.hash.first()
    }
}

/// The reason why an index cannot be read.
enum Unreadable {
    Missing,
    /// A strongly consistent read was requested, but the index is eventually consistent.
    Consistent,
    /// A vector index supports only `SearchVectors`.
    Vector,
    Creating,
}

fn backfilling(index: &str) -> Error {
    Error::validation(format!(
        "Cannot read from backfilling global secondary index: {index}"
    ))
}

/// Returns the error for scanning a vector index. DynamoDB uses it for all PartiQL statements too.
fn no_scan() -> Error {
    Error::validation("Scan operation not supported on this index type")
}

impl<'t> ReadTarget<'t> {
    /// Like [`Self::of`], for a scan, which checks for a vector index first.
    ///
    /// # Errors
    /// See [`Self::of`].
    pub fn of_scan(
        table: &'t Table,
        index: Option<&str>,
        consistency: Consistency,
    ) -> Result<Self, Error> {
        let named = index.and_then(|name| table.index(name));
        if named.is_some_and(Index::is_vector) {
            Err(no_scan())
        } else {
            Self::of(table, index, consistency)
        }
    }

    /// Selects the table, or its index named `index`.
    ///
    /// # Errors
    /// Fails if the index does not exist, is still backfilling, or does not support this read.
    pub fn of(
        table: &'t Table,
        index: Option<&str>,
        consistency: Consistency,
    ) -> Result<Self, Error> {
        let name = index.unwrap_or_default();
        Self::find(table, index, consistency).map_err(|reason| match reason {
            Unreadable::Missing => Error::validation(format!(
                "The table does not have the specified index: {name}"
            )),
            Unreadable::Consistent => {
                Error::validation("Consistent reads are not supported on global secondary indexes")
            }
            // DynamoDB's message has a full stop here.
            Unreadable::Vector => {
                Error::validation("Query operation not supported on this index type.")
            }
            Unreadable::Creating => backfilling(name),
        })
    }

    /// Like [`Self::of`], with DynamoDB's error messages for PartiQL (recorded by
    /// paritysuite/dynamodb-conformance, October 2026).
    ///
    /// # Errors
    /// See [`Self::of`].
    pub fn of_statement(
        table: &'t Table,
        index: Option<&str>,
        consistency: Consistency,
    ) -> Result<Self, Error> {
        Self::find(table, index, consistency).map_err(|reason| match reason {
            Unreadable::Missing => Error::validation("The table does not have the specified index"),
            Unreadable::Consistent => Error::validation(
                "Strongly consistent read is not supported on Global Secondary Indexes",
            ),
            Unreadable::Vector => no_scan(),
            Unreadable::Creating => backfilling(index.unwrap_or_default()),
        })
    }

    fn find(
        table: &'t Table,
        index: Option<&str>,
        consistency: Consistency,
    ) -> Result<Self, Unreadable> {
        let Some(name) = index else {
            return Ok(ReadTarget { table, index: None });
        };
        let index = table
            .index(name)
            .filter(|index| index.status != TableStatus::Deleting)
            .ok_or(Unreadable::Missing)?;
        if !index.schema.is_local() {
            if consistency == Consistency::Strong {
                return Err(Unreadable::Consistent);
            }
            if index.is_vector() {
                return Err(Unreadable::Vector);
            }
            if index.status == TableStatus::Creating {
                return Err(Unreadable::Creating);
            }
        }
        Ok(ReadTarget {
            table,
            index: Some(index),
        })
    }

    /// Returns whether the target is a global index, which lags behind its table.
    pub fn is_eventual(&self) -> bool {
        self.index.is_some_and(|index| !index.schema.is_local())
    }

    /// Returns the keyspace to read, and the index number in its row keys.
    pub fn place(&self) -> (u64, u8) {
        match self.index.map(|index| index.schema.place) {
            None => (self.table.id.0, ITEM_INDEX),
            Some(Place::Local(number)) => (self.table.id.0, number),
            Some(Place::Global(keyspace)) => (keyspace, ITEM_INDEX),
        }
    }

    fn hash(&self) -> &'t [KeyAttribute] {
        match self.index {
            Some(index) => &index.schema.hash,
            None => std::slice::from_ref(&self.table.schema.hash),
        }
    }

    fn range(&self) -> &'t [KeyAttribute] {
        match self.index {
            Some(index) => &index.schema.range,
            None => self.table.schema.range.as_slice(),
        }
    }

    /// Returns whether the hash key or the range key has several attributes.
    pub fn has_multi_attribute_key(&self) -> bool {
        self.hash().len() > 1 || self.range().len() > 1
    }

    /// Returns the names of the hash attributes and of the range attributes.
    pub fn keys(&self) -> (Vec<String>, Vec<String>) {
        let names = |keys: &[KeyAttribute]| keys.iter().map(|key| key.name.clone()).collect();
        (names(self.hash()), names(self.range()))
    }

    /// Returns the names of all key attributes.
    pub fn key_names(&self) -> Vec<&'t str> {
        let keys = self.hash().iter().chain(self.range());
        keys.map(|key| key.name.as_str()).collect()
    }

    /// Returns whether an index read must fetch items from the table for the requested attributes.
    ///
    /// # Errors
    /// Fails if a global index does not project the requested attributes.
    pub fn fetches(
        &self,
        select: Option<&str>,
        selection: Option<&Selection>,
    ) -> Result<bool, Error> {
        let Some(index) = self.index else {
            return Ok(false);
        };
        let name = &index.schema.name;
        let all = select == Some("ALL_ATTRIBUTES") && index.schema.projection != Projection::All;
        if all && !index.schema.is_local() {
            return Err(Error::invalid(format_args!(
                "Select type ALL_ATTRIBUTES is not supported for global secondary index {name} because its projection type is not ALL"
            )));
        }
        let mut missing: Vec<&str> = Vec::new();
        for path in selection
            .iter()
            .flat_map(|selection| selection.projection.paths())
        {
            let head = path.head();
            if !index.schema.projects(&self.table.schema, head) && !missing.contains(&head) {
                missing.push(head);
            }
        }
        if !missing.is_empty() && !index.schema.is_local() {
            return Err(Error::invalid(format_args!(
                "Global secondary index {name} does not project [{}]",
                missing.join(", ")
            )));
        }
        Ok(all || !missing.is_empty())
    }

    /// Rejects a filter on attributes that the index does not project. The error message is from
    /// DynamoDB Local 2.6.
    ///
    /// # Errors
    /// [`Error::Validation`].
    pub fn check_filter(&self, filter: &Condition) -> Result<(), Error> {
        let Some(index) = self.index else {
            return Ok(());
        };
        let mut missing: Vec<&str> = Vec::new();
        let paths = filter.paths();
        for path in &paths {
            let head = path.head();
            if !index.schema.projects(&self.table.schema, head) && !missing.contains(&head) {
                missing.push(head);
            }
        }
        if missing.is_empty() {
            Ok(())
        } else {
            Err(Error::invalid(format_args!(
                "Secondary index {} does not project one or more filter attributes: [{}]",
                index.schema.name,
                missing.join(", ")
            )))
        }
    }

    /// Binds the clauses of a key condition to the key schema.
    ///
    /// # Errors
    /// [`Error::Validation`].
    pub fn bind(&self, clauses: KeyClauses) -> Result<Bound, Error> {
        let (hash, range) = (self.hash(), self.range());
        if let ([hash], [] | [_]) = (hash, range) {
            let condition = clauses.bind(hash, range.first())?;
            return self.check_sizes(Bound {
                hash: vec![condition.hash],
                equal: Vec::new(),
                test: condition.range,
            });
        }
        let many = clauses.bind_multi(hash, range)?;
        self.check_sizes(Bound {
            hash: many.hash,
            equal: many.equal,
            test: many.range,
        })
    }

    /// Returns the value of the table's partition key, if a key condition fixes it.
    pub fn table_key<'b>(&self, bound: &'b Bound) -> Option<&'b AttributeValue> {
        let hash = self.hash().iter().zip(&bound.hash);
        let mut fixed = hash.chain(self.range().iter().zip(&bound.equal));
        let found = fixed.find(|(attribute, _)| attribute.name == self.table.schema.hash.name);
        found.map(|(_, value)| value)
    }

    /// Rejects key values that are empty or too long.
    fn check_sizes(&self, bound: Bound) -> Result<Bound, Error> {
        let tested = bound.test.iter().flat_map(RangeCondition::operands);
        let tested = tested.filter_map(|value| Some((self.range().get(bound.equal.len())?, value)));
        let hash = self.hash().iter().zip(&bound.hash);
        for (attribute, value) in hash
            .chain(self.range().iter().zip(&bound.equal))
            .chain(tested)
        {
            match self.index {
                None => attribute.check_not_empty(value)?,
                Some(index) => {
                    let checked = index.schema.check_not_empty(attribute, value);
                    checked.map_err(|error| Error::Validation(error.to_string()))?;
                }
            }
        }
        if bound.hash.iter().any(|value| len(value) > HASH_KEY_LEN_MAX) {
            return Err(schema::Error::HashTooLong.into());
        }
        let equal: usize = bound.equal.iter().map(len).sum();
        let tested = bound.test.iter().flat_map(RangeCondition::operands);
        if equal + tested.map(len).max().unwrap_or(0) > RANGE_KEY_LEN_MAX {
            return Err(schema::Error::RangeTooLong.into());
        }
        Ok(bound)
    }

    /// Returns the rows that match a key condition.
    ///
    /// # Errors
    /// [`Error::Validation`].
    pub fn rows(&self, bound: &Bound) -> Result<Range, Error> {
        let (keyspace, number) = self.place();
        let hash: Vec<Part<'_>> = bound.hash.iter().map(part).collect::<Result<_, _>>()?;
        let partition = partition_key(&hash);
        let token = token(&partition);
        let mut equal: Vec<Part<'_>> = bound.equal.iter().map(part).collect::<Result<_, _>>()?;
        let test = match &bound.test {
            Some(test) => test.on_sort_keys().ok_or(schema::Error::Mismatch)?,
            None => match equal.pop() {
                Some(last) => SortCondition::Equal(last),
                None => return Ok(partition_rows(keyspace, token, &partition, number)),
            },
        };
        Ok(sort_rows(keyspace, token, &partition, number, &equal, test))
    }

    /// Like [`Self::rows`], narrowed by the filter's conditions on the sort key. A key condition
    /// has at most one of those, but a PartiQL statement can have several.
    ///
    /// # Errors
    /// [`Error::Validation`].
    pub fn rows_passing(&self, bound: &Bound, filter: &Condition) -> Result<Range, Error> {
        let mut rows = self.rows(bound)?;
        let [key] = self.range() else {
            return Ok(rows);
        };
        for test in filter.conditions_on(key) {
            let more = Bound {
                hash: bound.hash.clone(),
                equal: Vec::new(),
                test: Some(test),
            };
            // A condition on an invalid key value is left to the filter.
            if let Ok(more) = self.check_sizes(more) {
                rows = intersect(rows, self.rows(&more)?);
            }
        }
        Ok(rows)
    }

    /// Returns all rows with placement tokens from `start` up to `end`.
    pub fn tokens(&self, start: u128, end: Option<u128>) -> Range {
        token_rows(self.place().0, start, end)
    }

    /// Returns the row of an `ExclusiveStartKey`.
    ///
    /// # Errors
    /// Fails if `key` does not match the target's key schema.
    pub fn start_row(&self, key: &Item) -> Result<bytes::Bytes, Error> {
        let (id, schema) = (self.table.id.0, &self.table.schema);
        let row = match self.index {
            None => schema.validate_key(key).map(|key| key.row(id).into()),
            Some(index) => index.schema.row_of_key(id, schema, key).map(Into::into),
        };
        row.map_err(|_| Error::validation(self.invalid_start_key_message(key)))
    }

    /// Returns the message for an invalid start key. It depends on whether the attribute names, the
    /// target's key types or the table's key are wrong (recorded from DynamoDB by dynalite).
    fn invalid_start_key_message(&self, key: &Item) -> &'static str {
        let own: Vec<&KeyAttribute> = self.hash().iter().chain(self.range()).collect();
        let count = match self.index {
            None => own.len(),
            Some(index) => index.schema.key_names(&self.table.schema).len(),
        };
        let is_named = own
            .iter()
            .all(|attribute| key.contains_key(&attribute.name));
        if key.len() != count || !is_named {
            return "The provided starting key is invalid";
        }
        let is_typed = |attribute: &&&KeyAttribute| {
            let value = key.get(&attribute.name);
            value.is_some_and(|value| value.type_name() == attribute.kind.name())
        };
        if own.iter().filter(is_typed).count() == own.len() {
            "The provided starting key is invalid: The provided key element does not match the schema"
        } else {
            "The provided key element does not match the schema"
        }
    }

    /// Returns the last row that a table query can match, if its condition has an inclusive bound.
    ///
    /// A page that ends with this row has no `LastEvaluatedKey`, and a query may not start after
    /// it. This was observed on DynamoDB in aws/aws-sdk-ruby issue 2456, and DynamoDB Local does
    /// both.
    pub fn last_row(&self, bound: &Bound, reverse: bool) -> Option<bytes::Bytes> {
        if self.index.is_some() {
            return None;
        }
        let value = bound.test.as_ref()?.last_included(reverse)?;
        let key = self.hash().iter().zip(&bound.hash);
        let key = key.chain(self.range().iter().zip([value]));
        let key = key.map(|(attribute, value)| (attribute.name.clone(), value.clone()));
        self.start_row(&key.collect()).ok()
    }

    /// Checks that a start key satisfies the key condition.
    ///
    /// # Errors
    /// [`Error::Validation`].
    pub fn check_start(&self, bound: &Bound, key: &Item) -> Result<(), Error> {
        let mut equal = self.range().iter().zip(&bound.equal);
        let tested = self.range().get(bound.equal.len());
        let tested = tested.and_then(|attribute| key.get(&attribute.name));
        let fails = equal.any(|(attribute, value)| key.get(&attribute.name) != Some(value))
            || matches!((&bound.test, tested), (Some(test), Some(value)) if !test.matches(value));
        if fails {
            return Err(start_key_out_of_range());
        }
        let mut hash = self.hash().iter().zip(&bound.hash);
        if hash.any(|(attribute, value)| key.get(&attribute.name) != Some(value)) {
            let is_tested = bound.test.is_some() || !bound.equal.is_empty();
            return Err(Error::validation(if is_tested {
                "The query can return at most one row and cannot be restarted"
            } else {
                "The provided starting key is outside query boundaries based on provided conditions"
            }));
        }
        Ok(())
    }

    /// Returns the key of a row.
    pub fn key_of_row(&self, row: &[u8]) -> Result<Item, Error> {
        let key = match self.index {
            Some(index) => index.schema.key_of_row(&self.table.schema, row),
            None => keys::key_of_row(&self.table.schema, row),
        };
        key.map_err(|error| Error::undecodable("key", error))
    }
}

/// Returns the intersection of two ranges. Both are within one partition key, and thus bounded.
fn intersect(one: Range, other: Range) -> Range {
    use std::ops::Bound::{Excluded, Included};
    let starts_later =
        matches!((&one.start, &other.start), (Included(start), Included(later)) if later > start);
    let ends_earlier =
        matches!((&one.end, &other.end), (Excluded(end), Excluded(earlier)) if earlier < end);
    Range {
        start: if starts_later { other.start } else { one.start },
        end: if ends_earlier { other.end } else { one.end },
    }
}

/// Returns the error for a start key outside the range condition.
pub fn start_key_out_of_range() -> Error {
    Error::validation("The provided starting key does not match the range key predicate")
}

fn part(value: &AttributeValue) -> Result<Part<'_>, Error> {
    // Binding has already checked the value's type.
    Part::new(value).ok_or_else(|| schema::Error::Mismatch.into())
}

/// Returns the length of a key value in bytes. Numbers are short and count as 0.
fn len(value: &AttributeValue) -> usize {
    match value {
        AttributeValue::S(text) => text.len(),
        AttributeValue::B(bytes) => bytes.len(),
        _ => 0,
    }
}

//! Reads and conditional writes of items. All reads are strongly consistent.

use std::collections::BTreeMap;

use kv_model::json::Checked;
use kv_model::{AttributeValue, Item};
use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Deserializer};
use serde_json::{Value, json};

use super::{Client, Error, RETRY_DELAY};
use crate::plain_json::from_item;
use crate::record::encode;

/// The most keys in one call of [`Client::get_many`].
pub const KEYS_MAX: usize = 100;

/// An item in a response.
struct Received(Item);

impl<'de> Deserialize<'de> for Received {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let item = Checked::<Item>::deserialize(deserializer)?.into_result();
        item.map(Received).map_err(serde::de::Error::custom)
    }
}

/// The members of the responses to all reads.
#[derive(Deserialize, Default)]
#[serde(rename_all = "PascalCase", default)]
struct Read {
    item: Option<Received>,
    items: Vec<Received>,
    last_evaluated_key: Option<Value>,
    responses: BTreeMap<String, Vec<Received>>,
    unprocessed_keys: BTreeMap<String, Value>,
}

/// Returns a string attribute.
pub fn string(text: impl Into<String>) -> AttributeValue {
    AttributeValue::S(text.into())
}

/// Returns a number attribute.
pub fn number(value: u64) -> AttributeValue {
    AttributeValue::N(value.into())
}

/// Builds an item.
pub fn item<const N: usize>(attributes: [(&str, AttributeValue); N]) -> Item {
    attributes
        .map(|(name, value)| (name.to_owned(), value))
        .into()
}

/// Returns an attribute if it is a string.
pub fn text_in<'a>(item: &'a Item, name: &str) -> Option<&'a str> {
    match item.get(name)? {
        AttributeValue::S(text) => Some(text),
        _ => None,
    }
}

/// Returns an attribute if it is an unsigned integer.
pub fn number_in(item: &Item, name: &str) -> Option<u64> {
    match item.get(name)? {
        AttributeValue::N(number) => number.to_string().parse().ok(),
        _ => None,
    }
}

/// Converts an item of one of the pipeline's own tables to a struct.
pub fn fields_of<T: DeserializeOwned>(table: &str, item: &Item) -> Result<T, Error> {
    from_item(item).map_err(|source| Error::Undecodable {
        table: table.to_owned(),
        id: text_in(item, "id").unwrap_or_default().to_owned(),
        source,
    })
}

fn wire(item: &Item) -> Result<Value, Error> {
    Ok(serde_json::from_str(&encode(item))?)
}

/// A condition on the stored item.
#[derive(Clone, Copy, Debug)]
pub enum If {
    Always,
    /// The item is missing or lacks this attribute.
    Lacks(&'static str),
    /// The item has this attribute.
    Has(&'static str),
    /// The attribute has this value.
    Equals(&'static str, u64),
    /// The first attribute has its value, and the second has at most its value.
    EqualsAndAtMost((&'static str, u64), (&'static str, u64)),
}

/// A write of a whole item.
#[derive(Clone, Copy, Debug)]
pub struct Put<'a> {
    pub table: &'a str,
    pub item: &'a Item,
    pub condition: If,
}

/// A write of some attributes. It keeps the others, which clients may be changing.
#[derive(Clone, Copy, Debug)]
pub struct Update<'a> {
    pub table: &'a str,
    pub key: &'a Item,
    /// The item as it was read, and as it should be. It must differ, and have lost no attribute.
    pub before: &'a Item,
    pub after: &'a Item,
    pub condition: If,
}

impl If {
    fn add_to(self, request: &mut Value) {
        let (expression, operands): (_, &[_]) = match self {
            If::Always => return,
            If::Lacks(name) => ("attribute_not_exists(#a)", &[("a", name, None)]),
            If::Has(name) => ("attribute_exists(#a)", &[("a", name, None)]),
            If::Equals(name, a) => ("#a = :a", &[("a", name, Some(a))]),
            If::EqualsAndAtMost((first, a), (second, b)) => (
                "#a = :a AND #b <= :b",
                &[("a", first, Some(a)), ("b", second, Some(b))],
            ),
        };
        request["ConditionExpression"] = expression.into();
        for (letter, name, value) in operands {
            request["ExpressionAttributeNames"][format!("#{letter}")] = (*name).into();
            if let Some(value) = value {
                let value = json!({"N": value.to_string()});
                request["ExpressionAttributeValues"][format!(":{letter}")] = value;
            }
        }
    }
}

impl Put<'_> {
    fn request(&self) -> Result<Value, Error> {
        let mut request = json!({"TableName": self.table});
        request["Item"] = wire(self.item)?;
        self.condition.add_to(&mut request);
        Ok(request)
    }
}

impl Update<'_> {
    fn request(&self) -> Result<Value, Error> {
        let mut request = json!({"TableName": self.table, "Key": wire(self.key)?});
        let changed = self.after.iter().filter(|(name, value)| {
            !self.key.contains_key(*name) && self.before.get(*name) != Some(value)
        });
        let (mut actions, mut values) = (Vec::new(), Item::new());
        for (at, (name, value)) in changed.enumerate() {
            actions.push(format!("#n{at} = :v{at}"));
            request["ExpressionAttributeNames"][format!("#n{at}")] = name.as_str().into();
            values.insert(format!(":v{at}"), value.clone());
        }
        request["UpdateExpression"] = format!("SET {}", actions.join(", ")).into();
        request["ExpressionAttributeValues"] = wire(&values)?;
        self.condition.add_to(&mut request);
        Ok(request)
    }
}

impl Client {
    /// Sends a write. Returns `false` if it fails with the exception `conflict`.
    async fn write(
        &self,
        operation: &'static str,
        request: Value,
        conflict: &str,
    ) -> Result<bool, Error> {
        self.writes.inc();
        match self.call::<IgnoredAny>(operation, &request).await {
            Err(error) if error.is(conflict) => Ok(false),
            other => other.map(|_| true),
        }
    }

    /// Writes an item. Returns `false` if the condition does not hold.
    pub async fn put(&self, table: &str, item: &Item, condition: If) -> Result<bool, Error> {
        let request = Put {
            table,
            item,
            condition,
        }
        .request()?;
        self.write("PutItem", request, "ConditionalCheckFailedException")
            .await
    }

    /// Changes an item. Returns `false` if the condition does not hold.
    pub async fn update(&self, update: Update<'_>) -> Result<bool, Error> {
        self.write(
            "UpdateItem",
            update.request()?,
            "ConditionalCheckFailedException",
        )
        .await
    }

    /// Writes both items or neither. Returns `false` if the transaction is cancelled.
    pub async fn write_both(&self, first: Update<'_>, second: Put<'_>) -> Result<bool, Error> {
        let items = [
            json!({"Update": first.request()?}),
            json!({"Put": second.request()?}),
        ];
        let request = json!({"TransactItems": items});
        self.write(
            "TransactWriteItems",
            request,
            "TransactionCanceledException",
        )
        .await
    }

    pub async fn delete(&self, table: &str, key: &Item) -> Result<(), Error> {
        let request = json!({"TableName": table, "Key": wire(key)?});
        self.writes.inc();
        self.call::<IgnoredAny>("DeleteItem", &request)
            .await
            .map(|_| ())
    }

    pub async fn get(&self, table: &str, key: &Item) -> Result<Option<Item>, Error> {
        let request = json!({"TableName": table, "Key": wire(key)?, "ConsistentRead": true});
        let read: Read = self.call("GetItem", &request).await?;
        Ok(read.item.map(|found| found.0))
    }

    /// Returns the items of 1 to [`KEYS_MAX`] distinct keys, in the order of the keys.
    pub async fn get_many(&self, table: &str, keys: &[Item]) -> Result<Vec<Option<Item>>, Error> {
        let wired = keys.iter().map(wire).collect::<Result<Vec<_>, _>>()?;
        let mut wanted = Some(json!({"Keys": wired, "ConsistentRead": true}));
        let mut items = vec![None; keys.len()];
        while let Some(mut left) = wanted {
            left["ConsistentRead"] = true.into();
            let request = json!({"RequestItems": {table: left}});
            let mut read: Read = self.call("BatchGetItem", &request).await?;
            for Received(item) in read.responses.into_values().flatten() {
                let is_its_key = |key: &Item| {
                    key.iter()
                        .all(|(name, value)| item.get(name) == Some(value))
                };
                if let Some(index) = keys.iter().position(is_its_key) {
                    items[index] = Some(item);
                }
            }
            wanted = read.unprocessed_keys.remove(table);
            if wanted.is_some() {
                tokio::time::sleep(RETRY_DELAY).await;
            }
        }
        Ok(items)
    }

    /// Returns all items whose partition key, the attribute `name`, has this value.
    pub async fn query(&self, table: &str, name: &str, value: &str) -> Result<Vec<Item>, Error> {
        let mut request = json!({
            "TableName": table,
            "ConsistentRead": true,
            "KeyConditionExpression": "#k = :k",
            "ExpressionAttributeNames": {"#k": name},
            "ExpressionAttributeValues": {":k": {"S": value}},
        });
        let mut items = Vec::new();
        loop {
            let read: Read = self.call("Query", &request).await?;
            items.extend(read.items.into_iter().map(|found| found.0));
            match read.last_evaluated_key {
                Some(last) => request["ExclusiveStartKey"] = last,
                None => return Ok(items),
            }
        }
    }

    /// Returns one page of a table, and the cursor of the next page if there is one.
    pub async fn scan(
        &self,
        table: &str,
        cursor: Option<Value>,
    ) -> Result<(Vec<Item>, Option<Value>), Error> {
        let mut request = json!({"TableName": table, "ConsistentRead": true});
        if let Some(cursor) = cursor {
            request["ExclusiveStartKey"] = cursor;
        }
        let read: Read = self.call("Scan", &request).await?;
        let items = read.items.into_iter().map(|found| found.0).collect();
        Ok((items, read.last_evaluated_key))
    }
}

//! A record of a stream, in the format in which AWS Lambda receives it. All sinks use this format.

use std::fmt;
use std::num::ParseIntError;

use kv_model::Item;
use kv_model::expression::{Condition, Path};
use kv_model::json::Checked;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

/// A position in a shard. Different shards have equal sequence numbers.
#[derive(Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[serde(try_from = "String", into = "String")]
pub struct Sequence(pub u128);

impl fmt::Display for Sequence {
    /// The Streams API requires at least 21 digits.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:021}", self.0)
    }
}

impl TryFrom<String> for Sequence {
    type Error = ParseIntError;

    fn try_from(text: String) -> Result<Self, ParseIntError> {
        text.parse().map(Sequence)
    }
}

impl From<Sequence> for String {
    fn from(sequence: Sequence) -> String {
        sequence.to_string()
    }
}

/// One change of one item.
#[derive(Clone, Debug)]
pub struct Record {
    /// The `eventID`, which is unique across streams and shards.
    pub id: String,
    pub sequence: Sequence,
    /// The time of the change in milliseconds since 1970, rounded down to a second.
    pub time_ms: u64,
    /// `INSERT`, `MODIFY` or `REMOVE`.
    pub operation: String,
    /// The item's key in DynamoDB's JSON format. It is the same text in all records of the item.
    pub keys: String,
    /// The whole record as one line of JSON.
    pub json: String,
}

/// A record as `GetRecords` returns it, and as it is delivered.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Envelope<'a> {
    #[serde(rename = "eventID")]
    event_id: String,
    event_name: String,
    event_version: &'a str,
    event_source: &'a str,
    aws_region: &'a str,
    #[serde(borrow)]
    dynamodb: &'a RawValue,
    #[serde(borrow, skip_serializing_if = "Option::is_none")]
    user_identity: Option<Identity<'a>>,
    #[serde(rename = "eventSourceARN", default)]
    event_source_arn: &'a str,
}

/// The author of a deletion by TTL. The Streams API capitalizes these members, and Lambda does not.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Identity<'a> {
    #[serde(alias = "Type")]
    r#type: &'a str,
    #[serde(alias = "PrincipalId")]
    principal_id: &'a str,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Change<'a> {
    approximate_creation_date_time: u64,
    sequence_number: Sequence,
    #[serde(borrow)]
    keys: &'a RawValue,
    #[serde(borrow)]
    new_image: Option<&'a RawValue>,
    #[serde(borrow)]
    old_image: Option<&'a RawValue>,
}

impl<'a> Envelope<'a> {
    /// Converts a record of the stream `arn`.
    pub fn into_record(mut self, arn: &'a str) -> serde_json::Result<Record> {
        self.event_source_arn = arn;
        let change: Change<'_> = serde_json::from_str(self.dynamodb.get())?;
        Ok(Record {
            json: serde_json::to_string(&self)?,
            id: self.event_id,
            sequence: change.sequence_number,
            time_ms: change.approximate_creation_date_time.saturating_mul(1000),
            operation: self.event_name,
            keys: change.keys.get().to_owned(),
        })
    }
}

impl Record {
    /// Parses the text of [`Record::json`].
    pub fn parse(json: &str) -> serde_json::Result<Record> {
        let envelope: Envelope<'_> = serde_json::from_str(json)?;
        let arn = envelope.event_source_arn;
        envelope.into_record(arn)
    }

    /// Returns the new item. If the record has none, returns the old item, or else the key.
    pub fn item(&self) -> serde_json::Result<Item> {
        Ok(self.image()?.0)
    }

    /// Returns [`Record::item`], and whether that is a whole item.
    fn image(&self) -> serde_json::Result<(Item, bool)> {
        let envelope: Envelope<'_> = serde_json::from_str(&self.json)?;
        let change: Change<'_> = serde_json::from_str(envelope.dynamodb.get())?;
        let image = change.new_image.or(change.old_image);
        let item: Checked<Item> = serde_json::from_str(image.unwrap_or(change.keys).get())?;
        let item = item.into_result().map_err(serde::de::Error::custom)?;
        Ok((item, image.is_some()))
    }

    /// Returns whether the record passes a filter. It also passes if the filter cannot judge it,
    /// because it is unreadable, or has no image and the filter needs more than the key.
    pub fn passes(&self, filter: Option<&Condition>) -> bool {
        filter.is_none_or(|filter| {
            self.image().ok().is_none_or(|(item, is_whole)| {
                let is_unknown = |path: &&Path| !item.contains_key(path.head());
                !is_whole && filter.paths().iter().any(is_unknown) || filter.matches(Some(&item))
            })
        })
    }
}

/// Returns a record of the item with the key `id`, whose other attributes are `attributes`.
#[cfg(test)]
pub fn fixture(sequence: u128, id: &str, attributes: &str) -> Record {
    let json = format!(
        r#"{{"eventID":"e{sequence}","eventName":"INSERT","eventVersion":"1.1",
        "eventSource":"aws:dynamodb","awsRegion":"r","dynamodb":{{"Keys":{{"id":{{"S":"{id}"}}}},"NewImage":{{"id":{{"S":"{id}"}}{attributes}}},"ApproximateCreationDateTime":1000,"SequenceNumber":"{sequence}"}}}}"#
    );
    Record::parse(&json).unwrap()
}

#[cfg(test)]
mod tests {
    use kv_model::AttributeValue;
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn a_deletion_by_ttl_gets_the_format_of_lambda() {
        let mut record = json!({
            "eventID": "e", "eventName": "REMOVE", "eventVersion": "1.1",
            "eventSource": "aws:dynamodb", "awsRegion": "r",
            "userIdentity": {"Type": "Service", "PrincipalId": "dynamodb.amazonaws.com"},
            "dynamodb": {
                "ApproximateCreationDateTime": 7, "SequenceNumber": "000000000000000000012",
                "Keys": {"id": {"S": "a"}}, "OldImage": {"id": {"S": "a"}, "v": {"BOOL": true}},
            },
        });
        let text = record.to_string();
        let envelope: Envelope<'_> = serde_json::from_str(&text).unwrap();
        let converted = envelope.into_record("arn").unwrap();
        record["eventSourceARN"] = "arn".into();
        record["userIdentity"] =
            json!({"type": "Service", "principalId": "dynamodb.amazonaws.com"});
        assert_eq!(
            serde_json::from_str::<Value>(&converted.json).unwrap(),
            record
        );
        assert_eq!(
            (converted.sequence, converted.time_ms),
            (Sequence(12), 7000)
        );
        assert_eq!(converted.item().unwrap()["v"], AttributeValue::Bool(true));
        assert_eq!(Record::parse(&converted.json).unwrap().json, converted.json);
    }
}

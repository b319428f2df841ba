//! The operations of DynamoDB Streams.

use kv_pipeline_spec::spec::Start;
use serde::Deserialize;
use serde_json::json;
use tokio::sync::OwnedSemaphorePermit;

use super::{Client, Error, Size};
use crate::record::{Envelope, Record, Sequence};

/// A stream with all its shards.
#[derive(Deserialize, Debug)]
#[serde(rename_all = "PascalCase")]
pub struct Stream {
    pub stream_status: String,
    pub stream_view_type: String,
    pub shards: Vec<Shard>,
    last_evaluated_shard_id: Option<String>,
}

/// A shard of a stream.
#[derive(Deserialize, Clone, Debug)]
#[serde(rename_all = "PascalCase")]
pub struct Shard {
    pub shard_id: String,
    pub parent_shard_id: Option<String>,
    pub sequence_number_range: Range,
}

/// The bounds of a shard.
#[derive(Deserialize, Clone, Copy, Debug)]
#[serde(rename_all = "PascalCase")]
pub struct Range {
    /// A position before the first record.
    pub starting_sequence_number: Sequence,
}

/// Where an iterator starts.
#[derive(Clone, Copy, Debug)]
pub enum Origin {
    Edge(Start),
    After(Sequence),
}

/// How far a response to `GetRecords` has read.
#[derive(Deserialize, Clone, Copy, Debug)]
#[serde(rename_all = "PascalCase")]
pub struct Progress {
    /// The position after the page, which may be beyond its last record.
    pub sequence_number: Sequence,
    /// Whether the shard had no further changes.
    pub caught_up: bool,
    /// The time up to which the shard has been read, in milliseconds since 1970.
    pub time_millis: u64,
}

/// A response to `GetRecords`.
#[derive(Debug)]
pub struct Page {
    pub records: Vec<Record>,
    pub progress: Progress,
    /// `None` at the end of a closed shard.
    pub next: Option<String>,
    /// Held by a page above [`PAGE_BYTES`], so that only one of them is in memory.
    _large: Option<OwnedSemaphorePermit>,
}

/// The size of an ordinary page, in bytes. A single record can be five times as large.
const PAGE_BYTES: u64 = 8 << 20;

impl Client {
    pub async fn describe_stream(&self, arn: &str) -> Result<Stream, Error> {
        #[derive(Deserialize)]
        #[serde(rename_all = "PascalCase")]
        struct Response {
            stream_description: Stream,
        }
        let mut request = json!({"StreamArn": arn});
        let first: Response = self.call("DescribeStream", &request).await?;
        // The status is that of the first page, so it never claims more than the shards show.
        let mut stream = first.stream_description;
        while let Some(last) = stream.last_evaluated_shard_id.take() {
            request["ExclusiveStartShardId"] = last.into();
            let next: Response = self.call("DescribeStream", &request).await?;
            stream.shards.extend(next.stream_description.shards);
            stream.last_evaluated_shard_id = next.stream_description.last_evaluated_shard_id;
        }
        Ok(stream)
    }

    pub async fn shard_iterator(
        &self,
        arn: &str,
        shard: &str,
        origin: Origin,
    ) -> Result<String, Error> {
        #[derive(Deserialize)]
        #[serde(rename_all = "PascalCase")]
        struct Response {
            shard_iterator: String,
        }
        let mut request = json!({"StreamArn": arn, "ShardId": shard});
        let kind = match origin {
            Origin::Edge(Start::Oldest) => "TRIM_HORIZON",
            Origin::Edge(Start::Latest) => "LATEST",
            Origin::After(position) => {
                request["SequenceNumber"] = position.to_string().into();
                "AFTER_SEQUENCE_NUMBER"
            }
        };
        request["ShardIteratorType"] = kind.into();
        let response: Response = self.call("GetShardIterator", &request).await?;
        Ok(response.shard_iterator)
    }

    /// Reads up to `limit` records of the stream `arn`.
    pub async fn records(&self, arn: &str, iterator: &str, limit: u32) -> Result<Page, Error> {
        match self.small_records(arn, iterator, limit).await {
            Err(Error::TooLarge) => {
                let _large = self.large_pages.clone().acquire_owned().await.ok();
                let page = self.page(arn, iterator, limit, Size::Large).await?;
                Ok(Page { _large, ..page })
            }
            other => other,
        }
    }

    /// Like [`Client::records`], but fails with [`Error::TooLarge`] above [`PAGE_BYTES`].
    pub async fn small_records(
        &self,
        arn: &str,
        iterator: &str,
        limit: u32,
    ) -> Result<Page, Error> {
        self.page(arn, iterator, limit, Size::AtMost(PAGE_BYTES))
            .await
    }

    async fn page(&self, arn: &str, iterator: &str, limit: u32, size: Size) -> Result<Page, Error> {
        #[derive(Deserialize)]
        #[serde(rename_all = "PascalCase")]
        struct Response<'a> {
            #[serde(borrow)]
            records: Vec<Envelope<'a>>,
            next_shard_iterator: Option<String>,
            ringkv_progress: Progress,
        }
        let request = json!({"ShardIterator": iterator, "Limit": limit, "RingkvProgress": true});
        let body = self.send("GetRecords", &request, size).await?;
        let response: Response<'_> = serde_json::from_slice(&body)?;
        let records = response.records.into_iter().map(|one| one.into_record(arn));
        Ok(Page {
            records: records.collect::<Result<_, _>>()?,
            progress: response.ringkv_progress,
            next: response.next_shard_iterator,
            _large: None,
        })
    }
}

//! Clients of the node, and helpers for tables, items and errors.

use std::collections::HashMap;
use std::fmt::Debug;
use std::time::{Duration, Instant};

use aws_sdk_dynamodb::Client;
use aws_sdk_dynamodb::client::Waiters;
use aws_sdk_dynamodb::config::retry::RetryConfig;
use aws_sdk_dynamodb::config::timeout::TimeoutConfig;
use aws_sdk_dynamodb::config::{
    AsyncSleep, BehaviorVersion, Builder, Credentials, Region, Sleep, StalledStreamProtectionConfig,
};
use aws_sdk_dynamodb::error::{ProvideErrorMetadata, SdkError};
use aws_sdk_dynamodb::operation::create_table::builders::CreateTableFluentBuilder;
use aws_sdk_dynamodb::types::{
    AttributeDefinition, AttributeValue, BillingMode, KeySchemaElement, KeyType,
    ScalarAttributeType, TableDescription,
};

pub type Item = HashMap<String, AttributeValue>;

pub const WAIT_TIMEOUT: Duration = Duration::from_secs(30);
/// The timeout of waiters on their own accelerated clock, on which they poll every 20 seconds.
const WAITER_TIMEOUT: Duration = Duration::from_secs(3600);

fn variable(name: &str) -> String {
    std::env::var(name).unwrap_or_else(|_| panic!("{name} is not set"))
}

fn endpoint() -> String {
    variable("DYNAMODB_ENDPOINT")
}

fn credentials() -> Credentials {
    let (id, secret) = ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY");
    Credentials::new(variable(id), variable(secret), None, None, "tests")
}

fn region() -> Region {
    Region::new("us-east-1")
}

/// Retries are disabled, so that a test sees every response.
fn config() -> Builder {
    aws_sdk_dynamodb::Config::builder()
        .behavior_version(BehaviorVersion::latest())
        .region(region())
        .credentials_provider(credentials())
        .endpoint_url(endpoint())
        .http_client(aws_smithy_http_client::Builder::new().build_http())
        .retry_config(RetryConfig::disabled())
}

/// Each test needs its own client, because it has its own runtime.
pub fn client() -> Client {
    Client::from_conf(config().build())
}

pub fn streams_client() -> aws_sdk_dynamodbstreams::Client {
    let config = aws_sdk_dynamodbstreams::Config::builder()
        .behavior_version(BehaviorVersion::latest())
        .region(region())
        .credentials_provider(credentials())
        .endpoint_url(endpoint())
        .http_client(aws_smithy_http_client::Builder::new().build_http())
        .retry_config(RetryConfig::disabled());
    aws_sdk_dynamodbstreams::Client::from_conf(config.build())
}

/// Sleeps for a thousandth of the requested time.
#[derive(Debug)]
struct Hurried;

impl AsyncSleep for Hurried {
    fn sleep(&self, duration: Duration) -> Sleep {
        Sleep::new(tokio::time::sleep(duration / 1000))
    }
}

/// A client for waiters, whose delays cannot be configured. Do not use it for other calls.
fn hurried_client() -> Client {
    let config = config()
        .sleep_impl(Hurried)
        .timeout_config(TimeoutConfig::disabled())
        .stalled_stream_protection(StalledStreamProtectionConfig::disabled());
    Client::from_conf(config.build())
}

/// Waits until a table is active.
pub async fn exists(name: &str) -> TableDescription {
    let waiter = hurried_client().wait_until_table_exists().table_name(name);
    let last = waiter.wait(WAITER_TIMEOUT).await.expect("it comes");
    let answer = last.into_result().expect("described");
    answer.table.expect("a table")
}

/// Waits until a table is gone.
pub async fn is_gone(name: &str) {
    let client = hurried_client();
    let waiter = client.wait_until_table_not_exists().table_name(name);
    waiter.wait(WAITER_TIMEOUT).await.expect("it goes");
}

/// Creates a table with the string key p and the numeric range key r, waits for it, and returns its
/// name.
pub async fn table(client: &Client, name: &str) -> String {
    table_with(client, name, |table| table).await
}

pub async fn table_with(
    client: &Client,
    name: &str,
    change: impl FnOnce(CreateTableFluentBuilder) -> CreateTableFluentBuilder,
) -> String {
    let new = client
        .create_table()
        .table_name(name)
        .attribute_definitions(attribute("p", ScalarAttributeType::S))
        .attribute_definitions(attribute("r", ScalarAttributeType::N))
        .set_key_schema(Some(keys("p", "r")))
        .billing_mode(BillingMode::PayPerRequest);
    change(new).send().await.expect("created");
    exists(name).await;
    name.to_owned()
}

pub fn attribute(name: &str, kind: ScalarAttributeType) -> AttributeDefinition {
    let attribute = AttributeDefinition::builder();
    let attribute = attribute.attribute_name(name).attribute_type(kind);
    attribute.build().expect("whole")
}

pub fn keys(hash: &str, range: &str) -> Vec<KeySchemaElement> {
    let key = |name: &str, kind| {
        let key = KeySchemaElement::builder();
        let key = key.attribute_name(name).key_type(kind);
        key.build().expect("whole")
    };
    vec![key(hash, KeyType::Hash), key(range, KeyType::Range)]
}

pub fn s(text: impl Into<String>) -> AttributeValue {
    AttributeValue::S(text.into())
}

pub fn n(number: impl ToString) -> AttributeValue {
    AttributeValue::N(number.to_string())
}

pub fn item<const N: usize>(pairs: [(&str, AttributeValue); N]) -> Item {
    let pairs = pairs.map(|(name, value)| (name.to_owned(), value));
    pairs.into_iter().collect()
}

pub fn key(p: &str, r: usize) -> Item {
    item([("p", s(p)), ("r", n(r))])
}

/// Returns a key with additional attributes.
pub fn with<const N: usize>(mut key: Item, more: [(&str, AttributeValue); N]) -> Item {
    key.extend(item(more));
    key
}

pub async fn put(client: &Client, table: &str, item: Item) {
    let put = client.put_item().table_name(table).set_item(Some(item));
    put.send().await.expect("put");
}

pub async fn get(client: &Client, table: &str, key: Item) -> Option<Item> {
    let get = client.get_item().table_name(table).set_key(Some(key));
    let got = get.consistent_read(true).send().await;
    got.expect("answered").item
}

/// Returns the numeric range key of each item.
pub fn ranges(items: &[Item]) -> Vec<usize> {
    let range = |item: &Item| item["r"].as_n().expect("a number").parse().expect("small");
    items.iter().map(range).collect()
}

/// Returns a call's error, which must be this exception with a message that contains this text.
pub fn rejected<A: Debug, E>(answer: Result<A, SdkError<E>>, code: &str, text: &str) -> SdkError<E>
where
    E: ProvideErrorMetadata + Debug,
{
    let error = answer.expect_err(code);
    assert_eq!(error.code(), Some(code), "{error:?}");
    let message = error.message().unwrap_or_default();
    assert!(message.contains(text), "expected {text:?}, got {message:?}");
    error
}

/// Polls until there is a result, and returns it.
pub async fn eventually<A>(what: &str, mut poll: impl AsyncFnMut() -> Option<A>) -> A {
    let end = Instant::now() + WAIT_TIMEOUT;
    loop {
        if let Some(found) = poll().await {
            return found;
        }
        assert!(Instant::now() < end, "{what}: not in time");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

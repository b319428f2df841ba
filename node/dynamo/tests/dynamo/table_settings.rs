//! Table settings that are only stored: tags, class, Contributor Insights and encryption keys.

use serde_json::{Value, json};

use crate::support::{Server, create};

/// The AWS managed key of the test account, which is deterministic.
const MANAGED_KEY: &str = "key/64eba380-294f-4c32-b65e-3bfa139c4dd2";
const ARN: &str = "arn:aws:dynamodb:eu-test-1:000000000000:table/hash";

async fn tags(server: &Server) -> Value {
    let listed = server.call("ListTagsOfResource", json!({"ResourceArn": ARN}));
    listed.await["Tags"].clone()
}

#[tokio::test]
async fn adds_lists_and_removes_tags() {
    let server = Server::start().await;
    let mut new = create("hash", &[("a", "S")]);
    new["Tags"] = json!([{"Key": "b", "Value": "1"}]);
    new["TableClass"] = json!("STANDARD_INFREQUENT_ACCESS");
    new["OnDemandThroughput"] = json!({"MaxReadRequestUnits": 5});
    let created = server.call("CreateTable", new).await;
    let table = &created["TableDescription"];
    assert_eq!(
        table["TableClassSummary"]["TableClass"],
        "STANDARD_INFREQUENT_ACCESS"
    );
    assert_eq!(
        table["OnDemandThroughput"],
        json!({"MaxReadRequestUnits": 5})
    );
    let tag = json!({"ResourceArn": ARN, "Tags": [{"Key": "a", "Value": ""}, {"Key": "b", "Value": "2"}]});
    let tagged = server.call_text("TagResource", &tag.to_string()).await;
    assert_eq!(tagged.status, 200);
    assert!(tagged.text.is_empty());
    assert_eq!(
        tags(&server).await,
        json!([{"Key": "a", "Value": ""}, {"Key": "b", "Value": "2"}])
    );
    let untag = json!({"ResourceArn": ARN, "TagKeys": ["a", "none"]});
    server.call_text("UntagResource", &untag.to_string()).await;
    assert_eq!(tags(&server).await, json!([{"Key": "b", "Value": "2"}]));
}

#[tokio::test]
async fn rejects_invalid_tags() {
    let server = Server::start().await;
    server.hash_table().await;
    let many: Vec<Value> = (0..51)
        .map(|i| json!({"Key": format!("k{i}"), "Value": ""}))
        .collect();
    for (operation, body, message) in [
        (
            "TagResource",
            json!({"ResourceArn": ARN, "Tags": []}),
            "Atleast one Tag needs to be provided as Input.",
        ),
        (
            "UntagResource",
            json!({"ResourceArn": ARN, "TagKeys": []}),
            "Atleast one Tag Key needs to be provided as Input.",
        ),
        (
            "TagResource",
            json!({"ResourceArn": ARN, "Tags": many}),
            "Number of Tags exceed the current limit for the provided ResourceArn",
        ),
        (
            "TagResource",
            json!({"ResourceArn": ARN, "Tags": [{"Key": "", "Value": ""}]}),
            "The Tag Key provided is invalid, Key: ",
        ),
        (
            "TagResource",
            json!({"ResourceArn": ARN, "Tags": [{"Value": ""}]}),
            "The Tag Key provided is invalid, Key: null",
        ),
        (
            "TagResource",
            json!({"ResourceArn": ARN, "Tags": [{"Key": "hi!", "Value": ""}]}),
            "The Tag Key provided is invalid, Key: hi!",
        ),
        (
            "TagResource",
            json!({"ResourceArn": ARN, "Tags": [{"Key": "a", "Value": "d%g"}]}),
            "The Tag Value provided is invalid, Value: d%g",
        ),
        (
            "TagResource",
            json!({"ResourceArn": ARN, "Tags": [{"Key": "a"}]}),
            "The Tag Value provided is invalid, Value: null",
        ),
        (
            "TagResource",
            json!({"ResourceArn": ARN, "Tags": [{"Key": "aws:a", "Value": ""}]}),
            "Tag Key cannot be prefixed with aws:, Key: aws:a",
        ),
        (
            "TagResource",
            json!({"ResourceArn": ARN, "Tags": [{"Key": "a", "Value": ""}, {"Key": "a", "Value": ""}]}),
            "Duplicate Tag Keys provided as input: Duplicate Tag Key found a",
        ),
        (
            "UntagResource",
            json!({"ResourceArn": ARN, "TagKeys": vec!["a"; 51]}),
            "Number of Tags exceed the current limit for the provided ResourceArn",
        ),
        (
            "TagResource",
            json!({"ResourceArn": "hash", "Tags": [{"Key": "a", "Value": ""}]}),
            "One or more parameter values were invalid: ARNs must start with 'arn:': hash",
        ),
        (
            "ListTagsOfResource",
            json!({"ResourceArn": "arn:aws:s3:::hash"}),
            "One or more parameter values were invalid: Provided Arn is not a DynamoDB resource arn: arn:aws:s3:::hash",
        ),
        (
            "ListTagsOfResource",
            json!({"ResourceArn": format!("{ARN}/index/of_a")}),
            "One or more parameter values were invalid: Invalid resource arn provided, only table or stream is accepted. Provided resource arn: arn:aws:dynamodb:eu-test-1:000000000000:table/hash/index/of_a",
        ),
        (
            "ListTagsOfResource",
            json!({"ResourceArn": "arn:aws:dynamodb:eu-test-2:000000000000:table/hash"}),
            "Invalid TableArn: Invalid ResourceArn provided as input arn:aws:dynamodb:eu-test-2:000000000000:table/hash",
        ),
    ] {
        server.assert_invalid(operation, body, message).await;
    }
    let absent = format!("{ARN}x");
    for (operation, body, name) in [
        (
            "TagResource",
            json!({"ResourceArn": absent, "Tags": [{"Key": "a", "Value": ""}]}),
            "ResourceNotFoundException",
        ),
        (
            "UntagResource",
            json!({"ResourceArn": absent, "TagKeys": ["a"]}),
            "ResourceNotFoundException",
        ),
        (
            "ListTagsOfResource",
            json!({"ResourceArn": absent}),
            "ResourceNotFoundException",
        ),
    ] {
        let (error, _) = server.call_err(operation, body).await;
        assert_eq!(error, name, "{operation}");
    }
    let scripts = json!([{"Key": "ключ\u{a0}é", "Value": "a+b-c=d.e_f:g/h@i 7"}]);
    let tag = json!({"ResourceArn": ARN, "Tags": scripts});
    server.call_text("TagResource", &tag.to_string()).await;
    assert_eq!(tags(&server).await, scripts);
}

#[tokio::test]
async fn stores_and_lists_contributor_insights() {
    let server = Server::start().await;
    server.hash_table().await;
    let mut indexed = create("indexed", &[("a", "S")]);
    indexed["AttributeDefinitions"] = json!([
        {"AttributeName": "a", "AttributeType": "S"}, {"AttributeName": "b", "AttributeType": "S"},
    ]);
    indexed["GlobalSecondaryIndexes"] = json!([{
        "IndexName": "by_b", "KeySchema": [{"AttributeName": "b", "KeyType": "HASH"}], "Projection": {"ProjectionType": "ALL"},
    }]);
    server.call("CreateTable", indexed).await;
    let off = json!({"TableName": "hash", "ContributorInsightsStatus": "DISABLED"});
    let hash = || json!({"TableName": "hash"});
    let update = |mut of: Value, action: &str| {
        of["ContributorInsightsAction"] = json!(action);
        of
    };
    let described = server.call("DescribeContributorInsights", hash()).await;
    assert_eq!(described, off);
    let disabled = update(hash(), "DISABLE");
    let response = server.call("UpdateContributorInsights", disabled).await;
    assert_eq!(response, off);
    let by_b = || json!({"TableName": "indexed", "IndexName": "by_b"});
    for (of, mode) in [
        (hash(), None),
        (json!({"TableName": "indexed"}), None),
        (by_b(), Some("THROTTLED_KEYS")),
    ] {
        let mut enable = update(of.clone(), "ENABLE");
        if let Some(mode) = mode {
            enable["ContributorInsightsMode"] = json!(mode);
        }
        let mut on = of.clone();
        on["ContributorInsightsStatus"] = json!("ENABLED");
        on["ContributorInsightsMode"] = json!(mode.unwrap_or("ACCESSED_AND_THROTTLED_KEYS"));
        let mut response = server.call("UpdateContributorInsights", enable).await;
        assert_eq!(response["ContributorInsightsStatus"], "ENABLING");
        response["ContributorInsightsStatus"] = json!("ENABLED");
        assert_eq!(response, on);
        let mut described = server.call("DescribeContributorInsights", of).await;
        let at = described
            .as_object_mut()
            .unwrap()
            .remove("LastUpdateDateTime");
        assert!(at.is_some_and(|at| at.is_number()), "{described}");
        assert_eq!(described, on);
    }
    let listed = async |mut body: Value| {
        let mut pages = Vec::new();
        loop {
            let page = server.call("ListContributorInsights", body.clone()).await;
            let summaries = page["ContributorInsightsSummaries"].as_array().unwrap();
            let names = summaries.iter().map(|one| {
                let index = one["IndexName"].as_str().unwrap_or("-");
                format!("{} {index}", one["TableName"].as_str().unwrap())
            });
            pages.push(names.collect::<Vec<_>>());
            if page["NextToken"].is_null() {
                return pages;
            }
            body["NextToken"] = page["NextToken"].clone();
        }
    };
    assert_eq!(
        listed(json!({})).await,
        [["hash -", "indexed -", "indexed by_b"]]
    );
    let pages = listed(json!({"MaxResults": 2})).await;
    assert_eq!(pages, [vec!["hash -", "indexed -"], vec!["indexed by_b"]]);
    let pages = listed(json!({"TableName": "indexed", "MaxResults": 1})).await;
    assert_eq!(pages, [["indexed -"], ["indexed by_b"]]);
    let disabled = update(hash(), "DISABLE");
    let response = server.call("UpdateContributorInsights", disabled).await;
    assert_eq!(response["ContributorInsightsStatus"], "DISABLING");
    assert_eq!(listed(json!({})).await, [["indexed -", "indexed by_b"]]);
    // Deleting an index also deletes its settings.
    let delete = json!({"TableName": "indexed", "GlobalSecondaryIndexUpdates": [{"Delete": {"IndexName": "by_b"}}]});
    server.call("UpdateTable", delete).await;
    assert_eq!(listed(json!({})).await, [["indexed -"]]);
    let error = server.call_err("DescribeContributorInsights", by_b()).await;
    let message = "Requested resource not found: Index: by_b not found for table: indexed";
    assert_eq!(error, ("ResourceNotFoundException".into(), message.into()));
    server
        .assert_invalid(
            "ListContributorInsights",
            json!({"NextToken": "x"}),
            "Invalid Request: Provided nextToken is invalid: x",
        )
        .await;
}

/// The first case is from paritysuite/dynamodb-conformance.
#[tokio::test]
async fn stores_the_encryption_key() {
    let server = Server::start().await;
    server.hash_table().await;
    let described = async |name: &str| {
        let table = server.call("DescribeTable", json!({"TableName": name}));
        table.await["Table"]["SSEDescription"].clone()
    };
    let shown = |resource: &str| {
        json!({
            "Status": "ENABLED", "SSEType": "KMS",
            "KMSMasterKeyArn": format!("arn:aws:kms:eu-test-1:000000000000:{resource}"),
        })
    };
    let own = "arn:aws:kms:eu-test-1:000000000000:key/7";
    for (number, (request, then)) in [
        (json!({"Enabled": true}), shown(MANAGED_KEY)),
        (json!({"SSEType": "KMS"}), shown(MANAGED_KEY)),
        (
            json!({"Enabled": true, "SSEType": "KMS"}),
            shown(MANAGED_KEY),
        ),
        (
            json!({"Enabled": true, "SSEType": "KMS", "KMSMasterKeyId": "7"}),
            shown("key/7"),
        ),
        (
            json!({"Enabled": true, "SSEType": "KMS", "KMSMasterKeyId": "alias/mine"}),
            shown("alias/mine"),
        ),
        (
            json!({"Enabled": true, "SSEType": "KMS", "KMSMasterKeyId": own}),
            shown("key/7"),
        ),
        (json!({"Enabled": false}), Value::Null),
        (json!({}), Value::Null),
    ]
    .into_iter()
    .enumerate()
    {
        let name = format!("new{number}");
        let mut new = create(&name, &[("a", "S")]);
        new["SSESpecification"] = request.clone();
        let created = server.call("CreateTable", new).await;
        assert_eq!(
            created["TableDescription"]["SSEDescription"], then,
            "{request}"
        );
        assert_eq!(described(&name).await, then, "{request}");
    }
    let update =
        |specification: Value| json!({"TableName": "hash", "SSESpecification": specification});
    let with_key = json!({"Enabled": true, "SSEType": "KMS", "KMSMasterKeyId": "7"});
    let is_off = "Table is already encrypted by default";
    let is_on = "Table is already encrypted with given KMSMasterKeyId. Use KMSMasterKeyId parameter if you want to change Master Key";
    let invalid = |message: &str| format!("One or more parameter values were invalid: {message}");
    for (specification, error, then) in [
        (json!({"Enabled": false}), Some(is_off), Value::Null),
        (json!({"Enabled": true}), None, shown(MANAGED_KEY)),
        (json!({"Enabled": true}), Some(is_on), shown(MANAGED_KEY)),
        (with_key.clone(), None, shown("key/7")),
        (with_key, Some(is_on), shown("key/7")),
        (json!({"Enabled": false}), None, Value::Null),
    ] {
        let body = update(specification);
        match error {
            Some(message) => {
                server
                    .assert_invalid("UpdateTable", body, &invalid(message))
                    .await
            }
            None => drop(server.call("UpdateTable", body).await),
        }
        assert_eq!(described("hash").await, then);
    }
    let long = "k".repeat(2049);
    for (specification, message) in [
        (
            json!({"Enabled": false, "SSEType": "KMS"}),
            "SSEType can not be specified if Enabled is false",
        ),
        (
            json!({"Enabled": false, "KMSMasterKeyId": "7"}),
            "KMSMasterKeyId can not be specified if Enabled is false",
        ),
        (
            json!({"Enabled": true, "SSEType": "AES256"}),
            "SSEType AES256 is not supported",
        ),
        (
            json!({"Enabled": true, "KMSMasterKeyId": "7"}),
            "SSEType KMS is required if KMSMasterKeyId is specified",
        ),
        (
            json!({"Enabled": true, "SSEType": "KMS", "KMSMasterKeyId": long}),
            "KMSMasterKeyId is not the name of a key",
        ),
    ] {
        let mut new = create("refused", &[("a", "S")]);
        new["SSESpecification"] = specification.clone();
        server
            .assert_invalid("CreateTable", new, &invalid(message))
            .await;
        let body = update(specification);
        server
            .assert_invalid("UpdateTable", body, &invalid(message))
            .await;
    }
    let mut both = update(json!({"Enabled": true}));
    both["BillingMode"] = json!("PAY_PER_REQUEST");
    let message = "Server-Side Encryption modification must be the only operation in the request";
    server
        .assert_invalid("UpdateTable", both, &invalid(message))
        .await;
    assert_eq!(described("hash").await, Value::Null);
}

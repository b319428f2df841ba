package clients

import (
	"slices"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"
)

func TestWaitersSeeTablesComeAndGo(t *testing.T) {
	t.Parallel()
	name := table(t)
	description := exists(t, name)
	equal(t, description.TableStatus, types.TableStatusActive)
	equal(t, description.KeySchema, keys("p", "r"))
	equal(t, description.BillingModeSummary.BillingMode, types.BillingModePayPerRequest)
	if since := time.Since(*description.CreationDateTime); since < -time.Minute || since > time.Hour {
		t.Fatalf("created %v ago", since)
	}

	_, err := client.CreateTable(ctx, &dynamodb.CreateTableInput{
		TableName: name, AttributeDefinitions: []types.AttributeDefinition{attribute("p", "S")}, KeySchema: keys("p"), BillingMode: "PAY_PER_REQUEST",
	})
	as[*types.ResourceInUseException](t, err)

	equal(t, must(client.DeleteTable(ctx, &dynamodb.DeleteTableInput{TableName: name}))(t).TableDescription.TableStatus, types.TableStatusDeleting)
	gone := dynamodb.NewTableNotExistsWaiter(client, func(o *dynamodb.TableNotExistsWaiterOptions) {
		o.MinDelay, o.MaxDelay = 20*time.Millisecond, 200*time.Millisecond
	})
	if err := gone.Wait(ctx, &dynamodb.DescribeTableInput{TableName: name}, waitTimeout); err != nil {
		t.Fatal(err)
	}
	_, err = client.DescribeTable(ctx, &dynamodb.DescribeTableInput{TableName: name})
	as[*types.ResourceNotFoundException](t, err)
	rejected(t, err, "ResourceNotFoundException", "Requested resource not found: Table: "+*name+" not found")
	_, err = client.GetItem(ctx, &dynamodb.GetItemInput{TableName: name, Key: key("a", 1)})
	rejected(t, err, "ResourceNotFoundException", "Requested resource not found")
}

func TestTablesAreListedInPages(t *testing.T) {
	t.Parallel()
	var made []string
	for _, part := range []string{"a", "b", "c", "d", "e"} {
		t.Run(part, func(t *testing.T) { made = append(made, *table(t)) })
	}
	var found []string
	for pages := dynamodb.NewListTablesPaginator(client, &dynamodb.ListTablesInput{Limit: aws.Int32(2)}); pages.HasMorePages(); {
		page := must(pages.NextPage(ctx))(t)
		if len(page.TableNames) > 2 {
			t.Fatalf("a page of %d", len(page.TableNames))
		}
		found = append(found, page.TableNames...)
	}
	for _, name := range made {
		if !slices.Contains(found, name) {
			t.Fatalf("%s is not among %v", name, found)
		}
	}
	if !slices.IsSorted(found) {
		t.Fatalf("not in order: %v", found)
	}
}

func TestIndexesAreAddedToATableThatHasItems(t *testing.T) {
	t.Parallel()
	name := table(t)
	for r := range 20 {
		put(t, name, with(key("a", r), Item{"colour": str([]string{"red", "blue"}[r%2])}))
	}
	must(client.UpdateTable(ctx, &dynamodb.UpdateTableInput{
		TableName:            name,
		AttributeDefinitions: []types.AttributeDefinition{attribute("p", "S"), attribute("r", "N"), attribute("colour", "S")},
		GlobalSecondaryIndexUpdates: []types.GlobalSecondaryIndexUpdate{{Create: &types.CreateGlobalSecondaryIndexAction{
			IndexName: aws.String("colours"), KeySchema: keys("colour", "r"), Projection: &types.Projection{ProjectionType: types.ProjectionTypeKeysOnly},
		}}},
	}))(t)
	indexes := func() []types.GlobalSecondaryIndexDescription {
		return must(client.DescribeTable(ctx, &dynamodb.DescribeTableInput{TableName: name}))(t).Table.GlobalSecondaryIndexes
	}
	eventually(t, "the index is active", func() bool { return indexes()[0].IndexStatus == types.IndexStatusActive })
	exists(t, name)
	found := must(client.Query(ctx, &dynamodb.QueryInput{
		TableName: name, IndexName: aws.String("colours"), KeyConditionExpression: aws.String("colour = :c"), ExpressionAttributeValues: Item{":c": str("red")},
	}))(t)
	equal(t, found.Count, int32(10))
	equal(t, found.Items[1], with(key("a", 2), Item{"colour": str("red")}))

	must(client.UpdateTable(ctx, &dynamodb.UpdateTableInput{
		TableName:                   name,
		GlobalSecondaryIndexUpdates: []types.GlobalSecondaryIndexUpdate{{Delete: &types.DeleteGlobalSecondaryIndexAction{IndexName: aws.String("colours")}}},
	}))(t)
	eventually(t, "the index is gone", func() bool { return len(indexes()) == 0 })
}

func TestTimeToLiveTagsAndLimits(t *testing.T) {
	t.Parallel()
	name := table(t, func(in *dynamodb.CreateTableInput) {
		in.Tags = []types.Tag{{Key: aws.String("team"), Value: aws.String("rides")}}
	})
	live := must(client.DescribeTimeToLive(ctx, &dynamodb.DescribeTimeToLiveInput{TableName: name}))(t).TimeToLiveDescription
	equal(t, live.TimeToLiveStatus, types.TimeToLiveStatusDisabled)
	change := &dynamodb.UpdateTimeToLiveInput{
		TableName: name, TimeToLiveSpecification: &types.TimeToLiveSpecification{AttributeName: aws.String("until"), Enabled: aws.Bool(true)},
	}
	equal(t, *must(client.UpdateTimeToLive(ctx, change))(t).TimeToLiveSpecification.AttributeName, "until")
	live = must(client.DescribeTimeToLive(ctx, &dynamodb.DescribeTimeToLiveInput{TableName: name}))(t).TimeToLiveDescription
	equal(t, *live.AttributeName, "until")
	_, err := client.UpdateTimeToLive(ctx, change)
	rejected(t, err, "ValidationException", "TimeToLive")

	arn := exists(t, name).TableArn
	must(client.TagResource(ctx, &dynamodb.TagResourceInput{ResourceArn: arn, Tags: []types.Tag{{Key: aws.String("stage"), Value: aws.String("")}}}))(t)
	must(client.UntagResource(ctx, &dynamodb.UntagResourceInput{ResourceArn: arn, TagKeys: []string{"team"}}))(t)
	tags := must(client.ListTagsOfResource(ctx, &dynamodb.ListTagsOfResourceInput{ResourceArn: arn}))(t).Tags
	equal(t, tags, []types.Tag{{Key: aws.String("stage"), Value: aws.String("")}})

	limits := must(client.DescribeLimits(ctx, &dynamodb.DescribeLimitsInput{}))(t)
	if *limits.TableMaxReadCapacityUnits <= 0 || *limits.AccountMaxWriteCapacityUnits <= 0 {
		t.Fatalf("limits: %s", show(limits))
	}
}

func TestProvisionedThroughputAndProtection(t *testing.T) {
	t.Parallel()
	name := table(t, func(in *dynamodb.CreateTableInput) {
		in.BillingMode = types.BillingModeProvisioned
		in.ProvisionedThroughput = &types.ProvisionedThroughput{ReadCapacityUnits: aws.Int64(5), WriteCapacityUnits: aws.Int64(6)}
		in.DeletionProtectionEnabled = aws.Bool(true)
	})
	equal(t, *exists(t, name).ProvisionedThroughput.WriteCapacityUnits, int64(6))
	_, err := client.DeleteTable(ctx, &dynamodb.DeleteTableInput{TableName: name})
	rejected(t, err, "ValidationException", "deletion protection")
	must(client.UpdateTable(ctx, &dynamodb.UpdateTableInput{
		TableName: name, ProvisionedThroughput: &types.ProvisionedThroughput{ReadCapacityUnits: aws.Int64(7), WriteCapacityUnits: aws.Int64(8)},
	}))(t)
	eventually(t, "the throughput changed", func() bool { return *exists(t, name).ProvisionedThroughput.ReadCapacityUnits == 7 })
	must(client.UpdateTable(ctx, &dynamodb.UpdateTableInput{TableName: name, DeletionProtectionEnabled: aws.Bool(false)}))(t)
	exists(t, name)
	must(client.DeleteTable(ctx, &dynamodb.DeleteTableInput{TableName: name}))(t)
}

package clients

import (
	"testing"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"
	"github.com/aws/aws-sdk-go-v2/service/dynamodbstreams"
	streamtypes "github.com/aws/aws-sdk-go-v2/service/dynamodbstreams/types"
)

func streaming(in *dynamodb.CreateTableInput) {
	in.StreamSpecification = &types.StreamSpecification{StreamEnabled: aws.Bool(true), StreamViewType: types.StreamViewTypeNewAndOldImages}
}

// shards lists the shards of a stream, one per page.
func shards(t *testing.T, arn *string) (all []streamtypes.Shard) {
	t.Helper()
	input := &dynamodbstreams.DescribeStreamInput{StreamArn: arn, Limit: aws.Int32(1)}
	for {
		answer := must(streams.DescribeStream(ctx, input))(t).StreamDescription
		all = append(all, answer.Shards...)
		if input.ExclusiveStartShardId = answer.LastEvaluatedShardId; input.ExclusiveStartShardId == nil {
			return all
		}
	}
}

// records reads `count` records from all shards, two per page.
func records(t *testing.T, arn *string, kind streamtypes.ShardIteratorType, count int) (all []streamtypes.Record) {
	t.Helper()
	var iterators []*string
	for _, shard := range shards(t, arn) {
		got := must(streams.GetShardIterator(ctx, &dynamodbstreams.GetShardIteratorInput{StreamArn: arn, ShardId: shard.ShardId, ShardIteratorType: kind}))(t)
		iterators = append(iterators, got.ShardIterator)
	}
	eventually(t, "all records come", func() bool {
		for n, iterator := range iterators {
			if iterator != nil {
				answer := must(streams.GetRecords(ctx, &dynamodbstreams.GetRecordsInput{ShardIterator: iterator, Limit: aws.Int32(2)}))(t)
				all, iterators[n] = append(all, answer.Records...), answer.NextShardIterator
			}
		}
		return len(all) >= count
	})
	return all
}

func TestAStreamTellsWhatChanged(t *testing.T) {
	t.Parallel()
	name, k := table(t, streaming), key("a", 1)
	arn := exists(t, name).LatestStreamArn
	listed := must(streams.ListStreams(ctx, &dynamodbstreams.ListStreamsInput{TableName: name}))(t).Streams
	equal(t, len(listed), 1)
	equal(t, listed[0].StreamArn, arn)
	described := must(streams.DescribeStream(ctx, &dynamodbstreams.DescribeStreamInput{StreamArn: arn}))(t).StreamDescription
	equal(t, described.StreamStatus, streamtypes.StreamStatusEnabled)
	equal(t, described.StreamViewType, streamtypes.StreamViewTypeNewAndOldImages)
	equal(t, *described.KeySchema[0].AttributeName, "p")

	put(t, name, with(k, Item{"v": num("1")}))
	put(t, name, with(k, Item{"v": num("1")})) // A write without a change has no record.
	put(t, name, with(k, Item{"v": num("2")}))
	must(client.DeleteItem(ctx, &dynamodb.DeleteItemInput{TableName: name, Key: k}))(t)
	must(client.DeleteItem(ctx, &dynamodb.DeleteItemInput{TableName: name, Key: k}))(t)
	got := records(t, arn, streamtypes.ShardIteratorTypeTrimHorizon, 3)
	equal(t, len(got), 3)
	value := func(image map[string]streamtypes.AttributeValue) string {
		if image == nil {
			return "none"
		}
		return image["v"].(*streamtypes.AttributeValueMemberN).Value
	}
	for n, want := range []struct {
		event    streamtypes.OperationType
		old, new string
	}{{"INSERT", "none", "1"}, {"MODIFY", "1", "2"}, {"REMOVE", "2", "none"}} {
		equal(t, got[n].EventName, want.event)
		equal(t, value(got[n].Dynamodb.OldImage), want.old)
		equal(t, value(got[n].Dynamodb.NewImage), want.new)
		equal(t, got[n].Dynamodb.Keys["p"].(*streamtypes.AttributeValueMemberS).Value, "a")
		equal(t, *got[n].EventSource, "aws:dynamodb")
		equal(t, *got[n].AwsRegion, "us-east-1")
		if *got[n].Dynamodb.SizeBytes <= 0 || *got[n].EventID == "" || got[n].Dynamodb.ApproximateCreationDateTime == nil {
			t.Fatalf("record %s", show(got[n]))
		}
	}
	if *got[0].Dynamodb.SequenceNumber >= *got[1].Dynamodb.SequenceNumber {
		t.Fatal("sequence numbers don't rise")
	}
	// Read again from the middle.
	for kind, first := range map[streamtypes.ShardIteratorType]streamtypes.OperationType{"AT_SEQUENCE_NUMBER": "MODIFY", "AFTER_SEQUENCE_NUMBER": "REMOVE"} {
		var found []streamtypes.Record
		for _, shard := range shards(t, arn) {
			iterator := must(streams.GetShardIterator(ctx, &dynamodbstreams.GetShardIteratorInput{
				StreamArn: arn, ShardId: shard.ShardId, ShardIteratorType: kind, SequenceNumber: got[1].Dynamodb.SequenceNumber,
			}))(t).ShardIterator
			found = append(found, must(streams.GetRecords(ctx, &dynamodbstreams.GetRecordsInput{ShardIterator: iterator}))(t).Records...)
		}
		equal(t, found[0].EventName, first)
	}
	_, err := streams.GetRecords(ctx, &dynamodbstreams.GetRecordsInput{ShardIterator: aws.String("nothing like it")})
	rejected(t, err, "ValidationException", "Invalid ShardIterator")
	_, err = streams.DescribeStream(ctx, &dynamodbstreams.DescribeStreamInput{StreamArn: aws.String(*arn + "0")})
	as[*streamtypes.ResourceNotFoundException](t, err)
}

func TestATransactionIsInTheStream(t *testing.T) {
	t.Parallel()
	name := table(t, streaming)
	var items []types.TransactWriteItem
	for r := range 5 {
		items = append(items, types.TransactWriteItem{Put: &types.Put{TableName: name, Item: key("a", r)}})
	}
	must(client.TransactWriteItems(ctx, &dynamodb.TransactWriteItemsInput{TransactItems: items}))(t)
	equal(t, len(records(t, exists(t, name).LatestStreamArn, streamtypes.ShardIteratorTypeTrimHorizon, 5)), 5)
}

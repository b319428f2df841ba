package clients

import (
	"fmt"
	"strings"
	"testing"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"
)

func writes(items ...Item) (all []types.WriteRequest) {
	for _, item := range items {
		all = append(all, types.WriteRequest{PutRequest: &types.PutRequest{Item: item}})
	}
	return all
}

func TestBatchesReadWhatBatchesWrote(t *testing.T) {
	t.Parallel()
	name := table(t)
	const count, bytes = 60, 300_000
	for from := 0; from < count; from += 20 {
		var items []Item
		for r := from; r < from+20; r++ {
			items = append(items, with(key("a", r), Item{"filler": str(strings.Repeat("x", bytes))}))
		}
		for left := map[string][]types.WriteRequest{*name: writes(items...)}; len(left) > 0; {
			left = must(client.BatchWriteItem(ctx, &dynamodb.BatchWriteItemInput{RequestItems: left}))(t).UnprocessedItems
		}
	}
	// A response has at most 16 MiB, so the remaining keys are requested again.
	var wanted []Item
	for r := range count {
		wanted = append(wanted, key("a", r))
	}
	wanted = append(wanted, key("a", 1000))
	left := map[string]types.KeysAndAttributes{*name: {Keys: wanted, ConsistentRead: aws.Bool(true), ProjectionExpression: aws.String("#r, filler"), ExpressionAttributeNames: map[string]string{"#r": "r"}}}
	seen, rounds := map[string]bool{}, 0
	for ; len(left) > 0; rounds++ {
		answer := must(client.BatchGetItem(ctx, &dynamodb.BatchGetItemInput{RequestItems: left}))(t)
		for _, item := range answer.Responses[*name] {
			equal(t, len(item), 2)
			seen[item["r"].(*types.AttributeValueMemberN).Value] = true
		}
		left = answer.UnprocessedKeys
		if again, there := left[*name]; there && (again.ProjectionExpression == nil || again.ConsistentRead == nil) {
			t.Fatalf("what is left has lost its options: %s", show(again))
		}
	}
	equal(t, len(seen), count)
	equal(t, rounds, 2)
	must(client.BatchWriteItem(ctx, &dynamodb.BatchWriteItemInput{RequestItems: map[string][]types.WriteRequest{
		*name: {{DeleteRequest: &types.DeleteRequest{Key: key("a", 0)}}, {PutRequest: &types.PutRequest{Item: key("b", 0)}}},
	}}))(t)
	equal(t, get(t, name, key("a", 0)), Item(nil))
	equal(t, get(t, name, key("b", 0)), key("b", 0))
}

func TestBatchesThatCantBeAreRefused(t *testing.T) {
	t.Parallel()
	name := table(t)
	write := func(requests ...types.WriteRequest) error {
		_, err := client.BatchWriteItem(ctx, &dynamodb.BatchWriteItemInput{RequestItems: map[string][]types.WriteRequest{*name: requests}})
		return err
	}
	rejected(t, write(writes(key("a", 1), key("a", 1))...), "ValidationException", "Provided list of item keys contains duplicates")
	var many []Item
	for r := range 26 {
		many = append(many, key("a", r))
	}
	rejected(t, write(writes(many...)...), "ValidationException", "length less than or equal to 25")
	var wanted []Item
	for r := range 101 {
		wanted = append(wanted, key(fmt.Sprint(r), r))
	}
	read := func(keys ...Item) error {
		_, err := client.BatchGetItem(ctx, &dynamodb.BatchGetItemInput{RequestItems: map[string]types.KeysAndAttributes{*name: {Keys: keys}}})
		return err
	}
	rejected(t, read(wanted...), "ValidationException", "length less than or equal to 100")
	rejected(t, read(key("a", 1), key("a", 1)), "ValidationException", "Provided list of item keys contains duplicates")
	_, err := client.BatchGetItem(ctx, &dynamodb.BatchGetItemInput{RequestItems: map[string]types.KeysAndAttributes{"no-such-table": {Keys: []Item{key("a", 1)}}}})
	as[*types.ResourceNotFoundException](t, err)
}

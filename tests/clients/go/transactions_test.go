package clients

import (
	"errors"
	"fmt"
	"sync"
	"testing"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"
)

func TestTransactionsWriteAllOrNothing(t *testing.T) {
	t.Parallel()
	name := table(t)
	put(t, name, with(key("check", 1), Item{"v": num("1")}))
	put(t, name, key("gone", 1))
	actions := func(expected string) []types.TransactWriteItem {
		return []types.TransactWriteItem{
			{ConditionCheck: &types.ConditionCheck{
				TableName: name, Key: key("check", 1), ConditionExpression: aws.String("v = :v"), ExpressionAttributeValues: Item{":v": num(expected)},
				ReturnValuesOnConditionCheckFailure: "ALL_OLD",
			}},
			{Put: &types.Put{TableName: name, Item: key("put", 1)}},
			{Update: &types.Update{TableName: name, Key: key("update", 1), UpdateExpression: aws.String("ADD v :v"), ExpressionAttributeValues: Item{":v": num("1")}}},
			{Delete: &types.Delete{TableName: name, Key: key("gone", 1), ConditionExpression: aws.String("attribute_exists(p)")}},
		}
	}
	_, err := client.TransactWriteItems(ctx, &dynamodb.TransactWriteItemsInput{TransactItems: actions("2")})
	reasons := as[*types.TransactionCanceledException](t, err).CancellationReasons
	equal(t, len(reasons), 4)
	equal(t, *reasons[0].Code, "ConditionalCheckFailed")
	equal(t, *reasons[0].Message, "The conditional request failed")
	equal(t, reasons[0].Item, with(key("check", 1), Item{"v": num("1")}))
	equal(t, *reasons[1].Code, "None")
	equal(t, reasons[1].Message, (*string)(nil))
	rejected(t, err, "TransactionCanceledException",
		"Transaction cancelled, please refer cancellation reasons for specific reasons [ConditionalCheckFailed, None, None, None]")
	equal(t, get(t, name, key("put", 1)), Item(nil))

	answer := must(client.TransactWriteItems(ctx, &dynamodb.TransactWriteItemsInput{TransactItems: actions("1"), ReturnConsumedCapacity: "TOTAL"}))(t)
	equal(t, *answer.ConsumedCapacity[0].CapacityUnits, 8.0)
	read := must(client.TransactGetItems(ctx, &dynamodb.TransactGetItemsInput{TransactItems: []types.TransactGetItem{
		{Get: &types.Get{TableName: name, Key: key("put", 1)}},
		{Get: &types.Get{TableName: name, Key: key("gone", 1)}},
		{Get: &types.Get{TableName: name, Key: key("update", 1), ProjectionExpression: aws.String("v")}},
	}}))(t)
	equal(t, len(read.Responses), 3)
	equal(t, read.Responses[0].Item, key("put", 1))
	equal(t, len(read.Responses[1].Item), 0)
	equal(t, read.Responses[2].Item, Item{"v": num("1")})
}

func TestATokenMakesATransactionOnce(t *testing.T) {
	t.Parallel()
	name, token := table(t), aws.String("token-1")
	add := func(amount string) error {
		_, err := client.TransactWriteItems(ctx, &dynamodb.TransactWriteItemsInput{ClientRequestToken: token, TransactItems: []types.TransactWriteItem{
			{Update: &types.Update{TableName: name, Key: key("a", 1), UpdateExpression: aws.String("ADD v :v"), ExpressionAttributeValues: Item{":v": num(amount)}}},
		}})
		return err
	}
	for range 3 {
		if err := add("1"); err != nil {
			t.Fatal(err)
		}
	}
	equal(t, get(t, name, key("a", 1))["v"], num("1"))
	as[*types.IdempotentParameterMismatchException](t, add("2"))
}

func TestTransactionsThatCantBeAreRefused(t *testing.T) {
	t.Parallel()
	name := table(t)
	write := func(items ...types.TransactWriteItem) error {
		_, err := client.TransactWriteItems(ctx, &dynamodb.TransactWriteItemsInput{TransactItems: items})
		return err
	}
	one := types.TransactWriteItem{Put: &types.Put{TableName: name, Item: key("a", 1)}}
	rejected(t, write(one, one), "ValidationException", "Transaction request cannot include multiple operations on one item")
	rejected(t, write(types.TransactWriteItem{Put: one.Put, Delete: &types.Delete{TableName: name, Key: key("a", 2)}}), "ValidationException",
		"TransactItems can only contain one of Check, Put, Update or Delete")
	var many []types.TransactWriteItem
	for r := range 101 {
		many = append(many, types.TransactWriteItem{Put: &types.Put{TableName: name, Item: key("a", r)}})
	}
	rejected(t, write(many...), "ValidationException", "Member must have length less than or equal to 100")
	if err := write(many[:100]...); err != nil {
		t.Fatal(err)
	}
	reasons := as[*types.TransactionCanceledException](t, write(one, types.TransactWriteItem{
		Update: &types.Update{TableName: name, Key: key("a", 2), UpdateExpression: aws.String("SET v = nope + :v"), ExpressionAttributeValues: Item{":v": num("1")}},
	})).CancellationReasons
	equal(t, *reasons[1].Code, "ValidationError")
	equal(t, *reasons[1].Message, "The provided expression refers to an attribute that does not exist in the item")
}

func conflicted(err error) bool {
	var conflict *types.TransactionConflictException
	var canceled *types.TransactionCanceledException
	if errors.As(err, &canceled) {
		for _, reason := range canceled.CancellationReasons {
			if *reason.Code == "TransactionConflict" {
				return true
			}
		}
	}
	return errors.As(err, &conflict)
}

func TestTransfersBetweenAccountsKeepTheirSum(t *testing.T) {
	t.Parallel()
	name := table(t)
	const accounts, threads, transfers = 4, 4, 15
	for r := range accounts {
		put(t, name, with(key("account", r), Item{"v": num("100")}))
	}
	var running sync.WaitGroup
	failures := make(chan error, threads)
	for thread := range threads {
		running.Add(1)
		go func() {
			defer running.Done()
			for n := range transfers {
				move := func(account int, update string) types.TransactWriteItem {
					return types.TransactWriteItem{Update: &types.Update{
						TableName: name, Key: key("account", account%accounts), UpdateExpression: &update, ExpressionAttributeValues: Item{":n": num(fmt.Sprint(n))},
					}}
				}
				// A conflict is returned immediately, and the client decides whether to retry.
				_, err := client.TransactWriteItems(ctx, &dynamodb.TransactWriteItemsInput{
					TransactItems: []types.TransactWriteItem{move(thread+n, "SET v = v - :n"), move(thread+n+1, "SET v = v + :n")},
				})
				if err != nil {
					if !conflicted(err) {
						failures <- err
						return
					}
				}
			}
		}()
	}
	running.Wait()
	select {
	case err := <-failures:
		t.Fatal(err)
	default:
	}
	sum := 0
	for _, item := range must(client.Scan(ctx, &dynamodb.ScanInput{TableName: name, ConsistentRead: aws.Bool(true)}))(t).Items {
		var balance int
		if _, err := fmt.Sscan(item["v"].(*types.AttributeValueMemberN).Value, &balance); err != nil {
			t.Fatal(err)
		}
		sum += balance
	}
	equal(t, sum, 100*accounts)
}

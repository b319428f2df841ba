package clients

import (
	"testing"

	"github.com/aws/aws-sdk-go-v2/aws"
	awsmiddleware "github.com/aws/aws-sdk-go-v2/aws/middleware"
	awshttp "github.com/aws/aws-sdk-go-v2/aws/transport/http"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"
)

func TestOldAndNewValuesAreReturned(t *testing.T) {
	t.Parallel()
	name, k := table(t), key("a", 1)
	equal(t, len(must(client.PutItem(ctx, &dynamodb.PutItemInput{TableName: name, Item: with(k, Item{"v": num("1"), "w": str("x")}), ReturnValues: "ALL_OLD"}))(t).Attributes), 0)
	equal(t, must(client.PutItem(ctx, &dynamodb.PutItemInput{TableName: name, Item: with(k, Item{"v": num("2"), "w": str("x")}), ReturnValues: "ALL_OLD"}))(t).Attributes,
		with(k, Item{"v": num("1"), "w": str("x")}))
	for _, one := range []struct {
		values types.ReturnValue
		want   Item
	}{
		{types.ReturnValueNone, nil},
		{types.ReturnValueAllOld, with(k, Item{"v": num("3"), "w": str("x")})},
		{types.ReturnValueUpdatedOld, Item{"v": num("4")}},
		{types.ReturnValueUpdatedNew, Item{"v": num("6")}},
		{types.ReturnValueAllNew, with(k, Item{"v": num("7"), "w": str("x")})},
	} {
		got := must(client.UpdateItem(ctx, &dynamodb.UpdateItemInput{
			TableName: name, Key: k, UpdateExpression: aws.String("ADD v :one"), ExpressionAttributeValues: Item{":one": num("1")}, ReturnValues: one.values,
		}))(t).Attributes
		equal(t, got, one.want)
	}
	equal(t, must(client.DeleteItem(ctx, &dynamodb.DeleteItemInput{TableName: name, Key: k, ReturnValues: "ALL_OLD"}))(t).Attributes, with(k, Item{"v": num("7"), "w": str("x")}))
	equal(t, get(t, name, k), Item(nil))
	equal(t, must(client.UpdateItem(ctx, &dynamodb.UpdateItemInput{TableName: name, Key: k, ReturnValues: "ALL_NEW"}))(t).Attributes, k)
}

func TestAFailedConditionReturnsTheItem(t *testing.T) {
	t.Parallel()
	name, k := table(t), key("a", 1)
	item := with(k, Item{"v": num("1"), "list": &types.AttributeValueMemberL{Value: []types.AttributeValue{str("x")}}})
	put(t, name, item)
	_, err := client.PutItem(ctx, &dynamodb.PutItemInput{
		TableName: name, Item: k, ConditionExpression: aws.String("attribute_not_exists(p)"), ReturnValuesOnConditionCheckFailure: "ALL_OLD",
	})
	equal(t, as[*types.ConditionalCheckFailedException](t, err).Item, item)
	rejected(t, err, "ConditionalCheckFailedException", "The conditional request failed")
	_, err = client.UpdateItem(ctx, &dynamodb.UpdateItemInput{
		TableName: name, Key: k, UpdateExpression: aws.String("SET v = :two"), ConditionExpression: aws.String("v = :two"),
		ExpressionAttributeValues: Item{":two": num("2")}, ReturnValuesOnConditionCheckFailure: "ALL_OLD",
	})
	equal(t, as[*types.ConditionalCheckFailedException](t, err).Item, item)
	_, err = client.DeleteItem(ctx, &dynamodb.DeleteItemInput{TableName: name, Key: k, ConditionExpression: aws.String("attribute_exists(gone)")})
	equal(t, len(as[*types.ConditionalCheckFailedException](t, err).Item), 0)
	response := as[*awshttp.ResponseError](t, err)
	if response.HTTPStatusCode() != 400 || response.ServiceRequestID() == "" {
		t.Fatalf("status %d, request %q", response.HTTPStatusCode(), response.ServiceRequestID())
	}
	equal(t, get(t, name, k), item)
}

func TestEveryAnswerHasARequestAndItsCapacity(t *testing.T) {
	t.Parallel()
	name := table(t)
	answer := must(client.PutItem(ctx, &dynamodb.PutItemInput{TableName: name, Item: key("a", 1), ReturnConsumedCapacity: "TOTAL"}))(t)
	if id, there := awsmiddleware.GetRequestIDMetadata(answer.ResultMetadata); !there || id == "" {
		t.Fatal("no request id")
	}
	equal(t, *answer.ConsumedCapacity.CapacityUnits, 1.0)
	equal(t, *answer.ConsumedCapacity.TableName, *name)
	read := &dynamodb.GetItemInput{TableName: name, Key: key("a", 1), ReturnConsumedCapacity: "INDEXES"}
	capacity := must(client.GetItem(ctx, read))(t).ConsumedCapacity
	equal(t, *capacity.CapacityUnits, 0.5)
	equal(t, *capacity.Table.CapacityUnits, 0.5)
	read.ConsistentRead = aws.Bool(true)
	equal(t, *must(client.GetItem(ctx, read))(t).ConsumedCapacity.CapacityUnits, 1.0)
}

func TestRequestsThatCantBeAreRefused(t *testing.T) {
	t.Parallel()
	name, k := table(t), key("a", 1)
	_, err := client.GetItem(ctx, &dynamodb.GetItemInput{TableName: name, Key: Item{"p": str("a")}})
	rejected(t, err, "ValidationException", "The provided key element does not match the schema")
	_, err = client.PutItem(ctx, &dynamodb.PutItemInput{TableName: name, Item: Item{"p": str("a")}})
	rejected(t, err, "ValidationException", "Missing the key r in the item")
	_, err = client.PutItem(ctx, &dynamodb.PutItemInput{TableName: name, Item: Item{"p": num("1"), "r": num("1")}})
	rejected(t, err, "ValidationException", "Type mismatch for key p expected: S actual: N")
	for expression, message := range map[string]string{
		"SET #unknown = :v":      "An expression attribute name used in the document path is not defined; attribute name: #unknown",
		"SET v = :none":          "An expression attribute value used in expression is not defined; attribute value: :none",
		"SET v = :v, v = :v":     "Two document paths overlap with each other; must remove or rewrite one of these paths; path one: [v], path two: [v]",
		"SET v = :v SET w = :v":  `The "SET" section can only be used once in an update expression`,
		"SET size = :v":          "Attribute name is a reserved keyword; reserved keyword: size",
		"SET p = :v":             "Cannot update attribute p. This attribute is part of the key",
		"SET v = v.a + :v":       "The provided expression refers to an attribute that does not exist in the item",
		"SET a.b = :v":           "The document path provided in the update expression is invalid for update",
		"SET v = frob(:v, :v)":   "Invalid function name; function: frob",
		"DELETE v :v":            "Incorrect operand type for operator or function; operator: DELETE, operand type: NUMBER",
		"SET v = :v + if_exists": "The provided expression refers to an attribute that does not exist in the item",
		"SET":                    "Syntax error",
	} {
		_, err = client.UpdateItem(ctx, &dynamodb.UpdateItemInput{TableName: name, Key: k, UpdateExpression: &expression, ExpressionAttributeValues: Item{":v": num("1")}})
		rejected(t, err, "ValidationException", message)
	}
	_, err = client.UpdateItem(ctx, &dynamodb.UpdateItemInput{
		TableName: name, Key: k, UpdateExpression: aws.String("SET v = :v"), ExpressionAttributeValues: Item{":v": num("1"), ":w": num("1")},
	})
	rejected(t, err, "ValidationException", "Value provided in ExpressionAttributeValues unused in expressions: keys: {:w}")
}

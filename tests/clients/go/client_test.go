// Package clients tests the node at DYNAMODB_ENDPOINT with the AWS SDK for Go v2.
package clients

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/aws/retry"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"
	"github.com/aws/aws-sdk-go-v2/service/dynamodbstreams"
	"github.com/aws/smithy-go"
)

// Item is what the SDK calls map[string]types.AttributeValue.
type Item = map[string]types.AttributeValue

const waitTimeout = 30 * time.Second

var (
	ctx     = context.Background()
	client  *dynamodb.Client
	streams *dynamodbstreams.Client
)

// onlyLostConnections retries only the responses that the client loses itself, so that tests see
// all others. The SDK closes a request's body as soon as the response begins. If net/http reads to
// the end of that body only afterwards, it sees an error and closes the connection in the middle of
// a long response. The default retryer also retries this (aws-sdk-go-v2 issue 2737).
func onlyLostConnections(o *retry.StandardOptions) {
	o.Retryables = []retry.IsErrorRetryable{retry.IsErrorRetryableFunc(func(err error) aws.Ternary { return aws.BoolTernary(errors.Is(err, net.ErrClosed)) })}
}

func TestMain(m *testing.M) {
	endpoint := os.Getenv("DYNAMODB_ENDPOINT")
	if endpoint == "" {
		fmt.Fprintln(os.Stderr, "DYNAMODB_ENDPOINT is not set")
		os.Exit(2)
	}
	config := aws.Config{
		Region:       "us-east-1",
		Credentials:  credentials.NewStaticCredentialsProvider(os.Getenv("AWS_ACCESS_KEY_ID"), os.Getenv("AWS_SECRET_ACCESS_KEY"), ""),
		BaseEndpoint: &endpoint,
		Retryer:      func() aws.Retryer { return retry.NewStandard(onlyLostConnections) },
	}
	client, streams = dynamodb.NewFromConfig(config), dynamodbstreams.NewFromConfig(config)
	os.Exit(m.Run())
}

// must returns a call's result, or fails the test on an error: must(client.GetItem(…))(t).
func must[T any](value T, err error) func(*testing.T) T {
	return func(t *testing.T) T {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return value
	}
}

// rejected fails the test unless the error has this code and its message contains this text.
func rejected(t *testing.T, err error, code, message string) {
	t.Helper()
	var answer smithy.APIError
	if !errors.As(err, &answer) {
		t.Fatalf("expected %s, got %v", code, err)
	}
	if answer.ErrorCode() != code || !strings.Contains(answer.ErrorMessage(), message) {
		t.Fatalf("expected %s: %s, got %s: %s", code, message, answer.ErrorCode(), answer.ErrorMessage())
	}
}

// as returns the error of the given type in a chain, and fails the test if there is none.
func as[T error](t *testing.T, err error) T {
	t.Helper()
	var found T
	if !errors.As(err, &found) {
		t.Fatalf("expected %T, got %v", found, err)
	}
	return found
}

func equal(t *testing.T, got, want any) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Fatalf("got  %s\nwant %s", show(got), show(want))
	}
}

func show(value any) string {
	text, err := json.Marshal(value)
	if err != nil {
		return fmt.Sprintf("%#v", value)
	}
	return string(text)
}

// eventually polls until the condition holds.
func eventually(t *testing.T, what string, poll func() bool) {
	t.Helper()
	for end := time.Now().Add(waitTimeout); !poll(); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("%s: not within %v", what, waitTimeout)
		}
	}
}

func str(text string) types.AttributeValue   { return &types.AttributeValueMemberS{Value: text} }
func num(digits string) types.AttributeValue { return &types.AttributeValueMemberN{Value: digits} }

func attribute(name string, kind types.ScalarAttributeType) types.AttributeDefinition {
	return types.AttributeDefinition{AttributeName: &name, AttributeType: kind}
}

// keys returns a key schema with a hash key, and with a range key if there is a second name.
func keys(names ...string) []types.KeySchemaElement {
	schema := []types.KeySchemaElement{{AttributeName: &names[0], KeyType: types.KeyTypeHash}}
	if len(names) > 1 {
		schema = append(schema, types.KeySchemaElement{AttributeName: &names[1], KeyType: types.KeyTypeRange})
	}
	return schema
}

// table creates a table that is named after the test, with the string key p and the numeric range
// key r, and waits until it is active.
func table(t *testing.T, change ...func(*dynamodb.CreateTableInput)) *string {
	t.Helper()
	name := aws.String(strings.NewReplacer("/", "-", " ", "-").Replace(t.Name()))
	input := &dynamodb.CreateTableInput{
		TableName:            name,
		AttributeDefinitions: []types.AttributeDefinition{attribute("p", "S"), attribute("r", "N")},
		KeySchema:            keys("p", "r"),
		BillingMode:          types.BillingModePayPerRequest,
	}
	for _, one := range change {
		one(input)
	}
	must(client.CreateTable(ctx, input))(t)
	exists(t, name)
	return name
}

func exists(t *testing.T, name *string) *types.TableDescription {
	t.Helper()
	waiter := dynamodb.NewTableExistsWaiter(client, func(o *dynamodb.TableExistsWaiterOptions) {
		o.MinDelay, o.MaxDelay = 20*time.Millisecond, 200*time.Millisecond
	})
	return must(waiter.WaitForOutput(ctx, &dynamodb.DescribeTableInput{TableName: name}, waitTimeout))(t).Table
}

func key(p string, r int) Item { return Item{"p": str(p), "r": num(fmt.Sprint(r))} }

// with returns a key with additional attributes.
func with(key Item, more Item) Item {
	item := Item{}
	for _, part := range []Item{key, more} {
		for name, value := range part {
			item[name] = value
		}
	}
	return item
}

func put(t *testing.T, table *string, item Item) {
	t.Helper()
	must(client.PutItem(ctx, &dynamodb.PutItemInput{TableName: table, Item: item}))(t)
}

func get(t *testing.T, table *string, key Item) Item {
	t.Helper()
	return must(client.GetItem(ctx, &dynamodb.GetItemInput{TableName: table, Key: key, ConsistentRead: aws.Bool(true)}))(t).Item
}

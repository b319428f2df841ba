package clients

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/feature/dynamodb/attributevalue"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"
)

type address struct {
	Street string            `dynamodbav:"street"`
	Codes  []int             `dynamodbav:"codes"`
	Notes  map[string]string `dynamodbav:"notes"`
}

// level is stored as a string by a custom marshaler.
type level int

func (l level) MarshalDynamoDBAttributeValue() (types.AttributeValue, error) {
	return str(map[level]string{1: "low", 2: "high"}[l]), nil
}

func (l *level) UnmarshalDynamoDBAttributeValue(value types.AttributeValue) error {
	*l = map[string]level{"low": 1, "high": 2}[value.(*types.AttributeValueMemberS).Value]
	return nil
}

type person struct {
	P        string                `dynamodbav:"p"`
	R        int64                 `dynamodbav:"r"`
	Big      attributevalue.Number `dynamodbav:"big"`
	Ratio    float64               `dynamodbav:"ratio"`
	Alive    bool                  `dynamodbav:"alive"`
	Photo    []byte                `dynamodbav:"photo"`
	Empty    string                `dynamodbav:"empty"`
	Nothing  *string               `dynamodbav:"nothing"`
	Left     string                `dynamodbav:"left,omitempty"`
	Skipped  string                `dynamodbav:"-"`
	Tags     []string              `dynamodbav:"tags,stringset"`
	Scores   []int                 `dynamodbav:"scores,numberset"`
	Keys     [][]byte              `dynamodbav:"keys,binaryset"`
	Homes    []address             `dynamodbav:"homes"`
	Anything map[string]any        `dynamodbav:"anything"`
	Born     time.Time             `dynamodbav:"born"`
	Until    time.Time             `dynamodbav:"until,unixtime"`
	Level    level                 `dynamodbav:"level"`
	address  `dynamodbav:",inline"`
}

func TestStructsComeBackAsTheyWent(t *testing.T) {
	t.Parallel()
	name := table(t)
	wrote := person{
		P: "ada", R: -7, Big: "12345678901234567890123456789012345678", Ratio: 0.1, Alive: true, Photo: []byte{0, 255, 10},
		Tags: []string{"a", "žluť", "🐎"}, Scores: []int{-1, 0, 30}, Keys: [][]byte{{1}, {2, 3}},
		Homes:    []address{{Street: "long", Codes: []int{1, 2}, Notes: map[string]string{"n": "x"}}, {Street: "", Codes: []int{}, Notes: map[string]string{}}},
		Anything: map[string]any{"list": []any{"x", 1.5, true, nil, map[string]any{"deep": []any{}}}, "none": nil},
		Born:     time.Date(1815, 12, 10, 1, 2, 3, 456789000, time.UTC), Until: time.Unix(4_000_000_000, 0), Level: 2,
		address: address{Street: "flat", Codes: []int{3}, Notes: map[string]string{"n": ""}},
	}
	item := must(attributevalue.MarshalMap(wrote))(t)
	put(t, name, item)
	read := get(t, name, key("ada", -7))
	var back person
	if err := attributevalue.UnmarshalMap(read, &back); err != nil {
		t.Fatal(err)
	}
	slices.Sort(back.Tags)
	slices.Sort(back.Scores)
	slices.SortFunc(back.Keys, slices.Compare)
	if !back.Born.Equal(wrote.Born) || !back.Until.Equal(wrote.Until) {
		t.Fatalf("times: %v, %v", back.Born, back.Until)
	}
	back.Born, back.Until = wrote.Born, wrote.Until
	equal(t, back, wrote)
	equal(t, read["nothing"], types.AttributeValue(&types.AttributeValueMemberNULL{Value: true}))
	equal(t, read["empty"], str(""))
	if _, there := read["left"]; there {
		t.Fatal("what was omitted is there")
	}
}

func TestValuesOfEveryTypeAreExact(t *testing.T) {
	t.Parallel()
	name := table(t)
	values := map[string]types.AttributeValue{
		"empty string": str(""),
		"empty binary": &types.AttributeValueMemberB{Value: []byte{}},
		"empty list":   &types.AttributeValueMemberL{Value: []types.AttributeValue{}},
		"empty map":    &types.AttributeValueMemberM{Value: Item{}},
		"null":         &types.AttributeValueMemberNULL{Value: true},
		"false":        &types.AttributeValueMemberBOOL{Value: false},
		"38 digits":    num("-1234567890123456789012345678901234.5678"),
		"largest":      num(strings.Repeat("9", 38) + strings.Repeat("0", 88)),
		"set of empty": &types.AttributeValueMemberSS{Value: []string{""}},
		"mixed list": &types.AttributeValueMemberL{Value: []types.AttributeValue{
			str("a"), num("1"), &types.AttributeValueMemberL{Value: []types.AttributeValue{&types.AttributeValueMemberM{Value: Item{"x": num("0")}}}},
		}},
		"long": str(strings.Repeat("ř", 50_000)),
	}
	put(t, name, with(key("a", 1), values))
	equal(t, get(t, name, key("a", 1)), with(key("a", 1), values))
	// Values are returned in DynamoDB's canonical form.
	for wrote, read := range map[string]string{"1E2": "100", "-0": "0", "007": "7", "1.500": "1.5", "1e-3": "0.001", "+5": "5", ".5": "0.5"} {
		put(t, name, with(key("n", 1), Item{"v": num(wrote)}))
		equal(t, get(t, name, key("n", 1))["v"], num(read))
	}
	for digits, message := range map[string]string{
		strings.Repeat("1", 39): "more than 38 significant digits",
		"1E126":                 "overflow",
		"1E-131":                "underflow",
		"one":                   "cannot be converted to a numeric value",
		"":                      "cannot be converted to a numeric value",
	} {
		_, err := client.PutItem(ctx, &dynamodb.PutItemInput{TableName: name, Item: with(key("n", 1), Item{"v": num(digits)})})
		rejected(t, err, "ValidationException", message)
	}
	for message, wrong := range map[string]types.AttributeValue{
		"An string set  may not be empty":                        &types.AttributeValueMemberSS{Value: []string{}},
		"Input collection contains duplicates":                   &types.AttributeValueMemberNS{Value: []string{"1", "1.0"}},
		"of type BS contains duplicates":                         &types.AttributeValueMemberBS{Value: [][]byte{{1}, {1}}},
		"Null attribute value types must have the value of true": &types.AttributeValueMemberNULL{Value: false},
	} {
		_, err := client.PutItem(ctx, &dynamodb.PutItemInput{TableName: name, Item: with(key("n", 1), Item{"v": wrong})})
		rejected(t, err, "ValidationException", message)
	}
	_, err := client.PutItem(ctx, &dynamodb.PutItemInput{TableName: name, Item: key("", 1)})
	rejected(t, err, "ValidationException", "empty string value")
	_, err = client.PutItem(ctx, &dynamodb.PutItemInput{TableName: name, Item: with(key("big", 1), Item{"v": str(strings.Repeat("x", 410_000))})})
	rejected(t, err, "ValidationException", "Item size has exceeded the maximum allowed size")
}

func TestAnswersMayBeCompressed(t *testing.T) {
	t.Parallel()
	name := table(t)
	put(t, name, with(key("a", 1), Item{"v": str(strings.Repeat("again and ", 20_000))}))
	config := client.Options()
	config.EnableAcceptEncodingGzip = true
	compressed := dynamodb.New(config)
	equal(t, must(compressed.GetItem(ctx, &dynamodb.GetItemInput{TableName: name, Key: key("a", 1), ConsistentRead: aws.Bool(true)}))(t).Item, get(t, name, key("a", 1)))
}

package clients

import (
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"
)

// indexed creates a table with a global index on colour and a local index on weight.
func indexed(in *dynamodb.CreateTableInput) {
	in.AttributeDefinitions = append(in.AttributeDefinitions, attribute("colour", "S"), attribute("weight", "N"))
	in.GlobalSecondaryIndexes = []types.GlobalSecondaryIndex{{
		IndexName: aws.String("by-colour"), KeySchema: keys("colour", "weight"),
		Projection: &types.Projection{ProjectionType: types.ProjectionTypeInclude, NonKeyAttributes: []string{"note"}},
	}}
	in.LocalSecondaryIndexes = []types.LocalSecondaryIndex{{
		IndexName: aws.String("by-weight"), KeySchema: keys("p", "weight"), Projection: &types.Projection{ProjectionType: types.ProjectionTypeAll},
	}}
}

func ranges(items []Item) (all []string) {
	for _, item := range items {
		all = append(all, item["r"].(*types.AttributeValueMemberN).Value)
	}
	return all
}

func TestQueriesAreReadInPages(t *testing.T) {
	t.Parallel()
	name := table(t)
	for r := range 25 {
		put(t, name, with(key("a", r), Item{"filler": str(strings.Repeat("x", 100_000)), "even": &types.AttributeValueMemberBOOL{Value: r%2 == 0}}))
	}
	query := func(change func(*dynamodb.QueryInput)) (items []Item, pages int, scanned int32) {
		input := &dynamodb.QueryInput{TableName: name, KeyConditionExpression: aws.String("p = :p"), ExpressionAttributeValues: Item{":p": str("a")}, ConsistentRead: aws.Bool(true)}
		change(input)
		for paginator := dynamodb.NewQueryPaginator(client, input); paginator.HasMorePages(); pages++ {
			page := must(paginator.NextPage(ctx))(t)
			items, scanned = append(items, page.Items...), scanned+page.ScannedCount
		}
		return items, pages, scanned
	}
	var want []string
	for r := range 25 {
		want = append(want, fmt.Sprint(r))
	}
	// Without a limit, a page ends at 1 MiB.
	items, pages, _ := query(func(*dynamodb.QueryInput) {})
	equal(t, ranges(items), want)
	equal(t, pages, 3)
	items, pages, _ = query(func(in *dynamodb.QueryInput) { in.Limit = aws.Int32(10) })
	equal(t, ranges(items), want)
	equal(t, pages, 3)
	items, _, scanned := query(func(in *dynamodb.QueryInput) {
		in.Limit, in.ScanIndexForward, in.FilterExpression = aws.Int32(7), aws.Bool(false), aws.String("even = :e")
		in.ExpressionAttributeValues[":e"] = &types.AttributeValueMemberBOOL{Value: true}
	})
	equal(t, ranges(items), []string{"24", "22", "20", "18", "16", "14", "12", "10", "8", "6", "4", "2", "0"})
	equal(t, scanned, int32(25))
	items, _, _ = query(func(in *dynamodb.QueryInput) { in.ExclusiveStartKey = key("a", 22) })
	equal(t, ranges(items), []string{"23", "24"})
	counted := must(client.Query(ctx, &dynamodb.QueryInput{
		TableName: name, KeyConditionExpression: aws.String("p = :p"), ExpressionAttributeValues: Item{":p": str("a")}, Select: types.SelectCount, Limit: aws.Int32(5),
	}))(t)
	equal(t, counted.Count, int32(5))
	equal(t, counted.LastEvaluatedKey, key("a", 4))
	equal(t, len(counted.Items), 0)
}

func TestSegmentsOfAScanHaveEachItemOnce(t *testing.T) {
	t.Parallel()
	const hashes, segments = 60, 4
	name := table(t)
	for p := range hashes {
		for r := range 2 {
			put(t, name, key(fmt.Sprint("hash-", p), r))
		}
	}
	var mutex sync.Mutex
	var threads sync.WaitGroup
	seen := map[string]int{}
	failures := make(chan error, segments)
	for segment := range int32(segments) {
		threads.Add(1)
		go func() {
			defer threads.Done()
			input := &dynamodb.ScanInput{TableName: name, Segment: &segment, TotalSegments: aws.Int32(segments), Limit: aws.Int32(9)}
			for pages := dynamodb.NewScanPaginator(client, input); pages.HasMorePages(); {
				page, err := pages.NextPage(ctx)
				if err != nil {
					failures <- err
					return
				}
				mutex.Lock()
				for _, item := range page.Items {
					seen[show(item)]++
				}
				mutex.Unlock()
			}
		}()
	}
	threads.Wait()
	select {
	case err := <-failures:
		t.Fatal(err)
	default:
	}
	equal(t, len(seen), 2*hashes)
	for item, times := range seen {
		if times != 1 {
			t.Fatalf("%s was seen %d times", item, times)
		}
	}
}

func TestIndexesAreReadByTheirKeys(t *testing.T) {
	t.Parallel()
	name := table(t, indexed)
	for r := range 12 {
		item := with(key([]string{"a", "b"}[r%2], r), Item{"weight": num(fmt.Sprint(100 - r)), "note": str(fmt.Sprint("n", r)), "hidden": str("h")})
		if r < 9 {
			item["colour"] = str([]string{"red", "blue", "green"}[r%3])
		}
		put(t, name, item)
	}
	query := func(index, condition string, values Item, change ...func(*dynamodb.QueryInput)) (items []Item) {
		input := &dynamodb.QueryInput{TableName: name, IndexName: &index, KeyConditionExpression: &condition, ExpressionAttributeValues: values, Limit: aws.Int32(2)}
		for _, one := range change {
			one(input)
		}
		for pages := dynamodb.NewQueryPaginator(client, input); pages.HasMorePages(); {
			items = append(items, must(pages.NextPage(ctx))(t).Items...)
		}
		return items
	}
	eventually(t, "the index has all", func() bool {
		return must(client.Scan(ctx, &dynamodb.ScanInput{TableName: name, IndexName: aws.String("by-colour")}))(t).Count == 9
	})
	red := query("by-colour", "colour = :c", Item{":c": str("red")})
	equal(t, ranges(red), []string{"6", "3", "0"})
	equal(t, red[0], with(key("a", 6), Item{"colour": str("red"), "weight": num("94"), "note": str("n6")}))
	equal(t, ranges(query("by-colour", "colour = :c AND weight > :s", Item{":c": str("red"), ":s": num("95")})), []string{"3", "0"})
	equal(t, ranges(query("by-weight", "p = :p AND weight BETWEEN :x AND :y", Item{":p": str("b"), ":x": num("90"), ":y": num("96")},
		func(in *dynamodb.QueryInput) { in.ConsistentRead = aws.Bool(true) })), []string{"9", "7", "5"})

	// Items leave and enter an index as their attributes do.
	must(client.UpdateItem(ctx, &dynamodb.UpdateItemInput{
		TableName: name, Key: key("a", 6), UpdateExpression: aws.String("SET colour = :c"), ExpressionAttributeValues: Item{":c": str("blue")},
	}))(t)
	must(client.UpdateItem(ctx, &dynamodb.UpdateItemInput{TableName: name, Key: key("b", 3), UpdateExpression: aws.String("REMOVE colour")}))(t)
	eventually(t, "the index follows", func() bool {
		return show(ranges(query("by-colour", "colour = :c", Item{":c": str("red")}))) == show([]string{"0"})
	})
	_, err := client.Query(ctx, &dynamodb.QueryInput{
		TableName: name, IndexName: aws.String("by-colour"), KeyConditionExpression: aws.String("colour = :c"), ExpressionAttributeValues: Item{":c": str("red")}, ConsistentRead: aws.Bool(true),
	})
	rejected(t, err, "ValidationException", "Consistent reads are not supported on global secondary indexes")
	_, err = client.Query(ctx, &dynamodb.QueryInput{
		TableName: name, IndexName: aws.String("by-nothing"), KeyConditionExpression: aws.String("colour = :c"), ExpressionAttributeValues: Item{":c": str("red")},
	})
	rejected(t, err, "ValidationException", "The table does not have the specified index: by-nothing")
	_, err = client.PutItem(ctx, &dynamodb.PutItemInput{TableName: name, Item: with(key("a", 1), Item{"colour": num("1")})})
	rejected(t, err, "ValidationException", "Type mismatch for Index Key colour Expected: S Actual: N IndexName: by-colour")
}

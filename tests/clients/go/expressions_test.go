package clients

import (
	"testing"

	"github.com/aws/aws-sdk-go-v2/feature/dynamodb/expression"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"
)

func number(digits string) expression.ValueBuilder { return expression.Value(num(digits)) }

// Each condition is evaluated on one item, as a filter and as the condition of a failing delete.
func TestConditionsOfTheBuilder(t *testing.T) {
	t.Parallel()
	name, k := table(t), key("a", 1)
	put(t, name, with(k, Item{
		"n": num("5"), "s": str("horse"), "b": &types.AttributeValueMemberB{Value: []byte{1, 2}}, "yes": &types.AttributeValueMemberBOOL{Value: true},
		"nil": &types.AttributeValueMemberNULL{Value: true}, "set": &types.AttributeValueMemberSS{Value: []string{"x", "y"}},
		"list": &types.AttributeValueMemberL{Value: []types.AttributeValue{num("1"), str("two"), &types.AttributeValueMemberM{Value: Item{"deep": num("3")}}}},
		"map":  &types.AttributeValueMemberM{Value: Item{"in": str("side"), "with.dot": num("7")}},
	}))
	n, s := expression.Name("n"), expression.Name("s")
	cases := map[string]struct {
		condition expression.ConditionBuilder
		holds     bool
	}{
		"=":                    {n.Equal(number("5.0")), true},
		"= of another type":    {n.Equal(expression.Value("5")), false},
		"<>":                   {n.NotEqual(number("5")), false},
		"<> of another type":   {n.NotEqual(expression.Value("5")), true},
		"<":                    {n.LessThan(number("10")), true},
		"<=":                   {s.LessThanEqual(expression.Value("horse")), true},
		">":                    {s.GreaterThan(expression.Value("horsf")), false},
		">=":                   {expression.Name("b").GreaterThanEqual(expression.Value([]byte{1})), true},
		"between":              {n.Between(number("5"), number("6")), true},
		"in":                   {s.In(expression.Value("cow"), expression.Value("horse")), true},
		"in none":              {s.In(expression.Value("cow"), n), false},
		"begins_with":          {s.BeginsWith("ho"), true},
		"begins_with not":      {s.BeginsWith("or"), false},
		"contains text":        {s.Contains("ors"), true},
		"contains of a set":    {expression.Name("set").Contains("x"), true},
		"contains of a list":   {expression.Name("list").Contains("two"), true},
		"contains in a list":   {expression.Name("list").Contains("tw"), false},
		"exists":               {expression.Name("map.in").AttributeExists(), true},
		"exists not":           {expression.Name("map.out").AttributeExists(), false},
		"absent":               {expression.Name("list[3]").AttributeNotExists(), true},
		"type":                 {expression.Name("nil").AttributeType(expression.Null), true},
		"type of a set":        {expression.Name("set").AttributeType(expression.NumberSet), false},
		"size of text":         {s.Size().Equal(number("5")), true},
		"size of a list":       {expression.Name("list").Size().GreaterThan(number("2")), true},
		"size of a map":        {expression.Name("map").Size().Equal(expression.Name("b").Size()), true},
		"size of a number":     {n.Size().Equal(number("1")), false},
		"path into a list":     {expression.Name("list[2].deep").Equal(number("3")), true},
		"name with a dot":      {expression.Name("map").AppendName(expression.NameNoDotSplit("with.dot")).Equal(number("7")), true},
		"two attributes":       {n.GreaterThan(expression.Name("list[0]")), true},
		"true":                 {expression.Name("yes").Equal(expression.Value(true)), true},
		"a whole set":          {expression.Name("set").Equal(expression.Value(&types.AttributeValueMemberSS{Value: []string{"y", "x"}})), true},
		"and":                  {n.Equal(number("5")).And(s.BeginsWith("h"), s.Contains("e")), true},
		"or":                   {n.Equal(number("6")).Or(s.BeginsWith("x"), s.Contains("e")), true},
		"not":                  {expression.Not(n.Equal(number("5"))), false},
		"and, or and not":      {expression.Not(n.Equal(number("6")).Or(s.Equal(expression.Value("x")))).And(expression.Name("nope").AttributeNotExists()), true},
		"absent is not <>":     {expression.Name("nope").NotEqual(number("1")), true},
		"absent is not less":   {expression.Name("nope").LessThan(number("1")), false},
		"not of what's absent": {expression.Not(expression.Name("nope").LessThan(number("1"))), true},
	}
	for what, one := range cases {
		t.Run(what, func(t *testing.T) {
			built := must(expression.NewBuilder().WithFilter(one.condition).Build())(t)
			found := must(client.Scan(ctx, &dynamodb.ScanInput{
				TableName: name, FilterExpression: built.Filter(), ExpressionAttributeNames: built.Names(), ExpressionAttributeValues: built.Values(),
			}))(t)
			if (found.Count == 1) != one.holds || found.ScannedCount != 1 {
				t.Fatalf("found %d of %d", found.Count, found.ScannedCount)
			}
			built = must(expression.NewBuilder().WithCondition(one.condition.And(expression.Name("never").AttributeExists())).Build())(t)
			_, err := client.DeleteItem(ctx, &dynamodb.DeleteItemInput{
				TableName: name, Key: k, ConditionExpression: built.Condition(), ExpressionAttributeNames: built.Names(), ExpressionAttributeValues: built.Values(),
			})
			as[*types.ConditionalCheckFailedException](t, err)
		})
	}
}

func TestUpdatesOfTheBuilder(t *testing.T) {
	t.Parallel()
	name, k := table(t), key("a", 1)
	put(t, name, with(k, Item{
		"n": num("5"), "gone": str("x"), "reserved": str("y"), "set": &types.AttributeValueMemberNS{Value: []string{"1", "2"}},
		"list": &types.AttributeValueMemberL{Value: []types.AttributeValue{str("a"), str("b"), str("c")}},
		"map":  &types.AttributeValueMemberM{Value: Item{"in": str("side"), "out": num("1")}},
	}))
	n := expression.Name("n")
	update := expression.
		Set(n, n.Plus(number("1"))).
		Set(expression.Name("less"), n.Minus(number("10"))).
		Set(expression.Name("copy"), expression.Name("map.in")).
		Set(expression.Name("fresh"), expression.Name("nope").IfNotExists(expression.Value([]string{"v"}))).
		Set(expression.Name("kept"), n.IfNotExists(number("0"))).
		Set(expression.Name("list"), expression.ListAppend(expression.Value([]string{"first"}), expression.Name("list"))).
		Set(expression.Name("map.size"), expression.Value(map[string]int{"w": 1})).
		Remove(expression.Name("gone")).
		Remove(expression.Name("map.out")).
		Add(expression.Name("count"), number("3")).
		Add(expression.Name("set"), expression.Value(&types.AttributeValueMemberNS{Value: []string{"2", "3"}})).
		Delete(expression.Name("words"), expression.Value(&types.AttributeValueMemberSS{Value: []string{"q"}}))
	built := must(expression.NewBuilder().WithUpdate(update).WithCondition(n.Equal(number("5"))).Build())(t)
	input := &dynamodb.UpdateItemInput{
		TableName: name, Key: k, UpdateExpression: built.Update(), ConditionExpression: built.Condition(),
		ExpressionAttributeNames: built.Names(), ExpressionAttributeValues: built.Values(), ReturnValues: types.ReturnValueAllNew,
	}
	got := must(client.UpdateItem(ctx, input))(t).Attributes
	list := func(words ...string) types.AttributeValue {
		all := &types.AttributeValueMemberL{}
		for _, word := range words {
			all.Value = append(all.Value, str(word))
		}
		return all
	}
	equal(t, got, with(k, Item{
		"n": num("6"), "less": num("-5"), "copy": str("side"), "fresh": list("v"), "kept": num("5"), "list": list("first", "a", "b", "c"),
		"map":   &types.AttributeValueMemberM{Value: Item{"in": str("side"), "size": &types.AttributeValueMemberM{Value: Item{"w": num("1")}}}},
		"count": num("3"), "set": &types.AttributeValueMemberNS{Value: got["set"].(*types.AttributeValueMemberNS).Value}, "reserved": str("y"),
	}))
	equal(t, len(got["set"].(*types.AttributeValueMemberNS).Value), 3)
	_, err := client.UpdateItem(ctx, input)
	as[*types.ConditionalCheckFailedException](t, err)

	// Setting an element past the end of a list appends it, several elements can be removed at
	// once, and deleting the last member of a set removes the set.
	update = expression.Set(expression.Name("list[20]"), expression.Value("z")).Remove(expression.Name("list[0]")).Remove(expression.Name("list[2]")).
		Delete(expression.Name("set"), expression.Value(&types.AttributeValueMemberNS{Value: []string{"1", "2", "3", "4"}}))
	built = must(expression.NewBuilder().WithUpdate(update).Build())(t)
	got = must(client.UpdateItem(ctx, &dynamodb.UpdateItemInput{
		TableName: name, Key: k, UpdateExpression: built.Update(), ExpressionAttributeNames: built.Names(), ExpressionAttributeValues: built.Values(), ReturnValues: "ALL_NEW",
	}))(t).Attributes
	equal(t, got["list"], list("a", "c", "z"))
	if _, there := got["set"]; there {
		t.Fatal("an empty set is there")
	}
}

func TestKeyConditionsAndProjectionsOfTheBuilder(t *testing.T) {
	t.Parallel()
	name := table(t)
	for r := -5; r <= 5; r++ {
		put(t, name, with(key("a", r), Item{"map": &types.AttributeValueMemberM{Value: Item{"x": num("1"), "y": num("2")}}, "other": str("o")}))
	}
	p, r := expression.Key("p").Equal(expression.Value("a")), expression.Key("r")
	for what, one := range map[string]struct {
		condition expression.KeyConditionBuilder
		count     int32
	}{
		"hash alone": {p, 11},
		"=":          {p.And(r.Equal(number("0"))), 1},
		"<":          {p.And(r.LessThan(number("0"))), 5},
		"<=":         {p.And(r.LessThanEqual(number("0"))), 6},
		">":          {p.And(r.GreaterThan(number("4.5"))), 1},
		">=":         {p.And(r.GreaterThanEqual(number("4"))), 2},
		"between":    {p.And(r.Between(number("-1"), number("1"))), 3},
		"none":       {expression.Key("p").Equal(expression.Value("b")), 0},
	} {
		t.Run(what, func(t *testing.T) {
			projection := expression.NamesList(expression.Name("map.y"), expression.Name("r"))
			built := must(expression.NewBuilder().WithKeyCondition(one.condition).WithProjection(projection).Build())(t)
			found := must(client.Query(ctx, &dynamodb.QueryInput{
				TableName: name, KeyConditionExpression: built.KeyCondition(), ProjectionExpression: built.Projection(),
				ExpressionAttributeNames: built.Names(), ExpressionAttributeValues: built.Values(),
			}))(t)
			equal(t, found.Count, one.count)
			for _, item := range found.Items {
				equal(t, item, Item{"r": item["r"], "map": &types.AttributeValueMemberM{Value: Item{"y": num("2")}}})
			}
		})
	}
}

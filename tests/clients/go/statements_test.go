package clients

import (
	"fmt"
	"testing"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"
)

func TestStatements(t *testing.T) {
	t.Parallel()
	name := table(t)
	run := func(text string, values ...types.AttributeValue) (*dynamodb.ExecuteStatementOutput, error) {
		text = fmt.Sprintf(text, `"`+*name+`"`)
		return client.ExecuteStatement(ctx, &dynamodb.ExecuteStatementInput{Statement: &text, Parameters: values})
	}
	for r := range 10 {
		must(run("INSERT INTO %s VALUE {'p': 'a', 'r': ?, 'tags': ?}", num(fmt.Sprint(r)), &types.AttributeValueMemberSS{Value: []string{"x"}}))(t)
	}
	_, err := run("INSERT INTO %s VALUE {'p': 'a', 'r': 1}")
	as[*types.DuplicateItemException](t, err)
	equal(t, ranges(must(run("SELECT r FROM %s WHERE p = ? AND r BETWEEN 3 AND 5", str("a")))(t).Items), []string{"3", "4", "5"})
	equal(t, len(must(run("SELECT * FROM %s WHERE p = 'a' AND r >= 8 AND contains(tags, 'x')"))(t).Items), 2)
	updated := must(run("UPDATE %s SET v = 7 SET w = [1, {'z': 'q'}] REMOVE tags WHERE p = 'a' AND r = 1 RETURNING ALL NEW *"))(t).Items
	equal(t, updated[0], with(key("a", 1), Item{"v": num("7"), "w": &types.AttributeValueMemberL{
		Value: []types.AttributeValue{num("1"), &types.AttributeValueMemberM{Value: Item{"z": str("q")}}},
	}}))
	_, err = run("UPDATE %s SET v = 8 WHERE p = 'a' AND r = 1 AND v = 9")
	as[*types.ConditionalCheckFailedException](t, err)
	equal(t, must(run("DELETE FROM %s WHERE p = 'a' AND r = 2 RETURNING ALL OLD *"))(t).Items[0]["r"], num("2"))
	equal(t, get(t, name, key("a", 2)), Item(nil))

	var found []string
	text := fmt.Sprintf(`SELECT r FROM "%s" WHERE p = 'a'`, *name)
	for input := (&dynamodb.ExecuteStatementInput{Statement: &text, Limit: aws.Int32(4)}); ; {
		page := must(client.ExecuteStatement(ctx, input))(t)
		found = append(found, ranges(page.Items)...)
		if input.NextToken = page.NextToken; input.NextToken == nil {
			break
		}
	}
	equal(t, found, []string{"0", "1", "3", "4", "5", "6", "7", "8", "9"})
	_, err = run("SELEC * FROM %s")
	rejected(t, err, "ValidationException", "Statement wasn't well formed, can't be processed")
}

func TestStatementsInBatchesAndTransactions(t *testing.T) {
	t.Parallel()
	name := table(t)
	put(t, name, key("a", 1))
	statement := func(text string, values ...types.AttributeValue) (*string, []types.AttributeValue) {
		return aws.String(fmt.Sprintf(text, `"`+*name+`"`)), values
	}
	select1, values1 := statement("SELECT * FROM %s WHERE p = ? AND r = ?", str("a"), num("1"))
	select2, values2 := statement("SELECT * FROM %s WHERE p = ? AND r = ?", str("a"), num("2"))
	read := must(client.BatchExecuteStatement(ctx, &dynamodb.BatchExecuteStatementInput{Statements: []types.BatchStatementRequest{
		{Statement: select1, Parameters: values1}, {Statement: select2, Parameters: values2},
	}}))(t).Responses
	equal(t, read[0].Item, key("a", 1))
	equal(t, len(read[1].Item), 0)
	insert1, _ := statement("INSERT INTO %s VALUE {'p': 'a', 'r': 1}")
	insert2, _ := statement("INSERT INTO %s VALUE {'p': 'a', 'r': 2}")
	wrote := must(client.BatchExecuteStatement(ctx, &dynamodb.BatchExecuteStatementInput{Statements: []types.BatchStatementRequest{{Statement: insert1}, {Statement: insert2}}}))(t).Responses
	equal(t, wrote[0].Error.Code, types.BatchStatementErrorCodeEnumDuplicateItem)
	equal(t, wrote[1].Error, (*types.BatchStatementError)(nil))

	_, err := client.ExecuteTransaction(ctx, &dynamodb.ExecuteTransactionInput{TransactStatements: []types.ParameterizedStatement{{Statement: insert1}}})
	equal(t, *as[*types.TransactionCanceledException](t, err).CancellationReasons[0].Code, "DuplicateItem")
	update, values := statement("UPDATE %s SET v = ? WHERE p = 'a' AND r = 1", num("5"))
	remove, _ := statement("DELETE FROM %s WHERE p = 'a' AND r = 2")
	must(client.ExecuteTransaction(ctx, &dynamodb.ExecuteTransactionInput{
		ClientRequestToken: aws.String("once"), TransactStatements: []types.ParameterizedStatement{{Statement: update, Parameters: values}, {Statement: remove}},
	}))(t)
	both := must(client.ExecuteTransaction(ctx, &dynamodb.ExecuteTransactionInput{TransactStatements: []types.ParameterizedStatement{
		{Statement: select1, Parameters: values1}, {Statement: select2, Parameters: values2},
	}}))(t).Responses
	equal(t, both[0].Item, with(key("a", 1), Item{"v": num("5")}))
	equal(t, len(both[1].Item), 0)
}

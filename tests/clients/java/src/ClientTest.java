import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletionException;
import java.util.stream.IntStream;
import org.junit.jupiter.api.Test;
import software.amazon.awssdk.core.SdkBytes;
import software.amazon.awssdk.services.dynamodb.model.*;

/**
 * The low-level client: values, conditions, paginators, waiters, transactions, streams and
 * statements.
 */
class ClientTest {
  @Test
  void tablesComeAndGo() {
    var name = Node.table("comes-and-goes");
    var table = Node.CLIENT.describeTable(r -> r.tableName(name)).table();
    assertEquals(TableStatus.ACTIVE, table.tableStatus());
    assertEquals(BillingMode.PAY_PER_REQUEST, table.billingModeSummary().billingMode());
    assertEquals(0L, table.provisionedThroughput().readCapacityUnits());
    assertFalse(table.hasGlobalSecondaryIndexes());
    Node.rejected("ResourceInUseException", name, () -> Node.table("comes-and-goes"));
    Node.CLIENT.deleteTable(r -> r.tableName(name));
    assertTrue(Node.WAITER.waitUntilTableNotExists(r -> r.tableName(name)).matched().exception().isPresent());
    Node.rejected("ResourceNotFoundException", "Requested resource not found", () -> Node.CLIENT.deleteTable(r -> r.tableName(name)));
  }

  @Test
  void tablesAreListedInPages() {
    var made = List.of(Node.table("listed-a"), Node.table("listed-b"), Node.table("listed-c"));
    var found = Node.CLIENT.listTablesPaginator(r -> r.limit(1)).tableNames().stream().toList();
    assertTrue(found.containsAll(made), found.toString());
    assertEquals(found.stream().sorted().toList(), found);
  }

  @Test
  void valuesOfEveryTypeComeBack() {
    var name = Node.table("values");
    var item = Node.with(Node.key("a", 1), Map.ofEntries(
        Map.entry("empty", Node.s("")), Map.entry("number", Node.n("-1234567890123456789012345678901234.5678")),
        Map.entry("tiny", Node.n("0." + "0".repeat(129) + "1")), Map.entry("binary", AttributeValue.fromB(SdkBytes.fromByteArray(new byte[] {0, -1}))),
        Map.entry("none", AttributeValue.fromB(SdkBytes.fromByteArray(new byte[0]))), Map.entry("true", AttributeValue.fromBool(true)),
        Map.entry("null", AttributeValue.fromNul(true)), Map.entry("strings", AttributeValue.fromSs(List.of("", "b"))),
        Map.entry("numbers", AttributeValue.fromNs(List.of("1", "2.5"))), Map.entry("binaries", AttributeValue.fromBs(List.of(SdkBytes.fromUtf8String("x")))),
        Map.entry("list", AttributeValue.fromL(List.of(Node.s("x"), AttributeValue.fromL(List.of()), AttributeValue.fromM(Map.of("deep", Node.n(1)))))),
        Map.entry("map", AttributeValue.fromM(Map.of())), Map.entry("word", Node.s("žluťoučký 🐎"))));
    Node.CLIENT.putItem(r -> r.tableName(name).item(item));
    assertEquals(item, Node.get(name, Node.key("a", 1)));
    Node.rejected("ValidationException", "more than 38 significant digits",
        () -> Node.CLIENT.putItem(r -> r.tableName(name).item(Node.with(Node.key("a", 1), Map.of("v", Node.n("1".repeat(39)))))));
    Node.rejected("ValidationException", "Supplied AttributeValue is empty, must contain exactly one of the supported datatypes",
        () -> Node.CLIENT.putItem(r -> r.tableName(name).item(Node.with(Node.key("a", 1), Map.of("v", AttributeValue.builder().build())))));
  }

  @Test
  void absentIsToldFromEmpty() {
    var name = Node.table("absent");
    assertFalse(Node.CLIENT.getItem(r -> r.tableName(name).key(Node.key("a", 1))).hasItem());
    assertFalse(Node.CLIENT.putItem(r -> r.tableName(name).item(Node.key("a", 1)).returnValues("ALL_OLD")).hasAttributes());
    assertNull(Node.CLIENT.putItem(r -> r.tableName(name).item(Node.key("a", 1))).consumedCapacity());
    assertFalse(Node.CLIENT.query(r -> r.tableName(name).keyConditionExpression("p = :p").expressionAttributeValues(Map.of(":p", Node.s("a")))).hasLastEvaluatedKey());
    assertTrue(Node.CLIENT.getItem(r -> r.tableName(name).key(Node.key("a", 1)).projectionExpression("nothing")).hasItem());
  }

  @Test
  void failedConditionsReturnTheItem() {
    var name = Node.table("conditions");
    var item = Node.with(Node.key("a", 1), Map.of("v", Node.n(1)));
    Node.CLIENT.putItem(r -> r.tableName(name).item(item));
    var error = Node.rejected("ConditionalCheckFailedException", "The conditional request failed", () -> Node.CLIENT.updateItem(r -> r.tableName(name)
        .key(Node.key("a", 1)).updateExpression("SET v = v + :one").conditionExpression("v > :one")
        .expressionAttributeValues(Map.of(":one", Node.n(1))).returnValuesOnConditionCheckFailure("ALL_OLD")));
    assertEquals(item, assertInstanceOf(ConditionalCheckFailedException.class, error).item());
    error = Node.rejected("ConditionalCheckFailedException", "", () -> Node.CLIENT.putItem(r -> r.tableName(name).item(item).conditionExpression("attribute_not_exists(p)")));
    assertFalse(((ConditionalCheckFailedException) error).hasItem());
  }

  @Test
  void olderParametersWork() {
    var name = Node.table("older");
    Node.CLIENT.putItem(r -> r.tableName(name).item(Node.with(Node.key("a", 1), Map.of("n", Node.n(30), "s", AttributeValue.fromSs(List.of("x")))))
        .expected(Map.of("p", ExpectedAttributeValue.builder().exists(false).build())));
    var updated = Node.CLIENT.updateItem(r -> r.tableName(name).key(Node.key("a", 1)).returnValues("ALL_NEW").attributeUpdates(Map.of(
        "n", AttributeValueUpdate.builder().action("ADD").value(Node.n(10)).build(),
        "s", AttributeValueUpdate.builder().action("ADD").value(AttributeValue.fromSs(List.of("y"))).build(),
        "c", AttributeValueUpdate.builder().action("PUT").value(Node.s("¢")).build()))).attributes();
    assertEquals(Node.n(40), updated.get("n"));
    assertEquals(Set.of("x", "y"), Set.copyOf(updated.get("s").ss()));
    assertEquals("¢", updated.get("c").s());
    var found = Node.CLIENT.query(r -> r.tableName(name).attributesToGet("n").keyConditions(Map.of(
        "p", Condition.builder().comparisonOperator("EQ").attributeValueList(Node.s("a")).build(),
        "r", Condition.builder().comparisonOperator("LT").attributeValueList(Node.n(2)).build())));
    assertEquals(List.of(Map.of("n", Node.n(40))), found.items());
    assertEquals(1, Node.CLIENT.scan(r -> r.tableName(name).scanFilter(
        Map.of("c", Condition.builder().comparisonOperator("NOT_NULL").build()))).count());
  }

  @Test
  void paginatorsReadAll() {
    var name = Node.table("pages");
    var filler = Node.s("x".repeat(100_000));
    IntStream.range(0, 30).forEach(r -> Node.CLIENT.putItem(i -> i.tableName(name).item(Node.with(Node.key("a", r), Map.of("filler", filler)))));
    var query = QueryRequest.builder().tableName(name).keyConditionExpression("p = :p").expressionAttributeValues(Map.of(":p", Node.s("a")));
    var pages = Node.CLIENT.queryPaginator(query.build());
    assertEquals(3, pages.stream().count());
    assertEquals(IntStream.range(0, 30).mapToObj(Node::n).toList(), pages.items().stream().map(i -> i.get("r")).toList());
    var backwards = Node.CLIENT.queryPaginator(query.limit(4).scanIndexForward(false).projectionExpression("r").build());
    assertEquals(Node.n(29), backwards.items().iterator().next().get("r"));
    assertEquals(30, backwards.items().stream().distinct().count());
    assertEquals(30, Node.CLIENT.scanPaginator(r -> r.tableName(name).limit(7)).stream().mapToInt(ScanResponse::count).sum());
    var seen = new ArrayList<AttributeValue>();
    for (var segment = 0; segment < 3; segment++) {
      var number = segment;
      Node.CLIENT.scanPaginator(r -> r.tableName(name).segment(number).totalSegments(3)).items().forEach(i -> seen.add(i.get("r")));
    }
    assertEquals(30, seen.size());
    assertEquals(30, new HashSet<>(seen).size());
    var keys = IntStream.range(0, 30).mapToObj(r -> Node.key("a", r)).toList();
    var got = Node.CLIENT.batchGetItemPaginator(r -> r.requestItems(Map.of(name, KeysAndAttributes.builder().keys(keys).build())));
    assertEquals(30, got.stream().mapToInt(p -> p.responses().get(name).size()).sum());
  }

  @Test
  void theAsyncClientReadsAndWrites() {
    var name = Node.table("async");
    var puts = IntStream.range(0, 50).mapToObj(r -> Node.ASYNC.putItem(i -> i.tableName(name).item(Node.key("a", r)))).toList();
    puts.forEach(put -> put.join());
    var found = new ArrayList<AttributeValue>();
    Node.ASYNC.scanPaginator(r -> r.tableName(name).limit(9)).items().subscribe(item -> found.add(item.get("r"))).join();
    assertEquals(50, new HashSet<>(found).size());
    var error = assertThrows(CompletionException.class, () -> Node.ASYNC.getItem(r -> r.tableName("no-such-table").key(Node.key("a", 1))).join());
    assertInstanceOf(ResourceNotFoundException.class, error.getCause());
    assertEquals(TableStatus.ACTIVE, Node.ASYNC.waiter().waitUntilTableExists(r -> r.tableName(name)).join().matched().response().orElseThrow().table().tableStatus());
  }

  @Test
  void indexesSelectWhatTheyProject() throws InterruptedException {
    var name = Node.table("indexes", r -> r
        .attributeDefinitions(a -> a.attributeName("p").attributeType("S"), a -> a.attributeName("r").attributeType("N"),
            a -> a.attributeName("g").attributeType("S"), a -> a.attributeName("l").attributeType("B"))
        .globalSecondaryIndexes(g -> g.indexName("by-g").keySchema(k -> k.attributeName("g").keyType("HASH")).projection(p -> p.projectionType("KEYS_ONLY")))
        .localSecondaryIndexes(l -> l.indexName("by-l").keySchema(k -> k.attributeName("p").keyType("HASH"), k -> k.attributeName("l").keyType("RANGE"))
            .projection(p -> p.projectionType("INCLUDE").nonKeyAttributes("v"))));
    for (var r = 0; r < 6; r++) {
      var item = Node.with(Node.key("a", r), Map.of("g", Node.s("same"), "l", AttributeValue.fromB(SdkBytes.fromByteArray(new byte[] {(byte) (200 - r)})), "v", Node.n(r), "w", Node.n(r)));
      Node.CLIENT.putItem(i -> i.tableName(name).item(item));
    }
    var global = QueryRequest.builder().tableName(name).indexName("by-g").keyConditionExpression("g = :g").expressionAttributeValues(Map.of(":g", Node.s("same")));
    Node.eventually("the index follows", () -> Node.CLIENT.query(global.build()).count() == 6);
    assertEquals(6, Node.CLIENT.queryPaginator(global.limit(1).build()).items().stream().distinct().count());
    assertEquals(Set.of("p", "r", "g"), Node.CLIENT.query(global.build()).items().get(0).keySet());
    Node.rejected("ValidationException", "Select type ALL_ATTRIBUTES is not supported for global secondary index by-g because its projection type is not ALL",
        () -> Node.CLIENT.query(global.select(Select.ALL_ATTRIBUTES).build()));
    var local = QueryRequest.builder().tableName(name).indexName("by-l").keyConditionExpression("p = :p").expressionAttributeValues(Map.of(":p", Node.s("a")));
    assertEquals(Node.n(5), Node.CLIENT.query(local.build()).items().get(0).get("r"));
    assertEquals(Set.of("p", "r", "l", "v"), Node.CLIENT.query(local.build()).items().get(0).keySet());
    assertEquals(Set.of("p", "r", "l", "v", "w", "g"), Node.CLIENT.query(local.select(Select.ALL_ATTRIBUTES).consistentRead(true).build()).items().get(0).keySet());
    var written = Node.CLIENT.putItem(r -> r.tableName(name).item(Node.key("a", 9)).returnItemCollectionMetrics("SIZE").returnConsumedCapacity("INDEXES"));
    assertEquals(Map.of("p", Node.s("a")), written.itemCollectionMetrics().itemCollectionKey());
    assertEquals(2, written.itemCollectionMetrics().sizeEstimateRangeGB().size());
    assertEquals(1.0, written.consumedCapacity().table().capacityUnits());
  }

  @Test
  void transactionsTellWhyTheyWereCancelled() {
    var name = Node.table("transactions");
    Node.CLIENT.putItem(r -> r.tableName(name).item(Node.key("a", 1)));
    var put = TransactWriteItem.builder().put(p -> p.tableName(name).item(Node.key("a", 2))).build();
    var failing = TransactWriteItem.builder().put(p -> p.tableName(name).item(Node.key("a", 1)).conditionExpression("attribute_not_exists(p)")
        .returnValuesOnConditionCheckFailure("ALL_OLD")).build();
    var error = Node.rejected("TransactionCanceledException", "[None, ConditionalCheckFailed]", () -> Node.CLIENT.transactWriteItems(r -> r.transactItems(put, failing)));
    var reasons = assertInstanceOf(TransactionCanceledException.class, error).cancellationReasons();
    assertEquals(List.of("None", "ConditionalCheckFailed"), reasons.stream().map(CancellationReason::code).toList());
    assertFalse(reasons.get(0).hasItem());
    assertEquals(Node.key("a", 1), reasons.get(1).item());
    assertFalse(Node.CLIENT.getItem(r -> r.tableName(name).key(Node.key("a", 2))).hasItem());
    for (var time = 0; time < 2; time++) {
      Node.CLIENT.transactWriteItems(r -> r.clientRequestToken("token").transactItems(put));
    }
    assertThrows(IdempotentParameterMismatchException.class, () -> Node.CLIENT.transactWriteItems(r -> r.clientRequestToken("token")
        .transactItems(TransactWriteItem.builder().delete(d -> d.tableName(name).key(Node.key("a", 2))).build())));
    var read = Node.CLIENT.transactGetItems(r -> r.transactItems(
        TransactGetItem.builder().get(g -> g.tableName(name).key(Node.key("a", 2))).build(), TransactGetItem.builder().get(g -> g.tableName(name).key(Node.key("a", 3))).build()));
    assertEquals(Node.key("a", 2), read.responses().get(0).item());
    assertFalse(read.responses().get(1).hasItem());
  }

  @Test
  void streamsTellChangesInTheirOrder() throws InterruptedException {
    var name = Node.table("streams", r -> r.streamSpecification(s -> s.streamEnabled(true).streamViewType(StreamViewType.NEW_AND_OLD_IMAGES)));
    for (var v = 0; v < 5; v++) {
      var item = Node.with(Node.key("a", 1), Map.of("v", Node.n(v)));
      Node.CLIENT.putItem(r -> r.tableName(name).item(item));
    }
    Node.CLIENT.deleteItem(r -> r.tableName(name).key(Node.key("a", 1)));
    var arn = Node.CLIENT.describeTable(r -> r.tableName(name)).table().latestStreamArn();
    assertEquals(List.of(arn), Node.STREAMS.listStreams(r -> r.tableName(name)).streams().stream().map(Stream::streamArn).toList());
    var iterators = new ArrayList<String>();
    for (var shard : Node.STREAMS.describeStream(r -> r.streamArn(arn)).streamDescription().shards()) {
      iterators.add(Node.STREAMS.getShardIterator(r -> r.streamArn(arn).shardId(shard.shardId()).shardIteratorType(ShardIteratorType.TRIM_HORIZON)).shardIterator());
    }
    var records = new ArrayList<software.amazon.awssdk.services.dynamodb.model.Record>();
    Node.eventually("all records come", () -> {
      iterators.replaceAll(iterator -> {
        var answer = Node.STREAMS.getRecords(r -> r.shardIterator(iterator).limit(2));
        records.addAll(answer.records());
        return answer.nextShardIterator();
      });
      return records.size() >= 6;
    });
    assertEquals(List.of("INSERT", "MODIFY", "MODIFY", "MODIFY", "MODIFY", "REMOVE"), records.stream().map(r -> r.eventNameAsString()).toList());
    assertEquals(Node.n(3), records.get(4).dynamodb().oldImage().get("v"));
    assertEquals(Node.n(4), records.get(4).dynamodb().newImage().get("v"));
    assertFalse(records.get(5).dynamodb().hasNewImage());
    assertEquals(Node.key("a", 1), records.get(5).dynamodb().keys());
    assertNull(records.get(5).userIdentity());
  }

  @Test
  void statements() {
    var name = Node.table("statements");
    Node.CLIENT.executeStatement(r -> r.statement("INSERT INTO statements VALUE {'p': ?, 'r': ?, 'tags': <<'x', 'y'>>}").parameters(Node.s("a"), Node.n(1)));
    Node.rejected("DuplicateItemException", "Duplicate primary key exists in table", () -> Node.CLIENT.executeStatement(r -> r.statement("INSERT INTO statements VALUE {'p': 'a', 'r': 1}")));
    assertEquals(Set.of("x", "y"), Set.copyOf(Node.CLIENT.executeStatement(r -> r.statement("SELECT tags FROM statements WHERE p = 'a' AND r = 1")).items().get(0).get("tags").ss()));
    var answers = Node.CLIENT.batchExecuteStatement(r -> r.statements(
        BatchStatementRequest.builder().statement("UPDATE statements SET v = 1 WHERE p = 'a' AND r = 1").build(),
        BatchStatementRequest.builder().statement("UPDATE statements SET v = 1 WHERE p = 'a' AND r = 2").build())).responses();
    assertNull(answers.get(0).error());
    assertEquals(BatchStatementErrorCodeEnum.CONDITIONAL_CHECK_FAILED, answers.get(1).error().code());
    var error = assertThrows(TransactionCanceledException.class, () -> Node.CLIENT.executeTransaction(r -> r.transactStatements(
        ParameterizedStatement.builder().statement("DELETE FROM statements WHERE p = 'a' AND r = 1").build(),
        ParameterizedStatement.builder().statement("UPDATE statements SET v = 1 WHERE p = 'a' AND r = 2").build())));
    assertEquals("ConditionalCheckFailed", error.cancellationReasons().get(1).code());
    assertTrue(Node.CLIENT.getItem(r -> r.tableName(name).key(Node.key("a", 1))).hasItem());
  }
}

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static software.amazon.awssdk.enhanced.dynamodb.mapper.StaticAttributeTags.atomicCounter;
import static software.amazon.awssdk.enhanced.dynamodb.mapper.StaticAttributeTags.primaryPartitionKey;
import static software.amazon.awssdk.enhanced.dynamodb.mapper.StaticAttributeTags.primarySortKey;
import static software.amazon.awssdk.enhanced.dynamodb.mapper.StaticAttributeTags.secondaryPartitionKey;

import java.math.BigDecimal;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Set;
import org.junit.jupiter.api.Test;
import software.amazon.awssdk.core.SdkBytes;
import software.amazon.awssdk.enhanced.dynamodb.AttributeConverterProvider;
import software.amazon.awssdk.enhanced.dynamodb.AttributeValueType;
import software.amazon.awssdk.enhanced.dynamodb.EnhancedType;
import software.amazon.awssdk.enhanced.dynamodb.Key;
import software.amazon.awssdk.enhanced.dynamodb.TableMetadata;
import software.amazon.awssdk.enhanced.dynamodb.TableSchema;
import software.amazon.awssdk.enhanced.dynamodb.document.EnhancedDocument;
import software.amazon.awssdk.enhanced.dynamodb.mapper.StaticImmutableTableSchema;
import software.amazon.awssdk.enhanced.dynamodb.mapper.StaticTableSchema;
import software.amazon.awssdk.enhanced.dynamodb.model.QueryConditional;

/** The Enhanced Client with static schemas, and with documents that have no schema. */
class SchemaTest {
  /** The class that a static schema maps. */
  static final class Thing {
    String id;
    BigDecimal size;
    SdkBytes bytes;
    Set<Integer> numbers;
    String owner;

    String id() { return id; }
    void id(String value) { id = value; }
    BigDecimal size() { return size; }
    void size(BigDecimal value) { size = value; }
    SdkBytes bytes() { return bytes; }
    void bytes(SdkBytes value) { bytes = value; }
    Set<Integer> numbers() { return numbers; }
    void numbers(Set<Integer> value) { numbers = value; }
    String owner() { return owner; }
    void owner(String value) { owner = value; }
  }

  private static final TableSchema<Thing> THINGS = StaticTableSchema.builder(Thing.class).newItemSupplier(Thing::new)
      .addAttribute(String.class, a -> a.name("a*t:t.r-i#b+3/4(&?5=@)<6>!c$%").getter(Thing::id).setter(Thing::id).tags(primaryPartitionKey()))
      .addAttribute(BigDecimal.class, a -> a.name("size").getter(Thing::size).setter(Thing::size).tags(primarySortKey()))
      .addAttribute(SdkBytes.class, a -> a.name("bytes").getter(Thing::bytes).setter(Thing::bytes))
      .addAttribute(EnhancedType.setOf(Integer.class), a -> a.name("numbers").getter(Thing::numbers).setter(Thing::numbers))
      .addAttribute(String.class, a -> a.name("owner").getter(Thing::owner).setter(Thing::owner).tags(secondaryPartitionKey("by-owner"))).build();

  @Test
  void staticSchemas() throws InterruptedException {
    var things = Node.MAPPER.table("things", THINGS);
    things.createTable();
    Node.exists("things");
    assertEquals("by-owner", things.describeTable().table().globalSecondaryIndexes().get(0).indexName());
    var thing = new Thing();
    thing.id = "one";
    thing.size = new BigDecimal("12345678901234567890123456789012345.678");
    thing.bytes = SdkBytes.fromByteArray(new byte[0]);
    thing.numbers = Set.of(-1, 0, 1);
    things.putItem(thing);
    var back = things.getItem(thing);
    assertEquals(thing.size, back.size);
    assertEquals(thing.bytes, back.bytes);
    assertEquals(thing.numbers, back.numbers);
    thing.owner = "ada";
    thing.numbers = null;
    assertNull(things.updateItem(thing).numbers);
    var owned = things.index("by-owner").query(QueryConditional.keyEqualTo(k -> k.partitionValue("ada")));
    Node.eventually("the index follows", () -> owned.stream().flatMap(p -> p.items().stream()).map(Thing::id).toList().equals(List.of("one")));
    things.deleteTable();
    Node.WAITER.waitUntilTableNotExists(r -> r.tableName("things"));
  }

  /** An immutable value. */
  record Point(String id, Integer x, Long count) {
    static final class Builder {
      private String id;
      private Integer x;
      private Long count;

      void id(String value) { id = value; }
      void x(Integer value) { x = value; }
      void count(Long value) { count = value; }
      Point build() { return new Point(id, x, count); }
    }
  }

  @Test
  void immutableSchemas() {
    var points = Node.MAPPER.table("points", StaticImmutableTableSchema.builder(Point.class, Point.Builder.class).newItemBuilder(Point.Builder::new, Point.Builder::build)
        .addAttribute(String.class, a -> a.name("id").getter(Point::id).setter(Point.Builder::id).tags(primaryPartitionKey()))
        .addAttribute(Integer.class, a -> a.name("x").getter(Point::x).setter(Point.Builder::x))
        .addAttribute(Long.class, a -> a.name("count").getter(Point::count).setter(Point.Builder::count)
            .tags(atomicCounter())).build());
    points.createTable();
    Node.exists("points");
    assertEquals(0L, points.updateItem(new Point("a", 1, null)).count());
    assertEquals(new Point("a", 2, 1L), points.updateItem(new Point("a", 2, 77L)));
    assertEquals(new Point("a", 2, 1L), points.deleteItem(Key.builder().partitionValue("a").build()));
  }

  @Test
  void documentsWithoutASchema() {
    var documents = Node.MAPPER.table("documents", TableSchema.documentSchemaBuilder()
        .addIndexPartitionKey(TableMetadata.primaryIndexName(), "id", AttributeValueType.S)
        .addIndexSortKey(TableMetadata.primaryIndexName(), "n", AttributeValueType.N)
        .attributeConverterProviders(AttributeConverterProvider.defaultProvider()).build());
    documents.createTable();
    Node.exists("documents");
    var text = """
        {"id":"a","n":1,"list":[1,"two",null,true,{"deep":[[]]}],"map":{"x":{"y":""}},"none":null,"big":1.23456789012345678901234567890123456}""";
    documents.putItem(EnhancedDocument.fromJson(text));
    var key = Key.builder().partitionValue("a").sortValue(1).build();
    assertEquals(EnhancedDocument.fromJson(text).toMap(), documents.getItem(key).toMap());
    var more = EnhancedDocument.builder().attributeConverterProviders(AttributeConverterProvider.defaultProvider()).putString("id", "a").putNumber("n", 2)
        .putStringSet("set", Set.of("x", "y")).putNull("none").putMap("map", Map.of("k", 1), EnhancedType.of(String.class), EnhancedType.of(Integer.class)).build();
    documents.updateItem(more);
    assertEquals(Set.of("x", "y"), documents.getItem(r -> r.key(k -> k.partitionValue("a").sortValue(2))).getStringSet("set"));
    assertEquals(2, documents.query(QueryConditional.keyEqualTo(k -> k.partitionValue("a"))).items().stream().count());
  }

  @Test
  void theAsyncMapper() {
    var things = Node.ASYNC_MAPPER.table("async-things", THINGS);
    things.createTable().join();
    Node.exists("async-things");
    var sizes = new ArrayList<BigDecimal>();
    for (var n = 0; n < 20; n++) {
      var thing = new Thing();
      thing.id = "one";
      thing.size = BigDecimal.valueOf(n);
      sizes.add(thing.size);
      things.putItem(thing).join();
    }
    var found = new ArrayList<BigDecimal>();
    things.query(r -> r.queryConditional(QueryConditional.keyEqualTo(k -> k.partitionValue("one"))).limit(6)).items().subscribe(thing -> found.add(thing.size)).join();
    assertEquals(sizes, found);
    assertTrue(things.scan().items().subscribe(thing -> {}).thenApply(done -> true).join());
  }
}

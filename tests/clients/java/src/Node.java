import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.net.URI;
import java.time.Duration;
import java.util.HashMap;
import java.util.Map;
import java.util.function.BooleanSupplier;
import java.util.function.Consumer;
import org.junit.jupiter.api.function.Executable;
import software.amazon.awssdk.auth.credentials.EnvironmentVariableCredentialsProvider;
import software.amazon.awssdk.awscore.client.builder.AwsClientBuilder;
import software.amazon.awssdk.core.waiters.WaiterOverrideConfiguration;
import software.amazon.awssdk.enhanced.dynamodb.DynamoDbEnhancedAsyncClient;
import software.amazon.awssdk.enhanced.dynamodb.DynamoDbEnhancedClient;
import software.amazon.awssdk.regions.Region;
import software.amazon.awssdk.retries.api.BackoffStrategy;
import software.amazon.awssdk.services.dynamodb.DynamoDbAsyncClient;
import software.amazon.awssdk.services.dynamodb.DynamoDbClient;
import software.amazon.awssdk.services.dynamodb.model.AttributeValue;
import software.amazon.awssdk.services.dynamodb.model.BillingMode;
import software.amazon.awssdk.services.dynamodb.model.CreateTableRequest;
import software.amazon.awssdk.services.dynamodb.model.DynamoDbException;
import software.amazon.awssdk.services.dynamodb.model.KeyType;
import software.amazon.awssdk.services.dynamodb.streams.DynamoDbStreamsClient;
import software.amazon.awssdk.services.dynamodb.waiters.DynamoDbWaiter;

/** The clients of the node at DYNAMODB_ENDPOINT, and helpers that all tests share. */
final class Node {
  static final DynamoDbClient CLIENT = made(DynamoDbClient.builder()).build();
  static final DynamoDbAsyncClient ASYNC = made(DynamoDbAsyncClient.builder()).build();
  static final DynamoDbStreamsClient STREAMS = made(DynamoDbStreamsClient.builder()).build();
  static final DynamoDbEnhancedClient MAPPER = DynamoDbEnhancedClient.builder().dynamoDbClient(CLIENT).build();
  static final DynamoDbEnhancedAsyncClient ASYNC_MAPPER = DynamoDbEnhancedAsyncClient.builder().dynamoDbClient(ASYNC).build();
  static final DynamoDbWaiter WAITER = DynamoDbWaiter.builder().client(CLIENT).overrideConfiguration(
      WaiterOverrideConfiguration.builder().maxAttempts(300).backoffStrategyV2(BackoffStrategy.fixedDelayWithoutJitter(Duration.ofMillis(50))).build()).build();

  private Node() {}

  /** Retries are disabled, so that a test sees every response. */
  private static <B extends AwsClientBuilder<B, ?>> B made(B builder) {
    return builder.endpointOverride(URI.create(System.getenv("DYNAMODB_ENDPOINT"))).region(Region.US_EAST_1)
        .credentialsProvider(EnvironmentVariableCredentialsProvider.create())
        .overrideConfiguration(o -> o.retryStrategy(r -> r.maxAttempts(1)));
  }

  /** Creates a table with the string key p and the numeric range key r, and waits for it. */
  @SafeVarargs
  static String table(String name, Consumer<CreateTableRequest.Builder>... changes) {
    var request = CreateTableRequest.builder().tableName(name).billingMode(BillingMode.PAY_PER_REQUEST)
        .attributeDefinitions(a -> a.attributeName("p").attributeType("S"), a -> a.attributeName("r").attributeType("N"))
        .keySchema(k -> k.attributeName("p").keyType(KeyType.HASH), k -> k.attributeName("r").keyType(KeyType.RANGE));
    for (var change : changes) {
      change.accept(request);
    }
    CLIENT.createTable(request.build());
    exists(name);
    return name;
  }

  static void exists(String name) {
    WAITER.waitUntilTableExists(r -> r.tableName(name));
  }

  static AttributeValue s(String text) {
    return AttributeValue.fromS(text);
  }

  static AttributeValue n(Object number) {
    return AttributeValue.fromN(number.toString());
  }

  static Map<String, AttributeValue> key(String p, int r) {
    return Map.of("p", s(p), "r", n(r));
  }

  static Map<String, AttributeValue> with(Map<String, AttributeValue> key, Map<String, AttributeValue> more) {
    var item = new HashMap<>(key);
    item.putAll(more);
    return item;
  }

  static Map<String, AttributeValue> get(String table, Map<String, AttributeValue> key) {
    return CLIENT.getItem(r -> r.tableName(table).key(key).consistentRead(true)).item();
  }

  /** Asserts that a call fails with this error code and a message that contains this text. */
  static DynamoDbException rejected(String code, String message, Executable call) {
    var error = assertThrows(DynamoDbException.class, call);
    assertEquals(code, error.awsErrorDetails().errorCode(), error.getMessage());
    assertTrue(error.awsErrorDetails().errorMessage().contains(message), error.getMessage());
    assertTrue(error.requestId() != null && error.statusCode() == 400);
    return error;
  }

  static void eventually(String what, BooleanSupplier look) throws InterruptedException {
    for (var end = System.nanoTime() + Duration.ofSeconds(30).toNanos(); !look.getAsBoolean(); Thread.sleep(10)) {
      assertTrue(System.nanoTime() < end, what + ": not within 30 s");
    }
  }
}

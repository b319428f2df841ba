import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.PrintStream;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.AlterConfigOp;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.internals.BuiltInPartitioner;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;

/** Usage: Topics BROKER set TOPIC PARTITIONS MESSAGE_BYTES_MAX, or Topics BROKER read TOPIC. */
public class Topics {
  public static void main(String[] arguments) throws Exception {
    Map<String, Object> settings = Map.of("bootstrap.servers", arguments[0]);
    if (arguments[1].equals("set")) {
      set(settings, arguments[2], Integer.parseInt(arguments[3]), arguments[4]);
    } else {
      read(settings, arguments[2]);
    }
  }

  static void set(Map<String, Object> settings, String topic, int partitions, String bytesMax)
      throws Exception {
    var limit = new ConfigEntry("max.message.bytes", bytesMax);
    try (var admin = Admin.create(settings)) {
      if (admin.listTopics().names().get().contains(topic)) {
        var resource = new ConfigResource(ConfigResource.Type.TOPIC, topic);
        var change = new AlterConfigOp(limit, AlterConfigOp.OpType.SET);
        admin.incrementalAlterConfigs(Map.of(resource, List.of(change))).all().get();
      } else {
        var created = new NewTopic(topic, partitions, (short) 1);
        admin.createTopics(List.of(created.configs(Map.of(limit.name(), bytesMax)))).all().get();
      }
    }
  }

  /** Prints the key and the value of each message, separated by a tab. */
  static void read(Map<String, Object> settings, String topic) {
    var out = new PrintStream(System.out, false, UTF_8);
    var bytes = new ByteArrayDeserializer();
    try (var consumer = new KafkaConsumer<>(settings, bytes, bytes)) {
      int count = consumer.partitionsFor(topic).size();
      for (int index = 0; index < count; index++) {
        var partition = new TopicPartition(topic, index);
        consumer.assign(List.of(partition));
        consumer.seekToBeginning(List.of(partition));
        long end = consumer.endOffsets(List.of(partition)).get(partition);
        while (consumer.position(partition) < end) {
          for (var message : consumer.poll(Duration.ofSeconds(1))) {
            var key = new String(message.key(), UTF_8);
            if (BuiltInPartitioner.partitionForKey(message.key(), count) != index) {
              throw new AssertionError(key + " is in the wrong partition");
            }
            out.println(key + "\t" + new String(message.value(), UTF_8));
          }
        }
      }
    }
    out.flush();
  }
}

import com.amazonaws.services.dynamodbv2.streamsadapter.AmazonDynamoDBStreamsAdapterClient;
import com.amazonaws.services.dynamodbv2.streamsadapter.StreamsSchedulerFactory;
import com.amazonaws.services.dynamodbv2.streamsadapter.model.DynamoDBStreamsProcessRecordsInput;
import com.amazonaws.services.dynamodbv2.streamsadapter.polling.DynamoDBStreamsPollingConfig;
import com.amazonaws.services.dynamodbv2.streamsadapter.processor.DynamoDBStreamsShardRecordProcessor;
import java.net.URI;
import java.util.concurrent.atomic.AtomicInteger;
import software.amazon.awssdk.auth.credentials.AwsBasicCredentials;
import software.amazon.awssdk.auth.credentials.StaticCredentialsProvider;
import software.amazon.awssdk.regions.Region;
import software.amazon.awssdk.services.cloudwatch.CloudWatchAsyncClient;
import software.amazon.awssdk.services.dynamodb.DynamoDbAsyncClient;
import software.amazon.awssdk.services.dynamodb.streams.DynamoDbStreamsClient;
import software.amazon.kinesis.common.ConfigsBuilder;
import software.amazon.kinesis.common.InitialPositionInStream;
import software.amazon.kinesis.common.InitialPositionInStreamExtended;
import software.amazon.kinesis.coordinator.Scheduler;
import software.amazon.kinesis.exceptions.InvalidStateException;
import software.amazon.kinesis.exceptions.ShutdownException;
import software.amazon.kinesis.lifecycle.events.InitializationInput;
import software.amazon.kinesis.lifecycle.events.LeaseLostInput;
import software.amazon.kinesis.lifecycle.events.ShardEndedInput;
import software.amazon.kinesis.lifecycle.events.ShutdownRequestedInput;
import software.amazon.kinesis.metrics.NullMetricsFactory;
import software.amazon.kinesis.processor.RecordProcessorCheckpointer;

/**
 * Reads a number of changes from a stream, and prints each as `change ID N`. The library stores its
 * checkpoints in a table on the same server, so that the next run resumes from them.
 *
 * <p>Arguments: endpoint, ARN of the stream, name of the application, number of changes.
 */
public class Consume {
    static final AtomicInteger SEEN = new AtomicInteger();

    static class Processor implements DynamoDBStreamsShardRecordProcessor {
        private String shard;

        public void initialize(InitializationInput input) {
            shard = input.shardId();
            System.out.println("begin " + shard + " at " + input.extendedSequenceNumber());
        }

        public void processRecords(DynamoDBStreamsProcessRecordsInput input) {
            for (var record : input.records()) {
                var image = record.getRecord().dynamodb().newImage();
                System.out.println("change " + image.get("id").s() + " " + image.get("n").n());
            }
            if (!input.records().isEmpty()) {
                checkpoint(input.checkpointer());
                SEEN.addAndGet(input.records().size());
            }
        }

        public void shardEnded(ShardEndedInput input) {
            checkpoint(input.checkpointer());
            System.out.println("end " + shard);
        }

        public void shutdownRequested(ShutdownRequestedInput input) {
            checkpoint(input.checkpointer());
        }

        public void leaseLost(LeaseLostInput input) {
            System.out.println("lost " + shard);
        }

        private static void checkpoint(RecordProcessorCheckpointer at) {
            try {
                at.checkpoint();
            } catch (InvalidStateException | ShutdownException error) {
                throw new IllegalStateException(error);
            }
        }
    }

    static Scheduler scheduler(URI endpoint, String stream, String application) {
        var region = Region.US_EAST_1;
        var anyone = StaticCredentialsProvider.create(AwsBasicCredentials.create("kcl", "any"));
        var tables = DynamoDbAsyncClient.builder().endpointOverride(endpoint).region(region).credentialsProvider(anyone).build();
        var streams = DynamoDbStreamsClient.builder().endpointOverride(endpoint).region(region).credentialsProvider(anyone).build();
        // This client is never called, because metrics are disabled.
        var metrics = CloudWatchAsyncClient.builder().endpointOverride(endpoint).region(region).credentialsProvider(anyone).build();
        var adapter = new AmazonDynamoDBStreamsAdapterClient(streams, region);
        var oldest = InitialPositionInStreamExtended.newInitialPosition(InitialPositionInStream.TRIM_HORIZON);
        var tracker = StreamsSchedulerFactory.createSingleStreamTracker(stream, oldest);
        var worker = "worker-" + ProcessHandle.current().pid();
        var configs = new ConfigsBuilder(tracker, application, adapter, tables, metrics, worker, Processor::new);
        // Use the shortest possible intervals.
        var leases = configs.leaseManagementConfig()
            .failoverTimeMillis(1000)
            .shardSyncIntervalMillis(0)
            .leasesRecoveryAuditorExecutionFrequencyMillis(2000);
        leases.workerUtilizationAwareAssignmentConfig().disableWorkerMetrics(true);
        var polling = new DynamoDBStreamsPollingConfig(adapter).idleTimeBetweenReadsInMillis(100);
        return StreamsSchedulerFactory.createScheduler(
            configs.checkpointConfig(),
            configs.coordinatorConfig().parentShardPollIntervalMillis(200),
            leases,
            configs.lifecycleConfig(),
            configs.metricsConfig().metricsFactory(new NullMetricsFactory()),
            configs.processorConfig(),
            configs.retrievalConfig().retrievalSpecificConfig(polling),
            adapter);
    }

    public static void main(String[] arguments) throws Exception {
        var scheduler = scheduler(URI.create(arguments[0]), arguments[1], arguments[2]);
        int wanted = Integer.parseInt(arguments[3]);
        var thread = new Thread(scheduler);
        thread.start();
        while (SEEN.get() < wanted) {
            Thread.sleep(50);
        }
        // Keep reading briefly, to detect changes beyond the expected number.
        Thread.sleep(1000);
        // A graceful shutdown checkpoints all printed changes. Without it, the next run would wait
        // two minutes for this worker's leases.
        scheduler.shutdown();
        thread.join(20_000);
        System.exit(0);
    }
}

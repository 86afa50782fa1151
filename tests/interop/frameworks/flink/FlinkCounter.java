import java.nio.charset.StandardCharsets;
import java.util.HashMap;
import java.util.Map;
import java.util.Objects;
import org.apache.flink.api.common.eventtime.WatermarkStrategy;
import org.apache.flink.api.common.functions.OpenContext;
import org.apache.flink.api.common.functions.RichFlatMapFunction;
import org.apache.flink.api.common.serialization.SerializationSchema;
import org.apache.flink.api.common.serialization.SimpleStringSchema;
import org.apache.flink.api.common.state.CheckpointListener;
import org.apache.flink.api.common.state.ValueState;
import org.apache.flink.api.common.state.ValueStateDescriptor;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.connector.base.DeliveryGuarantee;
import org.apache.flink.connector.kafka.sink.KafkaRecordSerializationSchema;
import org.apache.flink.connector.kafka.sink.KafkaSink;
import org.apache.flink.connector.kafka.sink.TransactionNamingStrategy;
import org.apache.flink.connector.kafka.source.KafkaSource;
import org.apache.flink.connector.kafka.source.enumerator.initializer.OffsetsInitializer;
import org.apache.flink.runtime.state.FunctionInitializationContext;
import org.apache.flink.runtime.state.FunctionSnapshotContext;
import org.apache.flink.streaming.api.checkpoint.CheckpointedFunction;
import org.apache.flink.streaming.api.datastream.DataStream;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;
import org.apache.flink.util.Collector;

/**
 * Copies the topic "input" to "output" and appends each key's running count, in a Flink cluster inside this process.
 *
 * <p>Arguments: the bootstrap servers, the URI of the checkpoint directory and, optionally, the URI of a checkpoint to recover from.
 */
public final class FlinkCounter {
    private FlinkCounter() {}

    public static void main(String[] arguments) throws Exception {
        String bootstrap = arguments[0];
        Map<String, String> settings = new HashMap<>();
        settings.put("parallelism.default", "2");
        settings.put("execution.checkpointing.interval", "1s");
        settings.put("execution.checkpointing.dir", arguments[1]);
        settings.put("execution.checkpointing.externalized-checkpoint-retention", "RETAIN_ON_CANCELLATION");
        // The loss of a broker must not fail the job.
        settings.put("restart-strategy.type", "none");
        for (String address : new String[] {"rest.bind-address", "jobmanager.bind-host", "taskmanager.bind-host"}) {
            settings.put(address, "127.0.0.1");
        }
        if (arguments.length > 2) {
            settings.put("execution.state-recovery.path", arguments[2]);
        }
        StreamExecutionEnvironment flink = StreamExecutionEnvironment.getExecutionEnvironment(Configuration.fromMap(settings));

        KafkaSource<String> source = KafkaSource.<String>builder()
                .setBootstrapServers(bootstrap)
                .setTopics("input")
                .setGroupId("counter")
                .setStartingOffsets(OffsetsInitializer.earliest())
                .setValueOnlyDeserializer(new SimpleStringSchema())
                .build();
        DataStream<String> counted = flink.fromSource(source, WatermarkStrategy.noWatermarks(), "input")
                .keyBy(FlinkCounter::key)
                .flatMap(new Count());
        // The two strategies find the transactions to abort after a recovery with different requests, so each gets half of the keys.
        counted.filter(FlinkCounter::hasEvenKey).sinkTo(sink(bootstrap, TransactionNamingStrategy.INCREMENTING));
        counted.filter(record -> !hasEvenKey(record)).sinkTo(sink(bootstrap, TransactionNamingStrategy.POOLING));
        flink.execute("counter");
    }

    private static String key(String record) {
        return record.split(" ")[0];
    }

    private static boolean hasEvenKey(String record) {
        return Integer.parseInt(key(record)) % 2 == 0;
    }

    private static KafkaSink<String> sink(String bootstrap, TransactionNamingStrategy naming) {
        SerializationSchema<String> keys = record -> key(record).getBytes(StandardCharsets.UTF_8);
        return KafkaSink.<String>builder()
                .setBootstrapServers(bootstrap)
                .setDeliveryGuarantee(DeliveryGuarantee.EXACTLY_ONCE)
                .setTransactionNamingStrategy(naming)
                .setTransactionalIdPrefix(naming.name())
                .setRecordSerializer(KafkaRecordSerializationSchema.<String>builder()
                        .setTopic("output")
                        .setKeySerializationSchema(keys)
                        .setValueSerializationSchema(new SimpleStringSchema())
                        .build())
                .build();
    }

    /**
     * Stalls only between a snapshot and the notification that its checkpoint is complete. The sinks run in the same thread, so the
     * recovery has to commit that checkpoint's transactions and abort the next ones.
     */
    private static final class Count extends RichFlatMapFunction<String, String> implements CheckpointedFunction, CheckpointListener {
        private static final long serialVersionUID = 1;
        private static final long INPUT_WAIT_MS = 200;

        private transient ValueState<Long> counts;
        private transient long lastSnapshot;
        private transient long lastCompleted;

        @Override
        public void open(OpenContext context) {
            counts = getRuntimeContext().getState(new ValueStateDescriptor<>("counts", Long.class));
        }

        @Override
        public void flatMap(String record, Collector<String> collector) throws Exception {
            long count = Objects.requireNonNullElse(counts.value(), 0L) + 1;
            counts.update(count);
            String output = record + " " + count;
            collector.collect(output);
            if (lastSnapshot > lastCompleted && Stall.isRequested()) {
                System.out.println("not committing checkpoint " + lastSnapshot);
                Stall.after(output);
            }
        }

        @Override
        public void initializeState(FunctionInitializationContext context) {
            context.getRestoredCheckpointId().ifPresent(id -> System.out.println("recovered from checkpoint " + id));
        }

        @Override
        public void snapshotState(FunctionSnapshotContext context) throws InterruptedException {
            lastSnapshot = context.getCheckpointId();
            if (Stall.isRequested()) {
                // Lets the next record arrive before the notification.
                Thread.sleep(INPUT_WAIT_MS);
            }
        }

        @Override
        public void notifyCheckpointComplete(long checkpoint) {
            lastCompleted = checkpoint;
        }
    }
}

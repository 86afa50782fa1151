import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.ArrayDeque;
import java.util.Map;
import java.util.Queue;
import org.apache.kafka.clients.consumer.Consumer;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.Producer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;

/** The steps of the Java adapter's {@code transact} command. */
final class TransactionSteps {
    private final Producer<byte[], byte[]> producer;
    private final Consumer<byte[], byte[]> consumer;
    private final String topic;
    private final String group;
    private final Queue<ConsumerRecord<byte[], byte[]>> polled = new ArrayDeque<>();

    TransactionSteps(Producer<byte[], byte[]> producer, Consumer<byte[], byte[]> consumer, String topic, String group) {
        this.producer = producer;
        this.consumer = consumer;
        this.topic = topic;
        this.group = group;
    }

    void run(String[] words) throws Exception {
        switch (words[0]) {
            case "init" -> producer.initTransactions();
            case "begin" -> producer.beginTransaction();
            case "send" -> send(Integer.parseInt(words[1]), words[2]);
            case "offsets" -> offsets();
            case "commit" -> producer.commitTransaction();
            case "abort" -> producer.abortTransaction();
            default -> throw new IllegalArgumentException("unknown step: " + words[0]);
        }
    }

    private void send(int partition, String value) throws Exception {
        producer.send(new ProducerRecord<>(topic, partition, null, value.getBytes(StandardCharsets.UTF_8))).get();
    }

    private void offsets() {
        while (polled.isEmpty()) {
            consumer.poll(Duration.ofMillis(200)).forEach(polled::add);
        }
        var record = polled.remove();
        var partition = new TopicPartition(record.topic(), record.partition());
        VersionSpecific.sendOffsets(producer, Map.of(partition, new OffsetAndMetadata(record.offset() + 1)), consumer, group);
    }
}

import java.util.Collection;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.admin.AdminClient;
import org.apache.kafka.clients.admin.ConsumerGroupListing;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.admin.TopicDescription;
import org.apache.kafka.clients.consumer.Consumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.Producer;
import org.apache.kafka.common.KafkaFuture;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.utils.AppInfoParser;

/** Replaces {@code ../src/VersionSpecific.java} for version 2.2 of the client. */
final class VersionSpecific {
    private static final String CLASSIC_ONLY = "it implements only the classic group protocol";

    static final String CLIENT = "Java 2.2";
    static final String VERSION = AppInfoParser.getVersion();
    static final Map<String, String> CANNOT = Map.of(
        "KIP-848: consume in a group", CLASSIC_ONLY,
        "KIP-848: subscribe by pattern", CLASSIC_ONLY,
        "KIP-848: migrate a classic group", CLASSIC_ONLY);
    static final List<String> ACKNOWLEDGEMENTS = List.of();

    private VersionSpecific() {}

    /** This version cannot leave the replication factor to the broker. */
    static NewTopic newTopic(String name, int partitions) {
        return new NewTopic(name, partitions, (short) 1);
    }

    static KafkaFuture<Map<String, TopicDescription>> describeTopics(AdminClient admin, Collection<String> names) {
        return admin.describeTopics(names).all();
    }

    static KafkaFuture<List<String>> listGroups(AdminClient admin) {
        return admin.listConsumerGroups().all().thenApply(groups -> groups.stream().map(ConsumerGroupListing::groupId).toList());
    }

    static void subscribeByPattern(Consumer<?, ?> consumer, String pattern) {
        throw new UnsupportedOperationException(CLASSIC_ONLY);
    }

    static void sendOffsets(
        Producer<?, ?> producer, Map<TopicPartition, OffsetAndMetadata> offsets, Consumer<?, ?> consumer, String group) {
        producer.sendOffsetsToTransaction(offsets, group);
    }

    static void share(Map<String, Object> configuration, String topic, Thread input) {
        throw new UnsupportedOperationException("this client has no share consumer");
    }
}

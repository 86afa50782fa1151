import java.util.Collection;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import org.apache.kafka.clients.admin.AdminClient;
import org.apache.kafka.clients.admin.GroupListing;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.admin.TopicDescription;
import org.apache.kafka.clients.consumer.Consumer;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.consumer.SubscriptionPattern;
import org.apache.kafka.clients.producer.Producer;
import org.apache.kafka.common.KafkaFuture;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.utils.internals.AppInfoParser;

/** The adapter's calls that need the current client. {@code ../2.2/VersionSpecific.java} replaces this file for version 2.2. */
final class VersionSpecific {
    static final String CLIENT = "Kafka's Java client";
    static final String VERSION = AppInfoParser.getVersion();
    static final Map<String, String> CANNOT = Map.of();
    static final List<String> ACKNOWLEDGEMENTS = List.of("accept", "release", "reject", "renew");

    private VersionSpecific() {}

    static NewTopic newTopic(String name, int partitions) {
        return new NewTopic(name, Optional.of(partitions), Optional.empty());
    }

    static KafkaFuture<Map<String, TopicDescription>> describeTopics(AdminClient admin, Collection<String> names) {
        return admin.describeTopics(names).allTopicNames();
    }

    static KafkaFuture<List<String>> listGroups(AdminClient admin) {
        return admin.listGroups().all().thenApply(groups -> groups.stream().map(GroupListing::groupId).toList());
    }

    static void subscribeByPattern(Consumer<?, ?> consumer, String pattern) {
        consumer.subscribe(new SubscriptionPattern(pattern));
    }

    static void sendOffsets(
        Producer<?, ?> producer, Map<TopicPartition, OffsetAndMetadata> offsets, Consumer<?, ?> consumer, String group) {
        producer.sendOffsetsToTransaction(offsets, consumer.groupMetadata());
    }

    /** Consumes as a member of a share group while the thread {@code input} lives. */
    static void share(Map<String, Object> configuration, String topic, Thread input) throws Exception {
        configuration.put("share.acknowledgement.mode", "explicit");
        try (var consumer = new KafkaShareConsumer<>(configuration, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
            consumer.subscribe(List.of(topic));
            var member = new ShareMember(consumer);
            while (input.isAlive()) {
                for (var delivery : member.poll(JavaClient.POLL)) {
                    JavaClient.say(delivery);
                }
            }
        }
    }
}

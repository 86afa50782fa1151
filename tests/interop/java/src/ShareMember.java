import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Set;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.ShareConsumer;

/** The member of the Java adapter's {@code share} command. */
final class ShareMember {
    private final ShareConsumer<byte[], byte[]> consumer;
    /** The deliveries that were renewed. The next poll returns them again. */
    private final Set<Map<String, Object>> renewed = new HashSet<>();

    ShareMember(ShareConsumer<byte[], byte[]> consumer) {
        this.consumer = consumer;
    }

    /** Acknowledges the records of one poll as their values direct, and returns the deliveries that have ended. */
    List<Map<String, Object>> poll(Duration timeout) {
        List<Map<String, Object>> ended = new ArrayList<>();
        for (var record : consumer.poll(timeout)) {
            int count = record.deliveryCount().orElseThrow();
            String action = new String(record.value(), StandardCharsets.UTF_8).split(" ")[count - 1];
            Map<String, Object> delivery =
                Map.of("partition", record.partition(), "offset", record.offset(), "count", count, "action", action);
            var type = renewed.remove(delivery) ? AcknowledgeType.ACCEPT : AcknowledgeType.valueOf(action.toUpperCase(Locale.ROOT));
            consumer.acknowledge(record, type);
            (type == AcknowledgeType.RENEW ? renewed : ended).add(delivery);
        }
        for (var error : consumer.commitSync().values()) {
            if (error.isPresent()) {
                throw error.get();
            }
        }
        return ended;
    }
}

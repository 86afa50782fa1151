import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Optional;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.clients.consumer.ShareConsumer;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.serialization.StringDeserializer;

/** Java's workers for the queue oracle. {@code queue_oracle/workers.py} describes the input and the output. */
final class ShareWorkers {
    private ShareWorkers() {}

    public static void main(String[] arguments) throws IOException {
        var input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        input.lines().map(line -> line.split(" ")).forEach(words -> {
            Map<String, Object> settings = new HashMap<>(
                Map.of("bootstrap.servers", arguments[0], "group.id", words[0], "share.acknowledgement.mode", "explicit"));
            if (!words[1].equals("0")) {
                settings.put("max.poll.records", words[1]);
            }
            new Thread(() -> work(words[0], settings)).start();
        });
        Runtime.getRuntime().halt(0);
    }

    private static void work(String queue, Map<String, Object> settings) {
        while (true) {
            try (var consumer = new KafkaShareConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
                consumer.subscribe(List.of(queue));
                while (poll(consumer)) {
                    consumer.commitSync().values().stream().flatMap(Optional::stream).forEach(System.err::println);
                }
            } catch (KafkaException error) {
                System.err.println(queue + ": " + error);
            } catch (InterruptedException stopped) {
                return;
            }
        }
    }

    /** Runs the jobs of one poll, and returns false after a crash. */
    private static boolean poll(ShareConsumer<String, String> consumer) throws InterruptedException {
        for (ConsumerRecord<String, String> record : consumer.poll(Duration.ofSeconds(1))) {
            String[] words = record.value().split(" ");
            System.out.println(record.topic() + " " + words[0]);
            Thread.sleep(Long.parseLong(words[1]));
            String action = words[Math.min(1 + record.deliveryCount().orElseThrow(), words.length - 1)];
            if (action.equals("crash")) {
                return false;
            }
            consumer.acknowledge(record, AcknowledgeType.valueOf(action.toUpperCase(Locale.ROOT)));
        }
        return true;
    }
}

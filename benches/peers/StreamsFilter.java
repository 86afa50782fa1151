import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.charset.StandardCharsets;
import java.util.Properties;
import java.util.function.Predicate;
import org.apache.kafka.clients.producer.ProducerConfig;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.StreamsConfig;

/**
 * The Kafka Streams applications of functions.py. Each copies the records of the region "eu" from NAME-input to NAME-output:
 * "json" parses each value, and "bytes" searches it.
 *
 * <p>Arguments: the bootstrap servers and the state directory.
 */
final class StreamsFilter {
    private static final ObjectMapper JSON = new ObjectMapper();

    public static void main(String[] arguments) {
        start("json", StreamsFilter::hasRegionField, arguments);
        start("bytes", value -> new String(value, StandardCharsets.ISO_8859_1).contains("\"region\":\"eu\""), arguments);
    }

    private static boolean hasRegionField(byte[] value) {
        try {
            return JSON.readTree(value).path("region").asText().equals("eu");
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }

    private static void start(String name, Predicate<byte[]> keeps, String[] arguments) {
        Properties settings = new Properties();
        settings.put(StreamsConfig.APPLICATION_ID_CONFIG, name);
        settings.put(StreamsConfig.BOOTSTRAP_SERVERS_CONFIG, arguments[0]);
        settings.put(StreamsConfig.STATE_DIR_CONFIG, arguments[1]);
        settings.put(StreamsConfig.PROCESSING_GUARANTEE_CONFIG, StreamsConfig.EXACTLY_ONCE_V2);
        settings.put(StreamsConfig.DEFAULT_KEY_SERDE_CLASS_CONFIG, Serdes.ByteArraySerde.class);
        settings.put(StreamsConfig.DEFAULT_VALUE_SERDE_CLASS_CONFIG, Serdes.ByteArraySerde.class);
        // An application that needs throughput raises the default of 16 KiB.
        settings.put(StreamsConfig.producerPrefix(ProducerConfig.BATCH_SIZE_CONFIG), 256 << 10);

        StreamsBuilder builder = new StreamsBuilder();
        builder.<byte[], byte[]>stream(name + "-input").filter((key, value) -> keeps.test(value)).to(name + "-output");
        KafkaStreams streams = new KafkaStreams(builder.build(), settings);
        streams.setStateListener((state, previous) -> {
            if (state == KafkaStreams.State.ERROR) {
                Runtime.getRuntime().halt(1);
            }
        });
        streams.start();
    }
}

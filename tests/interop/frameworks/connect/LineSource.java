import java.io.IOException;
import java.io.RandomAccessFile;
import java.io.UncheckedIOException;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.apache.kafka.common.config.ConfigDef;
import org.apache.kafka.connect.connector.Task;
import org.apache.kafka.connect.data.Schema;
import org.apache.kafka.connect.source.ConnectorTransactionBoundaries;
import org.apache.kafka.connect.source.ExactlyOnceSupport;
import org.apache.kafka.connect.source.SourceConnector;
import org.apache.kafka.connect.source.SourceRecord;
import org.apache.kafka.connect.source.SourceTask;

/** An exactly-once source that copies the lines of growing files to the topic "output". A line's first word is its key. */
public final class LineSource extends SourceConnector {
    private static final String FILES = "files";
    private static final String POSITION = "position";
    private static final String VERSION = "1";

    private String[] files;

    @Override
    public String version() {
        return VERSION;
    }

    @Override
    public ConfigDef config() {
        return new ConfigDef().define(FILES, ConfigDef.Type.LIST, ConfigDef.Importance.HIGH, "The files to copy.");
    }

    @Override
    public ExactlyOnceSupport exactlyOnceSupport(Map<String, String> settings) {
        return ExactlyOnceSupport.SUPPORTED;
    }

    @Override
    public ConnectorTransactionBoundaries canDefineTransactionBoundaries(Map<String, String> settings) {
        return ConnectorTransactionBoundaries.SUPPORTED;
    }

    @Override
    public Class<? extends Task> taskClass() {
        return LineTask.class;
    }

    @Override
    public void start(Map<String, String> settings) {
        files = settings.get(FILES).split(",");
    }

    @Override
    public List<Map<String, String>> taskConfigs(int maxTasks) {
        List<Map<String, String>> tasks = new ArrayList<>();
        for (int index = 0; index < files.length; index++) {
            if (index < maxTasks) {
                tasks.add(new HashMap<>());
            }
            tasks.get(index % maxTasks).merge(FILES, files[index], (earlier, file) -> earlier + "," + file);
        }
        return tasks;
    }

    @Override
    public void stop() {}

    /** Commits one transaction for each poll. Its source offsets are byte positions. */
    public static final class LineTask extends SourceTask {
        private static final long POLL_INTERVAL_MS = 100;

        private final Map<String, Long> positions = new HashMap<>();
        private String uncommitted;

        @Override
        public String version() {
            return VERSION;
        }

        @Override
        public void start(Map<String, String> settings) {
            for (String file : settings.get(FILES).split(",")) {
                Map<String, Object> offset = context.offsetStorageReader().offset(sourcePartition(file));
                positions.put(file, offset == null ? 0 : (Long) offset.get(POSITION));
            }
        }

        @Override
        public List<SourceRecord> poll() throws InterruptedException {
            if (uncommitted != null) {
                Stall.after(uncommitted);
            }
            Thread.sleep(POLL_INTERVAL_MS);
            List<SourceRecord> records = new ArrayList<>();
            positions.replaceAll((file, position) -> readLines(file, position, records));
            if (records.isEmpty()) {
                return null;
            }
            if (Stall.isRequested()) {
                uncommitted = (String) records.get(0).value();
            } else {
                context.transactionContext().commitTransaction();
            }
            return records;
        }

        @Override
        public void stop() {}

        private static Map<String, String> sourcePartition(String file) {
            return Map.of("file", file);
        }

        /** Adds the complete lines after {@code start} to {@code records}, and returns the position after the last of them. */
        private static long readLines(String file, long start, List<SourceRecord> records) {
            byte[] bytes;
            try (RandomAccessFile input = new RandomAccessFile(file, "r")) {
                bytes = new byte[Math.toIntExact(input.length() - start)];
                input.seek(start);
                input.readFully(bytes);
            } catch (IOException error) {
                throw new UncheckedIOException(error);
            }
            String text = new String(bytes, StandardCharsets.US_ASCII);
            long position = start;
            for (String line : text.substring(0, text.lastIndexOf('\n') + 1).lines().toList()) {
                position += line.length() + 1;
                records.add(new SourceRecord(sourcePartition(file), Map.of(POSITION, position), "output",
                        Schema.STRING_SCHEMA, line.split(" ")[0], Schema.STRING_SCHEMA, line));
            }
            return position;
        }
    }
}

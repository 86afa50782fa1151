import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLong;
import java.util.stream.IntStream;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;

/**
 * Measures one-record transactions with the Java client, on a topic with three partitions.
 *
 * <pre>
 * Transactions rate|visibility BOOTSTRAP TOPIC WARM_UP_SECONDS SECONDS
 * Transactions warm-up BOOTSTRAP TOPIC MAX_SECONDS
 * </pre>
 */
public final class Transactions {
    private static final int PARTITIONS = 3;
    private static final int TIMEOUT_SECONDS = 60;
    private static final int WARM_UP_PRODUCERS = 16;
    private static final long WARM_UP_INTERVAL_NANOS = TimeUnit.SECONDS.toNanos(10);

    private final Clients clients;
    private final String topic;
    private volatile boolean stopping;

    private interface Transaction {
        void run(int partition) throws Exception;
    }

    private record Delivery(int partition, long offset, long nanos) {}

    private Transactions(Clients clients, String topic) {
        this.clients = clients;
        this.topic = topic;
    }

    public static void main(String[] arguments) throws Exception {
        Clients.exitOnFailure();
        Transactions benchmark = new Transactions(new Clients(arguments[1]), arguments[2]);
        long warmUp = Clients.nanoseconds(arguments[3]);
        switch (arguments[0]) {
            case "rate" -> benchmark.rate(warmUp, Clients.nanoseconds(arguments[4]));
            case "visibility" -> benchmark.visibility(warmUp, Clients.nanoseconds(arguments[4]));
            case "warm-up" -> benchmark.warmUpBrokers(warmUp);
            default -> throw new IllegalArgumentException("unknown command " + arguments[0]);
        }
    }

    /**
     * Runs transactions back to back and returns their number per second. Each partition gets a third of the time, so the result
     * does not depend on which leader shares a broker with the coordinator.
     */
    private static double repeat(long nanos, Transaction transaction) throws Exception {
        long start = System.nanoTime();
        long count = 0;
        for (int partition = 0; partition < PARTITIONS; partition++) {
            long end = System.nanoTime() + nanos / PARTITIONS;
            do {
                transaction.run(partition);
                count++;
            } while (System.nanoTime() < end);
        }
        return count * 1e9 / (System.nanoTime() - start);
    }

    private KafkaProducer<byte[], byte[]> producer() {
        KafkaProducer<byte[], byte[]> producer = clients.producer(Map.of("transactional.id", UUID.randomUUID().toString()));
        producer.initTransactions();
        return producer;
    }

    private ProducerRecord<byte[], byte[]> record(int partition) {
        return new ProducerRecord<>(topic, partition, null, Clients.VALUE);
    }

    private void commitOne(KafkaProducer<byte[], byte[]> producer, int partition) {
        producer.beginTransaction();
        producer.send(record(partition));
        producer.commitTransaction();
    }

    private void rate(long warmUp, long nanos) throws Exception {
        try (KafkaProducer<byte[], byte[]> producer = producer()) {
            repeat(warmUp, partition -> commitOne(producer, partition));
            Clients.report("java-rate", repeat(nanos, partition -> commitOne(producer, partition)));
        }
    }

    /** Starts a read_committed consumer at the end of the topic. It runs until {@code stopping} is set. */
    private Thread startConsumer(BlockingQueue<Delivery> deliveries) {
        KafkaConsumer<byte[], byte[]> consumer = clients.consumer(Map.of("isolation.level", "read_committed"));
        List<TopicPartition> partitions = IntStream.range(0, PARTITIONS).mapToObj(n -> new TopicPartition(topic, n)).toList();
        consumer.assign(partitions);
        partitions.forEach(consumer::position);
        Thread thread = new Thread(() -> {
            try (consumer) {
                while (!stopping) {
                    for (ConsumerRecord<byte[], byte[]> record : consumer.poll(Duration.ofMillis(100))) {
                        deliveries.add(new Delivery(record.partition(), record.offset(), System.nanoTime()));
                    }
                }
            }
        });
        thread.start();
        return thread;
    }

    /** The clock starts when the record is acknowledged and the producer calls commit, and stops when poll returns the record. */
    private void visibility(long warmUp, long nanos) throws Exception {
        BlockingQueue<Delivery> deliveries = new LinkedBlockingQueue<>();
        Thread consumer = startConsumer(deliveries);
        List<Long> delays = new ArrayList<>();
        try (KafkaProducer<byte[], byte[]> producer = producer()) {
            Transaction transaction = partition -> {
                producer.beginTransaction();
                var acknowledgement = producer.send(record(partition));
                producer.flush();
                long offset = acknowledgement.get().offset();
                long start = System.nanoTime();
                producer.commitTransaction();
                Delivery delivery = deliveries.poll(TIMEOUT_SECONDS, TimeUnit.SECONDS);
                if (delivery == null || delivery.partition() != partition || delivery.offset() != offset || delivery.nanos() < start) {
                    throw new IllegalStateException("committed offset " + offset + " of partition " + partition + " at " + start
                            + ", but the consumer returned " + delivery);
                }
                delays.add(delivery.nanos() - start);
            };
            repeat(warmUp, transaction);
            delays.clear();
            repeat(nanos, transaction);
        }
        stopping = true;
        consumer.join();
        Collections.sort(delays);
        for (int percentile : new int[] {50, 99}) {
            Clients.report("visible-p" + percentile, delays.get((delays.size() * percentile + 99) / 100 - 1) / 1e6);
        }
        Clients.report("visible-samples", delays.size());
    }

    /**
     * Runs many producers, because one sends too few requests for a broker's JIT compiler. Stops after two intervals in a row that
     * are less than 3 % faster than the best earlier one, or at the time limit.
     */
    private void warmUpBrokers(long maxNanos) throws InterruptedException {
        BlockingQueue<Delivery> deliveries = new LinkedBlockingQueue<>();
        List<Thread> threads = new ArrayList<>(List.of(startConsumer(deliveries)));
        AtomicLong commits = new AtomicLong();
        for (int index = 0; index < WARM_UP_PRODUCERS; index++) {
            int partition = index % PARTITIONS;
            Thread thread = new Thread(() -> {
                try (KafkaProducer<byte[], byte[]> producer = producer()) {
                    while (!stopping) {
                        commitOne(producer, partition);
                        commits.incrementAndGet();
                    }
                }
            });
            thread.start();
            threads.add(thread);
        }
        long elapsed = 0;
        double best = 0;
        int flatIntervals = 0;
        while (elapsed < maxNanos && flatIntervals < 2) {
            long interval = Math.min(WARM_UP_INTERVAL_NANOS, maxNanos - elapsed);
            TimeUnit.NANOSECONDS.sleep(interval);
            elapsed += interval;
            deliveries.clear();
            double rate = commits.getAndSet(0) * 1e9 / interval;
            System.err.printf("  %3.0f s: %.0f transactions/s%n", elapsed / 1e9, rate);
            flatIntervals = rate < best * 1.03 ? flatIntervals + 1 : 0;
            best = Math.max(best, rate);
        }
        stopping = true;
        for (Thread thread : threads) {
            thread.join();
        }
        System.out.printf("Kafka warmed up for %.0f s, until %s.%n", elapsed / 1e9,
                flatIntervals < 2 ? "the time limit" : "it stopped getting faster");
    }
}

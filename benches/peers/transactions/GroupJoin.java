import java.time.Duration;
import java.util.Arrays;
import java.util.Collection;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.Callable;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.concurrent.locks.LockSupport;
import java.util.stream.Stream;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.ConsumerGroupDescription;
import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.GroupState;
import org.apache.kafka.common.TopicPartition;

/**
 * Measures how a stable KIP-848 group of Java consumers takes in one more member, while every partition receives records.
 *
 * <pre>GroupJoin BOOTSTRAP TOPIC MEMBERS</pre>
 *
 * The topic has two partitions for each member, including the new one.
 */
public final class GroupJoin {
    private static final int PARTITIONS_PER_MEMBER = 2;
    private static final long RECORD_INTERVAL_NANOS = TimeUnit.MILLISECONDS.toNanos(250);
    /** A partition has paused if its consumer gets no record for this long. */
    private static final long PAUSE_NANOS = TimeUnit.SECONDS.toNanos(1);
    /** How long the benchmark observes the group before the join, and after the new member has its partitions. */
    private static final long OBSERVATION_MS = 2000;
    private static final long TIMEOUT_NANOS = TimeUnit.SECONDS.toNanos(120);

    private final Clients clients;
    private final String topic;
    private final String group = UUID.randomUUID().toString();
    private final Partition[] partitions;
    private volatile boolean stopping;

    /** What has happened to a partition since the last call of {@code observe}. */
    private record Observation(boolean moved, boolean revoked, long longestGap) {}

    private static final class Partition {
        private Member owner;
        private Member observedOwner;
        private boolean ownerHasRecords;
        private boolean revoked;
        private long lastDelivery = System.nanoTime();
        private long longestGap;

        synchronized void assign(Member member) {
            if (owner != null) {
                throw new IllegalStateException("a partition was assigned before its previous owner released it");
            }
            owner = member;
        }

        synchronized void revoke() {
            owner = null;
            ownerHasRecords = false;
            revoked = true;
        }

        synchronized void deliver() {
            long now = System.nanoTime();
            longestGap = Math.max(longestGap, now - lastDelivery);
            lastDelivery = now;
            ownerHasRecords = true;
        }

        synchronized boolean isConsumed() {
            return ownerHasRecords;
        }

        synchronized Observation observe() {
            Observation observation = new Observation(owner != observedOwner, revoked, Math.max(longestGap, System.nanoTime() - lastDelivery));
            observedOwner = owner;
            revoked = false;
            longestGap = 0;
            return observation;
        }
    }

    private final class Member extends Thread implements ConsumerRebalanceListener {
        private final KafkaConsumer<byte[], byte[]> consumer = clients.consumer(Map.of("group.id", group, "group.protocol", "consumer"));
        private long subscribedAt;
        /** The time from subscribing to owning a full share of the partitions. */
        private volatile Long joinNanos;

        @Override
        public void run() {
            try (consumer) {
                subscribedAt = System.nanoTime();
                consumer.subscribe(List.of(topic), this);
                while (!stopping) {
                    consumer.poll(Duration.ofSeconds(1)).partitions().forEach(partition -> partitions[partition.partition()].deliver());
                }
            }
        }

        @Override
        public void onPartitionsAssigned(Collection<TopicPartition> assigned) {
            assigned.forEach(partition -> partitions[partition.partition()].assign(this));
            if (joinNanos == null && consumer.assignment().size() >= PARTITIONS_PER_MEMBER) {
                joinNanos = System.nanoTime() - subscribedAt;
            }
        }

        @Override
        public void onPartitionsRevoked(Collection<TopicPartition> revoked) {
            revoked.forEach(partition -> partitions[partition.partition()].revoke());
        }
    }

    private GroupJoin(Clients clients, String topic, int members) {
        this.clients = clients;
        this.topic = topic;
        partitions = Stream.generate(Partition::new).limit(PARTITIONS_PER_MEMBER * (members + 1L)).toArray(Partition[]::new);
    }

    public static void main(String[] arguments) throws Exception {
        Clients.exitOnFailure();
        int members = Integer.parseInt(arguments[2]);
        new GroupJoin(new Clients(arguments[0]), arguments[1], members).measure(members);
    }

    private void measure(int size) throws Exception {
        List<Member> members = Stream.generate(Member::new).limit(size + 1L).toList();
        Member newcomer = members.get(size);
        Thread producer = new Thread(this::produce);
        producer.start();
        members.subList(0, size).forEach(Thread::start);
        try (Admin admin = Admin.create(clients.settings(Map.of()))) {
            waitFor("a stable group", () -> allAreConsumed() && isStable(admin, size));
            observe();
            Thread.sleep(OBSERVATION_MS);
            List<Observation> before = observe();

            newcomer.start();
            waitFor("the new member's assignment", () -> newcomer.joinNanos != null);
            Thread.sleep(OBSERVATION_MS);
            waitFor("a stable group after the join", () -> allAreConsumed() && isStable(admin, size + 1));
            List<Observation> unmoved = observe().stream().filter(partition -> !partition.moved()).toList();

            Clients.report("join-time", newcomer.joinNanos / 1e6);
            Clients.report("join-moved", partitions.length - unmoved.size());
            Clients.report("join-revoked", unmoved.stream().filter(Observation::revoked).count());
            Clients.report("join-paused", unmoved.stream().filter(partition -> partition.longestGap() >= PAUSE_NANOS).count());
            Clients.report("join-gap", longestGapMs(unmoved));
            Clients.report("join-gap-before", longestGapMs(before));
        }
        stopping = true;
        producer.join();
        for (Member member : members) {
            member.join();
        }
    }

    private void produce() {
        try (KafkaProducer<byte[], byte[]> producer = clients.producer(Map.of())) {
            for (long next = System.nanoTime(); !stopping; next += RECORD_INTERVAL_NANOS) {
                LockSupport.parkNanos(next - System.nanoTime());
                for (int partition = 0; partition < partitions.length; partition++) {
                    producer.send(new ProducerRecord<>(topic, partition, null, Clients.VALUE));
                }
            }
        }
    }

    private List<Observation> observe() {
        return Arrays.stream(partitions).map(Partition::observe).toList();
    }

    private boolean allAreConsumed() {
        return Arrays.stream(partitions).allMatch(Partition::isConsumed);
    }

    private boolean isStable(Admin admin, int size) throws Exception {
        ConsumerGroupDescription description = admin.describeConsumerGroups(List.of(group)).all().get().get(group);
        return description.groupState() == GroupState.STABLE && description.members().size() == size;
    }

    private static double longestGapMs(List<Observation> observations) {
        return observations.stream().mapToLong(Observation::longestGap).max().orElse(0) / 1e6;
    }

    private static void waitFor(String what, Callable<Boolean> condition) throws Exception {
        long deadline = System.nanoTime() + TIMEOUT_NANOS;
        while (!condition.call()) {
            if (System.nanoTime() > deadline) {
                throw new TimeoutException("timed out waiting for " + what);
            }
            Thread.sleep(200);
        }
    }
}

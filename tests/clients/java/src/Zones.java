import java.io.InputStream;
import java.net.URI;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collection;
import java.util.Collections;
import java.util.List;
import java.util.concurrent.Future;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicInteger;
import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;

/**
 * A client in each zone, with or without the settings that keep it there. LG_ZONES has the bootstrap server of each
 * zone. Each scenario returns the brokers' counters of bytes by zone.
 */
final class Zones {
    private static final String TOPIC = Settings.PREFIX + "zones";
    private static final int RECORDS_PER_PRODUCER = 3_000;
    private static final int RECORD_BYTES = 1_024;
    /** Of all scenarios so far. */
    private static int produced;

    private Zones() {}

    private static String[] servers() {
        return System.getenv("LG_ZONES").split(",");
    }

    private static String[] settings(String server, String rack, String... more) {
        List<String> settings = new ArrayList<>(List.of(more));
        settings.addAll(List.of("bootstrap.servers", server, "security.protocol", "PLAINTEXT"));
        if (rack != null) {
            settings.addAll(List.of("client.rack", rack));
        }
        return settings.toArray(new String[0]);
    }

    static String produce(boolean hasRack) throws Exception {
        String[] servers = servers();
        for (int zone = 0; zone < servers.length; zone++) {
            String[] settings = hasRack
                    ? settings(servers[zone], "zone-" + zone, "partitioner.rack.aware", "true")
                    : settings(servers[zone], null);
            try (KafkaProducer<byte[], byte[]> producer = Settings.binaryProducer(settings)) {
                List<Future<?>> sent = new ArrayList<>();
                for (int record = 0; record < RECORDS_PER_PRODUCER; record++) {
                    sent.add(producer.send(new ProducerRecord<>(TOPIC, new byte[RECORD_BYTES])));
                }
                for (Future<?> acknowledged : sent) {
                    acknowledged.get();
                }
            }
            produced += RECORDS_PER_PRODUCER;
        }
        return counters();
    }

    /** A group reads all records, once each of its members has its share of the partitions. */
    static String consume(String protocol, boolean hasRack) throws Exception {
        String[] servers = servers();
        String[] ofProtocol = protocol.equals("classic")
                ? new String[] {"group.protocol", protocol, "heartbeat.interval.ms", "200"}
                : new String[] {"group.protocol", protocol};
        Group group = new Group();
        for (int zone = 0; zone < servers.length; zone++) {
            // Members with a rack connect from no known subnet, so the brokers have only the rack to count them by.
            String[] settings = hasRack
                    ? settings(System.getenv("LG_BOOTSTRAP"), "zone-" + zone, ofProtocol)
                    : settings(servers[zone], null, ofProtocol);
            group.members.add(new Member(group, Settings.consumer(protocol + "-" + hasRack, settings)));
        }
        int share = Integer.parseInt(System.getenv("LG_PARTITIONS")) / servers.length;
        group.members.forEach(Thread::start);
        group.until("each member has its share", () -> group.members.stream().allMatch(one -> one.assigned == share));
        group.reads.set(true);
        group.until("all records are read", () -> group.records.get() >= produced);
        group.leaves.set(true);
        for (Member member : group.members) {
            member.join(Settings.DEADLINE.toMillis());
        }
        return counters();
    }

    private static final class Group {
        final List<Member> members = new ArrayList<>();
        final AtomicBoolean reads = new AtomicBoolean();
        final AtomicBoolean leaves = new AtomicBoolean();
        final AtomicInteger records = new AtomicInteger();
        volatile Throwable error;

        void until(String what, Settings.Condition condition) throws Exception {
            Settings.until(what, () -> error != null || condition.holds());
            if (error != null) {
                throw new Exception("a member failed", error);
            }
        }
    }

    private static final class Member extends Thread implements ConsumerRebalanceListener {
        volatile int assigned;
        private final Group group;
        private final KafkaConsumer<String, String> consumer;

        Member(Group group, KafkaConsumer<String, String> consumer) {
            this.group = group;
            this.consumer = consumer;
            setDaemon(true);
        }

        @Override
        public void run() {
            try (consumer) {
                consumer.subscribe(Collections.singleton(TOPIC), this);
                while (!group.leaves.get()) {
                    if (group.reads.get()) {
                        consumer.resume(consumer.paused());
                    }
                    group.records.addAndGet(consumer.poll(Duration.ofMillis(100)).count());
                    assigned = consumer.assignment().size();
                }
            } catch (Throwable failure) {
                group.error = failure;
            }
        }

        /** Otherwise the first member would read the whole topic before the others have joined. */
        @Override
        public void onPartitionsAssigned(Collection<TopicPartition> partitions) {
            consumer.pause(partitions);
        }

        @Override
        public void onPartitionsRevoked(Collection<TopicPartition> partitions) {
            assigned = 0;
        }
    }

    private static String counters() throws Exception {
        StringBuilder counters = new StringBuilder();
        for (String address : System.getenv("LG_METRICS").split(",")) {
            try (InputStream metrics = URI.create("http://" + address + "/metrics").toURL().openStream()) {
                new String(metrics.readAllBytes(), StandardCharsets.UTF_8)
                        .lines()
                        .filter(line -> line.startsWith("lockgate_zone_bytes_total"))
                        .forEach(line -> counters.append(line).append('\n'));
            }
        }
        return counters.toString();
    }
}

import java.time.Duration;
import java.util.ArrayList;
import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Callable;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.ConsumerGroupDescription;
import org.apache.kafka.clients.consumer.ConsumerGroupMetadata;
import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.InconsistentGroupProtocolException;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** {@code ConsumerRebalances SCENARIO} changes a group with the consumer protocol, and fails unless it behaves as in Apache Kafka. */
public final class ConsumerRebalances {
    static final String GROUP = "rebalanced";
    private static final List<KafkaConsumer<String, String>> POLLED = new ArrayList<>();

    private ConsumerRebalances() {}

    public static void main(String[] args) throws Exception {
        try (Admin admin = Admin.create(settings())) {
            switch (args[0]) {
                case "transactions" -> transactions();
                case "assignor" -> assignor(admin);
                case "revoking" -> revoking(admin);
                case "migration" -> migration();
                default -> throw new IllegalArgumentException(args[0]);
            }
        }
    }

    static Map<String, Object> settings(String... pairs) {
        Map<String, Object> settings = new HashMap<>(Map.of("bootstrap.servers", System.getenv("LG_BOOTSTRAP")));
        for (int at = 0; at < pairs.length; at += 2) {
            settings.put(pairs[at], pairs[at + 1]);
        }
        return settings;
    }

    /** Polls all consumers until the condition holds. The test has the time limit. */
    static void await(String what, Callable<Boolean> condition) throws Exception {
        System.out.println("waiting until " + what);
        while (!condition.call()) {
            POLLED.forEach(consumer -> consumer.poll(Duration.ZERO));
            Thread.sleep(50);
        }
    }

    static void expect(Object expected, Object found, String what) {
        if (!expected.equals(found)) {
            throw new AssertionError(what + ": expected " + expected + ", found " + found);
        }
    }

    private static KafkaConsumer<String, String> join(List<String> topics, String... pairs) {
        Map<String, Object> settings = settings(pairs);
        settings.put("group.id", GROUP);
        settings.put("enable.auto.commit", "false");
        settings.putIfAbsent("group.protocol", "consumer");
        var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(topics);
        POLLED.add(consumer);
        return consumer;
    }

    private static void leave(KafkaConsumer<String, String> consumer) {
        POLLED.remove(consumer);
        consumer.close();
    }

    private static ConsumerGroupDescription describe(Admin admin) {
        return admin.describeConsumerGroups(List.of(GROUP)).describedGroups().get(GROUP).toCompletionStage().toCompletableFuture().join();
    }

    /** Another member joins or leaves during each transaction. */
    private static void transactions() throws Exception {
        var consumer = join(List.of("a"));
        var partition = new TopicPartition("a", 0);
        await("the consumer has its partition", () -> consumer.assignment().contains(partition));
        try (var producer = new KafkaProducer<>(settings("transactional.id", GROUP), new StringSerializer(), new StringSerializer())) {
            producer.initTransactions();
            for (long offset = 1; offset <= 4; offset++) {
                producer.beginTransaction();
                ConsumerGroupMetadata before = consumer.groupMetadata();
                if (POLLED.size() == 1) {
                    join(List.of("b"));
                } else {
                    leave(POLLED.get(1));
                }
                await("the consumer has a new epoch", () -> consumer.groupMetadata().generationId() > before.generationId());
                producer.sendOffsetsToTransaction(Map.of(partition, new OffsetAndMetadata(offset)), before);
                producer.commitTransaction();
                expect(offset, consumer.committed(consumer.assignment()).get(partition).offset(), "the committed offset");
            }
        }
    }

    /** Three topics with one partition each: uniform spreads them, and range keeps them together. */
    private static void assignor(Admin admin) throws Exception {
        List<String> topics = List.of("a", "b", "c");
        Callable<List<Integer>> sizes = () -> POLLED.stream().map(consumer -> consumer.assignment().size()).sorted().toList();
        for (String instance : topics) {
            join(topics, "group.instance.id", instance, "group.remote.assignor", "uniform");
        }
        await("the partitions are spread", () -> sizes.call().equals(List.of(1, 1, 1)));
        int epoch = describe(admin).groupEpoch().orElseThrow();
        for (String instance : topics) {
            leave(POLLED.get(0));
            var restarted = join(topics, "group.instance.id", instance, "group.remote.assignor", "range");
            await(instance + " is back", () -> restarted.groupMetadata().generationId() > 0);
        }
        ConsumerGroupDescription group = describe(admin);
        expect("range", group.partitionAssignor(), "the assignor");
        expect(epoch + 1, group.groupEpoch().orElseThrow(), "the group epoch");
        await("one member has all partitions", () -> sizes.call().equals(List.of(0, 0, 3)));
    }

    /** The group is described while a member is in its callback. */
    private static void revoking(Admin admin) throws Exception {
        List<List<Integer>> described = new ArrayList<>();
        var slow = join(List.of("wide"));
        slow.subscribe(List.of("wide"), new ConsumerRebalanceListener() {
            @Override
            public void onPartitionsRevoked(Collection<TopicPartition> partitions) {
                var members = describe(admin).members().stream();
                described.add(members.map(member -> member.assignment().topicPartitions().size()).sorted().toList());
            }

            @Override
            public void onPartitionsAssigned(Collection<TopicPartition> partitions) {}
        });
        await("the first member has all partitions", () -> slow.assignment().size() == 6);
        var other = join(List.of("wide"));
        await("the second member has half of them", () -> other.assignment().size() == 3);
        expect(List.of(List.of(0, 6)), described, "the numbers of partitions during the revocation");
    }

    private static void migration() throws Exception {
        var consumer = join(List.of("a"));
        await("the consumer has its partition", () -> !consumer.assignment().isEmpty());
        var classic = join(List.of("b"), "group.protocol", "classic");
        try {
            await("the classic member is refused", () -> !classic.assignment().isEmpty());
        } catch (InconsistentGroupProtocolException expected) {
            return;
        }
        throw new AssertionError("the classic member has joined");
    }
}

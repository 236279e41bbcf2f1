import java.util.List;
import java.util.Properties;
import java.util.concurrent.atomic.AtomicLong;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.common.serialization.StringSerializer;
import org.apache.kafka.streams.CloseOptions;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StoreQueryParameters;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.errors.InvalidStateStoreException;
import org.apache.kafka.streams.errors.StreamsUncaughtExceptionHandler.StreamThreadExceptionResponse;
import org.apache.kafka.streams.kstream.Consumed;
import org.apache.kafka.streams.kstream.Materialized;
import org.apache.kafka.streams.processor.StateRestoreListener;
import org.apache.kafka.streams.state.KeyValueBytesStoreSupplier;
import org.apache.kafka.streams.state.QueryableStoreTypes;
import org.apache.kafka.streams.state.Stores;

/**
 * {@code StreamsRebalances SCENARIO STATE-FOLDER} runs several instances of an application that stores a topic with six
 * partitions. It fails if an instance reads a changelog although it has the state.
 */
public final class StreamsRebalances implements StateRestoreListener {
    private static final String STORE = "table";
    private static final int RECORDS = 600;
    private final AtomicLong restored = new AtomicLong();
    private final String folder;

    private StreamsRebalances(String folder) {
        this.folder = folder;
    }

    public static void main(String[] args) {
        try {
            StreamsRebalances scenarios = new StreamsRebalances(args[1]);
            switch (args[0]) {
                case "standby" -> scenarios.standby();
                case "restart" -> scenarios.restart();
                default -> throw new IllegalArgumentException(args[0]);
            }
        } catch (Throwable error) {
            fail(error);
        }
        // The threads of the instances would keep the program running.
        Runtime.getRuntime().halt(0);
    }

    private static StreamThreadExceptionResponse fail(Throwable error) {
        error.printStackTrace();
        Runtime.getRuntime().halt(1);
        return StreamThreadExceptionResponse.SHUTDOWN_CLIENT;
    }

    private void standby() throws Exception {
        List<KafkaStreams> instances = start(List.of("a", "b"), Stores.inMemoryKeyValueStore(STORE));
        awaitTasks(instances, 3);
        feed();
        KafkaStreams staying = instances.get(1);
        ConsumerRebalances.await("the standbys have all records", () -> stored(staying) == RECORDS);
        restored.set(0);
        leave(instances.get(0));
        awaitTasks(List.of(staying), 6);
        ConsumerRebalances.await("the active tasks have all records", () -> stored(staying) == RECORDS);
        ConsumerRebalances.expect(0L, restored.get(), "restored records");
    }

    private void restart() throws Exception {
        List<String> names = List.of("a", "b", "c");
        List<KafkaStreams> before = start(names, Stores.persistentKeyValueStore(STORE));
        awaitTasks(before, 2);
        feed();
        ConsumerRebalances.await("all records are stored", () -> before.stream().mapToInt(this::stored).sum() == RECORDS);
        // If they left now, the last ones would take over the tasks of the first, with their state.
        for (KafkaStreams streams : before) {
            streams.close(CloseOptions.groupMembershipOperation(CloseOptions.GroupMembershipOperation.REMAIN_IN_GROUP));
        }
        try (Admin admin = Admin.create(ConsumerRebalances.settings())) {
            String group = ConsumerRebalances.GROUP;
            ConsumerRebalances.await("the group is empty",
                    () -> admin.describeStreamsGroups(List.of(group)).all().get().get(group).members().isEmpty());
        }
        restored.set(0);
        List<KafkaStreams> after = start(names, Stores.persistentKeyValueStore(STORE));
        awaitTasks(after, 2);
        ConsumerRebalances.await("all records are back", () -> after.stream().mapToInt(this::stored).sum() == RECORDS);
        ConsumerRebalances.expect(0L, restored.get(), "restored records");
    }

    private List<KafkaStreams> start(List<String> names, KeyValueBytesStoreSupplier store) {
        List<KafkaStreams> instances = names.stream().map(name -> instance(name, store)).toList();
        instances.forEach(KafkaStreams::start);
        return instances;
    }

    private KafkaStreams instance(String name, KeyValueBytesStoreSupplier store) {
        StreamsBuilder builder = new StreamsBuilder();
        builder.stream("wide", Consumed.with(Serdes.String(), Serdes.String()))
                .toTable(Materialized.<String, String>as(store)
                        .withKeySerde(Serdes.String()).withValueSerde(Serdes.String()).withCachingDisabled());
        Properties settings = new Properties();
        settings.putAll(ConsumerRebalances.settings(
                "application.id", ConsumerRebalances.GROUP, "group.protocol", "streams", "state.dir", folder + "/" + name));
        KafkaStreams streams = new KafkaStreams(builder.build(), settings);
        streams.setUncaughtExceptionHandler(StreamsRebalances::fail);
        streams.setGlobalStateRestoreListener(this);
        return streams;
    }

    private static void leave(KafkaStreams streams) {
        streams.close(CloseOptions.groupMembershipOperation(CloseOptions.GroupMembershipOperation.LEAVE_GROUP));
    }

    private static void awaitTasks(List<KafkaStreams> instances, int tasks) throws Exception {
        ConsumerRebalances.await("each instance runs " + tasks + " tasks", () -> instances.stream().allMatch(streams ->
                streams.state() == KafkaStreams.State.RUNNING
                        && streams.metadataForLocalThreads().stream().mapToInt(thread -> thread.activeTasks().size()).sum() == tasks));
    }

    private static void feed() {
        try (var producer = new KafkaProducer<>(ConsumerRebalances.settings(), new StringSerializer(), new StringSerializer())) {
            for (int key = 0; key < RECORDS; key++) {
                producer.send(new ProducerRecord<>("wide", "key-" + key, "value"));
            }
        }
    }

    /** The records in the active and standby tasks of an instance, or -1 during a rebalance. */
    private int stored(KafkaStreams streams) {
        var query = StoreQueryParameters.fromNameAndType(STORE, QueryableStoreTypes.keyValueStore()).enableStaleStores();
        try (var records = streams.store(query).all()) {
            int count = 0;
            for (; records.hasNext(); records.next()) {
                count++;
            }
            return count;
        } catch (InvalidStateStoreException rebalancing) {
            return -1;
        }
    }

    @Override
    public void onBatchRestored(TopicPartition partition, String store, long endOffset, long records) {
        restored.addAndGet(records);
    }

    @Override
    public void onRestoreStart(TopicPartition partition, String store, long startOffset, long endOffset) {}

    @Override
    public void onRestoreEnd(TopicPartition partition, String store, long records) {}
}

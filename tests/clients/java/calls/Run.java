import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Optional;
import java.util.Properties;
import java.util.concurrent.Callable;
import java.util.concurrent.ThreadLocalRandom;
import java.util.function.Function;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.AdminClient;
import org.apache.kafka.clients.admin.AlterConfigOp;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.admin.OffsetSpec;
import org.apache.kafka.clients.admin.ScramCredentialInfo;
import org.apache.kafka.clients.admin.ScramMechanism;
import org.apache.kafka.clients.admin.UserScramCredentialUpsertion;
import org.apache.kafka.clients.consumer.CloseOptions;
import org.apache.kafka.clients.consumer.Consumer;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.clients.consumer.ShareConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.Producer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.errors.AuthorizationException;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** One scenario in one role, with its own user and names. */
final class Run {
    /** For calls that retry until their time is up. */
    static final Duration SHORT = Duration.ofSeconds(4);
    static final Duration POLL = Duration.ofMillis(100);
    private static final String PASSWORD = "correct horse battery staple";

    interface Action {
        void run() throws Exception;
    }

    final Target target;
    final AdminClient root;
    final String prefix = String.format("run%08x-", ThreadLocalRandom.current().nextInt());
    final String user = name("user");
    final Fields fields = new Fields(prefix);
    private final List<Action> cleanup = new ArrayList<>();

    private Run(Target target) {
        this.target = target;
        this.root = target.root;
    }

    static List<String> play(Target target, Calls.Scenario scenario, Role role) throws Exception {
        String title = scenario.name() + " " + role.name().toLowerCase(Locale.ROOT);
        var run = new Run(target);
        long began = System.nanoTime();
        try {
            var credential = new ScramCredentialInfo(ScramMechanism.SCRAM_SHA_256, 4096);
            run.root.alterUserScramCredentials(List.of(new UserScramCredentialUpsertion(run.user, credential, PASSWORD))).all().get();
            run.root.createAcls(role.acls(run.user, run.prefix)).all().get();
            run.sync();
            scenario.script().play(run);
        } catch (Exception | AssertionError error) {
            error.printStackTrace();
            run.fields.add("aborted", error.toString());
        }
        for (Action action : run.cleanup) {
            try {
                action.run();
            } catch (RuntimeException refused) {
                // A client that was refused reports that again when it is closed.
            }
        }
        System.err.printf("%s took %d ms%n", title, (System.nanoTime() - began) / 1_000_000);
        return run.fields.values.entrySet().stream().map(field -> title + "\t" + field.getKey() + "\t" + field.getValue()).toList();
    }

    /** Records the result of a call, or its exception. Returns whether it returned. */
    boolean get(String label, Callable<?> call) throws Exception {
        Object result;
        try {
            result = call.call();
        } catch (Exception error) {
            // A consumer sends several requests at once, and reports the refusal that comes first.
            result = label.startsWith("poll") && error instanceof AuthorizationException ? new AuthorizationException("") : error;
        }
        fields.add(label + ":", result);
        return !(result instanceof Exception);
    }

    /** The same for a call without a result. */
    boolean call(String label, Action action) throws Exception {
        return get(label, () -> {
            action.run();
            return "ok";
        });
    }

    /** The same for a call that changes metadata. */
    void change(String label, Callable<?> call) throws Exception {
        get(label, call);
        sync();
    }

    void sync() throws Exception {
        target.sync(name("marker"));
    }

    String name(String name) {
        return prefix + name;
    }

    /** A name for which only the administrator has rights. */
    String hidden(String name) {
        return "hidden-" + name(name);
    }

    /** Creates a topic with records in its first partition, and returns that. Their timestamps are 10 ms apart. */
    TopicPartition topic(String name, int partitions, int records, String... configs) throws Exception {
        var topic = new NewTopic(name, Optional.of(partitions), Optional.empty()).configs(pairs(configs));
        fields.ids.put(root.createTopics(List.of(topic)).topicId(name).get(), "<id of " + fields.text(name) + ">");
        sync();
        var ends = new HashMap<TopicPartition, OffsetSpec>();
        for (int partition = 0; partition < partitions; partition++) {
            ends.put(new TopicPartition(name, partition), OffsetSpec.latest());
        }
        // Returns when the leaders serve the partitions.
        root.listOffsets(ends).all().get();
        if (records > 0) {
            try (var producer = rootProducer("enable.idempotence", "false", "max.in.flight.requests.per.connection", "1", "linger.ms", "60000")) {
                for (int at = 0; at < records; at++) {
                    producer.send(new ProducerRecord<>(name, 0, fields.start + 10 * at, "k" + at, "v" + at));
                }
            }
        }
        return new TopicPartition(name, 0);
    }

    Uuid id(String topic) throws Exception {
        return root.describeTopics(List.of(topic)).allTopicNames().get().get(topic).topicId();
    }

    void configureGroup(String group, String name, String value) throws Exception {
        var change = new AlterConfigOp(new ConfigEntry(name, value), AlterConfigOp.OpType.SET);
        root.incrementalAlterConfigs(Map.of(new ConfigResource(ConfigResource.Type.GROUP, group), List.of(change))).all().get();
        sync();
    }

    /** Polls until there are this many records, and returns them. */
    static List<ConsumerRecord<String, String>> read(Function<Duration, ConsumerRecords<String, String>> poll, int count) throws Exception {
        var records = new ArrayList<ConsumerRecord<String, String>>();
        Target.await(count + " records are read", () -> {
            poll.apply(POLL).forEach(records::add);
            return records.size() >= count;
        });
        return records;
    }

    Properties settings(String... more) {
        return with(target.settings(user, PASSWORD), more);
    }

    Admin admin() {
        Admin admin = Admin.create(settings());
        cleanup.add(() -> admin.close(Duration.ZERO));
        return admin;
    }

    Producer<String, String> producer(String... more) {
        return newProducer(settings(more));
    }

    KafkaProducer<String, String> rootProducer(String... more) {
        return newProducer(with(target.rootSettings(), more));
    }

    Consumer<String, String> consumer(String protocol, String group, String... more) {
        return newConsumer(settings(more), protocol, group);
    }

    KafkaConsumer<String, String> rootConsumer(String protocol, String group, String... more) {
        return newConsumer(with(target.rootSettings(), more), protocol, group);
    }

    ShareConsumer<String, String> shareConsumer(String group, String... more) {
        return newShareConsumer(settings(more), group);
    }

    KafkaShareConsumer<String, String> rootShareConsumer(String group, String... more) {
        return newShareConsumer(with(target.rootSettings(), more), group);
    }

    private KafkaProducer<String, String> newProducer(Properties settings) {
        var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
        cleanup.add(() -> producer.close(Duration.ZERO));
        return producer;
    }

    private KafkaConsumer<String, String> newConsumer(Properties settings, String protocol, String group) {
        var defaults = pairs("group.protocol", protocol, "client.id", "reader", "enable.auto.commit", "false",
                "auto.offset.reset", "earliest", "fetch.max.wait.ms", "200");
        defaults.forEach(settings::putIfAbsent);
        if (group != null) {
            settings.put("group.id", group);
        }
        if (protocol.equals("classic")) {
            settings.putIfAbsent("heartbeat.interval.ms", "500");
        }
        var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
        cleanup.add(() -> consumer.close(CloseOptions.timeout(Duration.ZERO)));
        return consumer;
    }

    private KafkaShareConsumer<String, String> newShareConsumer(Properties settings, String group) {
        settings.putAll(pairs("group.id", group, "client.id", "worker", "fetch.max.wait.ms", "200"));
        var consumer = new KafkaShareConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
        cleanup.add(() -> consumer.close(Duration.ZERO));
        return consumer;
    }

    private static Properties with(Properties settings, String... more) {
        settings.putAll(pairs(more));
        return settings;
    }

    /** Names and values alternate. */
    private static Map<String, String> pairs(String... words) {
        var pairs = new HashMap<String, String>();
        for (int at = 0; at < words.length; at += 2) {
            pairs.put(words[at], words[at + 1]);
        }
        return pairs;
    }
}

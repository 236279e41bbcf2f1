import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.StreamsConfig;
import org.apache.kafka.streams.kstream.Consumed;
import org.apache.kafka.streams.kstream.Grouped;
import org.apache.kafka.streams.kstream.Produced;

/**
 * Company FOLDER FACTOR RATE: the applications of a healthy company, in one process. The factor multiplies its services, its quiet topics
 * and its bulk. With a rate above 0, it steadily writes that many records of 1 KiB a second, four fifths of them in bulk.
 * It follows the commands "start", "deploy", "rest" and "count": each is a file in the folder, which it deletes when it is done.
 */
public final class Company {
    private static final int PODS = 2;
    private static final int BURSTS_PER_SECOND = 5;
    private static final Duration JOB_INTERVAL = Duration.ofMinutes(6);

    private record Instance(int service, CompanyClients.Pod producer, CompanyClients.Pod consumer) {}

    private final Path folder;
    private final int factor;
    private final int rate;
    private final long began = System.nanoTime();
    private final List<Instance> instances = new ArrayList<>();
    /** The other producers, and the jobs. */
    private final List<CompanyClients.Pod> writers = new ArrayList<>();
    private int startedInstances;

    private Company(Path folder, int factor, int rate) {
        this.folder = folder;
        this.factor = factor;
        this.rate = rate;
    }

    public static void main(String[] args) throws Exception {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> CompanyClients.fail(error));
        Company company = new Company(Path.of(args[0]), Integer.parseInt(args[1]), Integer.parseInt(args[2]));
        while (true) {
            for (String command : List.of("start", "deploy", "rest", "count")) {
                if (Files.exists(company.folder.resolve(command))) {
                    company.follow(command);
                    Files.delete(company.folder.resolve(command));
                }
            }
            Thread.sleep(200);
        }
    }

    private void follow(String command) throws Exception {
        switch (command) {
            case "start" -> start();
            case "deploy" -> deploy();
            case "rest" -> rest();
            default -> Files.write(folder.resolve("counts"), new TreeMap<>(CompanyClients.COUNTS).entrySet().stream().map(Object::toString).toList());
        }
    }

    private int services() {
        return 2 * factor;
    }

    private int quietTopics() {
        return 40 * factor;
    }

    private static String events(int service) {
        return "service-" + service + ".events";
    }

    private void start() throws Exception {
        try (Admin admin = Admin.create(CompanyClients.settings("platform", Map.of()))) {
            createTopics(admin);
            writeThePast(admin);
        }
        payOnce();

        for (int number = 0; number < services() * PODS; number++) {
            instances.add(startInstance(number / PODS));
        }
        startStreams();

        int bulk = rate == 0 ? 6 : rate * 4 / 5 / BURSTS_PER_SECOND / factor;
        for (int gateway = 0; gateway < factor; gateway++) {
            writers.add(producing("telemetry-gateway", "telemetry", Map.of("batch.size", 256 << 10, "linger.ms", 500), bulk, 1_024, Duration.ZERO));
        }
        CompanyClients.consuming("warehouse-loader", "warehouse", "telemetry", 0);
        writers.add(producing("backfill", "legacy.orders", Map.of(), 1, 200, Duration.ofDays(6)));
        CompanyClients.consuming("legacy-indexer", "legacy-indexer", "legacy.orders", 0);
        // It needs ten minutes for the week.
        CompanyClients.consuming("new-service", "new-service", "history", 10);
        writers.add(producing("web", "tasks", Map.of(), 1, 200, Duration.ZERO));
        CompanyClients.sharing("worker-1", "workers", "tasks");
        CompanyClients.sharing("worker-2", "workers", "tasks");

        writers.add(scheduled("report", JOB_INTERVAL));
        writers.add(scheduled("nightly-export", Duration.ofDays(1)));
    }

    private void createTopics(Admin admin) throws Exception {
        Map<String, String> brief = Map.of("retention.ms", "300000", "segment.ms", "60000");
        List<NewTopic> topics = new ArrayList<>();
        topics.add(topic("telemetry", rate == 0 ? 6 : 20).configs(brief));
        topics.add(topic("payments", 1).configs(brief));
        topics.addAll(List.of(topic("legacy.orders", 3), topic("history", 1), topic("tasks", 3), topic("totals", 3)));
        for (int service = 0; service < services(); service++) {
            topics.add(topic(events(service), 6));
        }
        for (int number = 0; number < quietTopics(); number++) {
            topics.add(topic("quiet-" + number, 1));
        }
        admin.createTopics(topics).all().get();
    }

    private static NewTopic topic(String name, int partitions) {
        return new NewTopic(name, java.util.Optional.of(partitions), java.util.Optional.empty());
    }

    /** Almost a week of history, and for each quiet topic a record and a group that no one has deleted. */
    private void writeThePast(Admin admin) throws Exception {
        try (var producer = CompanyClients.producer("import", Map.of())) {
            for (int left = 58_000; left > 0; left--) {
                CompanyClients.send(producer, "history", 20, Duration.ofSeconds(10L * left));
            }
            for (int number = 0; number < quietTopics(); number++) {
                CompanyClients.send(producer, "quiet-" + number, 200, Duration.ofDays(2));
            }
        }

        for (int number = 0; number < quietTopics(); number++) {
            var offsets = Map.of(new TopicPartition("quiet-" + number, 0), new OffsetAndMetadata(0));
            admin.alterConsumerGroupOffsets("abandoned-" + number, offsets).all().get();
        }
    }

    /** The group commits the offset after its last record, so a marker and an aborted transaction stay before it until they expire. */
    private void payOnce() {
        try (var producer = CompanyClients.producer("checkout", Map.of("transactional.id", "checkout"))) {
            producer.initTransactions();
            producer.beginTransaction();
            CompanyClients.send(producer, "payments", 200, Duration.ZERO);
            producer.commitTransaction();
            producer.beginTransaction();
            CompanyClients.send(producer, "payments", 200, Duration.ZERO);
            producer.flush();
            producer.abortTransaction();
        }

        new CompanyClients.Pod(goesOn -> {
            Map<String, Object> own = Map.of("isolation.level", "read_committed", "enable.auto.commit", false);
            var consumer = CompanyClients.consumer("ledger", "ledger", "payments", own);
            while (goesOn.getAsBoolean()) {
                for (var record : consumer.poll(CompanyClients.POLL)) {
                    consumer.commitSync(Map.of(new TopicPartition("payments", 0), new OffsetAndMetadata(record.offset() + 1)));
                }
            }
        });
    }

    /** A service writes its own events, and reads those of the next one. */
    private Instance startInstance(int service) {
        String pod = "service-" + service + "-pod-" + ++startedInstances;
        int records = Math.max(1, rate / 5 / BURSTS_PER_SECOND / (services() * PODS));
        var producer = producing(pod, events(service), Map.of(), records, rate == 0 ? 200 : 1_024, Duration.ZERO);
        return new Instance(service, producer, CompanyClients.consuming(pod, "service-" + service, events((service + 1) % services()), 0));
    }

    /** Sends some records five times a second. Without a rate, the traffic doubles in the first half hour, as on a morning. */
    private CompanyClients.Pod producing(String clientId, String topic, Map<String, Object> own, int records, int bytes, Duration age) {
        return new CompanyClients.Pod(goesOn -> {
            try (var producer = CompanyClients.producer(clientId, own)) {
                while (goesOn.getAsBoolean()) {
                    long burstBegan = System.currentTimeMillis();
                    for (int sent = 0; sent < records; sent++) {
                        CompanyClients.send(producer, topic, bytes, age);
                    }

                    long seconds = rate == 0 ? Math.min(Duration.ofNanos(System.nanoTime() - began).toSeconds(), 1_800) : 0;
                    long interval = 1_000 / BURSTS_PER_SECOND * 1_800 / (1_800 + seconds);
                    Thread.sleep(Math.max(0, burstBegan + interval - System.currentTimeMillis()));
                }
            }
        });
    }

    private static CompanyClients.Pod scheduled(String group, Duration interval) {
        return new CompanyClients.Pod(goesOn -> {
            for (long second = 0; goesOn.getAsBoolean(); second++) {
                if (second % interval.toSeconds() == 0) {
                    CompanyClients.runJob(group, events(0), goesOn);
                }
                Thread.sleep(1_000);
            }
        });
    }

    private void startStreams() {
        StreamsBuilder builder = new StreamsBuilder();
        builder.stream(events(0), Consumed.with(Serdes.String(), Serdes.ByteArray()))
            .groupBy((customer, event) -> "region-" + customer.hashCode() % 10, Grouped.with(Serdes.String(), Serdes.ByteArray()))
            .count()
            .toStream()
            .to("totals", Produced.with(Serdes.String(), Serdes.Long()));

        Map<String, Object> settings = new HashMap<>(CompanyClients.settings("", Map.of("application.id", "regional-order-totals")));
        settings.put("processing.guarantee", StreamsConfig.EXACTLY_ONCE_V2);
        settings.put("state.dir", folder.resolve("state").toString());
        new KafkaStreams(builder.build(), new StreamsConfig(settings)).start();
    }

    /** Replaces one pod after the other: the new one starts before the old one stops. */
    private void deploy() throws InterruptedException {
        for (int number = 0; number < instances.size(); number++) {
            Instance old = instances.set(number, startInstance(instances.get(number).service()));
            Thread.sleep(4_000 / factor);
            old.producer().stop();
            old.consumer().stop();
        }
    }

    /** Stops all producers and jobs. The other consumers go on. */
    private void rest() throws InterruptedException {
        for (Instance instance : instances) {
            instance.producer().stop();
        }
        for (CompanyClients.Pod writer : writers) {
            writer.stop();
        }
    }
}

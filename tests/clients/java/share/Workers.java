import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.concurrent.Callable;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Executors;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** Workers of a share group on one partition. Run from its source, because older clients cannot compile it. */
public final class Workers {
    private static final String NAME = System.getenv("LG_PREFIX") + "jobs";
    private static final int RECORDS = 3000;
    /** The delivery count at which each record was accepted. */
    private static final Map<Long, Short> ACCEPTED = new ConcurrentHashMap<>();

    public static void main(String[] scenario) throws Exception {
        Callable<Void> worker = Workers::work;
        var threads = Executors.newFixedThreadPool(2);
        try (var producer = new KafkaProducer<>(settings(), new StringSerializer(), new StringSerializer())) {
            for (int job = 0; job < RECORDS; job++) {
                producer.send(new ProducerRecord<>(NAME, "job " + job));
            }
        }
        try {
            for (var result : threads.invokeAll(List.of(worker, worker))) {
                result.get();
            }
        } finally {
            threads.shutdownNow();
        }
        boolean ok = ACCEPTED.entrySet().stream().allMatch(job -> job.getValue() == (failsOnce(job.getKey()) ? 2 : 1));
        System.out.printf(
                "{\"scenario\": \"%s\", \"ok\": %b, \"detail\": \"delivery counts\", \"seconds\": 0}%n", scenario[0], ok);
    }

    private static boolean failsOnce(long offset) {
        return offset % 100 == 7;
    }

    private static Void work() {
        Properties settings = settings();
        settings.put("group.id", NAME);
        settings.put("share.acknowledgement.mode", "explicit");
        try (var consumer = new KafkaShareConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(NAME));
            while (ACCEPTED.size() < RECORDS) {
                for (var record : consumer.poll(Duration.ofMillis(100))) {
                    short count = record.deliveryCount().orElseThrow();
                    boolean fails = failsOnce(record.offset()) && count == 1;
                    consumer.acknowledge(record, fails ? AcknowledgeType.RELEASE : AcknowledgeType.ACCEPT);
                    if (!fails && ACCEPTED.put(record.offset(), count) != null) {
                        exit("offset " + record.offset() + " was delivered after it was accepted");
                    }
                }
                consumer.commitSync().values().forEach(error -> error.ifPresent(Workers::exit));
            }
        }
        return null;
    }

    private static void exit(Object reason) {
        System.err.println(reason);
        Runtime.getRuntime().halt(1);
    }

    private static Properties settings() {
        Properties settings = new Properties();
        settings.put("bootstrap.servers", System.getenv("LG_BOOTSTRAP"));
        settings.put("security.protocol", "SASL_SSL");
        settings.put("ssl.truststore.type", "PEM");
        settings.put("ssl.truststore.location", System.getenv("LG_CA"));
        settings.put("sasl.mechanism", System.getenv("LG_MECHANISM"));
        settings.put("sasl.jaas.config", String.format(
                "org.apache.kafka.common.security.scram.ScramLoginModule required username=\"%s\" password=\"%s\";",
                System.getenv("LG_USER"), System.getenv("LG_PASSWORD")));
        return settings;
    }
}

import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ThreadLocalRandom;
import java.util.function.BooleanSupplier;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/** The clients of {@link Company}, which count what they do. They have their default settings, except that new groups begin at the start. */
final class CompanyClients {
    static final Duration POLL = Duration.ofSeconds(1);
    /** By "produced TOPIC", "bytes TOPIC" and "consumed GROUP". */
    static final Map<String, Long> COUNTS = new ConcurrentHashMap<>();

    interface Work {
        void run(BooleanSupplier goesOn) throws Exception;
    }

    /** A thread that stands for a process. Its failure ends the whole program. */
    static final class Pod {
        private final Thread thread;
        private volatile boolean isStopped;

        Pod(Work work) {
            thread = new Thread(() -> {
                try {
                    work.run(() -> !isStopped);
                } catch (Exception error) {
                    fail(error);
                }
            });
            thread.start();
        }

        void stop() throws InterruptedException {
            isStopped = true;
            thread.join();
        }
    }

    static void fail(Throwable error) {
        error.printStackTrace();
        Runtime.getRuntime().halt(1);
    }

    static Map<String, Object> settings(String clientId, Map<String, Object> own) {
        Map<String, Object> settings = new HashMap<>(own);
        settings.put("client.id", clientId);
        settings.put("bootstrap.servers", System.getenv("LG_BOOTSTRAP"));
        if (System.getenv("LG_CA") != null) {
            settings.put("security.protocol", "SASL_SSL");
            settings.put("ssl.truststore.type", "PEM");
            settings.put("ssl.truststore.location", System.getenv("LG_CA"));
            settings.put("sasl.mechanism", "SCRAM-SHA-512");
            settings.put("sasl.jaas.config", "org.apache.kafka.common.security.scram.ScramLoginModule required username=\"%s\" password=\"%s\";"
                .formatted(System.getenv("LG_USER"), System.getenv("LG_PASSWORD")));
        }
        return settings;
    }

    static KafkaProducer<byte[], byte[]> producer(String clientId, Map<String, Object> own) {
        return new KafkaProducer<>(settings(clientId, own), new ByteArraySerializer(), new ByteArraySerializer());
    }

    static KafkaConsumer<byte[], byte[]> consumer(String clientId, String group, String topic, Map<String, Object> own) {
        Map<String, Object> settings = settings(clientId, own);
        settings.put("group.id", group);
        settings.put("auto.offset.reset", "earliest");
        var consumer = new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer());
        consumer.subscribe(List.of(topic));
        return consumer;
    }

    /** Sends a record with one of 500 keys. */
    static void send(KafkaProducer<byte[], byte[]> producer, String topic, int bytes, Duration age) {
        byte[] key = ("customer-" + ThreadLocalRandom.current().nextInt(500)).getBytes();
        byte[] value = new byte[bytes];
        ThreadLocalRandom.current().nextBytes(value);
        long timestamp = System.currentTimeMillis() - age.toMillis();
        producer.send(new ProducerRecord<>(topic, null, timestamp, key, value), (stored, error) -> {
            if (error != null) {
                fail(error);
            }
            COUNTS.merge("produced " + topic, 1L, Long::sum);
            COUNTS.merge("bytes " + topic, (long) key.length + bytes, Long::sum);
        });
    }

    static Pod consuming(String clientId, String group, String topic, long millisecondsForEach) {
        return new Pod(goesOn -> {
            try (var consumer = consumer(clientId, group, topic, Map.of())) {
                while (goesOn.getAsBoolean()) {
                    long count = consumer.poll(POLL).count();
                    Thread.sleep(count * millisecondsForEach);
                    COUNTS.merge("consumed " + group, count, Long::sum);
                }
            }
        });
    }

    static Pod sharing(String clientId, String group, String topic) {
        return new Pod(goesOn -> {
            var settings = settings(clientId, Map.of("group.id", group));
            try (var consumer = new KafkaShareConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
                consumer.subscribe(List.of(topic));
                while (goesOn.getAsBoolean()) {
                    COUNTS.merge("consumed " + group, (long) consumer.poll(POLL).count(), Long::sum);
                }
            }
        });
    }

    /** Reads until it sees a record from after its start, as a job does. */
    static void runJob(String group, String topic, BooleanSupplier goesOn) {
        long start = System.currentTimeMillis();
        try (var consumer = consumer(group, group, topic, Map.of())) {
            boolean isDone = false;
            while (!isDone && goesOn.getAsBoolean()) {
                for (ConsumerRecord<byte[], byte[]> record : consumer.poll(POLL)) {
                    COUNTS.merge("consumed " + group, 1L, Long::sum);
                    isDone |= record.timestamp() > start;
                }
            }

            // A short run can end before all leaders have answered, and only known positions are committed.
            consumer.assignment().forEach(consumer::position);
            consumer.commitSync();
        }
    }

    /** A service that hangs at the record with the value "poison". Its arguments are its group and its topic. */
    public static void main(String[] args) throws InterruptedException {
        var consumer = consumer(args[0] + "-7f9c", args[0], args[1], Map.of());
        while (true) {
            for (ConsumerRecord<byte[], byte[]> record : consumer.poll(POLL)) {
                if (new String(record.value()).equals("poison")) {
                    Thread.sleep(Long.MAX_VALUE);
                }
            }
        }
    }
}

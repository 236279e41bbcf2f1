import java.time.Duration;
import java.util.Map;
import java.util.OptionalLong;
import java.util.Properties;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.LinkedBlockingQueue;
import org.apache.kafka.clients.consumer.Consumer;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.common.serialization.StringSerializer;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.StreamsConfig;
import org.apache.kafka.streams.kstream.Consumed;
import org.apache.kafka.streams.processor.internals.DefaultKafkaClientSupplier;

/**
 * {@code QuietTopic STATE-FOLDER} has one task with default settings, which reads the topics {@code quiet} and {@code busy}.
 * The first gets its only record while the task's first fetch waits. The program ends when the task has then processed
 * records of the second.
 */
public final class QuietTopic {
    private static final int BUSY_RECORDS = 3;

    private QuietTopic() {}

    public static void main(String[] args) throws Exception {
        var processed = new LinkedBlockingQueue<String>();
        var builder = new StreamsBuilder();
        var text = Consumed.with(Serdes.String(), Serdes.String());
        builder.stream("quiet", text).merge(builder.stream("busy", text)).foreach((key, value) -> processed.add(value));

        var settings = new Properties();
        settings.put(StreamsConfig.BOOTSTRAP_SERVERS_CONFIG, System.getenv("LG_BOOTSTRAP"));
        var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
        // A producer's first record takes longer than a fetch waits.
        producer.send(new ProducerRecord<>("warm-up", "")).get();
        producer.partitionsFor("quiet");

        settings.put(StreamsConfig.APPLICATION_ID_CONFIG, "merging");
        settings.put(StreamsConfig.STATE_DIR_CONFIG, args[0]);
        var lagRequested = new CountDownLatch(1);
        new KafkaStreams(builder.build(), settings, new DefaultKafkaClientSupplier() {
            @Override
            public Consumer<byte[], byte[]> getConsumer(Map<String, Object> config) {
                return new ObservedConsumer(config, lagRequested);
            }
        }).start();

        lagRequested.await();
        for (int i = 0; i <= BUSY_RECORDS; i++) {
            String topic = i == 0 ? "quiet" : "busy";
            producer.send(new ProducerRecord<>(topic, "record " + i + " in " + topic)).get();
            System.out.println("processed " + processed.take());
        }
        Runtime.getRuntime().halt(0);
    }

    /** Reports the poll that has sent ListOffsets for the lag of the task, behind its fetch. */
    private static final class ObservedConsumer extends KafkaConsumer<byte[], byte[]> {
        private final CountDownLatch lagRequested;
        private boolean wantsLag;

        ObservedConsumer(Map<String, Object> config, CountDownLatch lagRequested) {
            super(config, new ByteArrayDeserializer(), new ByteArrayDeserializer());
            this.lagRequested = lagRequested;
        }

        @Override
        public OptionalLong currentLag(TopicPartition partition) {
            wantsLag = true;
            return super.currentLag(partition);
        }

        @Override
        public ConsumerRecords<byte[], byte[]> poll(Duration timeout) {
            // On a busy machine the first fetch would wait for these positions, and ListOffsets would be sent before it.
            assignment().forEach(this::position);
            var records = super.poll(timeout);
            if (wantsLag) {
                lagRequested.countDown();
            }
            return records;
        }
    }
}

import java.time.Duration;
import java.util.List;
import java.util.Properties;
import java.util.concurrent.ExecutionException;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.SubscriptionPattern;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicCollection;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.errors.UnknownTopicIdException;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** Calls that look topics up by id. Run from its source, because older clients cannot compile it. */
public final class TopicIds {
    private static final String TOPIC = System.getenv("LG_PREFIX") + "plain";

    public static void main(String[] scenarios) throws Exception {
        // A program that runs from its source is not in the package of the compiled classes.
        var base = Class.forName("Settings").getDeclaredMethod("base");
        base.setAccessible(true);
        for (String scenario : scenarios) {
            Properties settings = (Properties) base.invoke(null);
            boolean ok = scenario.equals("describe") ? describes(settings) : readsByPattern(settings);
            System.out.printf("{\"scenario\": \"%s\", \"ok\": %b, \"detail\": \"\", \"seconds\": 0}%n", scenario, ok);
        }
    }

    private static boolean describes(Properties settings) throws Exception {
        try (Admin admin = Admin.create(settings)) {
            Uuid id = admin.describeTopics(List.of(TOPIC)).allTopicNames().get().get(TOPIC).topicId();
            Uuid hidden = Uuid.fromString(System.getenv("LG_HIDDEN_ID"));
            var found = admin.describeTopics(TopicCollection.ofTopicIds(List.of(id, hidden))).topicIdValues();
            try {
                found.get(hidden).get();
                return false;
            } catch (ExecutionException refusal) {
                return refusal.getCause() instanceof UnknownTopicIdException && found.get(id).get().name().equals(TOPIC);
            }
        }
    }

    private static boolean readsByPattern(Properties settings) {
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            producer.send(new ProducerRecord<>(TOPIC, "order"));
        }
        settings.put("group.id", TOPIC);
        settings.put("group.protocol", "consumer");
        settings.put("auto.offset.reset", "earliest");
        try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(new SubscriptionPattern(".*pla.*"));
            return consumer.poll(Duration.ofSeconds(60)).count() == 1;
        }
    }
}

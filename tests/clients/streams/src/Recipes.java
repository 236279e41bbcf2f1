import java.util.List;
import java.util.Properties;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.StreamsConfig;
import org.apache.kafka.streams.errors.StreamsUncaughtExceptionHandler.StreamThreadExceptionResponse;
import org.apache.kafka.streams.kstream.KTable;
import org.apache.kafka.streams.kstream.Repartitioned;
import org.apache.kafka.streams.kstream.TableJoined;
import org.apache.kafka.streams.state.BuiltInDslStoreSuppliers;

/**
 * Applications for the recipes of the manual, in one process: {@code STATE-FOLDER APPLICATION...}, each as
 * {@code PROTOCOL,ID,LEFT-TOPIC,RIGHT-TOPIC,OUTPUT-TOPIC}. Each prints its states and the error that ends it.
 */
public final class Recipes {
    private Recipes() {}

    public static void main(String[] args) {
        for (String application : List.of(args).subList(1, args.length)) {
            String[] fields = application.split(",");
            String id = fields[1];
            var streams = new KafkaStreams(joins(fields[2], fields[3], fields[4]).build(), settings(fields[0], id, args[0]));
            streams.setStateListener((state, before) -> System.out.println(id + " is " + state));
            streams.setUncaughtExceptionHandler(error -> {
                System.out.println(id + " fails with " + error);
                // Kafka Streams does the same without a handler.
                return StreamThreadExceptionResponse.SHUTDOWN_CLIENT;
            });
            streams.start();
        }
    }

    /** Has every kind of internal topic, once with a generated name and once with its own. */
    private static StreamsBuilder joins(String leftTopic, String rightTopic, String output) {
        var builder = new StreamsBuilder();
        KTable<String, String> left = builder.table(leftTopic);
        KTable<String, String> right = builder.table(rightTopic);
        left.leftJoin(right, (value, unused) -> value)
                .join(right, value -> value, (value, found) -> value)
                .join(right, value -> value, (value, found) -> "joined with " + found, TableJoined.as("named"))
                .toStream()
                .repartition()
                .repartition(Repartitioned.as("named"))
                .to(output);
        return builder;
    }

    private static Properties settings(String protocol, String id, String folder) {
        Properties settings = Counting.exactlyOnce(id, folder);
        settings.put(StreamsConfig.GROUP_PROTOCOL_CONFIG, protocol);
        // Short timeouts are for tests with crashes, and would end transactions on a busy machine.
        settings.remove(StreamsConfig.consumerPrefix("session.timeout.ms"));
        settings.put(StreamsConfig.producerPrefix("transaction.timeout.ms"), "60000");
        settings.put(StreamsConfig.DEFAULT_KEY_SERDE_CLASS_CONFIG, Serdes.StringSerde.class);
        settings.put(StreamsConfig.DEFAULT_VALUE_SERDE_CLASS_CONFIG, Serdes.StringSerde.class);
        settings.put(StreamsConfig.DSL_STORE_SUPPLIERS_CLASS_CONFIG, BuiltInDslStoreSuppliers.InMemoryDslStoreSuppliers.class);
        settings.put(StreamsConfig.REPARTITION_PURGE_INTERVAL_MS_CONFIG, "500");
        return settings;
    }
}

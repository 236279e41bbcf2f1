import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Scanner;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;

/** Reads partition 0 from its start, and prints the next record for each line of its input. Arguments: BOOTSTRAP TOPIC */
public final class Consumer {
    private Consumer() {}

    public static void main(String[] args) {
        Map<String, Object> settings = Map.of("bootstrap.servers", args[0], "max.poll.records", 1);
        var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
        consumer.assign(List.of(new TopicPartition(args[1], 0)));
        consumer.seekToBeginning(consumer.assignment());
        for (var lines = new Scanner(System.in); lines.hasNextLine(); lines.nextLine()) {
            consumer.poll(Duration.ofMinutes(2)).forEach(record -> System.out.println(record.value()));
        }
    }
}

import java.util.Map;
import java.util.Scanner;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * Kafka's Java client with default settings: sends each line of its input as a record, and prints its offset or the error.
 * Arguments: BOOTSTRAP TOPIC
 */
public final class Producer {
    private Producer() {}

    public static void main(String[] args) {
        Map<String, Object> settings = Map.of("bootstrap.servers", args[0]);
        var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
        for (var lines = new Scanner(System.in); lines.hasNextLine(); ) {
            var record = new ProducerRecord<String, String>(args[1], lines.nextLine());
            producer.send(record, (sent, error) -> System.out.println(error == null ? sent.offset() : error));
        }
    }
}

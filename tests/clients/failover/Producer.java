import java.util.Map;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * Kafka's Java client with default settings: sends 20 records a second to each partition, and prints the partition of each
 * acknowledged record. Arguments: BOOTSTRAP TOPIC PARTITIONS
 */
public final class Producer {
    private Producer() {}

    public static void main(String[] args) throws InterruptedException {
        Map<String, Object> settings = Map.of("bootstrap.servers", args[0]);
        var producer = new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer());
        while (true) {
            for (int partition = 0; partition < Integer.parseInt(args[2]); partition++) {
                producer.send(new ProducerRecord<byte[], byte[]>(args[1], partition, null, new byte[100]), (sent, error) -> {
                    if (error == null) {
                        System.out.println(sent.partition());
                    }
                });
            }
            Thread.sleep(50);
        }
    }
}

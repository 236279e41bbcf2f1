import java.util.Arrays;
import java.util.Map;
import java.util.stream.IntStream;
import org.apache.flink.avro.shaded.org.apache.avro.Schema;
import org.apache.flink.avro.shaded.org.apache.avro.SchemaBuilder;
import org.apache.flink.avro.shaded.org.apache.avro.generic.GenericRecord;
import org.apache.flink.avro.shaded.org.apache.avro.generic.GenericRecordBuilder;
import org.apache.flink.formats.avro.registry.confluent.ConfluentRegistryAvroDeserializationSchema;
import org.apache.flink.formats.avro.registry.confluent.ConfluentRegistryAvroSerializationSchema;

/** Flink's serializer for Avro, on Confluent's client. tests/e2e/tests/schema_registry/serializers.rs describes the rounds. */
public class Rounds {
    public static void main(String[] args) throws Exception {
        String urls = System.getenv("LG_URLS");
        Map<String, String> settings = Map.of(
                "basic.auth.credentials.source", "USER_INFO",
                "basic.auth.user.info", System.getenv("LG_USER_INFO"),
                "schema.registry.ssl.truststore.type", "PEM",
                "schema.registry.ssl.truststore.location", System.getenv("LG_CA"));
        for (int number = 0; ; number++) {
            String name = "java" + number;
            Schema schema = SchemaBuilder.record(name).fields().requiredString("name").endRecord();
            GenericRecord record = new GenericRecordBuilder(schema).set("name", name).build();
            String subject = "app-" + name + "-avro-value";
            byte[] encoded = ConfluentRegistryAvroSerializationSchema.forGeneric(subject, schema, urls, settings).serialize(record);
            GenericRecord decoded = ConfluentRegistryAvroDeserializationSchema.forGeneric(schema, urls, settings).deserialize(encoded);
            if (!record.equals(decoded)) {
                throw new AssertionError(record + " was decoded as " + decoded);
            }
            int[] bytes = IntStream.range(0, encoded.length).map(index -> Byte.toUnsignedInt(encoded[index])).toArray();
            System.out.printf("{\"name\": \"%s\", \"bytes\": %s}%n", name, Arrays.toString(bytes));
        }
    }
}

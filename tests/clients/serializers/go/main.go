// Confluent's serializers for Go. tests/e2e/tests/schema_registry/serializers.rs describes the rounds.
package main

import (
	"encoding/json"
	"fmt"
	"log"
	"os"

	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry"
	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry/serde"
	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry/serde/avrov2"
	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry/serde/jsonschema"
	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry/serde/protobuf"
	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry/test"
)

type Order struct {
	Name string `json:"name" avro:"name"`
}

func (order *Order) GetName() string { return order.Name }

type named interface{ GetName() string }

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func client() schemaregistry.Client {
	config := schemaregistry.NewConfig(os.Getenv("LG_URLS"))
	config.BasicAuthCredentialsSource, config.BasicAuthUserInfo = "USER_INFO", os.Getenv("LG_USER_INFO")
	config.SslCaLocation = os.Getenv("LG_CA")
	config.RequestTimeoutMs, config.RetriesWaitMs = 30000, 50
	return must(schemaregistry.NewClient(config))
}

func roundTrip(kind string, record, decoded named, serializer serde.Serializer, deserializer serde.Deserializer) {
	topic := fmt.Sprintf("app-%s-%s", record.GetName(), kind)
	encoded := must(serializer.Serialize(topic, record))
	if err := deserializer.DeserializeInto(topic, encoded, decoded); err != nil || decoded.GetName() != record.GetName() {
		log.Fatal(topic, decoded, err)
	}
	numbers := []int{}
	for _, number := range encoded {
		numbers = append(numbers, int(number))
	}
	fmt.Println(string(must(json.Marshal(map[string]any{"name": record.GetName(), "bytes": numbers}))))
}

func main() {
	for number := 0; ; number++ {
		name := fmt.Sprintf("go%d", number)
		roundTrip("avro", &Order{name}, &Order{},
			must(avrov2.NewSerializer(client(), serde.ValueSerde, avrov2.NewSerializerConfig())),
			must(avrov2.NewDeserializer(client(), serde.ValueSerde, avrov2.NewDeserializerConfig())))
		roundTrip("json", &Order{name}, &Order{},
			must(jsonschema.NewSerializer(client(), serde.ValueSerde, jsonschema.NewSerializerConfig())),
			must(jsonschema.NewDeserializer(client(), serde.ValueSerde, jsonschema.NewDeserializerConfig())))
		roundTrip("protobuf", &test.Author{Name: name}, &test.Author{},
			must(protobuf.NewSerializer(client(), serde.ValueSerde, protobuf.NewSerializerConfig())),
			must(protobuf.NewDeserializer(client(), serde.ValueSerde, protobuf.NewDeserializerConfig())))
	}
}

"""Confluent's serializers for Python. tests/e2e/tests/schema_registry/serializers.rs describes the rounds."""

import itertools
import json
import os

from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory, timestamp_pb2


def client():
    return SchemaRegistryClient(
        {
            "url": os.environ["LG_URLS"],
            "basic.auth.user.info": os.environ["LG_USER_INFO"],
            "ssl.ca.location": os.environ["LG_CA"],
            "retries.wait.ms": 50,
            "timeout": 30,
        }
    )


def protobuf_class(package):
    field = descriptor_pb2.FieldDescriptorProto
    file = descriptor_pb2.FileDescriptorProto(name=f"{package}.proto", package=package, syntax="proto3")
    file.dependency.append(timestamp_pb2.DESCRIPTOR.name)
    file.message_type.add(name="Other")
    fields = file.message_type.add(name="Order").field
    fields.add(name="name", number=1, type=field.TYPE_STRING, label=field.LABEL_OPTIONAL)
    fields.add(name="at", number=2, type=field.TYPE_MESSAGE, type_name=".google.protobuf.Timestamp", label=field.LABEL_OPTIONAL)
    added = descriptor_pool.Default().AddSerializedFile(file.SerializeToString())
    return message_factory.GetMessageClass(added.message_types_by_name["Order"])


for number in itertools.count():
    name = f"python{number}"
    avro = json.dumps({"type": "record", "name": name, "fields": [{"name": "name", "type": "string"}]})
    json_schema = json.dumps({"title": name, "type": "object", "properties": {"name": {"type": "string"}}})
    order = protobuf_class(name)
    for kind, serializer, deserializer, record in [
        ("avro", AvroSerializer(client(), avro), AvroDeserializer(client()), {"name": name}),
        ("json", JSONSerializer(json_schema, client()), JSONDeserializer(None, schema_registry_client=client()), {"name": name}),
        ("protobuf", ProtobufSerializer(order, client()), ProtobufDeserializer(order, schema_registry_client=client()), order(name=name)),
    ]:
        context = SerializationContext(f"app-{name}-{kind}", MessageField.VALUE)
        encoded = serializer(record, context)
        assert deserializer(encoded, context) == record
        print(json.dumps({"name": name, "bytes": list(encoded)}), flush=True)

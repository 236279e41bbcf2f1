// Confluent's serializers for JavaScript. tests/e2e/tests/schema_registry/serializers.rs describes the rounds.
const assert = require("node:assert");
const { create, createFileRegistry } = require("@bufbuild/protobuf");
const { FileDescriptorProtoSchema, FieldDescriptorProto_Type } = require("@bufbuild/protobuf/wkt");
const sr = require("@confluentinc/schemaregistry");

const client = () =>
  new sr.SchemaRegistryClient({
    baseURLs: process.env.LG_URLS.split(","),
    basicAuthCredentials: { credentialsSource: "USER_INFO", userInfo: process.env.LG_USER_INFO },
    retriesWaitMs: 50,
  });

function protobufRecord(name, serializer) {
  const field = [{ name: "name", jsonName: "name", number: 1, type: FieldDescriptorProto_Type.STRING, label: 1 }];
  const file = { name: `${name}.proto`, package: name, syntax: "proto3", messageType: [{ name: "Order", field }] };
  const order = createFileRegistry(create(FileDescriptorProtoSchema, file), () => undefined).getMessage(`${name}.Order`);
  serializer.registry.add(order);
  return create(order, { name });
}

async function main() {
  for (let number = 0; ; number++) {
    const name = `node${number}`;
    for (const kind of ["Avro", "Json", "Protobuf"]) {
      const serializer = new sr[`${kind}Serializer`](client(), sr.SerdeType.VALUE, { autoRegisterSchemas: true });
      const topic = `app-${name}-${kind}`;
      const encoded = await serializer.serialize(topic, kind === "Protobuf" ? protobufRecord(name, serializer) : { name });
      const decoded = await new sr[`${kind}Deserializer`](client(), sr.SerdeType.VALUE, {}).deserialize(topic, encoded);
      assert.equal(decoded.name, name);
      console.log(JSON.stringify({ name, bytes: [...encoded] }));
    }
  }
}

main();

"""Serves a provider's schema to Terraform, for `validate` and for tests with `mock_provider`. It cannot plan or apply anything itself."""

import json
import re
import sys
from pathlib import Path

import msgpack
import tf.provider
from tf.gen import tfplugin_pb2 as pb
from tf.gen import tfplugin_pb2_grpc as rpc
from tf.runner import run_provider

UNKNOWN = msgpack.ExtType(0, b"\0")
NESTING = {"single": 1, "list": 2, "set": 3, "map": 4}
CHOICE = re.compile(r"Possible values: (\[.*\])", re.S)


def read(value):
    return msgpack.unpackb(value.msgpack, ext_hook=lambda *_: UNKNOWN, strict_map_key=False)


def attribute_to_pb(name, attribute):
    flags = {flag: attribute.get(flag, False) for flag in ("required", "optional", "computed")}
    if nested := attribute.get("nested_type"):
        inner = [attribute_to_pb(*item) for item in nested["attributes"].items()]
        return pb.Schema.Attribute(name=name, nested_type=pb.Schema.Object(nesting=1, attributes=inner), **flags)
    return pb.Schema.Attribute(name=name, type=json.dumps(attribute["type"]).encode(), **flags)


def block_to_pb(block):
    return pb.Schema.Block(
        attributes=[attribute_to_pb(*item) for item in block.get("attributes", {}).items()],
        block_types=[
            pb.Schema.NestedBlock(
                type_name=name,
                nesting=NESTING[inner["nesting_mode"]],
                min_items=inner.get("min_items", 0),
                max_items=inner.get("max_items", 0),
                block=block_to_pb(inner["block"]),
            )
            for name, inner in block.get("block_types", {}).items()
        ],
    )


def attributes(block, value, path=""):
    """Yields the path, the schema and the value of each attribute in a block."""
    if value is None or value is UNKNOWN:
        return
    for name, attribute in block.get("attributes", {}).items():
        yield path + name, attribute, value[name]
    for name, inner in block.get("block_types", {}).items():
        items = value[name]
        if not isinstance(items, list):
            items = items.values() if inner["nesting_mode"] == "map" else [items]
        for item in items:
            yield from attributes(inner["block"], item, f"{path}{name}.")


def diagnostics(block, config):
    """Attributes of a configuration that cannot be set, or not to this value."""
    errors = []
    for path, attribute, value in attributes(block, read(config)):
        if value is None or value is UNKNOWN:
            continue
        if not attribute.get("optional") and not attribute.get("required"):
            errors.append(f"{path} is read-only.")
        choice = CHOICE.search(attribute.get("description", ""))
        # Google's provider also accepts an empty string, without listing it.
        if choice and isinstance(value, str) and value and value not in json.loads(choice[1]):
            errors.append(f"{path} must be one of {choice[1]}, got {value}.")
    return [pb.Diagnostic(severity=pb.Diagnostic.ERROR, summary="Invalid value", detail=text) for text in errors]


class Standin(rpc.ProviderServicer):
    def __init__(self, schema):
        self.schema = schema
        self.resources = {name: resource["block"] for name, resource in schema["resource_schemas"].items()}
        self.data_sources = {name: source["block"] for name, source in schema["data_source_schemas"].items()}

    def full_name(self) -> str:
        """The address under which Terraform attaches to a stand-in that was started with --dev."""
        return "registry.terraform.io/hashicorp/" + next(iter(self.resources)).split("_")[0]

    def GetProviderSchema(self, request, context):
        to_schema = lambda block: pb.Schema(block=block_to_pb(block))
        return pb.GetProviderSchema.Response(
            # Terraform then reads the schema once, and not for each instance of the provider.
            server_capabilities=pb.ServerCapabilities(get_provider_schema_optional=True),
            provider=to_schema(self.schema["provider"]["block"]),
            resource_schemas={name: to_schema(block) for name, block in self.resources.items()},
            data_source_schemas={name: to_schema(block) for name, block in self.data_sources.items()},
        )

    def ValidateProviderConfig(self, request, context):
        return pb.ValidateProviderConfig.Response()

    def ConfigureProvider(self, request, context):
        summary = "A stand-in has only a schema. Use mock_provider, or the real provider as in tests/clouds."
        return pb.ConfigureProvider.Response(diagnostics=[pb.Diagnostic(severity=pb.Diagnostic.ERROR, summary=summary)])

    def ValidateDataResourceConfig(self, request, context):
        errors = diagnostics(self.data_sources[request.type_name], request.config)
        return pb.ValidateDataResourceConfig.Response(diagnostics=errors)

    def ValidateResourceConfig(self, request, context):
        errors = diagnostics(self.resources[request.type_name], request.config)
        return pb.ValidateResourceConfig.Response(diagnostics=errors)

    def StopProvider(self, request, context):
        return pb.StopProvider.Response()


if __name__ == "__main__":
    # The framework opens the connection; its own provider class does not support nested blocks.
    tf.provider.ProviderServicer = lambda provider: provider
    run_provider(Standin(json.loads(Path(sys.argv[1]).read_text())))

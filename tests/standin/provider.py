"""Serves a provider's schema to Terraform. Planned and applied resources exist in the state only.

Values that the cloud would choose are derived from the resource's names, so that they are the same each time.
"""

import json
import re
import sys
from pathlib import Path

import msgpack
import tf.provider
from tf.gen import tfplugin_pb2 as pb
from tf.gen import tfplugin_pb2_grpc as rpc
from tf.runner import run_provider

# Formats of ids, for modules that parse them.
IDS = {
    "azurerm": "/subscriptions/12345678-1234-9876-4563-123456789012/resourceGroups/{group}/providers/{kind}/{name}",
    "google": "projects/-/regions/-/{noun}s/{name}",
}
# Values that modules check.
KINDS = {"azurerm_monitor_action_group": "Microsoft.Insights/actionGroups", "azurerm_storage_account": "Microsoft.Storage/storageAccounts"}
VALUES = {"zone_mappings.logical_zone": "1", "subscription_id": "12345678-1234-9876-4563-123456789012"}
# The clouds refuse to delete these while another resource names them.
KEPT_WHILE_USED = {
    *(f"azurerm_{kind}" for kind in ("application_security_group", "lb_backend_address_pool", "lb_probe", "network_interface", "network_security_group", "public_ip", "subnet")),
    *(f"google_compute_{kind}" for kind in ("forwarding_rule", "health_check", "region_backend_service", "region_health_check", "subnetwork")),
}
UNKNOWN = msgpack.ExtType(0, b"\0")
NESTING = {"single": 1, "list": 2, "set": 3, "map": 4}
CHOICE = re.compile(r"Possible values: (\[.*\])", re.S)


def read(value):
    return msgpack.unpackb(value.msgpack, ext_hook=lambda *_: UNKNOWN, strict_map_key=False)


def write(value):
    return pb.DynamicValue(msgpack=msgpack.packb(value))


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


def each(block, value, change, path=""):
    """The value of a block with `change(path, attribute, value)` in place of every attribute's."""
    if value is None or value is UNKNOWN:
        return value
    changed = {name: change(path + name, attribute, value[name]) for name, attribute in block.get("attributes", {}).items()}
    for name, inner in block.get("block_types", {}).items():
        found = value[name]
        if isinstance(found, list):
            changed[name] = [each(inner["block"], item, change, f"{path}{name}.") for item in found]
        elif inner["nesting_mode"] == "map":
            changed[name] = {key: each(inner["block"], item, change, f"{path}{name}.") for key, item in found.items()}
        else:
            changed[name] = each(inner["block"], found, change, f"{path}{name}.")
    return changed


def generate(kind, path, owner):
    match kind:
        case "string":
            return owner if path == "id" else VALUES.get(path, f"{path.split('.')[-1]}-of-{owner.split('/')[-1]}")
        case "number":
            return 1
        # Values for preconditions of the modules.
        case "bool" | "dynamic":
            return True
        case ["map", _]:
            return {}
        case ["list" | "set", inner]:
            return [generate(inner, path, owner)]
        case ["object", fields]:
            return {name: generate(inner, f"{path}.{name}", owner) for name, inner in fields.items()}


def type_of(attribute):
    if nested := attribute.get("nested_type"):
        return ["object", {name: type_of(inner) for name, inner in nested["attributes"].items()}]
    return attribute["type"]


def fit(kind, value):
    """A value of another version's type as a value of this one's."""
    match kind:
        case ["object", fields] if value is not None:
            return {name: fit(inner, value.get(name)) for name, inner in fields.items()}
        case ["list" | "set", inner] if value is not None:
            return [fit(inner, item) for item in value]
    return value


def fit_block(block, value):
    """The state of another version with this version's attributes and blocks."""
    fitted = {name: fit(type_of(attribute), value.get(name)) for name, attribute in block.get("attributes", {}).items()}
    for name, inner in block.get("block_types", {}).items():
        found = value.get(name)
        if inner["nesting_mode"] in ("list", "set"):
            fitted[name] = [fit_block(inner["block"], item) for item in found or []]
        else:
            fitted[name] = fit_block(inner["block"], found) if found else None
    return fitted


def fill_in(type_name, block, value, gap):
    """Generates all values that the cloud chooses and that are `gap`."""
    group, name = (value[part] if isinstance(value.get(part), str) else "-" for part in ("resource_group_name", "name"))
    kind = KINDS.get(type_name, type_name)
    owner = IDS[type_name.split("_")[0]].format(group=group, kind=kind, noun=type_name.split("_")[-1], name=name)
    if type_name == "google_monitoring_notification_channel":
        owner = "projects/-/notificationChannels/1"
    if type_name == "azurerm_role_definition":
        owner = owner.removesuffix(name) + name.replace("/", "-")
    if type_name == "azurerm_network_security_rule":
        # Below its group, since other groups have rules with the same name.
        parent = IDS["azurerm"].format(group=group, kind="azurerm_network_security_group", name=value["network_security_group_name"])
        owner = f"{parent}/securityRules/{name}"
    if parent := value.get("loadbalancer_id") or value.get("network_interface_id"):
        owner = f"{parent}/{kind}/{name}"
    return each(block, value, lambda path, attribute, found: (
        generate(type_of(attribute), path, owner) if found is gap and attribute.get("computed") else found
    ))


def diagnostics(block, config):
    """Attributes of a configuration that cannot be set, or not to this value."""
    errors = []

    def check(path, attribute, value):
        if value is None or value is UNKNOWN:
            return value
        if not attribute.get("optional") and not attribute.get("required"):
            errors.append(f"{path} is read-only.")
        choice = CHOICE.search(attribute.get("description", ""))
        # Google's provider also accepts an empty string, without listing it.
        if choice and isinstance(value, str) and value and value not in json.loads(choice[1]):
            errors.append(f"{path} must be one of {choice[1]}, got {value}.")
        return value

    each(block, read(config), check)
    return [pb.Diagnostic(severity=pb.Diagnostic.ERROR, summary="Invalid value", detail=text) for text in errors]


class Standin(rpc.ProviderServicer):
    def __init__(self, schema):
        self.schema = schema
        self.resources = {name: resource["block"] for name, resource in schema["resource_schemas"].items()}
        self.data_sources = {name: source["block"] for name, source in schema["data_source_schemas"].items()}
        self.client_id = None
        # The arguments of each resource as JSON, by its type and id.
        self.arguments: dict[str, str] = {}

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
        self.client_id = read(request.config).get("client_id")
        return pb.ConfigureProvider.Response()

    def ValidateDataResourceConfig(self, request, context):
        errors = diagnostics(self.data_sources[request.type_name], request.config)
        return pb.ValidateDataResourceConfig.Response(diagnostics=errors)

    def ValidateResourceConfig(self, request, context):
        errors = diagnostics(self.resources[request.type_name], request.config)
        return pb.ValidateResourceConfig.Response(diagnostics=errors)

    def UpgradeResourceState(self, request, context):
        state = fit_block(self.resources[request.type_name], json.loads(request.raw_state.json))
        return pb.UpgradeResourceState.Response(upgraded_state=write(state))

    def ReadResource(self, request, context):
        return pb.ReadResource.Response(new_state=request.current_state)

    def PlanResourceChange(self, request, context):
        prior, planned = read(request.prior_state), read(request.proposed_new_state)
        if planned is not None and planned != prior:
            planned = each(self.resources[request.type_name], planned, lambda path, attribute, value: (
                UNKNOWN if value is None and attribute.get("computed") else value
            ))
        return pb.PlanResourceChange.Response(planned_state=write(planned))

    def ApplyResourceChange(self, request, context):
        prior, planned = read(request.prior_state), read(request.planned_state)
        if planned is not None:
            planned = fill_in(request.type_name, self.resources[request.type_name], planned, UNKNOWN)
            self.arguments[request.type_name + planned["id"]] = json.dumps(read(request.config))
        elif request.type_name in KEPT_WHILE_USED and (users := [user for user, text in self.arguments.items() if f'"{prior["id"]}"' in text]):
            refusal = pb.Diagnostic(severity=pb.Diagnostic.ERROR, summary="InUse", detail=f"{prior['id']} is used by {users}.")
            return pb.ApplyResourceChange.Response(new_state=request.prior_state, diagnostics=[refusal])
        if planned is None:
            self.arguments.pop(request.type_name + prior["id"], None)
        return pb.ApplyResourceChange.Response(new_state=write(planned))

    def ReadDataSource(self, request, context):
        found = fill_in(request.type_name, self.data_sources[request.type_name], read(request.config), None)
        if request.type_name == "azurerm_client_config" and self.client_id:
            found["object_id"] = self.client_id
        return pb.ReadDataSource.Response(state=write(found))

    def StopProvider(self, request, context):
        return pb.StopProvider.Response()


if __name__ == "__main__":
    # The framework opens the connection; its own provider class does not support nested blocks.
    tf.provider.ProviderServicer = lambda provider: provider
    run_provider(Standin(json.loads(Path(sys.argv[1]).read_text())))

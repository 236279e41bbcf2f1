"""schema.py WHEEL [TYPE...]: prints a provider's schema, in the format of `terraform providers schema -json`, from its Terraform CDK package.

Each resource is a generated class there. For each attribute, a comment tells whether it is computed, optional or required, the getter
below it has the type, and a function that writes HCL distinguishes blocks from attributes. The package's source maps contain this
TypeScript.
"""

import base64
import io
import json
import re
import sys
import tarfile
import zipfile
from collections import defaultdict

MEMBER = re.compile(r"^  // (\w+) - computed: (\w+), optional: (\w+), required: (\w+)\n(.*?)^  }$", re.M | re.S)
CLASS = re.compile(r"^export class (\w+) extends .*?^}$", re.M | re.S)
# For nested values, `thingToHclTerraform`, and for the resource itself.
WRITER = re.compile(r"^export function (\w+)ToHclTerraform\(.*?^}$|^  protected synthesizeHclAttributes\(.*?^  }$", re.M | re.S)
WRITTEN = re.compile(r'(\w+): {\s+value: ([^\n]*),\s+isBlock: (\w+),\s+type: "(\w+)",\s+storageClassType: "(\w+)"')
INTERFACE = re.compile(r"^export interface (\w+) .*?^}$", re.M | re.S)
CHOICE = re.compile(r"(Possible values: \[[^]]*\])(?:(?!\*/).)*?#(\w+) ", re.S)

SIMPLE = {"String": "string", "Number": "number", "Boolean": "bool", "Any": "dynamic"}


def type_of(name):
    """`StringMapList`, `NumberList` or `List` as Terraform writes types."""
    for ending in ("List", "Map"):
        if name.endswith(ending):
            return [ending.lower(), type_of(name.removesuffix(ending) or "String")]
    return SIMPLE[name]


def source(javascript: str) -> str:
    """The TypeScript that this code was compiled from."""
    source_map = re.search(r"sourceMappingURL=data:application/json;base64,(\S+)", javascript)
    return json.loads(base64.b64decode(source_map[1]))["sourcesContent"][0] if source_map else ""


class Module:
    """The source of one resource."""

    def __init__(self, text: str) -> None:
        self.classes = {found[1]: found[0] for found in CLASS.finditer(text)}
        self.written = {found[1]: {part[0]: part[1:] for part in WRITTEN.findall(found[0])} for found in WRITER.finditer(text)}
        self.choices = {found[1]: {name: text for text, name in CHOICE.findall(found[0])} for found in INTERFACE.finditer(text)}
        self.name, base, self.type = re.search(r'^export class (\w+) extends cdkt\w\.Terraform(\w+) {.*?tfResourceType = "(\w+)"', text, re.M | re.S).groups()
        self.kind = "data_source" if base == "DataSource" else "resource"

    def resource(self):
        return {"version": 0, "block": self.block(self.name, None, self.name + "Config")}

    def provider(self):
        return {"version": 0, "block": self.provider_block(None)}

    def provider_block(self, writer):
        """The provider's own configuration. It has no such comments, so all attributes are optional."""
        written = self.written.get(writer, {})
        return {
            "attributes": {
                name: {"type": type_of(kind[0].upper() + kind[1:]) if kind[0].islower() else "dynamic", "optional": True}
                for name, (_, block, _, kind) in written.items() if block == "false" and name != "alias"
            },
            "block_types": {
                name: {"nesting_mode": "list", "block": self.provider_block(kind[0].lower() + kind[1:].removesuffix("List"))}
                for name, (_, block, _, kind) in written.items() if block == "true"
            },
        }

    def block(self, cls, writer, interface):
        attributes, blocks = {}, {}
        for name, computed, optional, required, code in MEMBER.findall(self.classes[cls]):
            value, _, kind, _ = self.written.get(writer, {}).get(name, ("", "", "", ""))
            is_set = kind == "set" or "tolist(" in code
            nested = re.search(r'= new (\w+)\(this, "\w+"(, true)?', code)
            flags = {flag: True for flag, on in (("computed", computed), ("optional", optional), ("required", required)) if on == "true"}
            if choice := self.choices.get(interface, {}).get(name):
                flags["description"] = choice
            if not nested:
                found = re.search(r"new cdkt\w\.(\w+)\(|\.get(\w+)Attribute\(", code)
                shape = type_of(found[1] or found[2]) if found else "dynamic"
                attributes[name] = {"type": ["set", shape[1]] if is_set and shape != "dynamic" else shape, **flags}
                continue

            element = nested[1]
            single = element.endswith("OutputReference")
            if not single:
                element = re.search(r"public get\(\w+: \w+\): (\w+)", self.classes[element])[1]
            plain = element.removesuffix("OutputReference")
            inner = self.block(element, plain[0].lower() + plain[1:], plain)
            mode = "set" if is_set or nested[2] else kind if kind == "map" else "list"
            if name == "timeouts":
                blocks[name] = {"nesting_mode": "single", "block": inner}
            elif kind == "struct":
                attributes[name] = {"nested_type": {"nesting_mode": "single", "attributes": inner["attributes"]}, **flags}
            elif not kind or ", false)(" in value:
                attributes[name] = {"type": [mode, object_type(inner)], **flags}
            else:
                limits = {} if mode == "map" else {"min_items": int(required == "true"), "max_items": int(single)}
                blocks[name] = {"nesting_mode": mode, "block": inner, **limits}
        return {"attributes": attributes, "block_types": blocks}


def object_type(block):
    """The type of a block that is an attribute."""
    fields = {name: attribute["type"] for name, attribute in block["attributes"].items()}
    return ["object", fields | {name: [inner["nesting_mode"], object_type(inner["block"])] for name, inner in block["block_types"].items()}]


def folder_of(type_name: str) -> str:
    """`google_compute_disk` is in `compute-disk`, and its data source in `data-google-compute-disk`."""
    return type_name.split("_", 1)[1].replace("_", "-")


def read_sources(wheel: str, types: list[str]) -> dict[str, str]:
    """The TypeScript of the provider and of these types, or of all types, by folder."""
    wanted = {"provider", *map(folder_of, types), *("data-" + name.replace("_", "-") for name in types)}
    files: dict[str, dict[str, str]] = defaultdict(dict)
    # The wheel contains the npm package, which has the source maps.
    with zipfile.ZipFile(wheel) as archive:
        inner = next(name for name in archive.namelist() if name.endswith(".tgz"))
        with tarfile.open(fileobj=io.BytesIO(archive.read(inner))) as package:
            for member in package:
                path = re.fullmatch(r"package/lib/([^/]+)/.*\.js", member.name)
                if path and path[1] != "provider-functions" and (not types or path[1] in wanted):
                    files[path[1]][member.name] = source(package.extractfile(member).read().decode())
    # Large resources have several files.
    return {folder: "\n".join(texts[name] for name in sorted(texts)) for folder, texts in files.items()}


def main(wheel: str, types: list[str]) -> None:
    sources = read_sources(wheel, types)
    schema = {"provider": Module(sources.pop("provider")).provider(), "resource_schemas": {}, "data_source_schemas": {}}
    for text in sources.values():
        module = Module(text)
        try:
            schema[module.kind + "_schemas"][module.type] = module.resource()
        except RecursionError:
            print(f"{module.type} is omitted: it has a recursive block, and the package does not limit its depth.", file=sys.stderr)
    json.dump(schema, sys.stdout)


if __name__ == "__main__":
    main(sys.argv[1], sys.argv[2:])

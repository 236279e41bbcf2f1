"""relay.py PROVIDER COMMAND...: runs a command of Terraform with one process of the real provider, and hides its unused types.

Terraform would otherwise start the provider three times and decode thousands of schemas, which takes longer than the plan itself.
All other requests and responses pass unchanged.
"""

import hashlib
import json
import os
import re
import subprocess
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import grpc  # type: ignore
from tf.gen.tfplugin_pb2 import GetProviderSchema  # type: ignore

MIRROR = Path(__file__).parents[2] / ".cache/clouds"
NO_LIMIT = [("grpc.max_receive_message_length", -1)]


def used_schemas(program: Path, get_schemas: Any) -> bytes:
    text = "\n".join(file.read_text() for file in Path().rglob("*.tf"))
    used = set(re.findall(r'^(?:resource|data) "(\w+)"', text, re.M))
    for state in Path().glob("terraform.tfstate"):
        used |= {resource["type"] for resource in json.loads(state.read_text() or "{}").get("resources", [])}
    cached = MIRROR / f"{program.name}-{hashlib.sha256(str(sorted(used)).encode()).hexdigest()[:12]}.schema"
    if not cached.exists():
        response = GetProviderSchema.Response.FromString(get_schemas(b""))
        for schemas in response.resource_schemas, response.data_source_schemas:
            for name in set(schemas) - used:
                del schemas[name]
        written = cached.with_suffix(f".{os.getpid()}")
        written.write_bytes(response.SerializeToString())
        written.rename(cached)
    return cached.read_bytes()


class Relay:
    def __init__(self, program: Path, socket: str) -> None:
        self.program = program
        self.channel = grpc.insecure_channel(f"unix:{socket}", NO_LIMIT)

    def service(self, call: Any) -> Any:
        if not call.method.startswith("/tfplugin5."):
            return None
        forward = self.channel.unary_unary(call.method)
        if call.method.endswith("/GetSchema"):
            return grpc.unary_unary_rpc_method_handler(lambda request, _: used_schemas(self.program, forward))
        return grpc.unary_unary_rpc_method_handler(lambda request, _: forward(request))


def read_addresses(provider: subprocess.Popen[str]) -> Any:
    for line in provider.stdout or []:
        if "TF_REATTACH_PROVIDERS='" in line:
            return json.loads(line.split("'")[1])
    sys.exit("The provider did not start. See provider.log.")


def main(name: str, command: list[str], sockets: str) -> int:
    [program] = Path(".terraform/providers").glob(f"*/hashicorp/{name}/*/*/terraform-provider-*")
    flag = "-debuggable" if name == "azurerm" else "-debug"
    quiet = dict.fromkeys(["TF_LOG_SDK", "TF_LOG_PROVIDER", f"TF_LOG_PROVIDER_{name.upper()}"], "off")
    environment = os.environ | quiet | {"TMPDIR": sockets}
    with open("provider.log", "w") as log:
        provider = subprocess.Popen([program, flag], env=environment, stdout=subprocess.PIPE, stderr=log, text=True)
    try:
        [address] = read_addresses(provider).values()
        server = grpc.server(ThreadPoolExecutor(64), [Relay(program, address["Addr"]["String"])], options=NO_LIMIT)
        server.add_insecure_port(f"unix:{sockets}/relay")
        server.start()
        address["Addr"]["String"] = f"{sockets}/relay"
        return subprocess.call(command, env=os.environ | {"TF_REATTACH_PROVIDERS": json.dumps({f"hashicorp/{name}": address})})
    finally:
        provider.kill()
        provider.wait()


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as folder:
        sys.exit(main(sys.argv[1], sys.argv[2:], folder))

#!/usr/bin/python

DOCUMENTATION = """
module: ssh_connection
short_description: The SSH connection in use, as the machine's firewall sees it
description:
  - For the roles of this collection. Returns none of its values if the task did not arrive through the machine's SSH server.
author: The Lockgate developers
"""

EXAMPLES = """
# The roles of this collection show its use.
"""

RETURN = """
client: {description: Address of the client., type: str, returned: with SSH}
client_port: {description: Port of the client., type: int, returned: with SSH}
port: {description: Port of the server., type: int, returned: with SSH}
loopback: {description: Whether the connection comes from the machine itself., type: bool, returned: with SSH}
"""

import ipaddress
import os
import re

from ansible.module_utils.basic import AnsibleModule

# The state of an open connection in /proc/net/tcp.
ESTABLISHED = "01"


def read(path):
    try:
        with open(path, encoding="utf-8", errors="replace") as file:
            return file.read()
    except OSError:
        return ""


def inherited_variable():
    """SSH_CONNECTION of the nearest process that has it, since sudo removes it."""
    process = os.getpid()
    while process > 1:
        found = re.search(r"(?:^|\0)SSH_CONNECTION=([^\0]*)", read(f"/proc/{process}/environ"))
        if found:
            return found.group(1)

        parent = re.search(r"(?m)^PPid:\s*(\d+)", read(f"/proc/{process}/status"))
        if not parent:
            break
        process = int(parent.group(1))
    return ""


def parse_address(text):
    address = ipaddress.ip_address(text.split("%")[0])
    return getattr(address, "ipv4_mapped", None) or address


def parse_connection(text):
    try:
        client, client_port, server, port = text.split()
        client, server = parse_address(client), parse_address(server)
        loopback = client.is_loopback or client == server
        return {"client": str(client), "client_port": int(client_port), "port": int(port), "loopback": loopback}
    except ValueError:
        return {}


def is_established(connection):
    """Whether the kernel has an open socket for the connection."""
    # SSH_CONNECTION alone does not prove that: a terminal multiplexer keeps the variable after the connection is closed, and some
    # SSH servers do not use the kernel's sockets.
    socket = f":{connection['port']:04X} [0-9A-F]+:{connection['client_port']:04X} {ESTABLISHED} "
    return re.search(socket, read("/proc/net/tcp") + read("/proc/net/tcp6")) is not None


def main():
    module = AnsibleModule(argument_spec={}, supports_check_mode=True)
    connection = parse_connection(inherited_variable())
    if connection and is_established(connection):
        module.exit_json(**connection)
    else:
        module.exit_json()


if __name__ == "__main__":
    main()

"""Filters for the values of variables."""

import ipaddress
import re

from ansible_collections.lockgate.cluster.plugins.module_utils.addresses import bare_host, with_port

HIGHEST_PORT = 65535


def as_list(value):
    """The list that a value means. Values of `-e name=value` are strings, such as `a`, `a,b` or `["a", "b"]`."""
    if value is None:
        return []
    if isinstance(value, str):
        return re.findall(r"""[^\s,\[\]"']+""", value)
    return [value] if isinstance(value, (int, float)) else list(value)


def admits(sources, *addresses):
    """Whether one of the addresses is in one of these networks."""
    for source in sources:
        try:
            if any(ipaddress.ip_address(address) in ipaddress.ip_network(source, strict=False) for address in addresses):
                return True
        except ValueError:
            # A source that is not a valid network is skipped here, because nft reports the error.
            continue
    return False


def is_port(value):
    """Whether the value is a port, written in a way that all programs read as the same number."""
    return re.fullmatch(r"[1-9][0-9]{0,4}", str(value)) is not None and int(value) <= HIGHEST_PORT


def is_boolean(value):
    """Whether the filter `bool` knows the value. That filter silently treats an unknown value as false."""
    return str(value).lower() in ("true", "yes", "on", "1", "false", "no", "off", "0")


class FilterModule:
    def filters(self):
        return {function.__name__: function for function in (admits, as_list, bare_host, is_boolean, is_port, with_port)}

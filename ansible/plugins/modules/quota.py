#!/usr/bin/python

from __future__ import annotations

DOCUMENTATION = """
module: quota
short_description: Manage the quota of a user, a client id, both together, or an IP address
description:
  - Rates that are not named stay as they are, unless O(reset_unlisted) is set.
options:
  user: {description: "The user, or C(<default>) for each one without a quota.", type: str}
  client_id: {description: "The client id, or C(<default>).", type: str}
  ip: {description: "The client's IP address, or C(<default>).", type: str}
  rates: {description: "Numbers by Kafka's names, such as C(producer_byte_rate). C(null) removes one.", type: dict, default: {}}
  reset_unlisted: {description: Removes the rates that O(rates) does not name., type: bool, default: false}
  state: {description: With C(absent) all rates are removed., type: str, choices: [present, absent], default: present}
extends_documentation_fragment: [lockgate.cluster.connection]
author: The Lockgate developers
"""

EXAMPLES = """
- name: Limit what a user produces
  lockgate.cluster.quota:
    user: billing
    rates: {producer_byte_rate: 1048576}
"""

from typing import Any

from ansible_collections.lockgate.cluster.plugins.module_utils.command_line import STATE, CommandLine

PARTS = ("user", "client_id", "ip")


def entity_options(cli: CommandLine) -> list[str]:
    """The options that name whose quota this is."""
    options = []
    for part in PARTS:
        flag = part.replace("_", "-")
        name = cli.params[part]
        if name == "<default>":
            options.append(f"--default-{flag}")
        elif name is not None:
            options.append(f"--{flag}={name}")
    return options


def main() -> None:
    options = {
        "user": {"type": "str"},
        "client_id": {"type": "str"},
        "ip": {"type": "str"},
        "rates": {"type": "dict", "default": {}},
        "reset_unlisted": {"type": "bool", "default": False},
        "state": STATE,
    }
    cli = CommandLine(options, required_one_of=[PARTS], mutually_exclusive=[("ip", "user"), ("ip", "client_id")])
    entity = entity_options(cli)
    before = {key: rate for quota in cli.run("quota", "list", "--strict", *entity) for key, rate in quota["values"].items()}

    rates: dict[str, Any]
    if cli.params["state"] == "absent":
        rates = {}
    elif cli.params["reset_unlisted"]:
        rates = cli.params["rates"]
    else:
        rates = {**before, **cli.params["rates"]}

    try:
        after = {key: float(rate) for key, rate in rates.items() if rate is not None}
    except (TypeError, ValueError):
        cli.fail(f"rates is {cli.params['rates']}: each has to be a number or null.")

    changed = [f"{key}={rates[key]}" for key in after if after[key] != before.get(key)]
    if changed:
        cli.change("quota set", *entity, "--", *changed, can_validate=True)

    removed = sorted(set(before) - set(after))
    if removed:
        cli.change("quota remove", *entity, "--", *removed)
    cli.finish(before, after)


if __name__ == "__main__":
    main()

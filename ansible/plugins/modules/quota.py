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

from ansible_collections.lockgate.cluster.plugins.module_utils.command_line import STATE, CommandLine

PARTS = ("user", "client_id", "ip")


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
    named = {part.replace("_", "-"): cli.params[part] for part in PARTS if cli.params[part] is not None}
    entity = [f"--default-{part}" if name == "<default>" else f"--{part}={name}" for part, name in named.items()]
    before = {key: rate for quota in cli.run("quota", "list", "--strict", *entity) for key, rate in quota["values"].items()}
    kept = {} if cli.params["reset_unlisted"] else before
    rates = {**kept, **cli.params["rates"]} if cli.params["state"] == "present" else {}
    try:
        after = {key: float(rate) for key, rate in rates.items() if rate is not None}
    except (TypeError, ValueError):
        cli.fail(f"rates is {cli.params['rates']}: each has to be a number or null.")
    changed = [f"{key}={rates[key]}" for key in after if after[key] != before.get(key)]
    if changed:
        cli.change("quota set", *entity, "--", *changed, can_validate=True)
    if set(before) - set(after):
        cli.change("quota remove", *entity, "--", *sorted(set(before) - set(after)))
    cli.finish(before, after)


if __name__ == "__main__":
    main()

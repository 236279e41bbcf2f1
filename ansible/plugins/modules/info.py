#!/usr/bin/python

from __future__ import annotations

DOCUMENTATION = """
module: info
short_description: Read the objects of a cluster
description:
  - Apart from RV(topic_configs) and RV(lag), each result is what C(lockgate --json) prints. None has a secret.
  - On Apache Kafka, status, subjects, namespaces and mirrors are empty, with a warning.
options:
  gather:
    description: What to read.
    type: list
    elements: str
    choices: [status, topics, acls, users, quotas, subjects, namespaces, groups, mirrors, topic_configs, lag]
    default: [status]
  client_config_for:
    description: A user whose settings for Java clients are returned, with C(REPLACE_WITH_PASSWORD) for the password.
    type: str
extends_documentation_fragment: [lockgate.cluster.connection]
author: The Lockgate developers
"""

EXAMPLES = """
- name: List the topics
  lockgate.cluster.info:
    gather: [topics]
  register: cluster
"""

RETURN = """
status: {description: "Brokers and shards. The other names in O(gather) are returned in the same way.", type: dict, returned: if gathered}
topic_configs: {description: "For each topic, the values of the configs that are set on it.", type: dict, returned: if gathered}
lag:
  description:
    - For each group, the C(total) of its unread records and the C(offsets) of its partitions.
    - The total is null while the lag of a partition is unknown.
  type: dict
  returned: if gathered
client_config: {description: Properties of a Java client., type: dict, returned: with O(client_config_for)}
"""

from typing import Any, NamedTuple

from ansible_collections.lockgate.cluster.plugins.module_utils.command_line import CommandLine, own_configs

COMMANDS = {
    "status": "cluster status",
    "topics": "topic list",
    "acls": "acl list",
    "users": "user list",
    "quotas": "quota list",
    "subjects": "schema list",
    "namespaces": "namespace list",
    "groups": "group list",
    "mirrors": "mirror list",
}
# Apache Kafka does not support the requests behind these.
LOCKGATE_ONLY = ("status", "subjects", "namespaces", "mirrors")
# One command describes at most this many names, because the system limits the length of a command line.
BATCH_SIZE = 500


class Descriptions(NamedTuple):
    items: list[dict[str, Any]]
    is_complete: bool


def describe_all(cli: CommandLine, kind: str, name_field: str) -> Descriptions:
    names = [item[name_field] for item in cli.run(kind, "list")]
    described = []
    is_complete = True
    for start in range(0, len(names), BATCH_SIZE):
        found, error = cli.attempt(kind, "describe", "--", *names[start : start + BATCH_SIZE])
        # An object may have been deleted meanwhile, or this login may not describe it. That must not hide the other objects.
        if error and not found:
            cli.fail(error)
        if error:
            cli.warnings.append(f"The result is incomplete: {error}")
            is_complete = False
        described += found
    return Descriptions(described, is_complete)


def topic_configs(cli: CommandLine) -> dict[str, Any]:
    return {topic["name"]: own_configs(topic) for topic in describe_all(cli, "topic", "name").items}


def lag(cli: CommandLine) -> dict[str, Any]:
    descriptions = describe_all(cli, "group", "group")

    groups = {}
    for group in descriptions.items:
        partitions = group["offsets"] + group.get("uncommitted", [])
        lags = [partition.get("lag") for partition in partitions]
        # A partial sum would make a group look as if it had caught up. A group whose offsets could not be read has no partitions.
        may_lack_offsets = not partitions and not descriptions.is_complete
        total = None if None in lags or may_lack_offsets else sum(lags)
        groups[group["group"]] = {"total": total, "offsets": group["offsets"]}
    return groups


def gather(cli: CommandLine, name: str) -> Any:
    if name == "topic_configs":
        return topic_configs(cli)
    if name == "lag":
        return lag(cli)

    command = COMMANDS[name].split()
    if name not in LOCKGATE_ONLY:
        return cli.run(*command)

    found = cli.find("does not support the request", *command)
    if found is not None:
        return found
    cli.warnings.append(f"The cluster does not support {name}, so that result is empty.")
    return {} if name == "status" else []


def main() -> None:
    cli = CommandLine({
        "gather": {"type": "list", "elements": "str", "choices": [*COMMANDS, "topic_configs", "lag"], "default": ["status"]},
        "client_config_for": {"type": "str"},
    })

    results = {name: gather(cli, name) for name in cli.params["gather"]}
    if cli.params["client_config_for"]:
        results["client_config"] = cli.run("client-config", "--user=" + cli.params["client_config_for"])["properties"]
    cli.finish(None, None, **results)


if __name__ == "__main__":
    main()

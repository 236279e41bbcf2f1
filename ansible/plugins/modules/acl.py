#!/usr/bin/python

from __future__ import annotations

DOCUMENTATION = """
module: acl
short_description: Manage the ACLs of a principal on a resource, or a list of ACLs
description:
  - Operations that are not named stay as they are. C(All) is an operation of its own.
  - A Deny that denies nothing, such as one on C(secret-*) or for a super user, is refused unless its state is absent.
  - Types, operations and permissions may also be written as other tools do, such as C(topic) or C(DESCRIBE_CONFIGS).
options:
  principal: &principal {description: "C(User:NAME) or C(Group:NAME).", type: str}
  resource_type: &resource_type {description: "C(Topic), C(Group), C(TransactionalId), C(Subject) or C(Cluster).", type: str}
  resource_name: &resource_name {description: "Name of the resource, or C(*) for all. The cluster needs none.", type: str}
  pattern_type: {description: C(Literal) or C(Prefixed)., type: str, default: Literal}
  operations: &operations
    description: Any of All, Read, Write, Create, Delete, Alter, Describe, ClusterAction, DescribeConfigs, AlterConfigs, IdempotentWrite.
    type: list
    elements: str
  host: {description: Address that the client connects from., type: str, default: "*"}
  permission: {description: C(Allow) or C(Deny)., type: str, default: Allow}
  state: {description: Whether the ACLs exist., type: str, choices: [present, absent], default: present}
  acls:
    description: Many ACLs. What an entry leaves out is taken from the task.
    type: list
    elements: dict
    suboptions:
      principal: *principal
      resource_type: *resource_type
      resource_name: *resource_name
      operations: *operations
      pattern_type: {description: As for the task., type: str}
      host: {description: As for the task., type: str}
      permission: {description: As for the task., type: str}
      state: {description: As for the task., type: str, choices: [present, absent]}
  remove_unlisted:
    description: Deletes the other ACLs of all principals on resources with the O(prefix), except Deny ACLs and the caller's own rights.
    type: bool
    default: false
  prefix: {description: How the names of those resources begin., type: str}
extends_documentation_fragment: [lockgate.cluster.connection]
author: The Lockgate developers
"""

EXAMPLES = """
- name: Let a user read a topic
  lockgate.cluster.acl:
    principal: User:billing
    resource_type: Topic
    resource_name: orders
    operations: [Read, Describe]
"""

RETURN = """
created: {description: The new ACLs., type: list, returned: with a list}
removed: {description: The deleted ones., type: list, returned: with a list}
spared: {description: The unlisted ones that stay and why., type: dict, returned: with a list}
notices: {description: The warnings as texts., type: list, returned: success}
"""

from typing import Any

from ansible_collections.lockgate.cluster.plugins.module_utils.command_line import REMOVAL, STATE, CommandLine, list_of

FLAGS = {"Topic": "--topic", "Group": "--group", "TransactionalId": "--transactional-id", "Subject": "--subject"}
OPERATIONS = "All Read Write Create Delete Alter Describe ClusterAction DescribeConfigs AlterConfigs IdempotentWrite".split()
CHOICES = {"resource_type": [*FLAGS, "Cluster"], "pattern_type": ["Literal", "Prefixed"], "permission": ["Allow", "Deny"], "operations": OPERATIONS}


def kafka_name(cli: CommandLine, option: str, value: str) -> str:
    """Returns Kafka's spelling of a value, which may be written in any case and with underscores or hyphens."""
    names = {name.lower(): name for name in CHOICES[option]}
    if option == "pattern_type":
        # Strimzi writes Prefixed as `prefix`.
        names["prefix"] = "Prefixed"

    plain = str(value).lower().replace("_", "").replace("-", "")
    if plain not in names:
        cli.fail(f"value of {option} must be one of: {', '.join(CHOICES[option])}, got: {value}")
    return names[plain]


def use_kafka_names(cli: CommandLine, entry: dict[str, Any]) -> None:
    for option in CHOICES:
        if isinstance(entry[option], list):
            entry[option] = [kafka_name(cli, option, value) for value in entry[option]]
        elif entry[option] is not None:
            entry[option] = kafka_name(cli, option, entry[option])


def resource_option(acl: dict[str, Any]) -> str:
    if acl["resource_type"] in FLAGS:
        return f"{FLAGS[acl['resource_type']]}={acl['resource_name']}"
    return "--cluster-resource"


def one_acl_per_operation(entry: dict[str, Any]) -> list[dict[str, Any]]:
    shared = {key: value for key, value in entry.items() if key != "operations"}
    return [{**shared, "operation": operation} for operation in entry["operations"]]


def apply_single(cli: CommandLine) -> None:
    acl = cli.params
    operations = set(acl["operations"])

    # `acl list` and `acl delete` take the pattern type and the permission as values, whereas `acl create` has flags for them.
    scope = [resource_option(acl), "--principal=" + acl["principal"], "--host=" + acl["host"]]
    filter_options = [*scope, "--pattern-type=" + acl["pattern_type"], "--permission=" + acl["permission"]]
    create_options = list(scope)
    if acl["pattern_type"] == "Prefixed":
        create_options.append("--prefixed")
    if acl["permission"] == "Deny":
        create_options.append("--deny")

    before = {existing["operation"] for existing in cli.run("acl", "list", *filter_options)}
    if acl["state"] == "present":
        after = before | operations
        # The dry run warns, and refuses a Deny that denies nothing. Both also apply in check mode and to an ACL that already exists.
        cli.run("acl", "create", "--dry-run", *create_options, "--operation=" + ",".join(sorted(operations)))
    else:
        after = before - operations
        if "All" in operations and after:
            cli.warnings.append(f"All is an operation of its own, so {acl['principal']} keeps {', '.join(sorted(after))} on {acl['resource_name']}.")

    added = sorted(after - before)
    if added:
        cli.change("acl create", *create_options, "--operation=" + ",".join(added))
    for operation in sorted(before - after):
        cli.change("acl delete", "--yes", *filter_options, "--operation=" + operation)
    cli.finish({"operations": sorted(before)}, {"operations": sorted(after)})


def main() -> None:
    options = {
        "principal": {"type": "str"},
        "resource_type": {"type": "str"},
        "resource_name": {"type": "str"},
        "pattern_type": {"type": "str", "default": "Literal"},
        "operations": {"type": "list", "elements": "str"},
        "host": {"type": "str", "default": "*"},
        "permission": {"type": "str", "default": "Allow"},
        "state": STATE,
    }
    cli = CommandLine({**options, **REMOVAL, "acls": list_of(options)})
    for entry in [cli.params, *(cli.params["acls"] or [])]:
        use_kafka_names(cli, entry)

    entries = cli.entries("acls")
    for number, entry in enumerate(entries, start=1):
        if entry["resource_type"] == "Cluster":
            entry["resource_name"] = "kafka-cluster"
        missing = [key for key in options if entry[key] is None]
        if missing:
            cli.fail(f"ACL {number} of the task needs {', '.join(missing)}.")

    if cli.params["acls"] is None:
        apply_single(cli)
    else:
        cli.finish_list("acls", [acl for entry in entries for acl in one_acl_per_operation(entry)])


if __name__ == "__main__":
    main()

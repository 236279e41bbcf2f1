#!/usr/bin/python

from __future__ import annotations

DOCUMENTATION = """
module: topic
short_description: Manage a topic, or a list of topics
description:
  - Configs that are not named stay as they are, unless O(reset_unlisted) is set.
  - A change that shortens the life of records causes a warning before it is made.
options:
  name: &name {description: Name of the topic., type: str}
  partitions: &partitions {description: Number of partitions. It can only be raised. By default the broker's., type: int}
  replication_factor: &factor {description: Replicas of a new topic in Apache Kafka. By default the broker's., type: int}
  reset_unlisted: {description: Resets the topic's own configs that O(config) does not name., type: bool, default: false}
  config: {description: Values by Kafka's names of topic configs. C(null) resets one to its default., type: dict, default: {}}
  state: {description: Whether the topic exists., type: str, choices: [present, absent], default: present}
  deletion_protection:
    description: Refuses to delete the topic, and to lose records by resetting a config.
    type: bool
    default: true
  topics:
    description: Many topics, instead of O(name). What an entry leaves out is taken from the task.
    type: list
    elements: dict
    suboptions:
      name: *name
      partitions: *partitions
      replication_factor: *factor
      reset_unlisted: {description: As for the task., type: bool}
      config: {description: Configs in addition to the task's., type: dict}
      state: {description: As for the task., type: str, choices: [present, absent]}
      deletion_protection: {description: As for the task. With O(remove_unlisted) it is true for a topic that is present., type: bool}
  remove_unlisted:
    description: Deletes the other topics with the O(prefix), except internal, Streams, retry, dead letter and mirrored ones.
    type: bool
    default: false
  prefix: {description: How the names begin that O(remove_unlisted) deletes., type: str}
extends_documentation_fragment: [lockgate.cluster.connection]
author: The Lockgate developers
"""

EXAMPLES = """
- name: Create a topic
  lockgate.cluster.topic:
    name: orders
    partitions: 6
    config: {retention.ms: 604800000}
"""

RETURN = """
created: {description: The new topics., type: list, returned: with a list}
altered: {description: The changed ones., type: list, returned: with a list}
removed: {description: The deleted ones., type: list, returned: with a list}
spared: {description: The unlisted ones that stay and why., type: dict, returned: with a list}
notices: {description: The warnings as texts., type: list, returned: success}
"""

from typing import Any

from ansible_collections.lockgate.cluster.plugins.module_utils.command_line import PROTECTION, REMOVAL, STATE, CommandLine, list_of, own_configs, text_of


def meaning(text: str) -> Any:
    """Equal for the spellings that a broker takes for the same value."""
    for number in (int, float):
        try:
            return number(text)
        except ValueError:
            continue
    return text.strip().lower() if text.strip().lower() in ("true", "false") else {item.strip() for item in text.split(",")} - {""}


def alter(cli: CommandLine, before: dict[str, Any]) -> dict[str, Any]:
    name, partitions, config = cli.params["name"], cli.params["partitions"] or before["partitions"], dict(before["config"])
    if partitions < before["partitions"]:
        cli.fail(f"Topic {name} has {before['partitions']} partitions, which cannot be reduced to {partitions}.")
    options = []
    unlisted = dict.fromkeys(config) if cli.params["reset_unlisted"] else {}
    for key, value in {**unlisted, **cli.params["config"]}.items():
        if value is None and key in config:
            del config[key]
            options.append(f"--delete-config={key}")
        elif value is not None and (key not in config or meaning(config[key]) != meaning(text_of(value))):
            config[key] = text_of(value)
            options.append(f"--config={key}={config[key]}")
    if cli.params["deletion_protection"] and set(before["config"]) - set(config):
        planned = cli.run("topic", "alter", "--dry-run", *options, "--", name)
        # An older program only warns.
        is_reset = (set(before["config"]) - set(config)) & {"cleanup.policy", "retention.ms", "retention.bytes"}
        if planned.get("reset_loses_records", is_reset and any(it.startswith("With retention.") for it in cli.warnings)):
            cli.fail(f"Topic {name} is protected from losing records. Keep the value, or write the new one out.")
    options += [f"--partitions={partitions}"] if partitions > before["partitions"] else []
    if options:
        cli.change("topic alter", *options, "--", name, can_validate=True)
    return {"partitions": partitions, "config": config}


def apply_list(cli: CommandLine, entries: list[dict[str, Any]]) -> None:
    if cli.params["remove_unlisted"]:
        cli.refuse_if_protected("Each unlisted topic")
    for option in ("replication_factor", "reset_unlisted"):
        if any(entry[option] for entry in entries):
            cli.require_release([0, 5], f"{option} in a list")
    for entry, given in zip(entries, cli.params["topics"]):
        config = {**cli.params["config"], **entry["config"]}
        entry["config"] = {key: None if value is None else text_of(value) for key, value in config.items()}
        # The task's false is meant for the topics that it deletes.
        if cli.params["remove_unlisted"] and entry["state"] == "present":
            entry["deletion_protection"] = given["deletion_protection"] is not False
    cli.finish_list("topics", entries)


def main() -> None:
    single = {
        "name": {"type": "str"},
        "partitions": {"type": "int"},
        "replication_factor": {"type": "int"},
        "config": {"type": "dict", "default": {}},
        "reset_unlisted": {"type": "bool", "default": False},
        "state": STATE,
        "deletion_protection": PROTECTION,
    }
    cli = CommandLine({**single, **REMOVAL, "topics": list_of(single)}, mutually_exclusive=[("name", "topics")])
    entries = cli.entries("topics")
    if not all(entry["name"] for entry in entries):
        cli.fail("Each topic needs a name.")
    if cli.params["topics"] is not None:
        apply_list(cli, entries)
    name, partitions = cli.params["name"], cli.params["partitions"]
    # In Kafka, -1 stands for the default.
    factor = None if cli.params["replication_factor"] == -1 else cli.params["replication_factor"]
    before = after = None
    for topic in cli.find("UNKNOWN_TOPIC_OR_PARTITION", "topic", "describe", "--", name) or []:
        before = {"partitions": len(topic["partitions"]), "config": own_configs(topic)}
        present = topic["replication_factor"]
        if factor not in (None, present) and cli.params["state"] == "present":
            cli.warnings.append(f"Topic {name} keeps its replication factor of {present}: {factor} applies only to new topics of Kafka.")
    if cli.params["state"] == "absent":
        if before:
            cli.refuse_if_protected(f"Topic {name}")
            cli.change("topic delete", "--yes", "--", name)
    elif before:
        after = alter(cli, before)
    else:
        config = {key: text_of(value) for key, value in cli.params["config"].items() if value is not None}
        options = [f"--config={key}={value}" for key, value in config.items()] + ([] if partitions is None else [f"--partitions={partitions}"])
        if factor is not None:
            options.append(f"--replication-factor={factor}")
        if any(deleted["name"] == name for deleted in cli.attempt("topic", "list", "--deleted")[0] or []):
            cli.warnings.append(f"The new topic is empty. The deleted topic {name} can be restored: lockgate topic restore {name}")
        cli.change("topic create", *options, "--", name, can_validate=True)
        after = {"partitions": partitions, "config": config}
    cli.finish(before, after)


if __name__ == "__main__":
    main()

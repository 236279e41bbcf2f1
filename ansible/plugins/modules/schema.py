#!/usr/bin/python

from __future__ import annotations

DOCUMENTATION = """
module: schema
short_description: Manage a subject of the schema registry
description:
  - A changed schema becomes a new version. An incompatible one is refused, also in check mode.
options:
  subject: {description: Name of the subject., type: str, required: true}
  schema: {description: The schema as text. Avro and JSON Schema may also be written as YAML., type: raw}
  type: {description: The schema's format., type: str, choices: [AVRO, JSON, PROTOBUF], default: AVRO}
  references: {description: "Schemas that it uses, each as C(NAME=SUBJECT) or C(NAME=SUBJECT@VERSION).", type: list, elements: str, default: []}
  compatibility:
    description: The subject's compatibility level. By default it stays.
    type: str
    choices: [NONE, BACKWARD, BACKWARD_TRANSITIVE, FORWARD, FORWARD_TRANSITIVE, FULL, FULL_TRANSITIVE]
  state:
    description: Whether the subject exists. After its deletion, consumers still get its schemas by their ids.
    type: str
    choices: [present, absent]
    default: present
  deletion_protection: {description: Refuses to delete the subject., type: bool, default: true}
extends_documentation_fragment: [lockgate.cluster.connection]
author: The Lockgate developers
"""

EXAMPLES = """
- name: Register a schema
  lockgate.cluster.schema:
    subject: orders-value
    schema: {type: record, name: Order, fields: [{name: id, type: long}]}
"""

import json
import os
import re

from ansible_collections.lockgate.cluster.plugins.module_utils.command_line import PROTECTION, STATE, CommandLine

LEVELS = ["NONE", "BACKWARD", "BACKWARD_TRANSITIVE", "FORWARD", "FORWARD_TRANSITIVE", "FULL", "FULL_TRANSITIVE"]
SUBJECT_NOT_FOUND = "error 40401"
# This text matches the registry's errors for both a missing subject (40401) and a missing version (40402).
SUBJECT_OR_VERSION_NOT_FOUND = "error 4040"


def is_missing(cli: CommandLine, reference: str) -> bool:
    """Whether the registry lacks the schema that NAME=SUBJECT or NAME=SUBJECT@VERSION refers to."""
    parts = re.fullmatch(r"[^=]+=(.+?)(?:@(\d+))?", reference)
    if not parts:
        # `schema check` reports a malformed reference.
        return False

    subject, version = parts.groups()
    arguments = [subject, version] if version else [subject]
    return not cli.find(SUBJECT_OR_VERSION_NOT_FOUND, "schema", "get", "--", *arguments)


def schema_arguments(cli: CommandLine, text: str) -> list[str]:
    """Writes the schema to a temporary file, and returns the arguments for `schema check` and `schema register`."""
    path = os.path.join(cli.module.tmpdir, "schema")
    with open(path, "w", encoding="utf-8") as file:
        file.write(text)

    options = ["--type=" + cli.params["type"]]
    options += ["--reference=" + reference for reference in cli.params["references"]]
    if cli.params["compatibility"]:
        options.append("--compatibility=" + cli.params["compatibility"])
    return [*options, "--", cli.params["subject"], path]


def main() -> None:
    options = {
        "subject": {"type": "str", "required": True},
        "schema": {"type": "raw"},
        "type": {"type": "str", "choices": ["AVRO", "JSON", "PROTOBUF"], "default": "AVRO"},
        "references": {"type": "list", "elements": "str", "default": []},
        "compatibility": {"type": "str", "choices": LEVELS},
        "state": STATE,
        "deletion_protection": PROTECTION,
    }
    cli = CommandLine(options, required_if=[("state", "present", ["schema"])])
    subject = cli.params["subject"]
    schema = cli.params["schema"]
    references = cli.params["references"]

    latest = cli.find(SUBJECT_NOT_FOUND, "schema", "get", "--", subject)
    before = {"schema": latest["schema"]} if latest else {}
    if cli.params["state"] == "absent":
        if latest:
            cli.refuse_if_protected(f"Subject {subject}")
            cli.change("schema delete", "--yes", "--", subject)
        cli.finish(before, {})

    text = schema if isinstance(schema, str) else json.dumps(schema)
    arguments = schema_arguments(cli, text)

    # In check mode, a reference may be missing only because an earlier task of the play has not really registered it.
    if cli.module.check_mode:
        for reference in references:
            if is_missing(cli, reference):
                cli.warnings.append(f"The schema of {subject} is not checked, because its reference {reference} does not exist yet.")
                cli.finish(before, {"schema": text, "references": references})

    checked = cli.run("schema", "check", *arguments)
    is_registered = bool(checked["version"])
    before["compatibility"] = checked["compatibility"]
    after = {"schema": before["schema"] if is_registered else text, "compatibility": cli.params["compatibility"] or checked["compatibility"]}
    if not is_registered and before == after:
        # The same text with other references is a new version, which has to show as a change.
        after["references"] = references

    if before != after:
        cli.change("schema register", *arguments)
    cli.finish(before, after)


if __name__ == "__main__":
    main()

"""Runs `lockgate --json` for the modules that manage a cluster's objects."""

from __future__ import annotations

import json
import os
import re
from typing import Any, NoReturn

from ansible.module_utils.basic import AnsibleModule

from .service import CONFIG, parse_settings

ENVIRONMENT = "/etc/lockgate/environment"
CONNECTION: dict[str, dict[str, Any]] = {
    "cluster": {"type": "str"},
    "bootstrap_servers": {"type": "list", "elements": "str"},
    "tls_ca_file": {"type": "path"},
    "sasl_username": {"type": "str"},
    "sasl_password": {"type": "raw", "no_log": True},
}
STATE = {"type": "str", "choices": ["present", "absent"], "default": "present"}
PROTECTION = {"type": "bool", "default": True}
REMOVAL = {"remove_unlisted": {"type": "bool", "default": False}, "prefix": {"type": "str"}}


def text_of(value: Any, separator: str = ",") -> str:
    """A value as Kafka writes it. A division in a template gives a float, also at either end of a range."""
    if isinstance(value, list):
        return separator.join(map(text_of, value))
    if isinstance(value, bool):
        return str(value).lower()
    return re.sub(r"((?:^|\.\.)-?\d+)\.0(?=$|\.\.)", r"\1", "" if value is None else str(value))


def own_configs(topic: dict[str, Any]) -> dict[str, Any]:
    """The configs that are set on a topic itself, from the output of `topic describe`."""
    return {entry["name"]: entry.get("configured", entry["value"]) for entry in topic["configs"] if entry["source"] == "topic"}


def list_of(options: dict[str, Any]) -> dict[str, Any]:
    """The option for a list of objects. Its entries have no defaults, because they inherit the task's values."""
    inherited = {name: {key: it for key, it in option.items() if key != "default"} for name, option in options.items()}
    return {"type": "list", "elements": "dict", "options": inherited}


def parse_environment(text: str) -> dict[str, str]:
    """The variables in a file that the role `broker` has written."""
    found = re.findall(r'^(\w+)="((?:[^"\\]|\\.)*)"$', text, flags=re.MULTILINE | re.DOTALL)
    return {name: re.sub(r'\\(["\\`$])', r"\1", value) for name, value in found}


def read_if_allowed(path: str) -> str:
    try:
        with open(path, encoding="utf-8", errors="replace", newline="") as file:
            return file.read()
    except OSError:
        return ""


class CommandLine:
    def __init__(self, options: dict[str, Any], **rules: Any) -> None:
        common = {"properties": {"type": "path"}, "program": {"type": "str", "default": "lockgate"}}
        self.module = AnsibleModule(argument_spec={**CONNECTION, **common, **options}, supports_check_mode=True, **rules)
        self.params: dict[str, Any] = self.module.params
        self.warnings: list[str] = []
        for name in ("password", "sasl_password"):
            if not isinstance(self.params.get(name), (str, type(None))):
                self.params[name] = str(self.params[name])
                self.warnings.append(f"YAML has not read {name} as text, so it may differ from what you wrote. Put it in quotes.")
        # Secrets are passed in the environment, because every user of the machine can read command lines.
        given = {name: self.params[name] for name in CONNECTION if self.params[name]}
        self.environment = {"LOCKGATE_" + name.upper(): ",".join(it) if isinstance(it, list) else it for name, it in given.items()}
        own_url = (parse_settings(read_if_allowed(CONFIG)) or {}).get("url")
        is_named = given or self.params["properties"] or {"LOCKGATE_CLUSTER", "LOCKGATE_BOOTSTRAP_SERVERS"} & set(os.environ)
        if own_url and (not is_named or self.params["cluster"] == own_url):
            self.environment = {**parse_environment(read_if_allowed(ENVIRONMENT)), "LOCKGATE_CLUSTER": own_url, **self.environment}

    def program(self) -> str:
        name: str = self.params["program"]
        return name if "/" in name else self.module.get_bin_path(name, required=True)

    def require_release(self, oldest: list[int], feature: str) -> None:
        """Fails for an older program, which would ignore what it does not know in a list."""
        version = re.search(r"(\d+)\.(\d+)", self.module.run_command([self.program(), "--version"])[1])
        if version and [int(number) for number in version.groups()] < oldest:
            self.fail(f"The program lockgate is too old for {feature}. Upgrade it to the collection's release.")

    def attempt(self, *arguments: str, data: str | None = None) -> tuple[Any, str | None]:
        """The command's output, and its error if it has failed."""
        properties = ["--properties=" + self.params["properties"]] if self.params["properties"] else []
        command = [self.program(), "--json", *properties, *arguments]
        status, output, errors = self.module.run_command(command, data=data, environ_update=self.environment, expand_user_and_vars=False)
        # After a failure, a line that is not marked as a warning is the error.
        start = "lockgate: warning: " if status else "lockgate: (?:warning: )?|Note: (?!replace )"
        warnings = re.findall(f"^(?:{start})(.+)", errors, flags=re.MULTILINE)
        self.warnings = list(dict.fromkeys(self.warnings + warnings))
        return json.loads(output or "null"), (errors.strip() or f"lockgate has exited with {status}") if status else None

    def run(self, *arguments: str, data: str | None = None) -> Any:
        output, error = self.attempt(*arguments, data=data)
        if error:
            self.fail(error)
        return output

    def find(self, missing: str, *arguments: str, data: str | None = None) -> Any:
        """The command's output, or None if its error contains `missing`."""
        output, error = self.attempt(*arguments, data=data)
        if error and missing not in error:
            self.fail(error)
        return None if error else output

    def change(self, command: str, *arguments: str, data: str | None = None, can_validate: bool = False) -> None:
        """Runs a command that changes the cluster. In check mode the cluster validates it, if it can."""
        if not self.module.check_mode:
            self.run(*command.split(), *arguments, data=data)
        elif can_validate:
            self.run(*command.split(), "--dry-run", *arguments)

    def entries(self, kind: str) -> list[dict[str, Any]]:
        """The entries of the list, or the task's one object."""
        if self.params["remove_unlisted"] and not (self.params["prefix"] and self.params[kind]):
            self.fail(f"remove_unlisted needs a prefix and a list of {kind}, and neither may be empty.")
        if self.params[kind] is None:
            return [self.params]
        return [{key: self.params[key] if it is None else it for key, it in entry.items()} for entry in self.params[kind]]

    def finish_list(self, kind: str, entries: list[dict[str, Any]]) -> None:
        options = ["--dry-run"] if self.module.check_mode else []
        if self.params["remove_unlisted"]:
            options.append("--remove-unlisted=" + self.params["prefix"])
        report = self.find("unrecognized subcommand", "apply", kind, *options, data=json.dumps(entries))
        if report is None:
            self.fail(f"The program lockgate is too old for a list of {kind}. Upgrade it to the collection's release.")
        before = set(report["before"])
        after = set(report["after"])
        names = {"created": sorted(after - before), "altered": sorted(after & before), "removed": sorted(before - after)}
        # Without --diff or --verbose, Ansible shows only warnings.
        self.warnings += [f"The task removes {name}" for name in names["removed"]]
        self.finish(report["before"], report["after"], spared=report["spared"], **names)

    def refuse_if_protected(self, subject: str) -> None:
        if self.params["deletion_protection"]:
            self.fail(f"{subject} is protected from deletion. To delete it, set deletion_protection to false.")

    def fail(self, message: str) -> NoReturn:
        for warning in self.warnings:
            self.module.warn(warning)
        self.module.fail_json(msg=message)
        raise AssertionError("fail_json exits")

    def finish(self, before: Any, after: Any, **results: Any) -> None:
        for warning in self.warnings:
            self.module.warn(warning)
        self.module.exit_json(changed=before != after, diff={"before": before or {}, "after": after or {}}, notices=self.warnings, **results)

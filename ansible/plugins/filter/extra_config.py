"""Joins the settings of the role `broker` with the user's own TOML."""

from __future__ import annotations

import re
from typing import Any

from ansible.errors import AnsibleFilterError

TABLE = re.compile(r"\s*\[\[?\s*([\w.\"' -]+?)\s*\]\]?\s*(#.*)?$")
SETTING = re.compile(r"\s*([\w.]+)\s*=(.*)")
REMOVED_SETTINGS = (("cluster", "journal_wait_ms"), ("cluster", "accept_journal_loss"), ("groups", "alert_without_members"))


def with_extra_config(own: str, extra: Any) -> str:
    """Appends the user's TOML to `own`, the role's settings, which are lines such as `cluster.url = …`."""
    if not extra:
        return own

    values = dict(line.split(" = ", 1) for line in own.splitlines())
    top_level = dict(values)
    lines = []
    prefix = ""
    for line in str(extra).lstrip("\ufeff").split("\n"):
        setting = SETTING.match(line)
        if setting and prefix + setting[1] in values:
            name = prefix + setting[1]
            # The user may repeat a setting of the role, but may not change it.
            users_value = setting[2].split(" #")[0].strip().strip("'\"")
            if users_value != values[name].strip('"'):
                raise AnsibleFilterError(
                    f"broker_extra_config sets {name}, for which the role writes {values[name]}. Remove it there, and use the role's "
                    "variable: see `ansible-doc --type role lockgate.cluster.broker`."
                )
            continue

        lines.append(line)
        table = TABLE.match(line)
        if table:
            prefix = table[1] + "."
            # TOML allows no `[cluster]` after a line such as `cluster.url = …`, so the role's settings move into the user's table.
            moved = [name for name in top_level if name.startswith(prefix)]
            for name in moved:
                lines.append(f"{name[len(prefix):]} = {top_level.pop(name)}")

    return "".join(f"{name} = {value}\n" for name, value in top_level.items()) + "\n".join(lines) + "\n"


def removed_settings(extra: Any, environment: Any) -> list[str]:
    """Names the settings that no longer exist in the user's TOML and environment variables."""
    found = []
    for section, name in REMOVED_SETTINGS:
        if re.search(rf"(?m)^[^#\n]*\b{name}[\"' ]*=", str(extra)):
            found.append(f"{section}.{name} in broker_extra_config")

        variable = f"LOCKGATE_{section}__{name}".upper()
        if variable in (str(key).upper() for key in environment):
            found.append(f"{variable} in broker_environment")
    return found


class FilterModule:
    def filters(self) -> dict[str, Any]:
        return {"removed_settings": removed_settings, "with_extra_config": with_extra_config}

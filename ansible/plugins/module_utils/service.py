"""The broker's service, and the settings with which its process was started."""

import json
import os
import re

from .addresses import split, with_port

CONFIG = "/etc/lockgate/lockgate.toml"
# The settings of the running process. They are noted before the configuration is replaced.
STARTED = "/run/lockgate-started.json"
# The broker reads these only at its start. The last one is written when another is removed.
READ_AT_START = [CONFIG, "/etc/lockgate/environment", "/etc/systemd/system/lockgate.service.d/data.conf", "/run/lockgate-removed"]
PROPERTIES = "ActiveState,ExecMainStatus,InvocationID,Job,MainPID,StatusText,UnitFileState"
# How the status of a broker begins that stays up without its bucket, for the sake of its journal files.
WAITS_FOR_BUCKET = "the broker cannot use its bucket"
SECTION = re.compile(r"\s*\[\[?\s*([\w.]+)\s*\]")
SETTING = re.compile(r"""\s*([\w.]+)\s*=\s*("(?:[^"\\]|\\.)*"|'[^']*'|true)""")


def unit_properties(module):
    if not os.path.isdir("/run/systemd/system"):
        return {}
    dummy, output, dummy = module.run_command(["systemctl", "show", "--property", PROPERTIES, "lockgate"])
    return dict(line.split("=", 1) for line in output.splitlines() if "=" in line)


def parse_value(text):
    if text.startswith("'"):
        return text[1:-1]
    try:
        return json.loads(text)
    except ValueError:
        return None


def parse_settings(text):
    """The addresses in a configuration, or None if it has no listener `clients`. Python has a TOML parser only from 3.11."""
    settings, listeners = {}, []
    table, prefix = settings, ""
    for line in text.splitlines():
        section, setting = SECTION.match(line), SETTING.match(line)
        if section and section.group(1) == "listeners":
            table, prefix = {}, ""
            listeners.append(table)
        elif section:
            table, prefix = settings, section.group(1) + "."
        elif setting:
            table[prefix + setting.group(1)] = parse_value(setting.group(2))
    clients = next((listener for listener in listeners if listener.get("name") == "clients"), None)
    if clients is None:
        return None

    def text_of(values, name):
        return values[name] if isinstance(values.get(name), str) else None

    host = split(text_of(clients, "advertised"))[0]
    http_port = split(text_of(settings, "http.bind"))[1]
    tls = settings.get("http.tls") is True
    cluster_url, data = text_of(settings, "cluster.url"), text_of(settings, "data")
    return {
        "url": cluster_url or (data and "file://" + data),
        "host": host,
        "port": split(text_of(clients, "bind"))[1],
        "peer_port": split(text_of(settings, "cluster.bind"))[1],
        "peer_address": text_of(settings, "cluster.advertised"),
        "http_port": http_port,
        "http_tls": tls,
        "metrics_address": with_port(host, http_port) if tls and host and http_port else None,
    }


def running_settings(module, unit):
    """The settings of the broker's process. Empty if there is none, or if its configuration is not of this collection's kind."""
    if unit.get("MainPID", "0") == "0":
        return {}
    try:
        with open(STARTED, encoding="utf-8") as file:
            noted = json.load(file)
        if noted["invocation"] == unit["InvocationID"]:
            return noted["settings"]
    except (OSError, ValueError):
        pass
    try:
        with open(CONFIG, encoding="utf-8", errors="replace") as file:
            settings = parse_settings(file.read()) or {}
    except FileNotFoundError:
        return {}
    if not module.check_mode:
        with open(STARTED, "w", encoding="utf-8") as file:
            json.dump({"invocation": unit["InvocationID"], "settings": settings}, file)
    return settings


def has_unread_settings(module, unit):
    if unit.get("MainPID", "0") == "0":
        return False
    dummy, began, dummy = module.run_command("systemctl show --timestamp=us+utc --property ExecMainStartTimestamp --value lockgate")
    dummy, newer, dummy = module.run_command(["find", *READ_AT_START, "-newermt", began.strip()])
    return bool(began.strip() and newer)


def runs_replaced_program(unit):
    try:
        return os.readlink(f"/proc/{unit.get('MainPID', '0')}/exe").endswith(" (deleted)")
    except OSError:
        return False


def service_facts(module, unit):
    return {
        "installed": os.path.exists("/usr/bin/lockgate"),
        "enabled": unit.get("UnitFileState") == "enabled",
        "active": unit.get("ActiveState") in ("active", "reloading"),
        "waits_for_bucket": unit.get("StatusText", "").startswith(WAITS_FOR_BUCKET),
        "needs_restart": has_unread_settings(module, unit) or runs_replaced_program(unit),
        "running": running_settings(module, unit),
    }

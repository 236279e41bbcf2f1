#!/usr/bin/python

DOCUMENTATION = """
module: hardening_trial
short_description: Apply firewall rules, kernel settings and SSH settings until they are confirmed or a timer reverts them
description:
  - For the roles of this collection. Nothing is started if the machine has these settings already.
options:
  state: {description: The step of the trial., type: str, choices: [started, confirmed, reverted], required: true}
  rules: &file {description: The C(path) and the new C(content) of the file., type: dict}
  sysctl: *file
  sshd: *file
  ssh_unit: {description: Unit of the SSH server., type: str}
author: The Lockgate developers
"""

EXAMPLES = """
# The roles of this collection show its use.
"""

import os
import re
import shlex
import shutil

from ansible.module_utils.basic import AnsibleModule

FOLDER = "/run/lockgate-hardening"
REVERT = FOLDER + "/revert"
OLD_RULES = FOLDER + "/old.nft"
OLD_SYSCTLS = FOLDER + "/old.sysctl"
OLD_SSHD = FOLDER + "/old.sshd"
NEW_RULES = FOLDER + "/new.nft"
NEW_SYSCTLS = FOLDER + "/new.sysctl"
TIMER = "lockgate-hardening-revert"
TRIAL_SECONDS = 120


def read(path):
    try:
        with open(path, encoding="utf-8", errors="replace") as file:
            return file.read()
    except FileNotFoundError:
        return None


def write(path, content):
    with open(path, "w", encoding="utf-8") as file:
        file.write(content)


def stop_timer(module):
    module.run_command(["systemctl", "stop", TIMER + ".timer"])


def revert(module):
    stop_timer(module)
    if os.path.exists(REVERT):
        module.run_command(["sh", REVERT])


def run_or_revert(module, command):
    status, dummy, errors = module.run_command(command)
    if status != 0:
        revert(module)
        module.fail_json(msg=f"`{shlex.join(command)}` failed, so the earlier settings were restored: {errors.strip()}")


def current_sysctls(content):
    """The kernel's current values of the settings that `content` names, in the format of a sysctl file."""
    lines = []
    for name in re.findall(r"(?m)^([\w.]+) *=", content):
        value = read("/proc/sys/" + name.replace(".", "/"))
        if value:
            # The kernel ends each value with a line break.
            lines.append(f"{name} = {value}")
    return "".join(lines)


def is_up_to_date(file):
    current = read(file["path"]) or ""
    return current.strip() == file["content"].strip()


def reload_sshd_command(module):
    return ["systemctl", "try-reload-or-restart", module.params["ssh_unit"]]


def write_revert_script(module, loaded_rules):
    """Saves the current settings, and writes the script that restores them."""
    # The table is declared before it is deleted, because nft refuses to delete a table that does not exist.
    write(OLD_RULES, "table inet lockgate\ndelete table inet lockgate\n" + loaded_rules)
    write(OLD_SYSCTLS, current_sysctls(module.params["sysctl"]["content"]))
    steps = [["nft", "--file", OLD_RULES], ["sysctl", "--ignore", "--load=" + OLD_SYSCTLS]]

    sshd = module.params["sshd"]
    if sshd:
        old_content = read(sshd["path"])
        if old_content is None:
            steps.append(["rm", "-f", sshd["path"]])
        else:
            write(OLD_SSHD, old_content)
            steps.append(["cp", OLD_SSHD, sshd["path"]])
        steps.append(reload_sshd_command(module))

    steps.append(["rm", "-rf", FOLDER])
    write(REVERT, "".join(shlex.join(step) + "\n" for step in steps))


def apply_settings(module):
    write(NEW_RULES, module.params["rules"]["content"])
    run_or_revert(module, ["nft", "--file", NEW_RULES])

    # A failure is ignored, because in containers some settings belong to the host and cannot be changed.
    write(NEW_SYSCTLS, module.params["sysctl"]["content"])
    module.run_command(["sysctl", "--ignore", "--load=" + NEW_SYSCTLS])

    sshd = module.params["sshd"]
    if sshd:
        write(sshd["path"], sshd["content"])
        run_or_revert(module, reload_sshd_command(module))


def start(module):
    """Starts a trial unless the machine has these settings already. Returns whether one was started."""
    # An interrupted run may have left its trial.
    revert(module)

    files = [module.params[name] for name in ("rules", "sysctl", "sshd") if module.params[name]]
    dummy, loaded_rules, dummy = module.run_command(["nft", "list", "table", "inet", "lockgate"])
    if loaded_rules and all(is_up_to_date(file) for file in files):
        return False

    os.umask(0o077)
    os.makedirs(FOLDER, exist_ok=True)
    write_revert_script(module, loaded_rules)

    # The timer is started first, because the new settings may lock Ansible out.
    start_timer = ["systemd-run", "--collect", "--unit", TIMER, f"--on-active={TRIAL_SECONDS}", "--timer-property=AccuracySec=1", "/bin/sh", REVERT]
    run_or_revert(module, start_timer)
    apply_settings(module)
    return True


def confirm(module):
    stop_timer(module)
    if not os.path.exists(REVERT):
        module.fail_json(msg=f"The new settings were not confirmed within {TRIAL_SECONDS} s, and were reverted. Use more --forks.")
    shutil.rmtree(FOLDER)


def main():
    module = AnsibleModule(
        argument_spec={
            "state": {"type": "str", "choices": ["started", "confirmed", "reverted"], "required": True},
            "rules": {"type": "dict"},
            "sysctl": {"type": "dict"},
            "sshd": {"type": "dict"},
            "ssh_unit": {"type": "str"},
        },
        required_if=[("state", "started", ("rules", "sysctl", "ssh_unit"))],
    )

    changed = False
    if module.params["state"] == "started":
        changed = start(module)
    elif module.params["state"] == "confirmed":
        confirm(module)
    else:
        revert(module)
    module.exit_json(changed=changed)


if __name__ == "__main__":
    main()

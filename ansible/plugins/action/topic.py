"""Runs the module `topic` in check mode first, so that a warning about lost records appears before the change is made.

Ansible itself shows a module's warnings only after the module has ended.
"""

from __future__ import annotations

from typing import Any

from ansible.plugins.action.normal import ActionModule as NormalAction


class ActionModule(NormalAction):
    def run(self, tmp: None = None, task_vars: dict[str, Any] | None = None) -> dict[str, Any]:
        if self._task.check_mode or self._task.async_val or self._task.no_log:
            return super().run(tmp, task_vars)

        self._task.check_mode = True
        try:
            planned = super().run(tmp, task_vars)
        finally:
            self._task.check_mode = False
        if planned.get("failed") or not planned.get("changed"):
            return planned

        for warning in planned["notices"]:
            # Ansible would hold back a call of `warning` until the task has ended.
            self._display.display(f"[WARNING]: Before the change: {warning}", color="bright purple", stderr=True)
        return super().run(tmp, task_vars)

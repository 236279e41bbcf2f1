#!/usr/bin/python

DOCUMENTATION = """
module: broker_ready
short_description: Wait until the broker is ready
description:
  - For the roles of this collection. Fails with the broker's reason, and otherwise returns the same as C(broker_facts).
options:
  timeout: {description: Timeout in seconds., type: int, required: true}
author: The Lockgate developers
"""

EXAMPLES = """
# The roles of this collection show its use.
"""

import http.client
import ssl
import time

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.lockgate.cluster.plugins.module_utils.service import running_settings, service_facts, unit_properties

INTERVAL_SECONDS = 0.5
REQUEST_SECONDS = 5
LOG_LINES = 10


def readyz(settings):
    """The text of /readyz, or None if there is no answer."""
    if not settings.get("http_port"):
        return None

    if settings["http_tls"]:
        # The certificate is not verified, because it names the advertised addresses and not the loopback address.
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
        connection = http.client.HTTPSConnection("127.0.0.1", settings["http_port"], timeout=REQUEST_SECONDS, context=context)
    else:
        connection = http.client.HTTPConnection("127.0.0.1", settings["http_port"], timeout=REQUEST_SECONDS)

    try:
        connection.request("GET", "/readyz")
        response = connection.getresponse()
        if response.status not in (http.client.OK, http.client.SERVICE_UNAVAILABLE):
            return None
        return response.read().decode(errors="replace").strip()
    except (OSError, http.client.HTTPException):
        return None
    finally:
        connection.close()


def not_ready(module, unit):
    """Why the broker is not ready, or None."""
    # The broker also gives its status to systemd. That helps if /readyz cannot be reached because the configuration was changed by hand.
    status = readyz(running_settings(module, unit)) or unit["StatusText"]
    if status not in ("", "ready"):
        return status

    # As long as a restart is pending, the answer may be that of the old process.
    if unit["ActiveState"] != "active" or unit.get("Job"):
        return f"its service is {unit['ActiveState']}, and its last exit status was {unit['ExecMainStatus']}"
    return None


def main():
    module = AnsibleModule(argument_spec={"timeout": {"type": "int", "required": True}})
    deadline = time.monotonic() + module.params["timeout"]
    while True:
        unit = unit_properties(module)
        reason = not_ready(module, unit)
        if reason is None:
            module.exit_json(**service_facts(module, unit))

        gave_up = unit["ActiveState"] == "failed" and not unit.get("Job")
        if gave_up or time.monotonic() >= deadline:
            break
        time.sleep(INTERVAL_SECONDS)

    dummy, log, dummy = module.run_command(["journalctl", "--unit", "lockgate", "--output", "cat", "--lines", str(LOG_LINES)])
    event = "failed to start" if gave_up else f"is not ready after {module.params['timeout']} s"
    module.fail_json(msg=f"The broker {event}: {reason}. See `journalctl --unit lockgate`.", log=log.splitlines())


if __name__ == "__main__":
    main()

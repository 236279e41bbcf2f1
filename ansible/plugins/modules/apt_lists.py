#!/usr/bin/python

DOCUMENTATION = """
module: apt_lists
short_description: Download apt's package lists if packages cannot be installed without them
description:
  - For the roles of this collection. The module C(apt) takes empty lists for current ones if their folder is new.
  - It also runs in check mode, which otherwise could not tell what would be installed.
options:
  packages: {description: Names or paths of packages., type: list, elements: str, required: true}
  force: {description: Download the lists in any case., type: bool, default: false}
author: The Lockgate developers
"""

EXAMPLES = """
# The roles of this collection show its use.
"""

RETURN = """
installed: {description: Whether all packages are installed., type: bool, returned: always}
"""

from ansible.module_utils.basic import AnsibleModule


def are_installed(module, packages):
    """Whether each is installed, in its version if it is written as NAME=VERSION."""
    names = [package.split("=")[0] for package in packages]
    dummy, listed, dummy = module.run_command(["dpkg-query", "--show", "--showformat", "${db:Status-Status} ${Package}=${Version}\n", *names])

    with_versions = {line.split()[1] for line in listed.splitlines() if line.startswith("installed ")}
    without_versions = {package.split("=")[0] for package in with_versions}
    return all(package in with_versions or package in without_versions for package in packages)


def are_installable(module, packages):
    simulation = ["apt-get", "install", "--simulate", "--allow-downgrades", "--no-install-recommends", *packages]
    return module.run_command(simulation)[0] == 0


def main():
    module = AnsibleModule(
        argument_spec={"packages": {"type": "list", "elements": "str", "required": True}, "force": {"type": "bool", "default": False}},
        supports_check_mode=True,
    )
    installed = are_installed(module, module.params["packages"])
    if module.params["force"] or not (installed or are_installable(module, module.params["packages"])):
        status, dummy, errors = module.run_command(["apt-get", "update", "--quiet"])
        # This is only a warning, because one repository may fail while another has the packages.
        if status != 0:
            module.warn(f"apt-get update failed: {errors.strip()}")
    module.exit_json(installed=installed)


if __name__ == "__main__":
    main()

"""The rule for each change of a running cluster: it applies at the first try and keeps the cluster, or the plan refuses it with a reason."""

import json
import re
from collections.abc import Callable
from functools import partial
from pathlib import Path

from folder import ROOT, Folder, Plan
from inputs import EXEMPT, KEPT, Change, Option, changes, zone_id
from store import Json

Test = Callable[[Folder], None]

# The buckets, the brokers' rights, the bootstrap address, and the group of brokers.
VITAL = re.compile(
    r"""\.(
        (aws_s3_bucket|aws_kms_key|azurerm_storage_account|azurerm_storage_container|google_storage_bucket)\.this
        | (aws_iam_role|aws_iam_role_policy_attachment|aws_iam_instance_profile|azurerm_user_assigned_identity|azurerm_role_\w+)\.broker\[0]
        | (aws_iam_policy|google_service_account|google_storage_bucket_iam_member)\.this\["broker"]
        | (aws_lb|azurerm_lb|google_compute_address|google_compute_forwarding_rule)\.this
        | (aws_lb_listener|azurerm_lb_rule)\.this\["clients"]
        | (aws_autoscaling_group|azurerm_linux_virtual_machine_scale_set|google_compute_region_instance_group_manager)\.this
    )$""",
    re.VERBOSE,
)
BROKERS = {"aws": "aws_launch_template", "azure": "azurerm_linux_virtual_machine_scale_set", "gcp": "google_compute_instance_template"}


def variables_in(*folders: Path) -> set[str]:
    text = "".join(file.read_text() for folder in folders for file in folder.glob("*.tf"))
    return set(re.findall(r'^variable "(\w+)"', text, re.M))


def check_table(cloud: str) -> None:
    templates = ROOT / "cli/src/init"
    inputs = variables_in(ROOT / "terraform/modules" / cloud, templates, templates / "parts", templates / cloud)
    listed = {name.split("/")[0] for name in changes(cloud)} | set(EXEMPT)
    assert inputs == listed, (
        f"tests/clouds/inputs.py lacks {sorted(inputs - listed)} for {cloud}, and has unknown {sorted(listed - inputs)}"
    )


def configure(folder: Folder, values: Json) -> None:
    """Sets the folder's variable where there is one. Expressions and other inputs go into the module's block."""
    variables = variables_in(folder.path)
    for name, value in values.items():
        if name in variables and "${" not in json.dumps(value):
            folder.set_variables(**{name: value})
        else:
            folder.set_inputs(**{name: value})


def options(cloud: str) -> Json:
    return {name: change.value for name, change in changes(cloud).items() if isinstance(change, Option)}


def expect_no_leftovers(folder: Folder) -> None:
    """Terraform does not know what a template deployment has created."""
    deployments = folder.resources("azurerm_resource_group_template_deployment")
    wanted = [item["name"] for deployment in deployments for item in json.loads(deployment["template_content"])["resources"]]
    found = [path for path in folder.read("cloud.json") if re.search("dnszones/[^/]+/(a|virtualnetworklinks)/", path)]
    assert len(found) == len(wanted), f"the deployments have {wanted}, but the cloud has {found}"


def expect_safe_change(folder: Folder) -> None:
    plan = folder.plan("-refresh=false")
    vital = [address for address in plan.deleted() if VITAL.search(address)]
    assert not vital, f"the plan deletes {vital}"
    if deleted_in_cloud(plan) or any("template_deployment" in address for address in plan.actions):
        folder.apply_plan()
        folder.expect_empty_plan()
        expect_no_leftovers(folder)


def deleted_in_cloud(plan: Plan) -> list[str]:
    return [address for address in plan.deleted() if "terraform_data." not in address]


def set_input(name: str, change: Change, folder: Folder) -> None:
    needed = {option: options(folder.cloud)[option] for option in change.needs}
    configure(folder, needed | change.also | {name.split("/")[0]: change.value})
    if change.refusal:
        folder.expect_refusal(change.refusal)
    else:
        expect_safe_change(folder)


def remove_option(name: str, folder: Folder) -> None:
    with folder.edit("inputs_override.tf.json") as override, folder.edit("test.auto.tfvars.json") as variables:
        for other, change in changes(folder.cloud).items():
            if other == name or name in change.needs:
                override["module"]["cluster"].pop(other, None)
                variables.pop(other, None)
    expect_safe_change(folder)


def expect_no_change(folder: Folder) -> None:
    """A plan with unknown values may show updates, which the apply finds to be none."""
    before = folder.resources(BROKERS[folder.cloud])
    deleted = folder.plan().deleted()
    assert not deleted, f"the plan deletes {deleted}"
    folder.apply_plan()
    assert folder.resources(BROKERS[folder.cloud]) == before, "the brokers' machines have changed"
    folder.expect_empty_plan()


def depends_on(folder: Folder) -> None:
    # An override file cannot set it.
    main = (folder.path / "main.tf").read_text()
    folder.write("main.tf", main.replace('module "cluster" {', 'module "cluster" {\n  depends_on = [terraform_data.new]'))
    folder.write("new.tf", 'resource "terraform_data" "new" {}')
    expect_no_change(folder)


def unknown_ids(folder: Folder) -> None:
    ids = {
        "aws": {"network_id": "local.network.id"},
        "azure": {"network_id": "local.network.id", "subnet_id": "local.network.subnet_id", "resource_group": "local.resource_group"},
        "gcp": {"subnet_id": "module.network[0].subnet_id"},
    }[folder.cloud]
    for name, expression in ids.items():
        folder.write(f"{name}.tf", f'resource "terraform_data" "{name}" {{ input = {expression} }}')
        folder.set_inputs(**{name: f"${{terraform_data.{name}.output}}"})
    expect_no_change(folder)


def new_network_and_sensitive_ca(folder: Folder) -> None:
    """The address of a gateway is unknown during the plan, and all that comes from a secret store is sensitive."""
    folder.write("new.tf", 'resource "terraform_data" "gateway" { input = "203.0.113.9" }')
    cidrs = ["${terraform_data.gateway.output}/32"]
    # AWS has a rule for each network, and so has to know them during the plan.
    if folder.cloud == "aws":
        cidrs = ["203.0.113.9/32"]

    ca = {"client_ca_pem": '${sensitive("-----BEGIN CERTIFICATE-----")}'}
    usual = options(folder.cloud)
    public_access = usual["public_access"] | ca | {"cidrs": cidrs}
    folder.set_inputs(client_cidrs=cidrs, private_link=usual["private_link"] | ca, public_access=public_access)
    assert folder.plan("-refresh=false").actions, "the plan is empty"


def new_zone(folder: Folder) -> None:
    folder.write("new.tf", f'resource "terraform_data" "zone" {{ input = "{zone_id(folder.cloud)}" }}')
    folder.set_inputs(dns={"name": "new.example.com", "zone_id": "${terraform_data.zone.output}"})
    folder.expect_refusal("Unknown keys in dns: zone_id")
    folder.set_inputs(dns={"name": "new.example.com", "zone": {"id": "${terraform_data.zone.output}"}})
    folder.apply()
    kind = {"aws": "aws_route53_record", "azure": "azurerm_resource_group_template_deployment", "gcp": "google_dns_record_set"}[
        folder.cloud
    ]
    assert re.search("new.example.com|example.com/new", json.dumps(folder.resources(kind))), "the name has no record"
    folder.expect_empty_plan()
    expect_no_leftovers(folder)


def generate(cloud: str, has_options: bool) -> dict[str, Test]:
    tests: dict[str, Test] = {"depends_on": depends_on, "unknown_ids": unknown_ids, "new_zone": new_zone}
    if not has_options:
        tests["new_network_and_sensitive_ca"] = new_network_and_sensitive_ca
    for name, change in changes(cloud).items():
        if not has_options or not isinstance(change, Option):
            tests[name] = partial(set_input, name, change)
        elif name not in KEPT:
            tests[name] = partial(remove_option, name)
    if has_options and cloud != "aws":
        region = changes(cloud)["region"].value
        tests["backup/region"] = partial(set_input, "backup", Change({"region": region}, "changing backup.region"))
    return tests

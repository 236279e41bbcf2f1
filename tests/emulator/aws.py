"""aws.py PORT: runs moto, an emulator of AWS, for Terraform and machines until it is stopped. Prints the ids of two machine images.

Terraform may do everything. Machines get the credentials of a role, with signatures and permissions checked as in AWS. The role is the
user in the metadata service's URL: http://ROLE@127.0.0.1:PORT/latest
"""

import json
import os
import re
import sys
import tempfile
import threading
from pathlib import Path

IMAGES = [
    {"ami_id": "ami-00000000000000001", "name": "lockgate", "architecture": "x86_64"},
    {"ami_id": "ami-00000000000000002", "name": "lockgate", "architecture": "x86_64"},
    {"ami_id": "ami-0000000000000000a", "name": "debian-13-amd64-20261201-1", "architecture": "x86_64", "owner_id": "136693071363"},
    {"ami_id": "ami-0000000000000000b", "name": "debian-13-arm64-20261201-1", "architecture": "arm64", "owner_id": "136693071363"},
]
with tempfile.TemporaryDirectory() as folder:
    images = Path(folder, "images.json")
    images.write_text(json.dumps([image | {"root_device_type": "ebs", "root_device_name": "/dev/xvda", "public": True} for image in IMAGES]))
    os.environ["MOTO_AMIS_PATH"] = str(images)
    import moto.ec2.models.amis  # noqa: F401 (reads the variable)

import actions
import boto3
import moto.elbv2.models as elb
from moto import settings
from moto.autoscaling.models import FakeAutoScalingGroup, FakeScalingPolicy, LifecycleHook
from moto.autoscaling.responses import AutoScalingResponse
from moto.core.authorization import ActionAuthenticatorMixin
from moto.core.responses import ActionResult
from moto.ec2.models.iam_instance_profile import IamInstanceProfileAssociationBackend as Profiles
from moto.ec2.models.launch_templates import LaunchTemplateVersion
from moto.ec2.models.security_groups import SecurityGroupRule
from moto.ec2.responses.launch_templates import LaunchTemplates
from moto.iam.access_control import IAMPolicyStatement, PermissionResult
from moto.instance_metadata.responses import InstanceMetadataResponse
from moto.route53.models import ChangeList
from moto.s3.models import FakeBucket
from moto.secretsmanager.responses import SecretsManagerResponse
from moto.server import ThreadedMotoServer


def without_own_tags(create):
    """Machines do not get the tags of their launch template itself."""

    def wrapped(self):
        backend, original = self.ec2_backend, self.ec2_backend.create_launch_template

        def create_launch_template(name, description, data, tags):
            kept = [tag for tag in data.pop("TagSpecifications", []) if tag["ResourceType"] != "launch-template"]
            return original(name, description, data | ({"TagSpecifications": kept} if kept else {}), tags)

        backend.create_launch_template = create_launch_template
        try:
            return create(self)
        finally:
            del backend.create_launch_template

    return wrapped


def with_right_arn(create):
    """The provider reads the type of a load balancer from its ARN."""

    def wrapped(self, *args, **kwargs):
        original = elb.make_arn_for_load_balancer
        if kwargs.get("loadbalancer_type") == "network":
            elb.make_arn_for_load_balancer = lambda **parts: original(**parts).replace("/app/", "/net/")
        try:
            return create(self, *args, **kwargs)
        finally:
            elb.make_arn_for_load_balancer = original

    return wrapped


def with_all_settings(create):
    """Adds settings of a group that the emulator does not store."""

    def wrapped(self):
        answer = create(self)
        group = self.autoscaling_backend.autoscaling_groups[self._get_param("AutoScalingGroupName")]
        group.default_instance_warmup = self._get_int_param("DefaultInstanceWarmup")
        group.capacity_reservation_specification = {"CapacityReservationPreference": "default"}
        group.instance_maintenance_policy = self._get_params().get("InstanceMaintenancePolicy")
        return answer

    return wrapped


def for_machines_only(check):
    """Terraform has no session token."""

    def wrapped(self, *args, **kwargs):
        if self.headers.get("X-Amz-Security-Token"):
            check(self, *args, **kwargs)

    return wrapped


def for_each_key(check):
    """The emulator compares policies with the bucket when several objects are deleted."""

    def wrapped(self, bucket_name=None, key_name=None):
        for key in re.findall("<Key>(.*?)</Key>", str(self.body)) if "delete" in self.querystring else [key_name]:
            check(self, bucket_name, key)

    return wrapped


def also_on_machine(replace):
    """The emulator goes on reporting a machine's former instance profile."""

    def wrapped(self, *args, **kwargs):
        association = replace(self, *args, **kwargs)
        association.instance.iam_instance_profile["Arn"] = association.iam_instance_profile.arn
        return association

    return wrapped


def has_record(changes: list[dict], wanted: dict) -> bool:
    """The emulator refuses to create a record that has existed before."""
    name = wanted["ResourceRecordSet"]["Name"].strip(".")
    history = [change["Action"] for change in changes if change["ResourceRecordSet"]["Name"].strip(".") == name]
    return bool(history) and history[-1] != "DELETE"


def metadata(request, url, headers):
    """The metadata service of a machine, with the credentials of its role."""
    path = request.path.removeprefix("/latest/")
    if path == "api/token" and request.method == "PUT" and "X-aws-ec2-metadata-token-ttl-seconds" in request.headers:
        return 200, {}, "a token"
    if request.headers.get("X-aws-ec2-metadata-token") != "a token":
        return 401, {}, ""
    role = request.authorization.username
    if path == "meta-data/iam/security-credentials/":
        return 200, {}, role
    if path != f"meta-data/iam/security-credentials/{role}":
        return 404, {}, ""
    found = client("sts").assume_role(RoleArn=f"arn:aws:iam::123456789012:role/{role}", RoleSessionName="i-0123456789abcdef0")["Credentials"]
    credentials = {"Code": "Success", "AccessKeyId": found["AccessKeyId"], "SecretAccessKey": found["SecretAccessKey"], "Token": found["SessionToken"]}
    return 200, {}, json.dumps(credentials, indent=2, separators=(",", " : "))


def one_at_a_time(application):
    """The emulator is not thread-safe: a request fails if another one changes what it iterates over."""
    lock = threading.Lock()

    def wrapped(environment, respond):
        # The metadata service sends a request to the emulator itself.
        if environment["PATH_INFO"].startswith("/latest/"):
            return application(environment, respond)
        with lock:
            return application(environment, respond)

    return wrapped


def client(service):
    url = f"http://127.0.0.1:{port}"
    return boto3.client(service, endpoint_url=url, region_name="eu-central-1", aws_access_key_id="test", aws_secret_access_key="test")


Profiles.replace_iam_instance_profile_association = also_on_machine(Profiles.replace_iam_instance_profile_association)
ChangeList.__contains__ = has_record
# Machines are not replaced.
AutoScalingResponse.start_instance_refresh = lambda self: ActionResult({"InstanceRefreshId": "08b91cf7-8fa6-48af-b6a6-d227f40f1b9b"})
settings.INITIAL_NO_AUTH_ACTION_COUNT = 0
ActionAuthenticatorMixin._authenticate_and_authorize_action = for_machines_only(ActionAuthenticatorMixin._authenticate_and_authorize_action)
ActionAuthenticatorMixin._authenticate_and_authorize_s3_action = for_each_key(ActionAuthenticatorMixin._authenticate_and_authorize_s3_action)
# The emulator lacks the values that conditions compare. tests/permissions checks those of the buckets.
IAMPolicyStatement._check_conditions = lambda statement, values: True
# The emulator names the actions of CloudWatch after its host.
matches = IAMPolicyStatement._match
IAMPolicyStatement._match = staticmethod(lambda pattern, text: matches(pattern, re.sub("^monitoring:", "cloudwatch:", text)))
InstanceMetadataResponse.metadata_response = staticmethod(metadata)
# The emulator does not compare policies with the ARN of a secret.
SecretsManagerResponse._determine_resource = lambda self: self._get_param("SecretId") or "*"
# The policy of buckets refuses requests without TLS, which the emulator does not have.
FakeBucket.get_permission = lambda bucket, action, resource: PermissionResult.NEUTRAL
AutoScalingResponse.create_auto_scaling_group = with_all_settings(AutoScalingResponse.create_auto_scaling_group)
# AWS adds the metrics to those that are enabled, and the emulator would replace them.
FakeAutoScalingGroup.enable_metrics_collection = lambda group, metrics: setattr(group, "metrics", sorted({*group.metrics, *(metrics or [])}))
# The emulator invents these attributes of lifecycle hooks.
for invented in ("notification_target_arn", "role_arn"):
    setattr(LifecycleHook, invented, property(lambda hook: None, lambda hook, value: None))
# The emulator invents an empty predictive configuration for scaling policies, and does not report that they are enabled.
FakeScalingPolicy.predictive_scaling_configuration = property(lambda policy: None, lambda policy, value: None)
FakeScalingPolicy.enabled = True
LaunchTemplates.create_launch_template = without_own_tags(LaunchTemplates.create_launch_template)
# The emulator fails to start machines from a later version of a template that has user data. They never run it.
LaunchTemplateVersion.user_data = None
elb.ELBv2Backend.create_load_balancer = with_right_arn(elb.ELBv2Backend.create_load_balancer)
# Also for rules that refer to a group.
SecurityGroupRule.description = property(lambda rule: (rule.ip_range or rule.source_group).get("Description"))

port = int(sys.argv[1])
server = ThreadedMotoServer(ip_address="127.0.0.1", port=port, verbose=False)
server.start()
server._server.app = one_at_a_time(server._server.app)
if "ACTIONS_FILE" in os.environ:
    server._server.app = actions.recording(server._server.app, Path(os.environ["ACTIONS_FILE"]))
if __name__ == "__main__":
    print(*(image["ami_id"] for image in IMAGES[:2]), flush=True)
    server._thread.join()

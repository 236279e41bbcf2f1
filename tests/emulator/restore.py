"""restore.py PORT: in the current folder of `lockgate init aws`, a cluster is copied by its schedule, loses its bucket, and comes back
with the commands of docs/cloud-backups.md. The emulator at PORT starts no machines, so their user data runs here, with their roles.
"""

import base64
import contextlib
import os
import re
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from pathlib import Path

import boto3
import yaml
from botocore.exceptions import ClientError

EMULATOR = f"127.0.0.1:{sys.argv[1]}"
REGION = os.environ["AWS_DEFAULT_REGION"]
PAGE = (Path(__file__).parents[2] / "docs/cloud-backups.md").read_text()
RECORDS = "".join(f"{number}\n" for number in range(5000))
s3, ec2, groups, sts, cloudwatch = map(boto3.client, ["s3", "ec2", "autoscaling", "sts", "cloudwatch"])


def run(command: str, text: str = "", status: int = 0, env: dict[str, str] | None = None) -> str:
    done = subprocess.run(command, shell=True, input=text, text=True, capture_output=True, env=env)
    assert done.returncode == status, f"{command}\n{done.stdout[-5000:]}{done.stderr}"
    return done.stderr if status else done.stdout


def until(what: str, condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + 600
    while not condition():
        assert time.monotonic() < deadline, f"timed out: {what}"
        time.sleep(1)
    print(f"restore: {what}", flush=True)


def as_role(role: str) -> dict[str, str]:
    found = sts.assume_role(RoleArn=f"arn:aws:iam::123456789012:role/events-{REGION}-{role}", RoleSessionName="machine")["Credentials"]
    names = {"AWS_ACCESS_KEY_ID": "AccessKeyId", "AWS_SECRET_ACCESS_KEY": "SecretAccessKey", "AWS_SESSION_TOKEN": "SessionToken"}
    return os.environ | {variable: found[name] for variable, name in names.items()}


class Machine:
    """The files of its user data in a folder, with this machine's addresses, and its service."""

    def __init__(self, role: str, user_data: str) -> None:
        self.user_data = user_data
        self.root = Path(tempfile.mkdtemp(prefix=role, dir=Path.cwd().parent))
        self.log = self.root / "log"
        (self.root / "run").mkdir()
        replacements = {
            r"http://169\.254\.169\.254": f"http://events-{REGION}-{role}@{EMULATOR}",
            r"https://[a-z0-9.-]+\.amazonaws\.com": f"http://{EMULATOR}",
            r"/(etc|run)/": rf"{self.root}/\1/",
            r"(0\.0\.0\.0|[\w.-]+\.amazonaws\.com):9": "127.0.0.1:19",
            'cluster.advertised = "auto"': 'cluster.advertised = "127.0.0.1:19094"',
            r'(?m)^(.* = "auto"|cluster.auto_scaling_group.*)$': "",
        }
        for file in yaml.safe_load(base64.b64decode(user_data))["write_files"]:
            text = file["content"]
            for pattern, replacement in replacements.items():
                text = re.sub(pattern, replacement, text)
            assert "169.254" not in text and "amazonaws" not in text, text
            path = self.root / file["path"].lstrip("/")
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(text)
        script = self.broker() if role == "broker" else "sh etc/lockgate-copy"
        with self.log.open("w") as log:
            self.process = subprocess.Popen(["sh", "-c", script], cwd=self.root, env=as_role(role), stdout=log, stderr=log, start_new_session=True)

    def broker(self) -> str:
        """What systemd makes of the unit's drop-ins."""
        units = "".join(path.read_text() for path in self.root.rglob("*.conf") if path.stem in ("permit", "revision"))
        values = dict(re.findall(r"^(\w+)=[+-]*(.*)$", units, re.M))
        return f"""
            (until curl -sfk https://127.0.0.1:19644/readyz; do sleep 1; done; {values.get("ExecStartPost", "")}) &
            while :; do
                {values.get("ExecStartPre", "")}
                env {values["Environment"]} $(cat etc/lockgate/environment {values.get("EnvironmentFile", "")} 2>/dev/null) \\
                    lockgate serve --config etc/lockgate/lockgate.toml
                [ $? != 64 ] || exit
                sleep 2
            done"""

    def stop(self) -> None:
        os.killpg(self.process.pid, signal.SIGKILL)
        self.process.wait()


def follow_emulator() -> None:
    """Runs the machines that the emulator has, and replaces those whose user data has changed."""
    while not finished.wait(3):
        wanted = {}
        if any(group["DesiredCapacity"] for group in groups.describe_auto_scaling_groups()["AutoScalingGroups"]):
            versions = ec2.describe_launch_template_versions(LaunchTemplateName="events", Versions=["$Latest"])
            wanted["broker"] = versions["LaunchTemplateVersions"][0]["LaunchTemplateData"]["UserData"]
        filters = [{"Name": "tag:Name", "Values": ["events-backup"]}, {"Name": "instance-state-name", "Values": ["running"]}]
        for found in ec2.describe_instances(Filters=filters)["Reservations"]:
            wanted["backup"] = ec2.describe_instance_attribute(InstanceId=found["Instances"][0]["InstanceId"], Attribute="userData")["UserData"]["Value"]
        with lock:
            for role in list(machines):
                if machines[role].user_data != wanted.get(role):
                    machines.pop(role).stop()
            for role in wanted.keys() - machines.keys():
                machines[role] = Machine(role, wanted[role])


def has_copy_after(moment: float) -> bool:
    copier = machines.get("backup")
    return copier is not None and any(int(file.read_text() or 0) > moment for file in copier.root.glob("created"))


def reported_ages(alarm: dict) -> list[float]:
    now = datetime.now(UTC)
    metric = {name: alarm[name] for name in ("Namespace", "MetricName")}
    found = cloudwatch.get_metric_statistics(**metric, StartTime=now - timedelta(minutes=10), EndTime=now, Period=10, Statistics=["Minimum"])
    return [point["Minimum"] for point in sorted(found["Datapoints"], key=lambda point: point["Timestamp"])]


def delete_bucket(name: str) -> bool:
    # The broker goes on writing.
    with contextlib.suppress(ClientError):
        boto3.resource("s3").Bucket(name).object_versions.delete()
        s3.delete_bucket(Bucket=name)
        return True
    return False


def expect_refusal(where: str, url: str) -> None:
    until(f"a new machine refuses {where}", lambda: "broker" in machines and "cluster.create" in machines["broker"].log.read_text())
    bucket, prefix = re.split("[/?]", url)[2:4]
    assert not s3.list_objects_v2(Bucket=bucket, Prefix=f"{prefix}/private/ca.pem")["KeyCount"]


def add_variables(text: str) -> None:
    with open("terraform.tfvars", "a") as file:
        print(text, file=file)


def scenario() -> None:
    add_variables("broker_count = 1\njump_host = false")
    # Frequent points, and few requests, because the emulator is slow.
    main = Path("main.tf")
    main.write_text(main.read_text().replace("= 3600000", '= 30000\n"cluster.shards" = 1').replace("= 172800000", "= 1800000"))
    run("terraform init && terraform apply")
    url = run("terraform output -raw cluster_url")
    bucket = url.split("/")[2]
    until("the first broker uses the permit up", lambda: not s3.head_object(Bucket=bucket, Key="events/admin/create-permit")["Metadata"])
    run("terraform plan -detailed-exitcode")

    add_variables(re.search(r"```hcl\n(.*)", PAGE)[1])
    output = run("terraform apply")
    # The backup only adds resources, and renews the module's record of when it was added.
    changed = re.findall(r"^  # (.*) (?:will be updated in-place|will be destroyed|must be replaced)$", output, re.M)
    assert changed == ['module.cluster.terraform_data.backup_bucket["changed"]'], output[-5000:]
    run(f"lockgate --cluster '{url}' produce orders", RECORDS)
    written = time.time()
    until("the schedule copies the records", lambda: has_copy_after(written))
    alarm = cloudwatch.describe_alarms(AlarmNames=["events-backup"])["MetricAlarms"][0]
    until("the age is below the alarm's threshold", lambda: any(age < alarm["Threshold"] for age in reported_ages(alarm)))
    backup = run("terraform output -raw backup_url")
    assert re.search("403|[Dd]enied", run(f"lockgate backup list --from '{backup}'", status=1, env=as_role("broker")))

    until("the bucket is deleted", lambda: delete_bucket(bucket))
    with lock:
        machines.pop("broker").stop()
    run("terraform apply -target=module.cluster")
    expect_refusal("the bucket that an apply has created again", url)
    until("the age is above the alarm's threshold", lambda: reported_ages(alarm)[-1] > alarm["Threshold"])

    add_variables("restore_number = 1")
    stop, restore, start = re.search(r"\n## Restore\n.*?```sh\n(.*?)```", PAGE, re.S)[1].splitlines()
    assert all(command in Path("README.md").read_text() for command in (stop, restore, start))
    run(stop)
    until("the first command stops the broker", lambda: "broker" not in machines)
    url = run("terraform output -raw cluster_url")
    run("terraform apply -target=module.cluster")
    expect_refusal("the new prefix before the restore", url)
    run(stop)
    run(restore)
    restored = time.time()
    run(start)
    assert sorted(run(f"lockgate --cluster '{url}' consume orders --from-beginning --exit-at-end").split()) == sorted(RECORDS.split())
    run("terraform plan -detailed-exitcode")
    until("all records are back, the plan is empty, and the copies go on", lambda: has_copy_after(restored))


machines: dict[str, Machine] = {}
lock = threading.Lock()
finished = threading.Event()
follower = threading.Thread(target=follow_emulator)
signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
follower.start()
try:
    scenario()
except AssertionError:
    for machine in list(machines.values()):
        print(machine.log.read_text()[-4000:], file=sys.stderr)
    raise
finally:
    finished.set()
    follower.join()
    for machine in machines.values():
        machine.stop()

"""mock_aws.py PORT COMMAND...: serves the emulator of AWS while the command runs. The cloud is the file cloud.pickle."""

import copyreg
import importlib
import logging
import os
import pickle
import subprocess
import sys
import threading
from pathlib import Path

ACCOUNT = "123456789012"
SERVICES = ["autoscaling", "ec2", "elbv2", "iam", "kms", "route53", "s3", "sns"]
FILE = Path("cloud.pickle")


def main() -> int:
    logging.getLogger("werkzeug").setLevel(logging.ERROR)
    sys.path.append(str(Path(__file__).parents[1] / "emulator"))
    # This starts the server, and has to come before other imports of moto.
    importlib.import_module("aws")
    get_backend = importlib.import_module("moto.backends").get_backend
    key_type = importlib.import_module("moto.kms.utils").RSAPrivateKey

    # These cannot be stored, and new ones do as well.
    copyreg.pickle(key_type, lambda _: (key_type, (2048,)))
    copyreg.pickle(type(threading.Lock()), lambda _: (threading.Lock, ()))
    stores = [get_backend(service)[ACCOUNT] for service in SERVICES] + [get_backend("s3").bucket_accounts]
    if FILE.exists():
        for store, saved in zip(stores, pickle.loads(FILE.read_bytes())):
            store.update(saved)

    url = f"http://127.0.0.1:{sys.argv[1]}"
    # S3 Control puts the account in front of the host, so it needs a name, and the emulator as its proxy.
    endpoints = {"AWS_ENDPOINT_URL": url, "AWS_ENDPOINT_URL_S3_CONTROL": "http://s3-control.cloud.test", "HTTP_PROXY": url}
    status = subprocess.call(sys.argv[2:], env=os.environ | endpoints)
    FILE.write_bytes(pickle.dumps([dict(store) for store in stores]))
    return status


if __name__ == "__main__":
    sys.exit(main())

"""mock_aws.py PORT: runs commands beside the emulator of AWS, which takes too long to start for each of them.

Each line of the input has a folder and a command as JSON, and gets a line with the result. The cloud is the folder's cloud.pickle.
"""

import copyreg
import importlib
import json
import logging
import os
import pickle
import subprocess
import sys
import threading
from pathlib import Path

ACCOUNT = "123456789012"
SERVICES = ["autoscaling", "ec2", "elbv2", "iam", "kms", "route53", "s3", "sns"]


def main() -> None:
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

    url = f"http://127.0.0.1:{sys.argv[1]}"
    # S3 Control puts the account in front of the host, so it needs a name, and the emulator as its proxy.
    endpoints = {"AWS_ENDPOINT_URL": url, "AWS_ENDPOINT_URL_S3_CONTROL": "http://s3-control.cloud.test", "HTTP_PROXY": url}
    for line in sys.stdin:
        folder, command = json.loads(line)
        file = Path(folder, "cloud.pickle")
        for store in stores:
            store.clear()
        if file.exists():
            for store, saved in zip(stores, pickle.loads(file.read_bytes())):
                store.update(saved)

        done = subprocess.run(command, cwd=folder, env=os.environ | endpoints, stdin=subprocess.DEVNULL, capture_output=True, text=True)
        file.write_bytes(pickle.dumps([dict(store) for store in stores]))
        print(json.dumps([done.returncode, done.stdout, done.stderr]), flush=True)


if __name__ == "__main__":
    main()

"""Writes new keys through two gateways while other clients list the bucket. The test kills daemons meanwhile.

    splits.py JOURNAL     runs until JOURNAL.stop exists, and writes a line for each acknowledged PUT

Every listing must be strictly ascending, have each key that was acknowledged before it began and has not been deleted
since, and lack each key whose deletion was acknowledged before it began.
"""

import os
import random
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import boto3
from botocore.exceptions import BotoCoreError, ClientError
from harness import s3

BUCKET = "splits"
second = boto3.client("s3", endpoint_url=os.environ["SECOND_ENDPOINT"], region_name="us-east-1", config=s3.meta.config)
journal = open(sys.argv[1], "a", buffering=1)
lock = threading.Lock()
written, deleting, deleted = set(), set(), set()


def is_running():
    return not os.path.exists(sys.argv[1] + ".stop")


def attempt(operation, **arguments):
    """The reply of either gateway, or None if that gateway is down."""
    try:
        return getattr(random.choice([s3, second]), operation)(Bucket=BUCKET, **arguments)
    except ClientError as error:
        assert error.response["ResponseMetadata"]["HTTPStatusCode"] == 503, error
    except BotoCoreError:
        pass
    time.sleep(0.02)


def write(number):
    chance, own = random.Random(number), []
    while is_running():
        key = f"{chance.getrandbits(40):010x}"
        if attempt("put_object", Key=key, Body=key.encode()):
            own.append(key)
            with lock:
                written.add(key)
                journal.write(key + "\n")
        if own and chance.random() < 0.2:
            own.remove(key := min(own))
            with lock:
                deleting.add(key)
            if attempt("delete_object", Key=key):
                with lock:
                    deleted.add(key)


def check_listing():
    with lock:
        present, absent = set(written), set(deleted)
    keys, token = [], {}
    while token is not None:
        if page := attempt("list_objects_v2", MaxKeys=37, **token):
            keys += [one["Key"] for one in page.get("Contents", [])]
            token = {"ContinuationToken": page["NextContinuationToken"]} if page["IsTruncated"] else None
    assert keys == sorted(set(keys)), "a listing repeats a key or is out of order"
    with lock:
        assert not (missed := present - deleting - set(keys)), f"a listing misses {missed}"
    assert not (returned := absent & set(keys)), f"a listing has the deleted keys {returned}"
    return keys


def keep_listing(_):
    while is_running():
        check_listing()


s3.create_bucket(Bucket=BUCKET)
with ThreadPoolExecutor(7) as pool:
    for task in [pool.submit(write if number else keep_listing, number) for number in range(7)]:
        task.result()
subprocess.run([os.environ["IKA"], "s3", "gc"], check=True)
keys = check_listing()
for key in keys:
    assert s3.get_object(Bucket=BUCKET, Key=key)["Body"].read() == key.encode(), key
print(len(keys))

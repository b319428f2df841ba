"""The program behind `make demo`: a ride-sharing service in which one city becomes hot.

    python3 examples/demo.py PATH_OF_KV_OPERATOR [OPTION_OF_KV_OPERATOR_LOCAL...]

It starts a cluster of three nodes in a temporary directory, and prints the link to its console.
When Paris becomes hot, the cluster splits that city's partition. The demo then adds a node, and the
cluster moves replicas to it. Ctrl-C stops the nodes and deletes their data.

It needs only Python's standard library.
"""

import base64
import http.client
import json
import random
import re
import signal
import subprocess
import sys
import tempfile
import threading
import time
from pathlib import Path

MANIFEST = """\
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: rides
spec:
  nodes: {nodes}
  # These limits slow the moves down, so that you can watch them.
  rebalance:
    bytesPerSecond: 100000
    movesPerNode: 1
"""
#: The relative number of requests in each city.
CITIES = {"Berlin": 5, "Cairo": 3, "Lagos": 2, "Lima": 1, "London": 6, "Mumbai": 7, "Paris": 3, "Seoul": 4, "Sydney": 1, "Toronto": 2}
HOT_CITY = "Paris"
RIDES_PER_CITY = 500
PEOPLE = 400
#: Requests per second in all cities, and in addition in the hot one.
USUAL_RATE, HOT_RATE = 150, 500
THREADS = 24
#: The seconds after the start of the workload at which the city becomes hot and the node is added.
HOT_AT, GROW_AT = 20, 55
#: A cluster without access keys accepts any signature.
HEADERS = {
    "Content-Type": "application/x-amz-json-1.0",
    "X-Amz-Date": "20260101T000000Z",
    "Authorization": "AWS4-HMAC-SHA256 Credential=demo/20260101/us-east-1/dynamodb/aws4_request, SignedHeaders=host;x-amz-target, Signature=0",
}
FAILURES = (OSError, http.client.HTTPException)


class Client:
    """One connection to the DynamoDB API. A failed call raises one of `FAILURES`."""

    def __init__(self, address):
        self.connection = http.client.HTTPConnection(address, timeout=15)

    def call(self, operation, **parameters):
        headers = HEADERS | {"X-Amz-Target": f"DynamoDB_20120810.{operation}"}
        try:
            self.connection.request("POST", "/", json.dumps(parameters).encode(), headers)
            response = self.connection.getresponse()
            body = response.read()
        except FAILURES:
            self.connection.close()
            raise
        if response.status != 200:
            raise http.client.HTTPException(f"{operation} failed: {body.decode()}")
        return json.loads(body)


def create_table(client, name, *keys, **more):
    schema = [{"AttributeName": key, "KeyType": role} for key, role in zip(keys, ("HASH", "RANGE"))]
    names = {*keys, *(key["AttributeName"] for index in more.get("GlobalSecondaryIndexes", []) for key in index["KeySchema"])}
    types = [{"AttributeName": name, "AttributeType": "S"} for name in names]
    client.call("CreateTable", TableName=name, BillingMode="PAY_PER_REQUEST", KeySchema=schema, AttributeDefinitions=types, **more)
    while client.call("DescribeTable", TableName=name)["Table"]["TableStatus"] != "ACTIVE":
        time.sleep(0.1)


def ride_key(city, number):
    return {"city": {"S": city}, "ride": {"S": f"r-{number:05}"}}


def ride(city, number):
    return ride_key(city, number) | {
        "driver": {"S": f"d-{random.randrange(PEOPLE):03}"},
        "fare": {"N": f"{random.uniform(5, 60):.2f}"},
        "paid": {"BOOL": random.random() < 0.7},
        "pickup": {"M": {axis: {"N": f"{random.uniform(-60, 60):.4f}"} for axis in ("lat", "lon")}},
        "state": {"S": random.choice(["open", "accepted", "completed"])},
        "track": {"B": base64.b64encode(random.randbytes(1500)).decode()},
    }


def driver(number):
    city = random.choice(list(CITIES))
    return {"driver": {"S": f"d-{number:03}"}, "city": {"S": city}, "rating": {"N": f"{random.uniform(4, 5):.1f}"}}


def fill(client):
    index = {"IndexName": "by-city", "KeySchema": [{"AttributeName": "city", "KeyType": "HASH"}], "Projection": {"ProjectionType": "KEYS_ONLY"}}
    create_table(client, "rides", "city", "ride")
    create_table(client, "drivers", "driver", GlobalSecondaryIndexes=[index])
    tables = {"rides": [ride(city, number) for city in CITIES for number in range(RIDES_PER_CITY)], "drivers": list(map(driver, range(PEOPLE)))}
    for table, items in tables.items():
        requests = [{"PutRequest": {"Item": item}} for item in items]
        while requests:
            response = client.call("BatchWriteItem", RequestItems={table: requests[-25:]})
            requests[-25:] = response["UnprocessedItems"].get(table, [])


def use_ride(client, city):
    """Lists a few rides, or updates one. One ride in each city is shared, so it is hotter."""
    numbers = [77 if random.random() < 0.08 else random.randrange(RIDES_PER_CITY) for _ in range(4)]
    if random.random() < 0.5:
        keys = [ride_key(city, number) for number in set(numbers)]
        client.call("BatchGetItem", RequestItems={"rides": {"Keys": keys, "ProjectionExpression": "fare", "ConsistentRead": True}})
    else:
        key, values = ride_key(city, numbers[0]), {":now": {"N": str(int(time.time()))}}
        client.call("UpdateItem", TableName="rides", Key=key, UpdateExpression="SET seen = :now", ExpressionAttributeValues=values)


def use_any_city(client):
    choice = random.random()
    if choice < 0.6:
        use_ride(client, *random.choices(list(CITIES), CITIES.values()))
    elif choice < 0.7:
        client.call("PutItem", TableName="drivers", Item=driver(random.randrange(PEOPLE)))
    else:
        client.call("GetItem", TableName="drivers", Key={"driver": {"S": f"d-{random.randrange(PEOPLE):03}"}})


def start_load(addresses, rate, request):
    """Calls `request(client)` up to `rate` times per second, until the program ends."""

    def work(client):
        due = time.monotonic()
        while True:
            try:
                request(client)
            except FAILURES:
                # The console shows failed requests.
                time.sleep(0.2)
            due = max(due + random.expovariate(rate / THREADS), time.monotonic() - 1)
            time.sleep(max(due - time.monotonic(), 0))

    for number in range(THREADS):
        threading.Thread(target=work, args=(Client(addresses[number % len(addresses)]),), daemon=True).start()


def wait_until_ready(operator):
    """Returns the link to the console and the nodes' addresses, from the operator's output."""
    output = ""
    for line in operator.stderr:
        output += line
        if line.startswith("Warning:"):
            print(line.rstrip(), flush=True)
        if line.startswith("DynamoDB API:"):
            # The operator must not block on a full pipe.
            threading.Thread(target=operator.stderr.read, daemon=True).start()
            return re.search(r"Console: (\S+)", output)[1], re.findall(r"http://(\S+)", line)
    sys.exit(f"The cluster did not start:\n{output}")


def show(operator, manifest):
    print("Starting three nodes.", flush=True)
    link, addresses = wait_until_ready(operator)
    print(f"\nOpen the console: {link}\nDynamoDB API: http://{addresses[0]}\n", flush=True)
    fill(Client(addresses[0]))
    start_load(addresses, USUAL_RATE, use_any_city)
    print(f"Riders in {len(CITIES)} cities are booking rides. Open the page Heat map.", flush=True)
    time.sleep(HOT_AT)
    start_load(addresses, HOT_RATE, lambda client: use_ride(client, HOT_CITY))
    print(f"A concert has ended in {HOT_CITY}. Its partition becomes hot, and splits.", flush=True)
    time.sleep(GROW_AT - HOT_AT)
    manifest.write_text(MANIFEST.format(nodes=4))
    print("A fourth node is joining. The page Overview shows the replicas that move to it.", flush=True)
    print("Ctrl-C stops the cluster and deletes its data.", flush=True)
    operator.wait()


def main(program, *options):
    for stop in signal.SIGTERM, signal.SIGHUP:
        signal.signal(stop, signal.default_int_handler)
    with tempfile.TemporaryDirectory(prefix="ringkv-demo-") as directory:
        manifest = Path(directory) / "cluster.yaml"
        manifest.write_text(MANIFEST.format(nodes=3))
        operator = subprocess.Popen([program, "local", "-f", manifest, *options], stderr=subprocess.PIPE, text=True, start_new_session=True)
        try:
            show(operator, manifest)
        except KeyboardInterrupt:
            print("\nStopping the nodes.", flush=True)
        finally:
            # A second signal must not leave nodes behind.
            for stop in signal.SIGINT, signal.SIGTERM, signal.SIGHUP:
                signal.signal(stop, signal.SIG_IGN)
            operator.terminate()
            operator.wait()


if __name__ == "__main__":
    if len(sys.argv) < 2:
        sys.exit(__doc__)
    main(*sys.argv[1:])

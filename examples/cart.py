"""A shopping cart in a leaderless table, which merges concurrent changes instead of losing them.

docs/concepts/leaderless-tables.md explains the design. To run it, install boto3 and grpcio-tools,
and start a local cluster:

    make run
    python3 examples/cart.py http://127.0.0.1:8000 127.0.0.1:7000

The program creates the table `carts` and deletes it when it is done.
"""

import sys
import uuid
from pathlib import Path

import boto3
import grpc

# gRPC compiles the definition of the API when it is imported.
sys.path.append(str(Path(__file__).parents[1] / "common/proto/proto"))
kv, services = grpc.protos_and_services("kv.proto")

TABLE = "carts"


def create_table(dynamodb):
    dynamodb.create_table(
        TableName=TABLE,
        BillingMode="PAY_PER_REQUEST",
        AttributeDefinitions=[{"AttributeName": "customer", "AttributeType": "S"}],
        KeySchema=[{"AttributeName": "customer", "KeyType": "HASH"}],
        Tags=[{"Key": "ringkv:replication", "Value": "leaderless"}],
    )
    dynamodb.get_waiter("table_exists").wait(TableName=TABLE, WaiterConfig={"Delay": 1})


class Cart:
    """Both sets only grow, so a merge is their union, and it cannot undo a removal."""

    def __init__(self, stub, customer):
        self.stub, self.key = stub, {"customer": kv.Value(s=customer)}
        self.added, self.removed = set(), set()
        self.load()

    def load(self):
        response = self.stub.Get(kv.GetRequest(table=TABLE, key=kv.Item(attributes=self.key)))
        self.versions = [sibling.item for sibling in response.siblings] or [response.item]
        for version in self.versions:
            self.added.update(version.attributes["added"].ss.values)
            self.removed.update(version.attributes["removed"].ss.values)
        self.context = response.context

    def save(self):
        sets = {"added": self.added, "removed": self.removed}
        # An attribute cannot hold an empty set.
        values = {name: kv.Value(ss=kv.Strings(values=it)) for name, it in sets.items() if it}
        item = kv.Item(attributes=self.key | values)
        self.stub.Put(kv.PutRequest(table=TABLE, item=item, context=self.context))

    def add(self, product):
        """Each line has its own ID, so a product can be added again after its removal."""
        self.added.add(f"{product}#{uuid.uuid4()}")

    def remove(self, product):
        self.removed.update(line for line in self.added if line.startswith(f"{product}#"))

    def products(self):
        return sorted(line.partition("#")[0] for line in self.added - self.removed)


def show(title, cart):
    print(f"{title}: {', '.join(cart.products())} (versions: {len(cart.versions)})")


def run(stub):
    cart = Cart(stub, "ana")
    cart.add("milk")
    cart.add("tea")
    cart.save()

    # Two devices read the same version, and neither sees the other's change.
    phone, laptop = Cart(stub, "ana"), Cart(stub, "ana")
    show("Both devices read", phone)
    phone.add("bread")
    phone.save()
    laptop.remove("tea")
    laptop.add("eggs")
    laptop.save()

    cart = Cart(stub, "ana")
    show("The next read merges", cart)
    cart.save()
    show("After the merge is written", Cart(stub, "ana"))


def main(endpoint="http://127.0.0.1:8000", grpc_address="127.0.0.1:7000"):
    session = boto3.Session("any", "any", region_name="us-east-1")
    dynamodb = session.client("dynamodb", endpoint_url=endpoint)
    create_table(dynamodb)
    try:
        with grpc.insecure_channel(grpc_address) as channel:
            run(services.KvStub(channel))
    finally:
        dynamodb.delete_table(TableName=TABLE)


if __name__ == "__main__":
    main(*sys.argv[1:])

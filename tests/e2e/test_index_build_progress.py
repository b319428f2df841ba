"""The progress of an index build is visible to users."""

import pytest

from harness.client import create_table
from harness.metrics import scrape
from harness.wait import eventually

pytestmark = pytest.mark.part("processes")

TABLE = "rides"
INDEX = "by-place"


def test_an_index_build_appears_in_the_status_and_in_metrics(cluster):
    rides = cluster()
    rides.write("spec:\n  nodes: 3\n  background:\n    guaranteedSharePercent: 40\n")
    rides.start()
    client = rides.client()
    create_table(client, TABLE)
    client.put_item(TableName=TABLE, Item={"id": {"S": "a"}, "v": {"L": [{"N": "1"}, {"N": "2"}]}})
    # A vector index is built for at least ten seconds, however small its table is.
    index = {
        "IndexName": INDEX,
        "VectorAttribute": {"AttributeName": "v"},
        "Dimensions": 2,
        "DistanceFunction": "COSINE",
        "Projection": {"ProjectionType": "KEYS_ONLY"},
    }
    client.update_table(TableName=TABLE, VectorIndexUpdates=[{"Create": index}])

    def metrics():
        return "".join(scrape(rides, name) for name in rides.names)

    def is_complete():
        builds = rides.status().get("indexBuilds", [])
        return [(b["table"], b["index"], b["percentDone"]) for b in builds] == [(TABLE, INDEX, 100)]

    eventually("the build in the status", is_complete, 60)
    assert f"building index {INDEX} of table {TABLE}: 100% done" in rides.run("status")[1]
    labels = f'table="{TABLE}",index="{INDEX}"}} 1.0'
    eventually("the build in the metrics", lambda: labels in metrics(), 60)
    eventually("the end in the status", lambda: "indexBuilds" not in rides.status(), 60)
    eventually("the end in the metrics", lambda: INDEX not in metrics(), 60)

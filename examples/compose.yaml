# A single ringkv node for development and tests, with its data in a volume.
#
#   make images && docker load -i ~/.cache/ringkv/target/images/kv-node.tar
#   docker compose -f examples/compose.yaml up
#
# Other services of this file reach the node at http://ringkv:8000, and programs on this machine at
# http://127.0.0.1:8000. The node accepts any access key, so do not publish its port more widely.
services:
  ringkv:
    image: ${RINGKV_IMAGE:-ringkv/kv-node:0.1.0}
    # Add --in-memory to start without tables every time.
    command: [dev, --shared-db]
    ports: ["127.0.0.1:${RINGKV_PORT:-8000}:8000"]
    volumes: ["data:/var/lib/ringkv"]
volumes:
  data:

"""Reads keys with a valkey-glide client in one zone. Prints what the commands that visit every master find."""

import asyncio
import json
import sys

from glide import (
    ClusterScanCursor,
    GlideClusterClient,
    GlideClusterClientConfiguration,
    NodeAddress,
    ReadFrom,
)


async def main(zone: str, keys: int, host: str, port: int) -> None:
    configuration = GlideClusterClientConfiguration(
        [NodeAddress(host, port)],
        read_from=ReadFrom.AZ_AFFINITY_REPLICAS_AND_PRIMARY,
        client_az=zone,
        request_timeout=30_000,
    )
    client = await GlideClusterClient.create(configuration)
    found = [await client.get(f"key{number}") for number in range(keys)]

    scanned = set()
    cursor = ClusterScanCursor()
    while not cursor.is_finished():
        cursor, page = await client.scan(cursor, count=1000)
        scanned.update(page)

    counts = {
        "read": keys - found.count(None),
        "scanned": len(scanned),
        "dbsize": await client.dbsize(),
    }
    print(json.dumps(counts))
    await client.close()


asyncio.run(main(sys.argv[1], int(sys.argv[2]), sys.argv[3], int(sys.argv[4])))

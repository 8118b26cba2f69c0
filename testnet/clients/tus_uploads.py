"""A stock tus client uploads a file to a hub, in two runs.

usage: tus_uploads.py ENDPOINT FILE TO [URL OFFSET]

Without URL, it sends half of FILE and prints the upload's URL and offset. With them, it expects the hub to know that offset, and sends the rest.
CRESSET_KEY has the API key, and REQUESTS_CA_BUNDLE the hub's certificate.
"""

import os
import sys

from tusclient.client import TusClient

# No multiple of the hub's chunks.
REQUEST_BYTES = 5_000_000


def main() -> None:
    endpoint, path, to, *earlier = sys.argv[1:]
    client = TusClient(endpoint, headers={"Authorization": os.environ["CRESSET_KEY"]})
    if earlier:
        url, offset = earlier
        uploader = client.uploader(path, url=url, chunk_size=REQUEST_BYTES)
        if uploader.offset != int(offset):
            sys.exit(f"the hub acknowledged {offset} bytes, and now has {uploader.offset}")
        uploader.upload()
        return
    metadata = {"filename": os.path.basename(path), "kind": "capture", "label": "amber", "to": to}
    uploader = client.uploader(path, metadata=metadata, chunk_size=REQUEST_BYTES)
    uploader.upload(stop_at=os.path.getsize(path) // 2)
    print(uploader.url, uploader.offset)


if __name__ == "__main__":
    main()

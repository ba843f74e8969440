"""Profiles this process with the official Python SDK and sends the profiles to a Pyroscope endpoint."""

import sys
import time

import pyroscope

# Shorter than the workload, so that the SDK uploads periodically and not only at exit.
UPLOAD_SECONDS = 2
WORK_SECONDS = 5


def main():
    pyroscope.configure(
        application_name="sdk-python",
        server_address=sys.argv[1],
        upload_interval=UPLOAD_SECONDS,
        tags={"sdk": "python"},
    )
    end = time.monotonic() + WORK_SECONDS
    while time.monotonic() < end:
        sum(range(10_000))
    pyroscope.shutdown()


if __name__ == "__main__":
    main()

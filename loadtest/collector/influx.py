"""Generates Influx line protocol, as Telegraf's cpu input writes it."""

import itertools
import time
from collections.abc import Iterator
from random import Random

from workloads import SENDERS, Workload

FIELDS = ["usage_user", "usage_system", "usage_idle", "usage_iowait", "usage_steal"]
TIME_PLACEHOLDER = b"{time}"


def generate_template(host: int, lines: int, random: Random) -> bytes:
    def format_line(cpu: int) -> bytes:
        fields = ",".join(f"{name}={random.uniform(0, 100):.3f}" for name in FIELDS)
        return f"cpu,cpu=cpu{cpu},host=node-{host},region=eu {fields} ".encode() + TIME_PLACEHOLDER + b"\n"

    return b"".join(map(format_line, range(lines)))


def generate_cycles(workload: Workload) -> Iterator[list[bytes]]:
    random = Random(1)
    lines = workload.items_per_request // len(FIELDS)
    templates = [generate_template(number % SENDERS, lines, random) for number in range(workload.items_per_cycle // workload.items_per_request)]
    # Remote write counts in milliseconds, and each sample of a series needs its own timestamp.
    timestamps = itertools.count(time.time_ns() - 1800 * 10**9, 10**6)
    while True:
        yield [template.replace(TIME_PLACEHOLDER, b"%d" % next(timestamps)) for template in templates]

"""The conditions for a pass. Each check prints its measurements, and yields one message for each failure."""

import math
import time
from collections import defaultdict
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from e2e.ordinary_day.databases import SCRAPE_SECONDS, Scrapes
from e2e.ordinary_day.items import SDK_BATCH_SECONDS, Item, Kind, Origin
from e2e.ordinary_day.recorder import RecordedRequest
from e2e.ordinary_day.scrape_targets import (
    HANG_SECONDS,
    SCRAPE_TIMEOUT_SECONDS,
    ScrapeTarget,
)
from e2e.ordinary_day.status_watch import StatusWatch

SCRAPE_KINDS = (Kind.POD_SCRAPE, Kind.HOST_SCRAPE)
BASE_DELAY_SECONDS = 15
# Each exporter's default batching and longest first backoff, in seconds. The examples do not sample.
OTLP_DELAY = 5 * 1.5
LOKI_DELAY = 1 + 0.5
REMOTE_WRITE_DELAY = 5 + 0.03
PYROSCOPE_DELAY = 0.5
# Data from an agent passes two exporters.
CONFIGURED_DELAY = {
    Kind.FILE_LINE: 2 * LOKI_DELAY,
    Kind.SDK_LINE: SDK_BATCH_SECONDS + 2 * OTLP_DELAY,
    Kind.SPAN: SDK_BATCH_SECONDS + 2 * OTLP_DELAY,
    Kind.PROFILE: 2 * PYROSCOPE_DELAY,
    Kind.PUSHED_SAMPLE: 2 * OTLP_DELAY,
    Kind.POD_SCRAPE: REMOTE_WRITE_DELAY,
    Kind.HOST_SCRAPE: 2 * REMOTE_WRITE_DELAY,
}


class Restart(NamedTuple):
    address: str
    began: float
    ended: float


def clock(timestamp: float) -> str:
    """Formats a time in UTC, like Corten's log."""
    return time.strftime("%H:%M:%S", time.gmtime(timestamp))


class Deliveries:
    """Matches the items that were created with the requests that the backends accepted."""

    def __init__(
        self, created: dict[Item, Origin], targets: dict[str, ScrapeTarget], requests: list[RecordedRequest]
    ) -> None:
        self.created, self.origins = created, dict(created)
        self.arrivals: dict[Item, list[RecordedRequest]] = defaultdict(list)
        self.last_errors: dict[Item, str] = {}
        for request in sorted(requests, key=lambda request: request.arrived):
            for item in request.items:
                if request.was_stored:
                    self.arrivals[item].append(request)
                else:
                    self.last_errors[item] = f"{request.status} {request.response[:100]}"

        # A scrape has the timestamp of its start, but its samples exist only once it ends.
        for item in self.arrivals:
            if item.kind in SCRAPE_KINDS:
                instance, timestamp = item.key.split()
                if target := targets.get(instance):
                    duration = min(target.response_seconds, SCRAPE_TIMEOUT_SECONDS)
                    self.origins[item] = Origin(target.tenant, float(timestamp) + duration)

    def describe(self, items: Iterable[Item], outcome: str) -> Iterator[str]:
        by_kind = defaultdict(list)
        for item in items:
            created = f"{clock(self.origins[item].created)} " if item in self.origins else ""
            error = f" ({self.last_errors[item]})" if item in self.last_errors else ""
            by_kind[item.kind].append(f"{created}{item.key!r}{error}")
        for kind, names in by_kind.items():
            examples = sorted(names)[:: math.ceil(len(names) / 8)]
            yield f"{len(names)} {kind} {outcome}, such as {', '.join(examples)}"

    def check_items(self, stored: set[Item], unacknowledged: set[str]) -> Iterator[str]:
        yield from self.describe(self.created.keys() - stored, "are missing")
        yield from self.describe((stored | self.arrivals.keys()) - self.origins.keys(), "arrived but were never sent")
        misrouted, repeated = [], []
        for item, requests in self.arrivals.items():
            if item in self.origins and any(request.tenant != self.origins[item].tenant for request in requests):
                misrouted.append(item)
            if any(request.id not in unacknowledged for request in requests[:-1]):
                repeated.append(item)
        yield from self.describe(misrouted, "arrived with the wrong tenant")
        yield from self.describe(repeated, "arrived again after a successful response")

    def check_delays(self) -> Iterator[str]:
        print(f"\n{'':16}{'arrived':>8}{'median':>8}{'99%':>8}{'maximum':>8}{'limit':>8}  (seconds)")
        for kind in Kind:
            delays = {
                item: requests[0].arrived - self.origins[item].created
                for item, requests in self.arrivals.items()
                if item.kind == kind and item in self.origins
            }
            if not delays:
                yield f"no {kind} arrived"
                continue
            ordered, limit = sorted(delays.values()), BASE_DELAY_SECONDS + CONFIGURED_DELAY[kind]
            median, percentile, maximum = (ordered[math.ceil(len(ordered) * rank) - 1] for rank in (0.5, 0.99, 1))
            print(f"{kind:16}{len(ordered):8}{median:8.1f}{percentile:8.1f}{maximum:8.1f}{limit:8.1f}")
            if percentile > limit:
                late = (item for item, delay in delays.items() if delay > limit)
                yield from self.describe(late, f"of {len(ordered)} took over {limit:.0f} s")


def check_scrapes(
    targets: Iterable[ScrapeTarget],
    corten: Scrapes,
    reference: Scrapes,
    restarts: list[Restart],
    day: tuple[float, float],
) -> Iterator[str]:
    counts = []
    for target in targets:
        # Prometheus delays new targets by up to ten seconds, so the first interval is not comparable.
        start, end = max(target.started, day[0]) + SCRAPE_SECONDS, min(target.stopped, day[1])
        hangs = target.response_seconds == HANG_SECONDS
        stored, expected = (
            sum(
                start <= timestamp < end and up == ("0" if hangs else "1") for timestamp, up in scrapes[target.instance]
            )
            for scrapes in (corten, reference)
        )
        counts.append((stored, expected))
        # A target moves away when its gateway stops, and back when that gateway returns.
        handovers = 2 * sum(
            restart.address in target.scraper_addresses and restart.began < end and restart.ended > target.started
            for restart in restarts
        )
        behaviour = "hangs" if hangs else f"responds in {target.response_seconds:.1f} s"
        if expected == 0 and end - start > 2 * SCRAPE_SECONDS:
            yield f"the reference Prometheus has no scrape of {target.instance} to compare with"
        elif abs(stored - expected) > 1 + handovers:
            yield (
                f"Corten stored {stored} scrapes and Prometheus {expected} of {target.instance}, which {behaviour}, "
                f"from {clock(start)} to {clock(end)} with {handovers} handovers"
            )
    stored, expected = map(sum, zip(*counts, strict=True))
    print(f"\nScrapes of {len(counts)} targets: Corten stored {stored}, Prometheus {expected}")


def check_status(watch: StatusWatch) -> Iterator[str]:
    if not watch.has_named_hung_target:
        yield f"corten status never named the hung target {watch.hung_instance}"
    for period in watch.lasting_problems():
        yield f"status of {period.scope} from {clock(period.first)} to {clock(period.last)}: {period.message}"

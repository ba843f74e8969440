"""Runs Alloy and Corten with the same configuration and input, and compares the data in the backends.

Usage: compare.py CORTEN FOLDER [SIGNAL...]

Both run at the same time, as separate tenants. FOLDER contains alloy and the backends of the selected signals:
cortex, loki, tempo and pyroscope. Exits with 0 if all differences are known. Each signal's module lists its known
differences.
"""

import collections
import os
import re
import sys
import tempfile
import time

import logs
import metrics
import profiles
import traces
from backends import Process, free_port, start

SIGNALS = {"metrics": (metrics, "cortex"), "logs": (logs, "loki"), "traces": (traces, "tempo"), "profiles": (profiles, "pyroscope")}
SYSTEMS = ("alloy", "corten")
PATIENCE = 90  # seconds for all data to arrive
SILENCE = 10  # seconds without anything new, after which all has arrived


class System:
    """Alloy or Corten, with its own ports, targets and tenant."""

    def __init__(self, name, program, folder, signals, backends):
        self.name = name
        self.targets = metrics.Targets()
        self.profiled = profiles.Profiled()
        self.ports = {}
        places = {
            "TENANT": name,
            "FOLDER": folder,
            "TARGETS": self.targets.address,
            "PROFILED": self.profiled.address,
            **{known.upper(): backend.url for known, backend in backends.items()},
        }
        if "tempo" in backends:
            places["TEMPO_OTLP"] = f"http://127.0.0.1:{backends['tempo'].ports['otlp_http']}"

        def fill(found):
            place = found[1]
            if place not in places:
                self.ports[place] = places[place] = free_port()
            return str(places[place])

        text = "".join(SIGNALS[signal][0].CONFIGURATION for signal in signals)
        home = f"{folder}/{name}"
        os.makedirs(home)
        with open(f"{home}/config.alloy", "w") as file:
            file.write(re.sub(r"@(\w+)@", fill, text))
        admin = f"127.0.0.1:{free_port()}"
        arguments = [f"--server.http.listen-addr={admin}", f"--storage.path={home}/data", "--stability.level=experimental"]
        self.process = Process(name, [program, "run", f"{home}/config.alloy", *arguments], home, f"http://{admin}/-/ready")


def settle(read):
    """Queries until the result stops changing."""
    last, since, limit = None, time.time(), time.time() + PATIENCE
    while time.time() < limit and time.time() - since < SILENCE:
        found = read()
        if found != last:
            last, since = found, time.time()
        time.sleep(1)
    return last


def report(signal, known, of_alloy, of_corten):
    """Prints the unexpected differences. Returns whether there are none."""
    different = [key for key in sorted(of_alloy.keys() | of_corten.keys()) if of_alloy.get(key) != of_corten.get(key)]
    reasons = collections.Counter()
    new = []
    for key in different:
        reason = next((reason for pattern, reason in known.items() if re.search(pattern, key)), None)
        if reason:
            reasons[reason] += 1
        else:
            new.append(key)
    print(f"== {signal}: {len(of_alloy)} from Alloy, {len(of_corten)} from Corten, {len(different)} different")
    for reason, count in reasons.items():
        print(f"{count} as known: {reason}")
    for key in new:
        print(f"{key}\n    alloy   {of_alloy.get(key)}\n    corten  {of_corten.get(key)}")
    return bool(of_alloy) and not new


def main():
    corten, programs, *signals = sys.argv[1:]
    signals = signals or list(SIGNALS)
    folder = tempfile.mkdtemp(prefix="compare-")
    running, same = [], True
    try:
        backends = start(programs, folder, [SIGNALS[signal][1] for signal in signals], running)
        for signal in signals:
            getattr(SIGNALS[signal][0], "prepare", lambda _: None)(folder)
        systems = [
            System(name, {"alloy": f"{programs}/alloy", "corten": corten}[name], folder, signals, backends) for name in SYSTEMS
        ]
        running += [system.process for system in systems]
        for system in systems:
            system.process.wait()
            for signal in signals:
                SIGNALS[signal][0].feed(system.ports)
        limit = time.time() + PATIENCE
        while time.time() < limit and not all(
            ("metrics" not in signals or system.targets.done()) and ("profiles" not in signals or system.profiled.done())
            for system in systems
        ):
            time.sleep(0.5)
        for signal in signals:
            module, backend = SIGNALS[signal]
            url = backends[backend].url
            found = [settle(lambda: module.read(url, system.name)) for system in systems]
            same &= report(signal, module.KNOWN, *found)
    finally:
        for process in reversed(running):
            process.end()
        print(f"logs are in {folder}")
    sys.exit(not same)


if __name__ == "__main__":
    os.environ["NO_PROXY"] = "127.0.0.1"
    main()

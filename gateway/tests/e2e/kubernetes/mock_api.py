"""A mock Kubernetes API server that lists, gets and watches the objects it was given, without authorization."""

import collections
import itertools
import json
import threading

from e2e.harness import Response

RETAINED_EVENTS = 50_000
JSON = {"Content-Type": "application/json"}


def split_path(path):
    """Returns the kind's cluster-wide path, the namespace and the remaining segments."""
    parts = path.strip("/").split("/")
    begin = 2 if parts[0] == "api" else 3
    root, rest, namespace = parts[:begin], parts[begin:], None
    if len(rest) > 2 and rest[0] == "namespaces":
        namespace, rest = rest[1], rest[2:]
    return "/" + "/".join(root + rest[:1]), namespace, rest[1:]


def is_selected(manifest, query, namespace):
    """Supports only selectors of the form `name=value`."""
    metadata = manifest["metadata"]
    if namespace and metadata.get("namespace") != namespace:
        return False
    fields = {
        "metadata.name": metadata["name"],
        "metadata.namespace": metadata.get("namespace"),
        "spec.nodeName": manifest.get("spec", {}).get("nodeName"),
    }
    for parameter, values in (("fieldSelector", fields), ("labelSelector", metadata.get("labels", {}))):
        for part in query.get(parameter, "").split(","):
            name, operator, value = part.partition("=")
            if operator and not name.endswith("!") and values.get(name) != value.lstrip("="):
                return False
    return True


class MockApiServer:
    """A handler for MockBackend. It caches each object as JSON, because lists can be large and frequent."""

    def __init__(self):
        self.objects = collections.defaultdict(dict)
        self.events = collections.deque(maxlen=RETAINED_EVENTS)
        self.open_watches = collections.Counter()
        self.remaining_pages, self.continue_tokens = {}, itertools.count()
        self.version, self.changed = 1, threading.Condition()

    def __call__(self, request):
        kind, namespace, rest = split_path(request.path)
        if len(rest) > 1 or not request.path.startswith(("/api/", "/apis/")):
            return Response(200, "scraped 1\n", {"Content-Type": "text/plain"})
        if request.query.get("watch") in ("1", "true"):
            return Response(200, self.watch(kind, namespace, request.query), JSON)
        if not rest:
            return Response(200, self.page(kind, namespace, request.query), JSON)
        manifest, _ = self.objects[kind].get(f"{namespace or ''}/{rest[0]}", (None, ""))
        missing = {"kind": "Status", "status": "Failure", "reason": "NotFound", "code": 404, "message": request.path}
        return manifest or Response(404, missing)

    def set(self, kind, manifest, event=None):
        """Adds or updates an object, or removes it if `event` is `DELETED`."""
        metadata = manifest["metadata"]
        key = f"{metadata.get('namespace', '')}/{metadata['name']}"
        with self.changed:
            self.version += 1
            metadata["resourceVersion"] = str(self.version)
            text = json.dumps(manifest)
            event = event or ("MODIFIED" if key in self.objects[kind] else "ADDED")
            if event == "DELETED":
                self.objects[kind].pop(key, None)
            else:
                self.objects[kind][key] = (manifest, text)
            self.events.append((self.version, kind, manifest, f'{{"type":"{event}","object":{text}}}\n'))
            self.changed.notify_all()

    def page(self, kind, namespace, query):
        """Returns one page of a list, from the snapshot taken for its first page."""
        if query.get("continue"):
            version, texts = self.remaining_pages.pop(query["continue"])
        else:
            with self.changed:
                version, objects = self.version, list(self.objects[kind].values())
            texts = [text for manifest, text in objects if is_selected(manifest, query, namespace)]
        end, token = int(query.get("limit") or len(texts)), ""
        if end < len(texts):
            token = str(next(self.continue_tokens))
            self.remaining_pages[token] = version, texts[end:]
        metadata = json.dumps({"resourceVersion": str(version), "continue": token})
        return f'{{"kind":"List","apiVersion":"v1","metadata":{metadata},"items":[{",".join(texts[:end])}]}}'

    def watch(self, kind, namespace, query):
        version = int(query.get("resourceVersion") or 0)
        self.open_watches[kind] += 1
        try:
            while True:
                events, version = self.wait_for_events(version)
                selected = (
                    text for _, of, manifest, text in events if of == kind and is_selected(manifest, query, namespace)
                )
                yield "".join(selected).encode()
        finally:
            self.open_watches[kind] -= 1

    def wait_for_events(self, version):
        """Returns the events after a resource version, and the latest version."""
        with self.changed:
            self.changed.wait_for(lambda: self.version > version)
            return list(itertools.takewhile(lambda event: event[0] > version, reversed(self.events)))[
                ::-1
            ], self.version

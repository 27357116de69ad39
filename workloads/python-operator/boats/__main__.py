"""Gives each Boat a Secret, a Deployment and a Service. Every branch on a Bug is a planted mistake; see bugs.py."""

import argparse
import base64
import logging
import os
import secrets
import signal
import time
from http import HTTPStatus
from http.client import HTTPException
from pathlib import Path
from urllib.error import HTTPError

from .bugs import Bug
from .client import Client, Object

API_VERSION = "sea.example/v1"
BOATS = f"/apis/{API_VERSION}/boats"
PORT = 8080
RETRY_SECONDS = 0.2


def main() -> None:
    parser = argparse.ArgumentParser(prog="boats", description="Gives each Boat a Secret, a Deployment and a Service.")
    parser.add_argument(
        "--bug", nargs="?", const=Bug.KILL, type=Bug, choices=Bug, help="plant the bug that this kind of fault shows"
    )
    bug: Bug | None = parser.parse_args().bug
    if "KUBECONFIG" not in os.environ:
        parser.error("KUBECONFIG is not set; run this under `seatrial operator`")
    logging.basicConfig(level=logging.INFO, format="%(levelname)s %(message)s")
    client = Client(Path(os.environ["KUBECONFIG"]))
    while True:
        try:
            list_and_watch(client, bug)
        except (OSError, HTTPException) as error:
            logging.warning("retrying after %r", error)
            if bug == Bug.CUT and not isinstance(error, HTTPError):
                signal.pause()
        time.sleep(RETRY_SECONDS)


def list_and_watch(client: Client, bug: Bug | None) -> None:
    """Reconciles all Boats, and then each new generation of one. Returns when it has to list them again."""
    generations: dict[str, int] = {}

    def handle(boat: Object) -> None:
        metadata = boat["metadata"]
        if generations.get(metadata["uid"]) == metadata["generation"]:
            return
        generations[metadata["uid"]] = metadata["generation"]
        try:
            reconcile(client, boat, bug)
        except HTTPError as error:
            is_dropped_conflict = bug == Bug.CONFLICT and error.code == HTTPStatus.CONFLICT
            if not is_dropped_conflict and not (bug == Bug.THROTTLE and error.code < HTTPStatus.INTERNAL_SERVER_ERROR):
                raise
            logging.warning("giving up after %s", error)

    boats = client.get(BOATS)
    for boat in boats["items"]:
        handle(boat)
    version = boats["metadata"]["resourceVersion"]
    while True:
        for event in client.watch(BOATS, version):
            if event["type"] == "ERROR":
                logging.warning("the watch has ended: %s", event["object"]["message"])
                if bug != Bug.GONE:
                    return
                time.sleep(RETRY_SECONDS)
                continue
            version = event["object"]["metadata"]["resourceVersion"]
            if event["type"] == "DELETED":
                generations.pop(event["object"]["metadata"]["uid"], None)
            else:
                handle(event["object"])


def reconcile(client: Client, boat: Object, bug: Bug | None) -> None:
    """Brings the objects of a Boat up to date. The garbage collector deletes them with their owner."""
    if "deletionTimestamp" in boat["metadata"]:
        return
    name = boat["metadata"]["name"]
    namespace = boat["metadata"]["namespace"]
    logging.info("reconciling %s/%s", namespace, name)

    secret_path = f"/api/v1/namespaces/{namespace}/secrets/{name}"
    try:
        client.get(secret_path)
    except HTTPError as error:
        if error.code != HTTPStatus.NOT_FOUND and bug != Bug.READ:
            raise
        client.apply(secret_path, secret(boat))

    created = client.apply(f"/apis/apps/v1/namespaces/{namespace}/deployments/{name}", deployment(boat))
    if created or bug != Bug.KILL:
        client.apply(f"/api/v1/namespaces/{namespace}/services/{name}", service(boat))

    # The resource version keeps the status from describing a Boat that has changed meanwhile.
    metadata = {"name": name, "resourceVersion": boat["metadata"]["resourceVersion"]}
    status = {"observedGeneration": boat["metadata"]["generation"]}
    report = {"apiVersion": API_VERSION, "kind": "Boat", "metadata": metadata, "status": status}
    client.apply(f"/apis/{API_VERSION}/namespaces/{namespace}/boats/{name}/status", report)


def secret(boat: Object) -> Object:
    key = base64.b64encode(secrets.token_bytes()).decode()
    return {"apiVersion": "v1", "kind": "Secret", "metadata": owned_by(boat), "data": {"key": key}}


def deployment(boat: Object) -> Object:
    container = {
        "name": "boat",
        "image": "registry.example/boat:1",
        "ports": [{"containerPort": PORT}],
        "readinessProbe": {"tcpSocket": {"port": PORT}},
    }
    spec = {
        "replicas": boat["spec"]["replicas"],
        "selector": {"matchLabels": labels(boat)},
        "template": {"metadata": {"labels": labels(boat)}, "spec": {"containers": [container]}},
    }
    return {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": owned_by(boat), "spec": spec}


def service(boat: Object) -> Object:
    spec = {"selector": labels(boat), "ports": [{"port": 80, "targetPort": PORT}]}
    return {"apiVersion": "v1", "kind": "Service", "metadata": owned_by(boat), "spec": spec}


def labels(boat: Object) -> dict[str, str]:
    return {"sea.example/boat": boat["metadata"]["name"]}


def owned_by(boat: Object) -> Object:
    """Returns the metadata of an object that belongs to a Boat."""
    name = boat["metadata"]["name"]
    owner = {"apiVersion": API_VERSION, "kind": "Boat", "name": name, "uid": boat["metadata"]["uid"]}
    return {"name": name, "labels": labels(boat), "ownerReferences": [owner | {"controller": True}]}


if __name__ == "__main__":
    main()

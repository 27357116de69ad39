"""Gives each Boat a Deployment and a Service."""

import argparse
import logging
import os
import time
from http.client import HTTPException
from pathlib import Path

from .client import Client, Object

API_VERSION = "sea.example/v1"
BOATS = f"/apis/{API_VERSION}/boats"
PORT = 8080
# Well below the `--rest` of the trials, which would otherwise end before the retry.
RETRY_SECONDS = 0.2


def main() -> None:
    parser = argparse.ArgumentParser(prog="boats", description=__doc__)
    parser.add_argument("--bug", action="store_true", help="create the Service only together with the Deployment")
    arguments = parser.parse_args()
    if "KUBECONFIG" not in os.environ:
        parser.error("KUBECONFIG is not set; run this under `seatrial operator`")
    logging.basicConfig(level=logging.INFO, format="%(levelname)s %(message)s")
    client = Client(Path(os.environ["KUBECONFIG"]))
    while True:
        try:
            boats = client.get(BOATS)
            for boat in boats["items"]:
                reconcile(client, boat, arguments.bug)
            client.wait_for_change(BOATS, boats["metadata"]["resourceVersion"])
        except (OSError, HTTPException) as error:
            logging.warning("retrying after %s", error)
            time.sleep(RETRY_SECONDS)


def reconcile(client: Client, boat: Object, bug: bool) -> None:
    """Brings the objects of a Boat up to date. The garbage collector deletes them with their owner."""
    if "deletionTimestamp" in boat["metadata"]:
        return
    name = boat["metadata"]["name"]
    namespace = boat["metadata"]["namespace"]
    logging.info("reconciling %s/%s", namespace, name)

    created = client.apply(f"/apis/apps/v1/namespaces/{namespace}/deployments/{name}", deployment(boat))
    # The planted bug: if the pass that creates the Deployment is interrupted, no later one creates the Service.
    if created or not bug:
        client.apply(f"/api/v1/namespaces/{namespace}/services/{name}", service(boat))

    status = {"observedGeneration": boat["metadata"]["generation"]}
    report = {"apiVersion": API_VERSION, "kind": "Boat", "metadata": {"name": name}, "status": status}
    client.apply(f"/apis/{API_VERSION}/namespaces/{namespace}/boats/{name}/status", report)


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

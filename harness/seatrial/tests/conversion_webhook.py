"""Runs the example operator with a conversion webhook. In version v2 of a Boat, `replicas` is named `crew`."""

import json
import os
import ssl
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from threading import Thread

from boats.__main__ import main

FIELDS = {"sea.example/v1": "replicas", "sea.example/v2": "crew"}


class Converter(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        review = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        request = review.pop("request")
        version = request["desiredAPIVersion"]
        for boat in request["objects"]:
            if "spec" in boat:
                boat["spec"] = {FIELDS[version]: boat["spec"][FIELDS[boat["apiVersion"]]]}
            boat["apiVersion"] = version
        response = {"uid": request["uid"], "result": {"status": "Success"}, "convertedObjects": request["objects"]}
        body = json.dumps(review | {"response": response}).encode()
        self.send_response(HTTPStatus.OK)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


certificates = Path(os.environ["TMPDIR"]) / "k8s-webhook-server/serving-certs"
tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
tls.load_cert_chain(certificates / "tls.crt", certificates / "tls.key")
server = ThreadingHTTPServer(("127.0.0.1", 9443), Converter)
server.socket = tls.wrap_socket(server.socket, server_side=True)
Thread(target=server.serve_forever, daemon=True).start()
main()

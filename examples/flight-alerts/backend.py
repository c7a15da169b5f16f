"""The web application: it serves the page, stores each user's alerts, and signs the page's tokens."""

import json
import mimetypes
import re
import time
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import unquote

import jwt

import enroute_pubsub as enroute

FLIGHTS = enroute.Filter("kind = 'flight'")
MAX_ALERTS = 100


@dataclass
class Application:
    alerts: enroute.FilterSet
    gateway: str
    secret: str
    token_seconds: int

    def session(self, user: str) -> object:
        claims = {"iss": "flight-alerts", "aud": "enroute", "sub": user, "exp": time.time() + self.token_seconds}
        return {"gateway": self.gateway, "token": jwt.encode(claims, self.secret, "HS256")}

    def alerts_of(self, user: str) -> dict[str, str]:
        return {name.removeprefix(f"{user}/"): str(filter) for name, filter in self.alerts.list(f"{user}/")}

    def save(self, user: str, name: str, form: dict[str, str]) -> object:
        if len(self.alerts_of(user).keys() | {name}) > MAX_ALERTS:
            raise ValueError(f"you can have at most {MAX_ALERTS} alerts")
        # No input is pasted into a text: values are parameters, and `&` confines the user's own condition.
        filter = FLIGHTS & enroute.Filter("dep_delay >= :least", {"least": int(form["least"])})
        if places := form["places"].upper().replace(",", " ").split():
            filter &= enroute.Filter("dest IN :places", {"places": places})
        if form["condition"].strip():
            filter &= form["condition"]
        self.alerts.put(f"{user}/{name}", filter)
        return {"warnings": filter.warnings}


class Server(ThreadingHTTPServer):
    application: Application
    #: The static files, by their paths in URLs.
    files: dict[str, Path]


class Handler(BaseHTTPRequestHandler):
    server: Server

    def user(self) -> str:
        """This example believes the name that the page states. Put your own login here."""
        return checked_name(self.headers.get("X-User", ""))

    def call(self) -> tuple[int, object]:
        application, user = self.server.application, self.user()
        match self.command, self.path.split("/")[1:]:
            case "GET", ["session"]:
                return 200, application.session(user)
            case "GET", ["alerts"]:
                return 200, application.alerts_of(user)
            case "PUT", ["alerts", name]:
                form = json.loads(self.rfile.read(int(self.headers.get("Content-Length", 0))))
                return 200, application.save(user, checked_name(name), form)
            case "DELETE", ["alerts", name]:
                return 200, application.alerts.remove(f"{user}/{checked_name(name)}")
        return 404, {"error": "there is no such page"}

    def respond(self) -> None:
        if file := self.server.files.get(self.path.split("?")[0]):
            return self.send(200, mimetypes.types_map[file.suffix], file.read_bytes())
        try:
            status, result = self.call()
        except enroute.EnrouteError as error:
            status, result = 400 if isinstance(error, ValueError) else 503, {"error": error.cause}
        except (KeyError, ValueError) as error:
            status, result = 400, {"error": str(error)}
        self.send(status, "application/json", json.dumps(result).encode())

    do_GET = do_PUT = do_DELETE = respond

    def send(self, status: int, content_type: str, body: bytes) -> None:
        self.send_response_only(status)
        self.send_header("Content-Type", content_type)
        self.end_headers()
        self.wfile.write(body)


def checked_name(encoded: str) -> str:
    """A name has no slash, because that separates the owner from the alert."""
    if not re.fullmatch(r"[\w -]{1,40}", name := unquote(encoded), re.ASCII):
        raise ValueError("a name has 1 to 40 letters from A to Z, digits, spaces or hyphens")
    return name

"""Starts the real programs for a test: an Enroute broker, the bridge, nginx, Mosquitto and nats-server."""

import base64
import json
import os
import shutil
import signal
import socket
import ssl
import subprocess
import tempfile
import time
import unittest
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
ENROUTE = os.path.abspath(os.environ.get("ENROUTE", ROOT / "target/debug/enroute"))
BRIDGE = os.path.abspath(os.environ.get("ENROUTE_BRIDGE", ROOT / "target/bridge/debug/enroute-bridge"))
TIMEOUT = 120
PASSWORD = "correct horse"


def wait_for(condition, what):
    deadline = time.monotonic() + TIMEOUT
    while not (result := condition()):
        if time.monotonic() > deadline:
            raise AssertionError(f"timed out waiting for {what}")
        time.sleep(0.02)
    return result


def run(*command, stdin=b"", cwd=None):
    result = subprocess.run(list(map(str, command)), input=stdin, capture_output=True, timeout=TIMEOUT, cwd=cwd)
    assert result.returncode == 0, f"{command}: {result.stderr}"
    return result.stdout.decode()


def read_lines(path):
    """Returns the complete lines of a file that a process is writing."""
    return path.read_text(errors="replace").split("\n")[:-1] if path.exists() else []


def json_lines(documents):
    return "".join(json.dumps(document) + "\n" for document in documents).encode()


class Case(unittest.TestCase):
    """A test with a directory and a running Enroute broker."""

    def setUp(self):
        self.directory = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.broker = Broker(self)

    def reserve_port(self):
        """Binds a port without listening. A server can listen there, but the system gives it to no other program."""
        reservation = self.enterContext(socket.socket())
        reservation.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        reservation.bind(("127.0.0.1", 0))
        return reservation.getsockname()[1]

    def require(self, program):
        if not shutil.which(program):
            (self.fail if os.environ.get("ENROUTE_REQUIRE_TOOLS") else self.skipTest)(f"{program} is not installed")

    def create_certificates(self):
        """Writes ca.pem, an unrelated other.pem, and peer.pem with peer.key for both servers and clients."""
        self.require("openssl")
        new = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"]
        signed = "-CA ca.pem -CAkey ca.key -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE"
        for name, options in (("ca", ""), ("other", ""), ("peer", signed)):
            files = f"-subj /CN={name} -keyout {name}.key -out {name}.pem"
            run(*new, *files.split(), *options.split(), cwd=self.directory)


class Process:
    def __init__(self, case, name, command, port=None):
        case.require(command[0])
        self.name, self.command, self.port, self.directory = name, list(map(str, command)), port, case.directory
        self.output, self.log = case.directory / f"{name}.out", case.directory / f"{name}.log"
        self.process = None
        case.addCleanup(self.kill)

    def start(self):
        with open(self.output, "ab") as output, open(self.log, "wb") as log:
            self.process = subprocess.Popen(self.command, cwd=self.directory, stdout=output, stderr=log)
        if self.port:
            self.wait_for(self.accepts, f"{self.name} to listen")
        return self

    def accepts(self):
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", self.port)) == 0

    def wait_for(self, condition, what):
        """Waits while this process runs. A failure shows its log."""
        try:
            result = wait_for(lambda: self.process.poll() is not None or condition(), what)
            assert self.process.poll() is None, f"{self.name} exited before {what}"
        except AssertionError as error:
            raise AssertionError(f"{error}\n{self.log.read_text()[-4000:]}") from None
        return result

    def wait_for_log(self, text):
        self.wait_for(lambda: text in self.log.read_text(), f"{text!r} in the log")

    def kill(self):
        if self.process:
            self.process.kill()
            self.process.wait()

    def pause(self):
        self.process.send_signal(signal.SIGSTOP)

    def resume(self):
        self.process.send_signal(signal.SIGCONT)

    def persist(self):
        """Returns when everything that the server has acknowledged would survive SIGKILL."""


class Bridge(Process):
    def __init__(self, case, tables, name="bridge", enroute="", broker=None):
        text = f"[enroute]\nbrokers = ['{(broker or case.broker).address}']\n{enroute}\n{tables}"
        (case.directory / f"{name}.toml").write_text(text)
        super().__init__(case, name, [BRIDGE, f"{name}.toml"])

    def ready(self, directions=1):
        self.start()
        self.wait_for(lambda: self.log.read_text().count(": ready\n") == directions, "the bridge to be ready")
        return self

    def failure(self):
        """Returns the log of a bridge that must exit with 1."""
        if not self.process:
            self.start()
        assert self.process.wait(TIMEOUT) == 1, self.log.read_text()
        return self.log.read_text()


class Broker(Process):
    def __init__(self, case, name="enroute", arguments=()):
        port = case.reserve_port()
        self.case, self.address, self.options = case, f"127.0.0.1:{port}", []
        command = [ENROUTE, "run", "--listen", self.address, "--data-dir", f"{name}-data", *arguments]
        super().__init__(case, name, command, port)
        self.start()

    def call(self, *arguments, stdin=b""):
        return run(ENROUTE, *arguments, "--broker", self.address, *self.options, stdin=stdin)

    def send(self, documents):
        self.call("pub", "--durable", "--document", stdin=json_lines(documents))

    def subscribe(self, name, condition):
        """Returns a function that lists the events of a new durable subscription."""
        self.call("durable", "create", name, condition)
        command = [ENROUTE, "sub", "--durable", name, "--full", "--broker", self.address, *self.options]
        consumer = Process(self.case, name, command).start()
        consumer.wait_for_log("subscribed")
        return lambda: [json.loads(line) for line in read_lines(consumer.output)]

    def show(self, name):
        return json.loads(self.call("durable", "show", name, "--json"))


class Nginx(Process):
    """Answers by the location's rules, and logs each accepted request before it responds."""

    FIELDS = ["x_body", "content_type", "authorization", "traceparent", "tracestate", "idempotency_key"]
    FIELDS += ["webhook_id", "webhook_timestamp", "webhook_signature"]

    def __init__(self, case, inner="", tls=False):
        port = case.reserve_port()
        self.url = f"{'https' if tls else 'http'}://127.0.0.1:{port}/hook"
        fields = ",".join(f'"{name}":"$http_{name}"' for name in self.FIELDS)
        paths = "".join(f"{it}_temp_path tmp;" for it in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
        secure = "ssl_certificate peer.pem; ssl_certificate_key peer.key;"
        secure += "ssl_client_certificate ca.pem; ssl_verify_client on;"
        store = f"127.0.0.1:{case.reserve_port()}"
        (case.directory / "nginx.conf").write_text(f"""
            daemon off; master_process off; pid nginx.pid; error_log stderr; events {{}}
            http {{
                {paths} access_log off;
                log_format request escape=json '{{"status":$status,{fields}}}';
                upstream store {{ server {store}; keepalive 32; }}
                server {{
                    listen 127.0.0.1:{port} {"ssl" if tls else ""}; {secure if tls else ""}
                    location /hook {{
                        proxy_pass http://store; proxy_http_version 1.1; proxy_pass_request_body off;
                        proxy_set_header Connection ""; proxy_set_header Content-Length "";
                        proxy_set_header X-Body $request_body;
                    }}
                }}
                server {{ listen {store}; access_log requests.jsonl request; {inner} return 204; }}
            }}""")
        super().__init__(case, "nginx", ["nginx", "-e", "stderr", "-p", case.directory, "-c", "nginx.conf"], port)
        self.start()

    def requests(self, status=204):
        logged = map(json.loads, read_lines(self.directory / "requests.jsonl"))
        return [request for request in logged if request["status"] == status]


class Mosquitto(Process):
    def __init__(self, case, settings="", tls=False):
        port = case.reserve_port()
        self.case, self.url = case, f"mqtt://127.0.0.1:{port}"
        self.client = ["-h", "127.0.0.1", "-p", port, "-V", "5", "-q", "1", "-u", "ann", "-P", PASSWORD]
        case.require("mosquitto_passwd")
        run("mosquitto_passwd", "-c", "-b", case.directory / "passwords", "ann", PASSWORD)
        if tls:
            secure = case.reserve_port()
            self.url = f"mqtts://127.0.0.1:{secure}"
            settings += f"\nlistener {secure} 127.0.0.1\ncafile ca.pem\ncertfile peer.pem\nkeyfile peer.key"
            settings += "\nrequire_certificate true"
        (case.directory / "mosquitto.conf").write_text(
            "user root\npersistence true\nautosave_interval 1\nmax_queued_messages 0\npassword_file passwords\n"
            f"{settings}\nlistener {port} 127.0.0.1\n"
        )
        super().__init__(case, "mosquitto", ["mosquitto", "-c", "mosquitto.conf"], port)
        self.start()

    def persist(self):
        """Mosquitto acknowledges from memory, so this waits for its next snapshot."""
        file = self.directory / "mosquitto.db"
        before = file.exists() and file.stat().st_mtime_ns
        self.process.send_signal(signal.SIGUSR1)
        self.wait_for(lambda: file.exists() and file.stat().st_mtime_ns != before, "a snapshot")

    def publish(self, topic, payload, headers=(), retain=False):
        properties = [word for pair in dict(headers).items() for word in ("-D", "publish", "user-property", *pair)]
        source = ["-s" if payload else "-n", *(["-r"] if retain else [])]
        run("mosquitto_pub", *self.client, "-t", topic, *source, *properties, stdin=payload)

    def send(self, documents):
        run("mosquitto_pub", *self.client, "-t", "in/a", "-l", stdin=json_lines(documents))

    def subscribe(self, topic):
        """Returns a function that lists the topic, the headers and the payload of each message."""
        command = ["mosquitto_sub", *self.client, "-c", "-i", "test", "-t", topic]
        run(*command, "-E")
        consumer = Process(self.case, "mosquitto_sub", [*command, "-F", "%t|%P|%x"]).start()

        def parse(line):
            topic, properties, payload = line.split("|")
            return topic, dict(pair.split(":", 1) for pair in properties.split()), bytes.fromhex(payload)

        return lambda: [parse(line) for line in read_lines(consumer.output)]


class Nats(Process):
    """A server with the stream IN for `in.>` and the stream OUT for `out.>`."""

    def __init__(self, case, settings="", tls=False, permissions=""):
        port = case.reserve_port()
        self.url, self.tls, self.stored = f"{'tls' if tls else 'nats'}://127.0.0.1:{port}", tls, {}
        if tls:
            settings += '\ntls { cert_file: "peer.pem", key_file: "peer.key", ca_file: "ca.pem"'
            settings += f", verify: true, timeout: {TIMEOUT} }}"
        user = f'user: ann, password: "{PASSWORD}", permissions: {{ {permissions} }}'
        (case.directory / "nats.conf").write_text(
            f'listen: "127.0.0.1:{port}"\njetstream {{ store_dir: "nats" }}\n'
            f"authorization {{ users: [{{ {user} }}], timeout: {TIMEOUT} }}\n{settings}\n"
        )
        super().__init__(case, "nats", ["nats-server", "-c", "nats.conf"], port)
        self.start()
        for stream in ("IN", "OUT"):
            self.api(f"STREAM.CREATE.{stream}", [{"name": stream, "subjects": [f"{stream.lower()}.>"]}])

    def connect(self):
        connection = socket.create_connection(("127.0.0.1", self.port), TIMEOUT)
        with connection.makefile("rb", buffering=0) as greeting:
            greeting.readline()
        if self.tls:
            context = ssl.create_default_context(cafile=self.directory / "ca.pem")
            context.verify_flags &= ~ssl.VERIFY_X509_STRICT
            context.load_cert_chain(self.directory / "peer.pem", self.directory / "peer.key")
            connection = context.wrap_socket(connection, server_hostname="127.0.0.1")
        login = {"user": "ann", "pass": PASSWORD, "verbose": False, "headers": True}
        connection.sendall(f"CONNECT {json.dumps(login)}\r\nSUB reply 1\r\n".encode())
        return connection

    def request(self, subject, payloads, headers=()):
        """Sends requests one at a time, and returns their JSON replies."""
        head = ("NATS/1.0\r\n" + "".join(f"{name}: {value}\r\n" for name, value in dict(headers).items())).encode()
        head += b"\r\n"
        replies = []
        with self.connect() as connection, connection.makefile("rb") as reader:
            for payload in payloads:
                start = f"HPUB {subject} reply {len(head)} {len(head) + len(payload)}\r\n".encode()
                connection.sendall(start + head + payload + b"\r\n")
                while not (line := reader.readline()).startswith(b"MSG"):
                    assert line and not line.startswith(b"-ERR"), line
                    if line.startswith(b"PING"):
                        connection.sendall(b"PONG\r\n")
                replies.append(json.loads(reader.read(int(line.split()[-1]) + 2)))
                assert "error" not in replies[-1], replies[-1]
        return replies

    def api(self, operation, documents):
        return self.request(f"$JS.API.{operation}", [json.dumps(document).encode() for document in documents])

    def publish(self, subject, payload, headers=()):
        self.request(subject, [payload], headers)

    def send(self, documents):
        self.request("in.a", json_lines(documents).splitlines())

    def messages(self, stream):
        """Lists the subject, the headers and the payload of each message in a stream."""
        stored = self.stored.setdefault(stream, [])
        last = self.api(f"STREAM.INFO.{stream}", [{}])[0]["state"]["last_seq"]
        for reply in self.api(f"STREAM.MSG.GET.{stream}", [{"seq": n + 1} for n in range(len(stored), last)]):
            message = reply["message"]
            lines = base64.b64decode(message.get("hdrs", "")).decode().splitlines()
            headers = dict(line.split(": ", 1) for line in lines if ": " in line)
            stored.append((message["subject"], headers, base64.b64decode(message.get("data", ""))))
        return stored

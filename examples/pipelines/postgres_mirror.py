#!/usr/bin/env python3
"""Publishes the rows of a PostgreSQL table, and then its changes, as durable events.

The variables of libpq, such as PGHOST and PGDATABASE, select the database. ENROUTE_TOKEN is the gateway's token.
docs/guides/live.md has the setup and the conditions.
"""

import argparse
import http.client
import json
import math
import os
import sys
import time
import urllib.error
import urllib.request
from collections.abc import Iterator
from dataclasses import asdict, dataclass
from decimal import Decimal
from pathlib import Path
from typing import Any

import psycopg
from psycopg import sql

MAX_EVENT_BYTES = 1 << 20
BATCH_BYTES = 256 << 10
# PostgreSQL exceeds this number to complete a transaction.
CHANGES_PER_ROUND = 5_000
POLL_SECONDS = 0.2
RETRY_SECONDS = 1
REQUEST_SECONDS = 60

Connection = psycopg.Connection[tuple[Any, ...]]
Row = dict[str, object]


class MirrorError(Exception):
    """A failure that a retry cannot fix."""


class Diverged(MirrorError):
    """The events can no longer describe the table."""

    def __str__(self) -> str:
        return f"{self.args[0]}\n  hint: drop the slot, and start over with a new slot name and a new Enroute table"


def log(message: str) -> None:
    print(message, file=sys.stderr, flush=True)


def parse_lsn(text: str) -> int:
    high, low = text.split("/")
    return int(high, 16) << 32 | int(low, 16)


def convert(type_name: str, value: str | bool | None, is_key: bool) -> object:
    """Converts a value from COPY or from wal2json, so that both give the same JSON."""
    if not isinstance(value, str):
        return value
    if type_name in ("smallint", "integer", "bigint", "oid"):
        return int(value)
    if type_name in ("real", "double precision", "numeric"):
        exact, rounded = Decimal(value), float(value)
        if not exact.is_finite():
            return None
        if type_name != "numeric" or Decimal(repr(rounded)) == exact:
            return rounded
        if abs(exact) < 1 << 63 and exact == int(exact):
            return int(exact)
        # A filter on numbers would miss a value that is text, but rounding a key could merge two rows.
        return value if is_key or math.isinf(rounded) else rounded
    if type_name == "boolean":
        return value == "t"
    return value.removeprefix("\\x") if type_name == "bytea" else value


@dataclass
class Table:
    oid: int
    schema: str
    name: str
    types: dict[str, str]
    key: list[str]

    @staticmethod
    def describe(database: Connection, name: str) -> "Table":
        """Reads a table's definition, and checks that its changes can be mirrored."""
        found = database.execute(
            """SELECT c.oid, nspname, relname, relreplident, conkey
               FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
               LEFT JOIN pg_constraint ON conrelid = c.oid AND contype = 'p' AND NOT condeferrable
               WHERE c.oid = to_regclass(%s) AND relkind = 'r' AND relpersistence = 'p'""",
            [name],
        ).fetchone()
        if not found:
            raise MirrorError(f"{name} does not exist, or is a view, a partitioned table or an unlogged table")
        oid, schema, bare_name, identity, key = found
        if not key:
            raise MirrorError(f"{name} needs a primary key that is not deferrable")
        if identity != "f":
            raise MirrorError(f"updates would lack large columns; run ALTER TABLE {name} REPLICA IDENTITY FULL")
        # A domain counts as its base type.
        columns = database.execute(
            """WITH RECURSIVE c AS (
                   SELECT attname, atttypid, attnum FROM pg_attribute
                   WHERE attrelid = %s AND attnum > 0 AND NOT attisdropped
                   UNION SELECT attname, typbasetype, attnum FROM c JOIN pg_type ON oid = atttypid AND typtype = 'd')
               SELECT attname, atttypid::regtype::text, attnum
               FROM c JOIN pg_type ON oid = atttypid AND typtype <> 'd' ORDER BY attnum""",
            [oid],
        ).fetchall()
        types = {column: type_name for column, type_name, _ in columns}
        return Table(oid, schema, bare_name, types, [column for column, _, number in columns if number in key])

    def row(self, values: dict[str, Any]) -> Row:
        if values.keys() != self.types.keys():
            raise Diverged(f"the columns or the replica identity of {self.name} have changed")
        return {name: convert(type_name, values[name], name in self.key) for name, type_name in self.types.items()}

    def key_of(self, row: Row) -> Row:
        return {column: row[column] for column in self.key}

    def operations(self, change: dict[str, Any]) -> Iterator[tuple[str, Row]]:
        """Yields Debezium's operation codes for one change from wal2json, each with its row."""
        old, new = ({it["name"]: it["value"] for it in change.get(part, [])} for part in ("identity", "columns"))
        match change["action"]:
            case "I":
                yield "c", self.row(new)
            case "D":
                yield "d", self.row(old)
            case "U":
                # An update omits the large (TOAST) columns that it leaves unchanged.
                before, after = self.row(old), self.row(old | new)
                if self.key_of(before) == self.key_of(after):
                    yield "u", after
                else:
                    yield from [("d", before), ("c", after)]
            case "T":
                raise Diverged(f"TRUNCATE has emptied {self.name}, and does not say which rows it has removed")


@dataclass
class State:
    """What a restart needs to tell a first start from a lost slot, and to notice an interrupted copy."""

    table: Table
    # The slot is not beyond this position, unless another program has moved it.
    lsn: int
    is_copied: bool = False

    @staticmethod
    def load(path: Path) -> "State":
        try:
            fields = json.loads(path.read_bytes())
            return State(Table(**fields["table"]), fields["lsn"], fields["is_copied"])
        except (ValueError, KeyError, TypeError) as error:
            raise MirrorError(f"{path} is not a state file: {error}") from error

    def save(self, path: Path) -> None:
        with open(f"{path}.new", "w") as file:
            json.dump(asdict(self), file)
            file.flush()
            os.fsync(file.fileno())
        os.replace(file.name, path)
        if os.name == "posix":
            directory = os.open(path.parent, os.O_RDONLY)
            os.fsync(directory)
            os.close(directory)


class Gateway:
    """Publishes durable events in batches."""

    def __init__(self, url: str) -> None:
        if not url.startswith(("http://", "https://")):
            raise MirrorError(f"--url must start with http:// or https://, but is {url}")
        self.url = f"{url.rstrip('/')}/v1/events?durable&document"
        token = os.environ.get("ENROUTE_TOKEN", "").strip()
        self.headers = {"Authorization": f"Bearer {token}"} if token else {}
        self.batch = bytearray()

    def add(self, event: bytes) -> None:
        self.batch += event + b"\n"
        if len(self.batch) >= BATCH_BYTES:
            self.flush()

    def flush(self) -> None:
        """Returns when the broker has stored all events, and waits while it is unavailable."""
        while self.batch:
            try:
                self.post()
                self.batch.clear()
            except (OSError, http.client.HTTPException) as error:
                if isinstance(error, urllib.error.HTTPError) and error.code < 500 and error.code not in (408, 429):
                    detail = error.read().decode(errors="replace").strip()
                    raise MirrorError(f"the gateway refuses the events: {detail}") from error
                log(f"waiting for the broker: {error}")
                time.sleep(RETRY_SECONDS)

    def post(self) -> None:
        request = urllib.request.Request(self.url, bytes(self.batch), self.headers)
        with urllib.request.urlopen(request, timeout=REQUEST_SECONDS) as response:
            answer = json.load(response) if response.headers.get_content_type() == "application/json" else {}
        if answer.get("published") != self.batch.count(b"\n"):
            raise MirrorError(f"{self.url} has not acknowledged the events; check --url")
        for warning in answer.get("warnings", []):
            log(f"warning: {warning}")


class Mirror:
    """Copies and follows a table for as long as one database connection lasts."""

    def __init__(self, database: Connection, gateway: Gateway, table: str, slot: str, state_file: Path) -> None:
        self.database, self.gateway, self.slot, self.state_file = database, gateway, slot, state_file
        self.table_name = table
        # Values must have the same text in every run, and a policy must not silently hide rows from the copy.
        database.execute("SET timezone = UTC; SET datestyle = ISO; SET bytea_output = hex; SET row_security = off")
        self.state = State.load(state_file) if state_file.exists() else self.create_slot()
        self.table = self.state.table

    def value(self, query: str, *parameters: object) -> Any:
        row = self.database.execute(query, parameters).fetchone()
        return row and row[0]

    def create_slot(self) -> State:
        table = Table.describe(self.database, self.table_name)
        key_by = ", ".join(f"COALESCE(after.{column}, before.{column})" for column in table.key)
        log(f'the Enroute table needs key_by = "{key_by}"')
        log("the copy starts when all open transactions have ended")
        if not self.value("SELECT true FROM pg_replication_slots WHERE slot_name = %s", self.slot):
            self.value("SELECT pg_create_logical_replication_slot(%s, 'wal2json')", self.slot)
        state = State(table, self.slot_position())
        state.save(self.state_file)
        return state

    def slot_position(self) -> int:
        position = self.value(
            "SELECT confirmed_flush_lsn FROM pg_replication_slots WHERE slot_name = %s AND wal_status <> 'lost'",
            self.slot,
        )
        if not position:
            raise Diverged(f"the replication slot {self.slot} is lost, so changes may be missing")
        return parse_lsn(position)

    def check(self) -> None:
        if self.slot_position() > self.state.lsn:
            raise Diverged(f"another program has advanced or recreated the slot {self.slot}, so changes may be missing")
        if Table.describe(self.database, self.table_name) != self.table:
            raise Diverged(f"the definition of {self.table_name} has changed since its rows were copied")

    def run(self) -> None:
        self.check()
        if not self.state.is_copied:
            self.copy()
        log(f"following {self.table_name}")
        while True:
            end = self.value("SELECT pg_current_wal_flush_lsn()")
            self.check()
            if parse_lsn(end) > self.slot_position():
                self.advance(self.publish_changes(end))
            if self.slot_position() >= parse_lsn(end):
                time.sleep(POLL_SECONDS)

    def copy(self) -> None:
        """Publishes all rows. Every change in the slot outranks them, so the copy may be late or repeated."""
        # A transaction that has committed before the start of the slot may not be visible yet.
        horizon = self.value("SELECT pg_current_xact_id()")
        while self.value("SELECT pg_snapshot_xmin(pg_current_snapshot()) < %s::xid8", horizon):
            time.sleep(POLL_SECONDS)
        name, count = sql.Identifier(self.table.schema, self.table.name), 0
        with self.database.cursor().copy(sql.SQL("COPY (SELECT * FROM ONLY {}) TO STDOUT").format(name)) as copy:
            for values in copy.rows():
                self.publish("r", self.table.row(dict(zip(self.table.types, values, strict=True))), self.state.lsn, 0)
                count += 1
        self.gateway.flush()
        self.state.is_copied = True
        self.state.save(self.state_file)
        log(f"copied {count} rows")

    def publish_changes(self, end: str) -> str:
        """Publishes some transactions before `end` without consuming them, and returns the position after them."""
        names = self.table.schema, self.table.name
        pattern = ".".join("".join(c if c.isalnum() else f"\\{c}" for c in name) for name in names)
        # Logical messages are left out. A round that they had filled would seem to have reached `end`.
        query = """COPY (SELECT data FROM pg_logical_slot_peek_changes(
                       %s, %s, %s, 'format-version', '2', 'include-lsn', 'true', 'add-tables', %s,
                       'add-msg-prefixes', 'enroute_none')) TO STDOUT"""
        commit = index = 0
        with self.database.cursor().copy(query, [self.slot, end, CHANGES_PER_ROUND, pattern]) as changes:
            for (text,) in changes.rows():
                change = json.loads(text, parse_float=str, parse_int=str)
                if change["action"] == "B":
                    # The positions of the rows themselves are not in commit order, even for one key.
                    commit, index, end = parse_lsn(change["lsn"]), 0, change["nextlsn"]
                for operation, row in self.table.operations(change):
                    index += 1
                    self.publish(operation, row, commit, index)
        return end

    def advance(self, position: str) -> None:
        """Lets PostgreSQL forget the changes before a position, once the broker has stored them."""
        self.gateway.flush()
        self.check()
        self.state.lsn = max(self.state.lsn, parse_lsn(position))
        self.state.save(self.state_file)
        self.value("SELECT pg_replication_slot_advance(%s, %s)", self.slot, position)

    def publish(self, operation: str, row: Row, lsn: int, index: int) -> None:
        key = self.table.key_of(row)
        source = {"slot": self.slot, "table": self.table.name, "lsn": lsn, "position": f"{lsn:016X}/{index:012X}"}
        event = {"op": operation, "source": source, **({"before": key} if operation == "d" else {"after": row})}
        text = json.dumps(event, ensure_ascii=False, separators=(",", ":")).encode()
        if len(text) > MAX_EVENT_BYTES:
            raise Diverged(f"the row {key} takes {len(text)} bytes, but an event may have {MAX_EVENT_BYTES}")
        self.gateway.add(text)


def follow(gateway: Gateway, table: str, slot: str, state_file: Path) -> None:
    """Runs the mirror, and connects again when a connection that has worked is lost."""
    database = None
    while True:
        try:
            if database is None or database.closed:
                database = psycopg.connect(autocommit=True, client_encoding="UTF8")
            Mirror(database, gateway, table, slot, state_file).run()
        except Diverged:
            gateway.flush()
            raise
        except psycopg.OperationalError as error:
            # The server process of a killed mirror can hold the slot a little longer.
            if database is None or not (database.closed or isinstance(error, psycopg.errors.ObjectInUse)):
                raise
            log(f"waiting for PostgreSQL: {error}")
            time.sleep(RETRY_SECONDS)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("table", help="the table's name, as written in SQL")
    parser.add_argument("--slot", required=True, help="the replication slot, which the first run creates")
    parser.add_argument("--url", default="http://127.0.0.1:7480", help="the gateway (default: %(default)s)")
    parser.add_argument("--state", type=Path, help="the file that records the progress (default: SLOT.json)")
    options = parser.parse_args()
    try:
        follow(Gateway(options.url), options.table, options.slot, options.state or Path(f"{options.slot}.json"))
    except (MirrorError, psycopg.Error, OSError) as error:
        sys.exit(f"error: {error}")
    except KeyboardInterrupt:
        sys.exit(130)


if __name__ == "__main__":
    main()

#!/usr/bin/env python3
"""Publishes the rows of a PostgreSQL table, and then its changes, as durable events.

The variables of libpq, such as PGHOST and PGDATABASE, select the database. ENROUTE_TOKEN is the gateway's token.
docs/guides/postgresql.md has the setup and the conditions.
"""

import argparse
import http.client
import json
import math
import os
import select
import sys
import threading
import time
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import closing
from dataclasses import asdict, dataclass
from decimal import Decimal
from pathlib import Path
from typing import Any

import psycopg2
from psycopg2 import errorcodes, sql
from psycopg2.extras import LogicalReplicationConnection

MAX_EVENT_BYTES = 1 << 20
BATCH_BYTES = 256 << 10
ROWS_PER_FETCH = 200
CONFIRM_SECONDS = 1
POLL_SECONDS = 0.2
RETRY_SECONDS = 1
REQUEST_SECONDS = 60
# Values must have the same text in the copy and in the stream, and in every run.
TEXT_SETTINGS = "SET timezone = UTC; SET datestyle = ISO; SET bytea_output = hex"

Row = dict[str, object]
# The number and the type modifier of each column. They reveal a column that was replaced or rounded.
Layout = dict[str, list[int]]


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
    """Converts a value from the copy or from wal2json, so that both give the same JSON."""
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
        # A filter on numbers would miss a value that is text, but it could not tell two such keys apart.
        return value if is_key or math.isinf(rounded) else exact
    if type_name == "boolean":
        return value == "t"
    return value.removeprefix("\\x") if type_name == "bytea" else value


def to_json(value: object) -> str:
    """Writes compact JSON in which a decimal is a number with all its digits."""
    if isinstance(value, dict):
        return "{" + ",".join(f"{to_json(name)}:{to_json(member)}" for name, member in value.items()) + "}"
    return str(value) if isinstance(value, Decimal) else json.dumps(value, ensure_ascii=False)


class Database:
    """The connection for queries."""

    def __init__(self) -> None:
        self.connection = psycopg2.connect("", client_encoding="UTF8")
        self.connection.autocommit = True
        self.type_names: dict[int, str] = {}
        # A policy must not silently hide rows from the copy.
        self.rows(f"{TEXT_SETTINGS}; SET row_security = off")

    def close(self) -> None:
        self.connection.close()

    def rows(self, query: str | sql.Composed, *parameters: object) -> list[tuple[Any, ...]]:
        with self.connection.cursor() as cursor:
            cursor.execute(query, parameters or None)
            return cursor.fetchall() if cursor.description else []

    def value(self, query: str, *parameters: object) -> Any:
        rows = self.rows(query, *parameters)
        return rows[0][0] if rows else None

    def wait_while(self, condition: str, *parameters: object) -> None:
        while self.value(condition, *parameters):
            time.sleep(POLL_SECONDS)

    def type_name(self, oid: int) -> str:
        """A domain counts as its base type, and a type that no longer exists as text."""
        if oid not in self.type_names:
            found = self.rows("SELECT oid::regtype::text, typbasetype FROM pg_type WHERE oid = %s", oid)
            name, base = found[0] if found else ("text", 0)
            self.type_names[oid] = self.type_name(base) if base else name
        return self.type_names[oid]


@dataclass
class Table:
    oid: int
    schema: str
    name: str
    types: dict[str, str]
    key: list[str]

    @staticmethod
    def describe(database: Database, name: str) -> tuple["Table", Layout]:
        """Reads a table's definition, and checks that its changes can be mirrored."""
        found = database.rows(
            """SELECT c.oid, nspname, relname, relreplident, conkey
               FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
               LEFT JOIN pg_constraint ON conrelid = c.oid AND contype = 'p' AND NOT condeferrable
               WHERE c.oid = to_regclass(%s) AND relkind = 'r' AND relpersistence = 'p'""",
            name,
        )
        if not found:
            raise MirrorError(f"{name} does not exist, or is a view, a partitioned table or an unlogged table")
        oid, schema, bare_name, identity, key = found[0]
        if not key:
            raise MirrorError(f"{name} needs a primary key that is not deferrable")
        if identity != "f":
            raise MirrorError(f"updates would lack large columns; run ALTER TABLE {name} REPLICA IDENTITY FULL")
        columns = database.rows(
            """SELECT attname, atttypid, attnum, atttypmod FROM pg_attribute
               WHERE attrelid = %s AND attnum > 0 AND NOT attisdropped ORDER BY attnum""",
            oid,
        )
        types = {column: database.type_name(type_oid) for column, type_oid, _, _ in columns}
        layout = {column: [number, modifier] for column, _, number, modifier in columns}
        return Table(oid, schema, bare_name, types, [column for column in types if layout[column][0] in key]), layout

    def identity(self, layout: Layout) -> object:
        """What must not change, because a copy replaces rows but cannot delete those with former keys."""
        return self.oid, self.schema, self.name, [(it, self.types[it], layout[it][0]) for it in self.key]

    def row(self, types: dict[str, str], values: dict[str, Any]) -> Row:
        if any(column not in values or types[column] != self.types[column] for column in self.key):
            raise Diverged(f"the primary key or the replica identity of {self.name} has changed")
        return {name: convert(types[name], value, name in self.key) for name, value in values.items()}

    def key_of(self, row: Row) -> Row:
        return {column: row[column] for column in self.key}

    def operations(self, types: dict[str, str], change: dict[str, Any]) -> Iterator[tuple[str, Row]]:
        """Yields Debezium's operation codes for one change from wal2json, each with its row."""
        old, new = ({it["name"]: it["value"] for it in change.get(part, [])} for part in ("identity", "columns"))
        match change["action"]:
            case "I":
                yield "c", self.row(types, new)
            case "D":
                yield "d", self.row(types, old)
            case "U":
                # An update omits the large (TOAST) columns that it leaves unchanged.
                before, after = self.row(types, old), self.row(types, old | new)
                if self.key_of(before) == self.key_of(after):
                    yield "u", after
                else:
                    yield from [("d", before), ("c", after)]
            case "T":
                raise Diverged(f"TRUNCATE has emptied {self.name}, and does not say which rows it has removed")


class Stream:
    """The replication connection.

    psycopg2 adds the position of the server's keepalives to every confirmation, which could pass changes that the
    broker has not stored. Its timer and the server's are therefore off, so that only `confirm` moves the slot.
    """

    def __init__(self, database: Database) -> None:
        # The server does not convert a plugin's output to the client's encoding.
        encoding = database.value("SHOW server_encoding").replace("SQL_ASCII", "UTF8")
        self.connection = psycopg2.connect("", LogicalReplicationConnection, client_encoding=encoding)
        self.cursor = self.connection.cursor()
        self.cursor.execute(f"{TEXT_SETTINGS}; SET wal_sender_timeout = 0")
        # TCP frees the slot instead, if this machine disappears.
        self.cursor.execute("SET tcp_keepalives_idle = 30; SET tcp_keepalives_interval = 5")
        self.cursor.execute("SET tcp_user_timeout = '60s'")

    def close(self) -> None:
        self.connection.close()

    def start(self, slot: str, table: Table) -> None:
        pattern = ".".join("".join(c if c.isalnum() else f"\\{c}" for c in name) for name in (table.schema, table.name))
        # `start_replication` would quote the backslashes in a way that this command does not accept.
        # The logical messages of other programs are left out, because they need not be text.
        command = sql.SQL(
            """START_REPLICATION SLOT {} LOGICAL 0/0 ("format-version" '2', "include-lsn" 'true',
               "include-type-oids" 'true', "add-tables" '{}', "add-msg-prefixes" 'enroute_none')"""
        ).format(sql.Identifier(slot), sql.SQL(pattern.replace("'", "''")))
        self.cursor.start_replication_expert(command, decode=True, status_interval=10**8)  # type: ignore[no-untyped-call]

    def read(self) -> dict[str, Any] | None:
        """Returns the next change, if it has arrived."""
        message = self.cursor.read_message()
        return json.loads(message.payload, parse_float=str, parse_int=str) if message else None

    def wait(self) -> None:
        select.select([self.connection], [], [], CONFIRM_SECONDS)

    @property
    def position(self) -> int:
        """Between transactions, all changes before this position have been read."""
        return int(self.cursor.wal_end)

    def confirm(self, position: int) -> None:
        self.cursor.send_feedback(write_lsn=position, flush_lsn=position, force=True)  # type: ignore[no-untyped-call]


@dataclass
class State:
    """What a restart needs to tell a first start from a lost slot, and to notice an interrupted copy."""

    table: Table
    # The slot is not beyond this position, unless another program has moved it.
    lsn: int
    is_copied: bool = False
    # The last copy outranks the changes before this position.
    copy_lsn: int = 0
    # The files of release 0.1.4 and earlier have none.
    layout: Layout | None = None

    @staticmethod
    def load(path: Path) -> "State":
        try:
            fields = json.loads(path.read_bytes())
            table = Table(**fields["table"])
            return State(table, fields["lsn"], fields["is_copied"], fields.get("copy_lsn", 0), fields.get("layout"))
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

    def is_full(self) -> bool:
        return len(self.batch) >= BATCH_BYTES

    def flush(self, before_retry: Callable[[], object] = lambda: None) -> None:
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
                before_retry()

    def post(self) -> None:
        request = urllib.request.Request(self.url, bytes(self.batch), self.headers)
        with urllib.request.urlopen(request, timeout=REQUEST_SECONDS) as response:
            answer = json.load(response) if response.headers.get_content_type() == "application/json" else {}
        if answer.get("published") != self.batch.count(b"\n"):
            raise MirrorError(f"{self.url} has not acknowledged the events; check --url")
        for warning in answer.get("warnings", []):
            log(f"warning: {warning}")


class Mirror:
    """Copies and follows a table for as long as both database connections last."""

    def __init__(
        self, database: Database, stream: Stream, gateway: Gateway, table: str, slot: str, state_file: Path
    ) -> None:
        self.database, self.stream, self.gateway = database, stream, gateway
        self.table_name, self.slot, self.state_file = table, slot, state_file
        self.state = State.load(state_file) if state_file.exists() else self.create_slot()

    @property
    def table(self) -> Table:
        return self.state.table

    def create_slot(self) -> State:
        table, layout = Table.describe(self.database, self.table_name)
        key_by = ", ".join(f"COALESCE(after.{column}, before.{column})" for column in table.key)
        log(f'the Enroute table needs key_by = "{key_by}"')
        log("the copy starts when all open transactions have ended")
        exists = "SELECT true FROM pg_replication_slots WHERE slot_name = %s"
        # The server may still be creating the slot for an interrupted run.
        self.database.wait_while(f"{exists} AND plugin = 'wal2json' AND confirmed_flush_lsn IS NULL", self.slot)
        if not self.database.value(exists, self.slot):
            self.database.value("SELECT pg_create_logical_replication_slot(%s, 'wal2json')", self.slot)
        state = State(table, self.slot_position(), layout=layout)
        state.save(self.state_file)
        return state

    def slot_position(self) -> int:
        position = self.database.value(
            "SELECT confirmed_flush_lsn FROM pg_replication_slots WHERE slot_name = %s AND wal_status <> 'lost'",
            self.slot,
        )
        if not position:
            raise Diverged(f"the replication slot {self.slot} is lost, so changes may be missing")
        return parse_lsn(position)

    def check_slot(self) -> None:
        if self.slot_position() > self.state.lsn:
            raise Diverged(f"another program has advanced or recreated the slot {self.slot}, so changes may be missing")

    def run(self) -> None:
        self.check_slot()
        self.stream.start(self.slot, self.table)
        # Only now can no other program move the slot.
        self.check_slot()
        self.update_copy()
        log(f"following {self.table_name}")
        try:
            self.publish_changes()
        finally:
            # A server that shuts down demands a confirmation, and psycopg2 sends it if no change is outstanding.
            self.record(self.stream.position)

    def publish_changes(self) -> None:
        due = 0.0
        while True:
            change = self.next_change()
            if change and change["action"] == "B":
                # The positions of the rows themselves are not in commit order, even for one key.
                self.publish_transaction(parse_lsn(change["lsn"]))
            if time.monotonic() >= due:
                self.confirm()
                due = time.monotonic() + CONFIRM_SECONDS

    def next_change(self) -> dict[str, Any] | None:
        change = self.stream.read()
        if not change:
            self.flush()
            self.stream.wait()
        return change

    def publish_transaction(self, commit: int) -> None:
        index = 0
        while True:
            if not (change := self.next_change()):
                continue
            if change["action"] == "C":
                return
            columns = change.get("identity", []) + change.get("columns", [])
            types = {it["name"]: self.database.type_name(int(it["typeoid"])) for it in columns}
            # The catalog alone would not show a migration that has been reverted since.
            if types and types != self.table.types and commit >= self.state.copy_lsn:
                self.invalidate_copy()
                self.update_copy()
            for operation, row in self.table.operations(types, change):
                index += 1
                self.publish(operation, row, commit, index)

    def confirm(self) -> None:
        """Lets PostgreSQL forget the transactions that have been read, once the broker has stored them."""
        self.flush()
        self.update_copy()
        # A new stream begins before the slot's position.
        if self.stream.position > self.slot_position():
            self.record(self.stream.position)
            self.stream.confirm(self.stream.position)

    def record(self, position: int) -> None:
        if position > self.state.lsn:
            self.state.lsn = position
            self.state.save(self.state_file)

    def invalidate_copy(self) -> None:
        log(f"the columns of {self.table_name} have changed, so its rows are copied again")
        self.state.is_copied = False
        self.state.save(self.state_file)

    def update_copy(self) -> None:
        """Returns when all rows have been published with the table's present columns."""
        while True:
            table, layout = Table.describe(self.database, self.table_name)
            known = self.state.layout or layout
            if table.key != self.table.key or table.identity(layout) != self.table.identity(known):
                raise Diverged(f"{self.table_name} has been replaced, or its name or primary key has changed")
            has_changed = (table, layout) != (self.table, known)
            self.state.table, self.state.layout = table, layout
            if has_changed:
                self.invalidate_copy()
            if self.state.is_copied:
                return
            self.copy()

    def copy(self) -> None:
        """Publishes all rows, unless the table's definition changes first.

        The copy contains and outranks every change before its position. Later changes outrank it, so it may be late.
        """
        position = self.visible_position()
        name = sql.Identifier(self.table.schema, self.table.name)
        self.database.rows(sql.SQL("BEGIN; LOCK TABLE ONLY {} IN ACCESS SHARE MODE").format(name))
        if Table.describe(self.database, self.table_name) != (self.table, self.state.layout):
            self.database.rows("ROLLBACK")
            return
        # Unlike a cast, `concat` gives the same text as wal2json.
        as_text = sql.SQL("CASE WHEN num_nulls({0}) = 0 THEN concat({0}) END")
        types, count = self.table.types, 0
        columns = sql.SQL(", ").join(as_text.format(sql.Identifier(column)) for column in types)
        # The server buffers the rows, so that the next migration does not wait for the broker.
        declare = sql.SQL("DECLARE copied NO SCROLL CURSOR WITH HOLD FOR SELECT {} FROM ONLY {}; COMMIT")
        self.database.rows(declare.format(columns, name))
        while rows := self.database.rows("FETCH %s FROM copied", ROWS_PER_FETCH):
            for values in rows:
                self.publish("r", self.table.row(types, dict(zip(types, values, strict=True))), position, 0)
            count += len(rows)
        self.database.rows("CLOSE copied")
        self.flush()
        self.state.is_copied, self.state.copy_lsn = True, position
        self.state.save(self.state_file)
        log(f"copied {count} rows")

    def visible_position(self) -> int:
        """Returns the end of the log, once a query sees all changes of the table that have committed before it."""
        # A crash must not give the position to later changes. A transaction ID causes a commit, and thus a flush.
        position = self.database.value("SELECT pg_current_wal_insert_lsn(), pg_current_xact_id()")
        self.database.wait_while("SELECT pg_current_wal_flush_lsn() < %s", position)
        # A commit is in the log before it is visible, but its transaction keeps its locks until then.
        query = """SELECT array_agg(virtualtransaction) FROM pg_locks JOIN pg_database d ON d.oid = database
                   WHERE datname = current_database() AND relation = %s AND mode = 'RowExclusiveLock' AND granted"""
        if writers := self.database.value(query, self.table.oid):
            log(f"waiting for the transactions that write to {self.table_name}")
            self.database.wait_while(f"{query} AND virtualtransaction = ANY(%s)", self.table.oid, writers)
        return parse_lsn(position)

    def flush(self) -> None:
        # A server cannot shut down while a stream has unconfirmed changes. The query then fails, which ends the stream.
        self.gateway.flush(before_retry=lambda: self.database.value("SELECT 1"))

    def publish(self, operation: str, row: Row, lsn: int, index: int) -> None:
        key = self.table.key_of(row)
        source = {"slot": self.slot, "table": self.table.name, "lsn": lsn, "position": f"{lsn:016X}/{index:012X}"}
        event = {"op": operation, "source": source, **({"before": key} if operation == "d" else {"after": row})}
        text = to_json(event).encode()
        if len(text) > MAX_EVENT_BYTES:
            raise Diverged(f"the row {key} takes {len(text)} bytes, but an event may have {MAX_EVENT_BYTES}")
        self.gateway.add(text)
        if self.gateway.is_full():
            self.flush()


def is_temporary(error: psycopg2.Error) -> bool:
    # An error of the connection has no code, and the codes from 57P01 mean that the server has ended the session.
    # The server process of a killed mirror can hold the slot a little longer.
    codes = errorcodes.CLASS_CONNECTION_EXCEPTION, "57P", errorcodes.OBJECT_IN_USE
    return error.pgcode is None or error.pgcode.startswith(codes)


def follow(gateway: Gateway, table: str, slot: str, state_file: Path) -> None:
    """Runs the mirror, and connects again when a connection that has worked is lost."""
    has_connected = False
    while True:
        try:
            with closing(Database()) as database, closing(Stream(database)) as stream:
                has_connected = True
                Mirror(database, stream, gateway, table, slot, state_file).run()
        except Diverged:
            gateway.flush()
            raise
        except psycopg2.Error as error:
            if not (has_connected and is_temporary(error)):
                raise
            log(f"waiting for PostgreSQL: {error}".rstrip())
            time.sleep(RETRY_SECONDS)


def run_interruptibly(work: Callable[[], None]) -> None:
    """Runs endless work in a thread, because psycopg2 defers Ctrl-C for as long as a query waits."""
    failures: list[Exception] = []

    def run() -> None:
        try:
            work()
        except Exception as error:
            failures.append(error)

    threading.Thread(target=run, daemon=True).start()
    while not failures:
        time.sleep(POLL_SECONDS)
    raise failures[0]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("table", help="the table's name, as written in SQL")
    parser.add_argument("--slot", required=True, help="the replication slot, which the first run creates")
    parser.add_argument("--url", default="http://127.0.0.1:7480", help="the gateway (default: %(default)s)")
    parser.add_argument("--state", type=Path, help="the file that records the progress (default: SLOT.json)")
    options = parser.parse_args()
    state_file = options.state or Path(f"{options.slot}.json")
    try:
        run_interruptibly(lambda: follow(Gateway(options.url), options.table, options.slot, state_file))
    except (MirrorError, psycopg2.Error, OSError, UnicodeError) as error:
        sys.exit(f"error: {error}".rstrip())
    except KeyboardInterrupt:
        sys.exit(130)


if __name__ == "__main__":
    main()

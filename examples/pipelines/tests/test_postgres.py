"""Mirrors a table of a real PostgreSQL server, with the settings of docs/guides/live.md."""

import os
import random
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

import psycopg
import pytest
from support import DEADLINE, ROOT, recipe, require

STATEMENTS = int(os.environ.get("ENROUTE_TEST_STATEMENTS", "5000"))
SEED = int(os.environ.get("ENROUTE_TEST_SEED", "1"))
SLOT = "customers_1"


class Server:
    """A server that listens only on a socket in its own directory."""

    def __init__(self, directory):
        plugins = sorted(Path("/usr/lib/postgresql").glob("*/lib/wal2json.so"))
        self.programs = require(plugins, "PostgreSQL with wal2json").pop().parents[1] / "bin"
        # PostgreSQL refuses to run as root.
        self.directory, self.user = directory, "nobody" if os.geteuid() == 0 else None
        if self.user:
            shutil.chown(directory, self.user)
        self.call("initdb", "--no-sync", "--auth=trust", "--username=postgres", "--encoding=UTF8", "--locale=C")
        with open(f"{directory}/data/postgresql.conf", "r+") as file:
            # Only recent minor releases have this setting.
            if "output_plugin_libraries" in file.read():
                file.write("output_plugin_libraries = 'wal2json'\n")
            file.write(f"listen_addresses = ''\nunix_socket_directories = '{directory}'\n")
            file.write("wal_level = logical\nfsync = off\n")

    def call(self, name, *arguments):
        command = [self.programs / name, "--pgdata=data", *arguments]
        subprocess.run(command, cwd=self.directory, user=self.user, check=True, timeout=DEADLINE)

    def connect(self):
        return psycopg.connect(host=self.directory, user="postgres", dbname="postgres", autocommit=True)

    def start(self):
        self.call("pg_ctl", "start", "--log=log")
        self.connection = self.connect()

    def crash(self):
        self.connection.close()
        self.call("pg_ctl", "stop", "--mode=immediate")

    def execute(self, statement):
        return self.connection.execute(statement)

    def disconnect_mirror(self):
        """Waits until no server process of a killed mirror can hold the slot."""
        processes = "pg_stat_activity WHERE usename = 'mirror'"
        self.execute(f"SELECT pg_terminate_backend(pid, {DEADLINE * 1000}) FROM {processes}")


@pytest.fixture(scope="module")
def server():
    with tempfile.TemporaryDirectory() as directory:
        server = Server(directory)
        server.start()
        yield server
        server.crash()


@pytest.fixture
def database(server):
    server.disconnect_mirror()
    server.execute("SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots")
    server.execute("DROP TABLE IF EXISTS customers; DROP ROLE IF EXISTS mirror")
    server.execute("CREATE TABLE customers (id bigint PRIMARY KEY, name text, notes text)")
    # Without compression, notes of a few kilobytes are stored outside of their row.
    server.execute("ALTER TABLE customers ALTER notes SET STORAGE EXTERNAL")
    server.execute(recipe("live.md", "CREATE ROLE"))
    return server


@pytest.fixture
def mirror(database, broker, spawn, tmp_path):
    """Starts the broker, and returns a function that starts the example."""
    (tmp_path / "broker.toml").write_text(recipe("live.md", "source.slot = "))
    broker.start("--config", "broker.toml")
    variables = os.environ | {"PGHOST": database.directory, "PGUSER": "mirror", "PGDATABASE": "postgres"}
    command = [sys.executable, ROOT / "examples/pipelines/postgres_mirror.py", "customers", "--slot", SLOT]
    return lambda: spawn(*command, "--url", f"http://{broker.http}", env=variables)


def mirrored(database, broker, *options):
    """Waits until the stored table has all changes, and returns its rows by key."""
    (last,) = database.execute("INSERT INTO customers VALUES (-txid_current()) RETURNING id").fetchone()
    broker.run("live", "--table", "customers", "--where", f"after.id = {last}").expect('"enter"')
    query = broker.run("live", "--table", "customers", "--exit-when-ready", *options)
    assert '{"lost"' not in query.finish()
    return {line["key"]: line["attributes"]["after"] for line in query.objects() if line.get("key", -1) >= 0}


def assert_equal(database, broker):
    rows = mirrored(database, broker)
    assert rows and rows == dict(database.execute("SELECT id, to_json(c) FROM customers c WHERE id >= 0").fetchall())


def random_statement(choices):
    key, other, n = (choices.randrange(2000) for _ in range(3))
    insert = f"INSERT INTO customers VALUES ({key}, 'Zoë \"{n}\"', repeat('x', {3 * n})) ON CONFLICT DO NOTHING"
    rename = f"UPDATE customers SET name = 'name {n}' WHERE id BETWEEN {key} AND {key + 2}"
    clear = f"UPDATE customers SET notes = NULL WHERE id = {key}"
    move = f"UPDATE customers SET id = {other} WHERE id = {key} AND {other} NOT IN (SELECT id FROM customers)"
    delete = f"DELETE FROM customers WHERE id = {key}"
    transactions = [f"{delete}; {insert}; {rename}", f"BEGIN; {delete}; ROLLBACK"]
    return choices.choice([insert, rename, clear, move, delete, *transactions])


def test_the_table_equals_its_source_after_eight_kills(database, broker, mirror):
    database.execute("INSERT INTO customers SELECT n, 'first', repeat('y', 3000) FROM generate_series(1000, 2500) n")
    choices, reader, running = random.Random(SEED), broker.subscribe("op = 'r'"), mirror()
    # The first kill follows the first copied row.
    reader.expect('"op"')
    reader.crash()
    for victim in ["mirror", "broker", "mirror", "both", "database", "mirror", "broker", "both"]:
        assert running.poll() is None, running.lines
        if victim == "mirror":
            running.crash()
            running = mirror()
        elif victim == "database":
            database.crash()
            database.start()
        else:
            broker.process.crash()
        for _ in range(STATEMENTS // 8):
            database.execute(random_statement(choices))
        if victim == "both":
            # The mirror dies with changes that it has read, and that the broker has not stored.
            running.expect("waiting for the broker")
            running.crash()
            running = mirror()
        if victim in ("broker", "both"):
            broker.start("--config", "broker.toml")
        if victim in ("mirror", "both"):
            running.expect("following")
    assert_equal(database, broker)


def test_changes_apply_in_commit_order(database, broker, mirror):
    database.execute("INSERT INTO customers VALUES (1, 'old')")
    mirror().expect("following")
    with database.connect() as first, database.connect() as second:
        first.execute("BEGIN; UPDATE customers SET name = 'locked'")
        # This row is in the log before the deletion that makes room for it.
        second.pgconn.send_query(b"INSERT INTO customers VALUES (1, 'new')")
        first.execute(f"SET statement_timeout = '{DEADLINE}s'")
        is_running = f"pg_blocking_pids({second.info.backend_pid}) = '{{}}'"
        first.execute(f"DO $$ BEGIN WHILE {is_running} LOOP END LOOP; END $$")
        first.execute("DELETE FROM customers; COMMIT")
        while second.pgconn.get_result():
            pass
    assert_equal(database, broker)


def test_the_messages_of_other_programs_hide_no_change(database, broker, mirror):
    running = mirror()
    running.expect("following")
    running.crash()
    # These messages belong to no transaction, and are more than two rounds read.
    database.execute("SELECT count(pg_logical_emit_message(false, 'other', 'x')) FROM generate_series(1, 11000)")
    database.execute("INSERT INTO customers VALUES (1, 'after the messages')")
    database.execute("SELECT pg_logical_emit_message(true, 'other', '\\xff'::bytea)")
    mirror().expect("following")
    assert_equal(database, broker)


def test_a_copy_says_that_it_waits_for_a_transaction(database, broker, mirror):
    with database.connect() as other:
        other.execute("BEGIN; INSERT INTO customers VALUES (1)")
        running = mirror()
        running.expect('key_by = "COALESCE(after.id, before.id)"')
        running.expect("open transactions")
        other.execute("COMMIT")
    running.expect("following")
    assert_equal(database, broker)


def test_copied_and_changed_rows_have_the_same_values(database, broker, mirror):
    for domain in ["amount AS int", "small_amount AS amount", "flag AS boolean"]:
        database.execute(f"CREATE DOMAIN {domain}")
    cases = [
        ("boolean", "false", False),
        ("bigint", str(2**63 - 1), 2**63 - 1),
        ("numeric", "19.90", 19.9),
        ("numeric", "0.12345678901234567890123", 0.12345678901234568),
        ("numeric", str(2**53 + 1), 2**53 + 1),
        ("small_amount", "5", 5),
        ("flag", "true", True),
        ("real", "NaN", None),
        ("bytea", "\\x00ff", "00ff"),
        ("timestamptz", "2026-01-01 01:00+01", "2026-01-01 00:00:00+00"),
        ("jsonb", '{"a": 1}', '{"a": 1}'),
        ("text", "\\N\t\r\n🚀", "\\N\t\r\n🚀"),
    ]
    for n, (type_name, text, _) in enumerate(cases):
        database.execute(f"ALTER TABLE customers ADD c{n} {type_name} DEFAULT '{text}'")
    database.execute("INSERT INTO customers VALUES (1)")
    mirror().expect("following")
    database.execute("INSERT INTO customers VALUES (2)")
    values = {"name": None, "notes": None} | {f"c{n}": value for n, (_, _, value) in enumerate(cases)}
    assert mirrored(database, broker) == {key: {"id": key} | values for key in [1, 2]}
    assert len(mirrored(database, broker, "--where", "after.c3 > 0.1 AND after.c9 >= '2026-01-01'")) == 2


def test_a_query_sees_an_unchanged_column_of_nearly_a_megabyte(database, broker, mirror):
    database.execute("INSERT INTO customers VALUES (1, 'old', repeat('x', 1000000) || 'end')")
    mirror().expect("following")
    database.execute("UPDATE customers SET name = 'new'")
    assert mirrored(database, broker, "--where", "after.notes LIKE '%end'") == {1: {"id": 1, "name": "new"}}


DROP_SLOT = f"SELECT pg_drop_replication_slot('{SLOT}')"
# Each switch starts a new file of the log, and the checkpoint removes the old ones.
OUTRUN_SLOT = ["ALTER SYSTEM SET max_slot_wal_keep_size = 0", "SELECT pg_reload_conf()"]
OUTRUN_SLOT += ["SELECT pg_switch_wal()", "CHECKPOINT"] * 3
OUTRUN_SLOT += ["ALTER SYSTEM RESET ALL", "SELECT pg_reload_conf()"]


@pytest.mark.parametrize(
    ("statements", "message"),
    [
        (["TRUNCATE customers"], "TRUNCATE has emptied customers"),
        (["INSERT INTO customers VALUES (7, repeat('x', 1 << 20))"], "the row {'id': 7} takes"),
        ([DROP_SLOT], "is lost"),
        (OUTRUN_SLOT, "is lost"),
        ([DROP_SLOT, f"SELECT pg_create_logical_replication_slot('{SLOT}', 'wal2json')"], "recreated"),
        (["ALTER TABLE customers ADD age int DEFAULT 1"], "has changed"),
        (["ALTER TABLE customers REPLICA IDENTITY DEFAULT"], "REPLICA IDENTITY FULL"),
    ],
)
def test_the_mirror_stops_instead_of_diverging(database, mirror, statements, message):
    running = mirror()
    running.expect("following")
    running.crash()
    database.disconnect_mirror()
    for statement in statements:
        database.execute(statement)
    # A restart must not get past the cause.
    for _ in range(2):
        output = mirror().finish(1)
        assert message in output and "Traceback" not in output

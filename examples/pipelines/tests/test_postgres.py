"""Mirrors a table of a real PostgreSQL server, with the settings of docs/guides/postgresql.md."""

import json
import os
import random
import shutil
import signal
import subprocess
import sys
import tempfile
from pathlib import Path

import psycopg
import pytest
from support import DEADLINE, ROOT, recipe, require

IS_LONG = os.environ.get("ENROUTE_TEST_SIZE") == "long"
STATEMENTS = int(os.environ.get("ENROUTE_TEST_STATEMENTS", 5000 if IS_LONG else 400))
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

    def connect(self, name="postgres"):
        return psycopg.connect(host=self.directory, user="postgres", dbname=name, autocommit=True)

    def start(self):
        self.call("pg_ctl", "start", "--log=log")
        self.connection = self.connect()

    def crash(self):
        self.stop("immediate")

    def stop(self, mode):
        self.connection.close()
        self.call("pg_ctl", "stop", f"--mode={mode}")

    def execute(self, statement):
        return self.connection.execute(statement)

    def wait_until(self, condition):
        loop = f"DO $$ BEGIN WHILE ({condition}) IS NOT TRUE LOOP END LOOP; END $$"
        self.execute(f"SET LOCAL statement_timeout = '{DEADLINE}s'; {loop}")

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
    server.execute(recipe("postgresql.md", "CREATE ROLE"))
    return server


@pytest.fixture
def mirror(database, broker, spawn, tmp_path):
    """Starts the broker, and returns a function that starts the example."""
    (tmp_path / "broker.toml").write_text(recipe("postgresql.md", "source.slot = "))
    broker.start("--config", "broker.toml")
    variables = os.environ | {"PGHOST": database.directory, "PGUSER": "mirror", "PGDATABASE": "postgres"}
    script, options = ROOT / "examples/pipelines/postgres_mirror.py", ["--slot", SLOT, "--url", f"http://{broker.http}"]
    return lambda table="customers", **more: spawn(sys.executable, script, table, *options, env=variables | more)


def copy_and_stop(database, mirror):
    running = mirror()
    running.expect("following")
    running.crash()
    database.disconnect_mirror()


def mirrored(database, broker, *options):
    """Waits until the stored table has all changes, and returns its rows by key."""
    (last,) = database.execute("INSERT INTO customers VALUES (-txid_current()) RETURNING id").fetchone()
    marker = broker.run("live", "--table", "customers", "--where", f"after.id = {last}")
    marker.expect('"enter"')
    # A copy can bring that row ahead of earlier deletions, but only the stream can remove it.
    database.execute(f"DELETE FROM customers WHERE id = {last}")
    marker.expect('"leave"')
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


def test_the_table_equals_its_source_after_eight_kills_and_two_migrations(database, broker, mirror):
    # They come early, because a copy would repair the updates that an earlier kill had lost.
    migrations = {1: "ADD age int DEFAULT 7", 2: "DROP city"}
    database.execute("ALTER TABLE customers ADD city text DEFAULT 'Oslo'")
    database.execute("INSERT INTO customers SELECT n, 'first', repeat('y', 3000) FROM generate_series(1000, 2500) n")
    choices, reader, running = random.Random(SEED), broker.subscribe("op = 'r'"), mirror()
    # The first kill follows the first copied row.
    reader.expect('"op"')
    reader.crash()
    for kill, victim in enumerate(["mirror", "broker", "mirror", "both", "database", "mirror", "broker", "both"]):
        assert running.poll() is None, running.lines
        if victim == "mirror":
            running.crash()
            running = mirror()
        elif victim == "database":
            database.crash()
            database.start()
        else:
            broker.process.crash()
        for n in range(STATEMENTS // 8):
            if kill in migrations and n == STATEMENTS // 16:
                database.execute(f"ALTER TABLE customers {migrations[kill]}")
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


def test_the_slot_keeps_what_the_broker_has_not_stored(database, broker, mirror):
    copy_and_stop(database, mirror)
    broker.process.crash()
    for key in range(20):
        database.execute(f"INSERT INTO customers VALUES ({key})")
    for _ in range(3):
        running = mirror()
        running.expect("waiting for the broker")
        running.crash()
        database.disconnect_mirror()
    broker.start("--config", "broker.toml")
    mirror()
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
    # These messages belong to no transaction.
    database.execute("SELECT count(pg_logical_emit_message(false, 'other', 'x')) FROM generate_series(1, 100)")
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
        ("char(3)", "a", "a  "),
        ("inet", "127.0.0.1", "127.0.0.1"),
        ("int[]", "{1,NULL}", "{1,NULL}"),
        ("jsonb", '{"a": 1}', '{"a": 1}'),
        ("text", "\\N\t\r\n🚀", "\\N\t\r\n🚀"),
    ]
    for n, (type_name, text, _) in enumerate(cases):
        database.execute(f"ALTER TABLE customers ADD c{n} {type_name} DEFAULT '{text}'")
    database.execute("INSERT INTO customers VALUES (1)")
    mirror(PGTZ="Asia/Tokyo").expect("following")
    database.execute("INSERT INTO customers VALUES (2)")
    values = {"name": None, "notes": None} | {f"c{n}": value for n, (_, _, value) in enumerate(cases)}
    assert mirrored(database, broker) == {key: {"id": key} | values for key in [1, 2]}
    assert len(mirrored(database, broker, "--where", "after.c3 > 0.1 AND after.c9 >= '2026-01-01'")) == 2


def test_a_query_sees_an_unchanged_column_of_nearly_a_megabyte(database, broker, mirror):
    database.execute("INSERT INTO customers VALUES (1, 'old', repeat('x', 1000000) || 'end')")
    mirror().expect("following")
    database.execute("UPDATE customers SET name = 'new'")
    assert mirrored(database, broker, "--where", "after.notes LIKE '%end'") == {1: {"id": 1, "name": "new"}}


def test_a_migration_needs_no_later_change_and_waits_for_no_unrelated_transaction(database, broker, mirror):
    database.execute("INSERT INTO customers VALUES (1, '10.26')")
    running = mirror()
    running.expect("following")
    with database.connect() as other:
        other.execute("BEGIN; SELECT txid_current()")
        for migration in [
            "ADD luck serial",
            "ALTER name TYPE numeric USING name::numeric",
            "ALTER name TYPE numeric(5, 1)",
        ]:
            database.execute(f"UPDATE customers SET notes = 'changed'; ALTER TABLE customers {migration}")
            running.expect("copied again")
            assert_equal(database, broker)


@pytest.mark.parametrize(
    ("first", "second"),
    [
        ("ADD age int DEFAULT 1", "DROP age"),
        ("DROP notes", "ADD notes int DEFAULT 1"),
        ("RENAME notes TO remarks", "RENAME remarks TO notes"),
        ("DROP notes, ADD notes text", "ALTER notes SET DEFAULT 'new'"),
    ],
)
def test_a_restart_catches_up_with_migrations_in_one_copy(database, broker, mirror, first, second):
    database.execute("INSERT INTO customers SELECT n, 'old', 'text' FROM generate_series(1, 9) n")
    copy_and_stop(database, mirror)
    for n, migration in [(1, first), (4, second)]:
        database.execute(f"DELETE FROM customers WHERE id = {n}; UPDATE customers SET id = id + 10 WHERE id = {n + 1}")
        database.execute(f"UPDATE customers SET name = 'new' WHERE id = {n + 2}; ALTER TABLE customers {migration}")
    running = mirror()
    assert_equal(database, broker)
    running.crash()
    assert running.finish(-signal.SIGKILL).count("copied again") == 1


def test_a_second_copy_waits_for_writers_and_survives_a_kill(database, broker, mirror):
    database.execute("INSERT INTO customers VALUES (1), (2)")
    copy_and_stop(database, mirror)
    database.execute("ALTER TABLE customers ADD age int DEFAULT 1")
    with database.connect() as other:
        other.execute("BEGIN; UPDATE customers SET age = 2 WHERE id = 2")
        running = mirror()
        running.expect("transactions that write")
        running.crash()
        mirror().expect("transactions that write")
        other.execute("ALTER TABLE customers DROP notes; COMMIT")
    assert_equal(database, broker)


def test_a_copy_that_waits_for_the_broker_blocks_no_migration(database, broker, mirror):
    database.execute("INSERT INTO customers SELECT n, 'old', repeat('x', 2000) FROM generate_series(1, 300) n")
    broker.process.crash()
    mirror().expect("waiting for the broker")
    database.execute(f"SET LOCAL lock_timeout = '{DEADLINE}s'; ALTER TABLE customers DROP notes")
    broker.start("--config", "broker.toml")
    assert_equal(database, broker)


def test_a_slot_and_state_file_of_release_0_1_5_continue_without_a_copy(database, broker, mirror, tmp_path):
    database.execute("INSERT INTO customers VALUES (1)")
    slot = f"pg_create_logical_replication_slot('{SLOT}', 'wal2json')"
    oid, lsn = database.execute(f"SELECT 'customers'::regclass::oid, (lsn - '0/0')::bigint FROM {slot}").fetchone()
    types = {"id": "bigint", "name": "text", "notes": "text"}
    table = {"oid": oid, "schema": "public", "name": "customers", "types": types, "key": ["id"]}
    (tmp_path / f"{SLOT}.json").write_text(json.dumps({"table": table, "lsn": lsn, "is_copied": True}))
    database.execute("INSERT INTO customers VALUES (2)")
    mirror()
    assert mirrored(database, broker).keys() == {2}


def test_the_slot_of_a_quiet_table_advances_in_one_reading_of_the_log(database, mirror):
    running, log = mirror(), Path(database.directory, "log")
    running.expect("following")
    readings = log.read_text().count("starting logical decoding")
    (end,) = database.execute("SELECT pg_logical_emit_message(false, 'other', 'x')").fetchone()
    database.execute("CHECKPOINT")
    database.wait_until(f"SELECT confirmed_flush_lsn >= '{end}' FROM pg_replication_slots")
    assert log.read_text().count("starting logical decoding") == readings > 0
    running.crash()
    mirror().expect("following")


def test_the_server_can_shut_down_with_or_without_the_broker(database, broker, mirror):
    running = mirror()
    running.expect("following")
    database.stop("fast")
    database.start()
    running.expect("following")
    broker.process.crash()
    database.execute("INSERT INTO customers VALUES (1)")
    running.expect("waiting for the broker")
    database.stop("fast")
    running.crash()
    database.start()
    broker.start("--config", "broker.toml")
    mirror()
    assert_equal(database, broker)


def test_quoted_names_in_a_database_with_another_encoding(database, broker, mirror):
    database.execute("CREATE DATABASE latin ENCODING 'LATIN1' TEMPLATE template0")
    name, reader = '"Zoë\'s 100%, a.b_c"', broker.subscribe("after.id > 0")
    with database.connect("latin") as latin:
        latin.execute(f'CREATE TABLE {name} (id int PRIMARY KEY, "%s" text); GRANT SELECT ON {name} TO PUBLIC')
        latin.execute(f"ALTER TABLE {name} REPLICA IDENTITY FULL; INSERT INTO {name} VALUES (1, 'Søren')")
        mirror(name, PGDATABASE="latin").expect("following")
        latin.execute(f"INSERT INTO {name} VALUES (2, 'René')")
    reader.expect("Søren")
    reader.expect("René")


def test_an_interrupt_ends_the_wait_for_the_slot(database, mirror):
    with database.connect() as other:
        other.execute("BEGIN; SELECT txid_current()")
        # In a shell's background job, the example would inherit an ignored signal.
        signal.signal(signal.SIGINT, signal.default_int_handler)
        running = mirror()
        running.expect("open transactions")
        database.wait_until("SELECT true FROM pg_replication_slots")
        running.send_signal(signal.SIGINT)
        running.finish(130)
        running = mirror()
        running.expect("open transactions")
    running.expect("following")


def test_a_failed_first_connection_is_not_retried(mirror):
    assert mirror(PGDATABASE="missing").finish(1).startswith("error: ")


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
        (["ALTER TABLE customers RENAME id TO number"], "primary key has changed"),
        (["ALTER TABLE customers ALTER id TYPE text"], "primary key has changed"),
        (["ALTER TABLE customers DROP id, ADD id bigserial PRIMARY KEY"], "primary key has changed"),
        (["ALTER TABLE customers REPLICA IDENTITY DEFAULT"], "REPLICA IDENTITY FULL"),
    ],
)
def test_the_mirror_stops_instead_of_diverging(database, mirror, statements, message):
    copy_and_stop(database, mirror)
    for statement in statements:
        database.execute(statement)
    # A restart must not get past the cause.
    for _ in range(2):
        output = mirror().finish(1)
        assert message in output and "Traceback" not in output

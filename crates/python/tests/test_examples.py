"""The example program, and the examples of the manual."""

import gzip
import json
import re
import shutil
import sys
from pathlib import Path

import pytest
from conftest import ROOT, run

#: `check` builds the wheels beside its virtual environment.
WHEELS = Path(sys.prefix).with_name("wheels")
PAGE = (ROOT / "docs/clients/python.md").read_text(encoding="utf-8")
EXAMPLES = re.findall(r"```python\n(.*?)```", PAGE, re.DOTALL)
#: The examples of this guide form one program.
GUIDE = (ROOT / "docs/guides/alerts.md").read_text(encoding="utf-8")
EXAMPLES.append("".join(re.findall(r"```python\n(.*?)```", GUIDE, re.DOTALL)))


@pytest.mark.parametrize("example", EXAMPLES, ids=range(len(EXAMPLES)))
def test_an_example_of_the_manual_prints_what_its_comments_say(broker, tmp_path, example):
    expected = re.findall(r"print\(.*\)  # (.*)", example)
    result = broker.python("-c", f"import enroute_pubsub as enroute\n{example}", cwd=tmp_path)
    assert expected
    assert (result.stdout.splitlines(), result.stderr) == (expected, "")


def test_january_is_published_and_consumed_exactly_once_with_only_the_wheels(start_broker, tmp_path, monkeypatch):
    data = shutil.copy(ROOT / "examples/data/nyc-2013-01.jsonl.gz", tmp_path)
    shutil.copy(ROOT / "crates/python/examples/flights.py", tmp_path)
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("PYTHONPATH", raising=False)
    run(sys.executable, "-m", "venv", "venv")
    monkeypatch.setenv("PATH", str(tmp_path / "venv/bin"))
    run("pip", "install", "--no-index", "--no-compile", *WHEELS.glob("*.whl"))
    monkeypatch.setenv("ENROUTE_BROKER", start_broker(program="enroute").address)

    with gzip.open(data) as lines:
        records = [json.loads(line) for line in lines]
    flights = [record for record in records if record["kind"] == "flight"]
    late = [flight for flight in flights if flight.get("dep_delay", 0) >= 60]

    first, second = (run("python", "flights.py", data) for _ in range(2))
    assert first.stdout.splitlines()[:2] == [
        f"published {len(records)} events; the broker already had 0",
        f"consumed {len(flights)} flights, of which {len(late)} left an hour late or more",
    ]
    assert second.stdout.splitlines() == [
        f"published 0 events; the broker already had {len(records)}",
        "consumed 0 flights, of which 0 left an hour late or more",
    ]

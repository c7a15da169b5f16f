"""The gateway accepts the tokens that a Python backend signs with PyJWT."""

import json
import time
from collections.abc import Callable
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

import jwt
import pytest
from conftest import PROGRAM, WAIT, Broker, run
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

KEYS: dict[str, Callable[[], Any]] = {
    "RS256": lambda: rsa.generate_private_key(65537, 2048),
    "PS512": lambda: rsa.generate_private_key(65537, 2048),
    "ES256": lambda: ec.generate_private_key(ec.SECP256R1()),
    "ES384": lambda: ec.generate_private_key(ec.SECP384R1()),
    "EdDSA": ed25519.Ed25519PrivateKey.generate,
}


def pem(key: Any) -> str:
    return key.public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo).decode()


def configure(directory: Path, algorithm: str, **files: str) -> str:
    """Writes a configuration with one issuer for each key file, whose name is also its audience."""
    text = ""
    for name, keys in files.items():
        (directory / name).write_text(keys)
        text += f"[[gateway.issuers]]\nissuer = 'login'\naudience = '{name}'\nalgorithm = '{algorithm}'\n"
        text += f"key_file = '{name}'\npublish = 'owner = :sub'\n"
    (directory / "enroute.toml").write_text("[gateway]\nhttp = '127.0.0.1:0'\n" + text)
    return str(directory / "enroute.toml")


@pytest.mark.parametrize("algorithm", KEYS)
def test_only_valid_tokens_are_accepted(start_broker: Callable[..., Broker], tmp_path: Path, algorithm: str) -> None:
    old, new, foreign = (KEYS[algorithm]() for _ in range(3))
    jwks = [jwt.get_algorithm_by_name(algorithm).to_jwk(key.public_key(), as_dict=True) for key in (old, new, foreign)]
    jwks[-1]["use"] = "enc"
    config = configure(tmp_path, algorithm, pem=pem(old) + pem(new), jwks=json.dumps({"keys": jwks}))
    lines = start_broker("--config", config).process.stdout
    address = next(line for line in lines if line.startswith("gateway")).split("//")[1].strip()

    def publish(audience: str, key: Any, algorithm: str = algorithm, **changes: object) -> int:
        claims = {"iss": "login", "aud": ["shop", audience], "sub": "zoë", "exp": time.time() + 3600, **changes}
        headers = {"Authorization": f"Bearer {jwt.encode(claims, key, algorithm)}"}
        with closing(HTTPConnection(address, timeout=WAIT)) as connection:
            connection.request("POST", "/v1/events", json.dumps({"owner": "zoë"}), headers)
            return connection.getresponse().status

    for audience in "pem", "jwks":
        assert [publish(audience, key) for key in (old, new, foreign)] == [200, 200, 401]
        assert publish(audience, new, sub="bob") == 403
        assert publish(audience, new, exp=time.time() - 1) == 401
        assert publish(audience, new, iss="other") == 401
        assert publish(audience, None, "none") == 401
        if isinstance(new, rsa.RSAPrivateKey):
            assert publish(audience, new, "RS384") == 401
    assert publish("other", new) == 401


@pytest.mark.parametrize("algorithm", ["HS256", "RS256", "ES384", "EdDSA"])
def test_a_key_for_another_algorithm_is_refused(tmp_path: Path, algorithm: str) -> None:
    with pytest.raises(AssertionError, match=f"{algorithm} needs"):
        run(PROGRAM, "config", "check", configure(tmp_path, algorithm, pem=pem(KEYS["ES256"]())))

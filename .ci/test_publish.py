"""Tests the check of the release tag, and .ci/publish against a mock registry on loopback."""

import hashlib
import json
import os
import shutil
import subprocess
import tempfile
import threading
import unittest
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

CRATES = ["first", "second", "third"]


class Registry(HTTPServer):
    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.index: dict[str, object] = {"config.json": {"dl": self.url, "api": self.url}}
        # The statuses with which the next uploads are answered.
        self.statuses: list[int] = []


class Handler(BaseHTTPRequestHandler):
    server: Registry

    def answer(self, status: int, body: object) -> None:
        self.send_response_only(status)
        self.end_headers()
        self.wfile.write(json.dumps(body).encode())

    def do_GET(self) -> None:
        entry = self.server.index.get(self.path.rsplit("/", 1)[1])
        self.answer(200 if entry else 404, entry)

    def do_PUT(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"]))
        status = self.server.statuses.pop(0)
        if status != 200:
            self.answer(status, {"errors": [{"detail": "refused"}]})
            return
        end = 4 + int.from_bytes(body[:4], "little")
        crate = json.loads(body[4:end])
        crate["cksum"] = hashlib.sha256(body[end + 4 :]).hexdigest()
        for dependency in crate["deps"]:
            dependency["req"] = dependency["version_req"]
        self.server.index[crate["name"]] = crate
        self.answer(200, {})


def create_workspace(root: Path) -> None:
    """Each crate depends on the previous one."""
    (root / ".ci").mkdir()
    shutil.copy(Path(__file__).with_name("publish"), root / ".ci")
    (root / "Cargo.toml").write_text(f"[workspace]\nmembers = {CRATES}\n")
    dependency = ""
    for name in CRATES:
        (root / name / "src").mkdir(parents=True)
        (root / name / "src/lib.rs").touch()
        (root / name / "Cargo.toml").write_text(
            f"[package]\nname = '{name}'\nversion = '1.0.0'\npublish = ['mock']\n"
            f"[dependencies]\n{dependency}\n"
        )
        dependency = f"{name} = {{ path = '../{name}', version = '1', registry = 'mock' }}"


class Publish(unittest.TestCase):
    def test_resumes_after_a_failure_and_waits_for_the_rate_limit(self) -> None:
        root = Path(tempfile.mkdtemp())
        self.addCleanup(shutil.rmtree, root)
        create_workspace(root)
        registry = Registry()
        threading.Thread(target=registry.serve_forever, daemon=True).start()
        env = {name: value for name, value in os.environ.items() if not name.startswith("CARGO_")}
        env |= {
            "CARGO_HOME": str(root / "home"),
            "CARGO_REGISTRIES_MOCK_INDEX": f"sparse+{registry.url}/",
            "CARGO_REGISTRIES_MOCK_TOKEN": "mock",
            "PUBLISH_RETRY_SECONDS": "0",
            "no_proxy": "127.0.0.1",
        }
        subprocess.run(["cargo", "generate-lockfile", "--offline"], cwd=root, env=env, check=True)
        command = [str(root / ".ci/publish"), "--registry=mock", "--no-verify"]
        for statuses, code, published in [
            ([429] * 4, 1, 0),
            ([200, 403], 1, 1),
            ([200, 429, 200], 0, 3),
            ([], 0, 3),
        ]:
            registry.statuses = list(statuses)
            run = subprocess.run(command, env=env, capture_output=True, text=True, check=False)
            outcome = run.returncode, list(registry.index)[1:], registry.statuses
            self.assertEqual(outcome, (code, CRATES[:published], []), run.stdout + run.stderr)


class Tag(unittest.TestCase):
    def test_must_name_the_version_of_the_crates(self) -> None:
        root = Path(tempfile.mkdtemp())
        self.addCleanup(shutil.rmtree, root)
        (root / ".ci").mkdir()
        shutil.copy(Path(__file__).with_name("release"), root / ".ci")
        (root / "Cargo.toml").write_text('[workspace.package]\nversion = "1.2.3"\n')
        (root / "CHANGELOG.md").touch()
        for tag, code in [("v1.2.3", 0), ("v1.2.4", 1), ("v1.2.3-rc.1", 1), ("1.2.3", 1), ("", 1)]:
            command = [str(root / ".ci/release"), "--tag", tag]
            run = subprocess.run(command, capture_output=True, check=False)
            self.assertEqual(run.returncode, code, tag)


if __name__ == "__main__":
    unittest.main()

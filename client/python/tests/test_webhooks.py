"""The verifier against `standardwebhooks`, and a cluster's deliveries to a real receiver."""

import base64
import json
import queue
import threading
import time
from datetime import datetime, timezone
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest
from standardwebhooks import Webhook

import atelier_client as atelier
from atelier_client import WebhookVerificationError, verify_webhook
from layout import SMALL, eventually

SECRET, OTHER = ("whsec_" + base64.b64encode(bytes([it]) * 32).decode() for it in (1, 2))


class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        body = self.rfile.read(int(self.headers["Content-Length"]))
        self.send_response(int(self.path.rpartition("/")[2]))
        self.end_headers()
        if self.path.endswith("/204"):
            self.server.deliveries.put((body, self.headers))


@pytest.fixture(scope="module")
def receiver(cluster):
    """Responds with the status at the end of the path, and records the deliveries to /204."""
    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        server.url, server.deliveries = f"http://127.0.0.1:{server.server_port}/in", queue.Queue()
        threading.Thread(target=server.serve_forever, daemon=True).start()
        cluster.cli("config", "set", f"webhooks.allow={server.url}")
        yield server
        server.shutdown()
    cluster.cli("config", "set", "webhooks.allow=default")


@pytest.fixture(scope="module")
def body(cluster, receiver):
    with cluster.client() as client:
        client.submit("一只猫", webhook=f"{receiver.url}/204", **SMALL)
    return receiver.deliveries.get(timeout=60)[0].decode()


def signed(body, secrets=(SECRET,), age_s=0):
    sent = datetime.fromtimestamp(int(time.time()) - age_s, timezone.utc)
    return {
        "Webhook-Id": "evt_1",
        "WEBHOOK-TIMESTAMP": str(int(sent.timestamp())),
        "webhook-signature": " ".join(Webhook(it).sign("evt_1", sent, body) for it in secrets),
    }


def test_a_delivery_verifies_and_can_be_repeated(connect, receiver):
    client, url = connect(), f"{receiver.url}/204"
    secret, job = client.webhook_secret(), client.submit("a cat", webhook=url, **SMALL)
    body, headers = receiver.deliveries.get(timeout=60)
    event = verify_webhook(body, headers, secret)
    assert event.data == Webhook(secret).verify(body, dict(headers))["data"]
    assert (event.type, event.job.id, job.webhook) == ("job.succeeded", job.id, url)
    assert round(event.timestamp.timestamp() * 1000) == event.job.finished_ms
    with pytest.raises(atelier.AtelierError, match=r"client\.wait"):
        event.job.images[0].pil()
    assert client.wait(event.job).images[0].pil().size == (64, 64)

    eventually(lambda: client.get(job).webhook_state == "delivered")
    assert client.redeliver_webhook(job).webhook_state == "pending"
    assert verify_webhook(*receiver.deliveries.get(timeout=60), secret).id == event.id


def test_refusals(client, receiver):
    with pytest.raises(atelier.InvalidRequestError, match=r"webhooks\.allow"):
        client.submit("a cat", webhook=f"{receiver.url}side/204")
    with pytest.raises(atelier.PermissionDeniedError):
        client.webhook_secret(tenant="other")
    with pytest.raises(ValueError, match="empty"):
        client.webhook_secret(tenant="")


def test_accepted_forms(body):
    raw = {name.encode(): value.encode() for name, value in signed(body).items()}
    rotated = [signed(body, it) for it in ((OTHER, SECRET), (SECRET, OTHER))]
    for headers in (raw, *rotated, signed(body, age_s=280), signed(body, age_s=-280)):
        for content in (body, body.encode(), bytearray(body.encode())):
            assert verify_webhook(content, headers, SECRET + "\n").job.prompt == "一只猫"


def test_forged_stale_and_malformed_deliveries(body):
    good = signed(body)
    newer = good["webhook-signature"].replace("v1,", "v2,")
    junk = (None, "", " ", "1", "v1,", "nan", "²", "\ud800", b"\xff", "9" * 5000, newer)
    cases = [(body, good | {name: it}, "webhook-|signature") for name in good for it in junk]
    cases += [(it, good, "no signature") for it in (body + " ", b"", b"\xff", "\ud800")]
    cases += [(body, signed(body, [OTHER]), "no signature"), (body, {}, "missing")]
    cases += [(body, signed(body, age_s=it), "five minutes") for it in (320, -320)]
    broken = [json.dumps(json.loads(body) | {it: 1}) for it in ("data", "timestamp")]
    cases += [(it, signed(it), "not a job") for it in ("", "[]", "{}", "[" * 100_000, *broken)]
    for content, headers, message in cases:
        with pytest.raises(WebhookVerificationError, match=message):
            verify_webhook(content, headers, SECRET)


def test_the_callers_mistakes_are_not_blamed_on_the_sender():
    for secret in (None, "", "whsec_", "whsec_AAAA", "whsec_!!!!", "密钥"):
        with pytest.raises(atelier.ConfigurationError, match="secret"):
            verify_webhook("{}", signed("{}"), secret)
    for content, headers in (({}, signed("{}")), ("{}", None)):
        with pytest.raises(TypeError, match="expected"):
            verify_webhook(content, headers, SECRET)


def test_the_command_line_shows_and_repeats_deliveries(cluster, client, receiver, tmp_path, tag):
    assert cluster.cli("webhook", "secret", "--tenant", "app") == client.webhook_secret()
    gone, busy, file = f"{receiver.url}/410", f"{receiver.url}/503", tmp_path / "jobs.csv"
    file.write_text(f"prompt,webhook\n{tag},{gone}\n{tag},\n")
    flags = [f"--{name}={it}" for name, it in {**SMALL, "tenant": "app", "webhook": busy}.items()]
    cluster.cli("job", "submit", "--file", str(file), *flags)
    eventually(lambda: all(it.webhook_error for it in cluster.jobs(tag)))
    ids = {it.webhook: it.id for it in cluster.jobs(tag)}

    shown = json.loads(cluster.cli("job", "show", ids[gone], "-o", "json"))["job"]
    assert [shown[f"webhook{it}"] for it in ("", "_state", "_error")] == [
        gone,
        "failed",
        "http_410",
    ]
    assert "state\tpending\nwebhook error\thttp_503" in cluster.cli("job", "show", ids[busy])
    purge = cluster.command("cli", "job", "purge", ids[busy], "--yes")
    assert purge["code"] == 4 and "not delivered yet" in purge["text"]
    again = cluster.command("cli", "webhook", "redeliver", ids[gone], atelier.new_job_id())
    assert again["code"] == 7 and f"{ids[gone]}\tpending" in again["out"]
    cluster.cli("job", "delete", *ids.values(), "--yes")


def test_the_command_line_changes_text_settings(cluster):
    name, url = "[A=B] Co., Ltd.", "webhooks.public_url=HTTPS://LOCALHOST:443"
    changed = cluster.cli("config", "set", "labels.generated=true", f"labels.producer={name}", url)
    assert cluster.cli("config", "get", "labels.producer") == name
    for text in (changed, cluster.cli("config", "history"), cluster.cli("config", "diff")):
        assert f"\t{name}" in text and "\thttps://localhost/" in text
    assert "nothing was changed" in cluster.command("cli", "config", "set", url)["text"]
    cluster.cli("config", "undo")
    assert "labels." not in cluster.cli("config", "diff")
